//! The printed report, and the JSON file.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde_json::{Value, json};

use super::fault::{Fault, HOME};
use super::figures::{Spread, Trial};
use super::lost_regions;
use super::{Plan, Trials};
use crate::cluster::topology::{GROUP, REGIONS, instance};
use crate::terminal::{bold, dim, shell_word, verdict};
use crate::timeline;
use crate::workload::application::RESULT_LOST;

pub fn title(plan: &Plan) {
    let trials = plan.trials * plan.faults.len();
    let trials = if trials > 1 { format!(", {trials} trials") } else { String::new() };
    println!("{}{}", bold("Regent: lose a region, write again within a second"), dim(trials));
}

pub fn trial(trial: &Trial) {
    let place = format!("{}, Raft leader in {}", trial.region, trial.leader);
    println!("\n{} {}", bold(format!("Trial {}: {}", trial.number, trial.fault.words())), dim(place));
    timeline::print(&trial.timeline);
    println!();
    let whose =
        if trial.proxied.is_some() { "in the slowest region" } else { "without a commit in any region" };
    let gap = format!("{:.0} ms {whose}, limit {} ms", trial.judged_gap_ms(), trial.limit_ms());
    line(trial.in_time(), "write gap (RTO)", &gap);
    let clients = trial.clients.iter().map(|client| format!("{} {:.0} ms", client.region, client.gap_ms));
    println!("  {:<6} {:<22} {}", "", dim("by client region"), dim(clients.collect::<Vec<_>>().join(", ")));
    sessions(trial);
    let [before, after] = trial.epochs;
    let moved = match trial.new_primary {
        Some(region) => format!("moved to {region}, epoch {before} to {after}"),
        None => format!("stayed, epoch {before}"),
    };
    line(trial.moved_as_it_should(), "primary", &moved);
    s1(trial);
    rows(trial);
    loss(trial);
    println!(
        "  {:<6} {:<22} after {:.1} s; {} failed",
        "",
        "replication restored",
        trial.rejoin_ms / 1e3,
        counted(trial.refused, ["write", "writes"])
    );
    lateness(trial);
}

/// A number with its noun in the singular or the plural.
pub fn counted(number: usize, [one, more]: [&str; 2]) -> String {
    format!("{number} {}", if number == 1 { one } else { more })
}

fn line(good: bool, what: &str, words: &str) {
    println!("  {:<6} {what:<22} {words}", verdict(good, if good { "ok    " } else { "FAILED" }));
}

fn sessions(trial: &Trial) {
    let Some(proxied) = &trial.proxied else { return };
    let incidents = &proxied.incidents;
    let mut parts = vec![
        format!("{} dropped", incidents.dropped_connections),
        counted(incidents.unknown_outcomes, ["unknown commit outcome", "unknown commit outcomes"]),
    ];
    for (code, count) in &incidents.errors {
        let meaning = match code.as_str() {
            "40001" => "rolled back, safe to retry",
            RESULT_LOST => "reported as committed without a result",
            _ => "failed",
        };
        parts.push(format!("{count} {meaning} ({code})"));
    }
    line(incidents.are_harmless(), "client connections", &parts.join(", "));
}

fn s1(trial: &Trial) {
    let report = &trial.one_writable_primary;
    let words = match report.holds() {
        true => format!("none of {} commits was acknowledged by a replaced primary", report.acknowledged),
        false => {
            format!("two instances acknowledged writes at once: rows {:?} {:?}", report.late, report.shared)
        }
    };
    line(report.holds(), "no split brain", &words);
}

fn rows(trial: &Trial) {
    let report = &trial.accounted_rows;
    let mut words = format!(
        "{} acknowledged = {} present + {} only in the old primary's WAL",
        report.acknowledged,
        report.present,
        report.lost.len()
    );
    if !report.holds() {
        words += &format!(
            "; UNACCOUNTED {:?}, never sent {:?}, reappeared {:?}",
            report.unaccounted, report.from_nowhere, report.reappeared
        );
    }
    line(report.holds(), "all rows accounted for", &words);
}

fn loss(trial: &Trial) {
    let report = &trial.lost_within;
    let mut words = match report.lost {
        0 if trial.discarded_commits > 0 => "no acknowledged commit".to_owned(),
        0 => "none".to_owned(),
        lost => format!(
            "{}, committed in the last {:.0} ms",
            counted(lost, ["row", "rows"]),
            report.oldest_ms.max(1.0)
        ),
    };
    match report.bound_ms {
        _ if report.lost == 0 => {}
        Some(bound) => words += &format!(" (at least {:.1} ms), limit {bound:.0} ms", report.surely_ms),
        None => words += "; replication is asynchronous, try --mode 'sync 1'",
    }
    line(report.holds(), "data loss (RPO)", &words);
    if trial.discarded_commits > 0 {
        println!(
            "  {:<6} {:<22} {}, as in `regent status`; {} never acknowledged to a client",
            "",
            "discarded commits",
            trial.discarded_commits,
            trial.discarded_commits.saturating_sub(report.lost)
        );
    }
}

fn lateness(trial: &Trial) {
    let late = &trial.lateness;
    let words = format!("extra latency {:.2} ms at p99.9, worst {:.1} ms", late.p999_ms, late.max_ms);
    if late.valid() {
        println!("  {:<6} {:<22} {}", "", dim("emulated network"), dim(words));
    } else {
        let note = "this machine was busy, so the gap may be overstated";
        println!("  {:<6} {:<22} {words}; {note}", "note", "emulated network");
    }
}

/// One line for each fault.
pub fn table(trials: &[Trial]) {
    println!(
        "\n{}",
        bold(format!(
            "{:<52}{:>7}{:>9}{:>9}{:>7}{:>7}{:>7}",
            "write gap, ms", "trials", "median", "worst", "limit", "good", "valid"
        ))
    );
    for &fault in Fault::value_variants() {
        let of_fault: Vec<&Trial> = trials.iter().filter(|trial| trial.fault == fault).collect();
        if of_fault.is_empty() {
            continue;
        }
        let gap = Spread::of(of_fault.iter().map(|trial| trial.judged_gap_ms()));
        let good = of_fault.iter().filter(|trial| trial.good()).count();
        let valid = of_fault.iter().filter(|trial| trial.lateness.valid()).count();
        let figures = format!(
            "{:<52}{:>7}{:>9.0}{:>9.0}{:>7}{good:>7}{valid:>7}",
            fault.words(),
            of_fault.len(),
            gap.median,
            gap.worst,
            of_fault[0].limit_ms(),
        );
        println!("{}", verdict(good == of_fault.len(), figures));
    }
}

/// The number of lost rows among all acknowledged rows, and the regions of the heirs.
pub fn rows_of_all(trials: &[Trial]) {
    let Some(last) = trials.last() else { return };
    let report = &last.accounted_rows;
    let (acknowledged, lost) = (report.acknowledged, report.lost.len() + report.unaccounted.len());
    let at_home = trials.iter().filter(|trial| trial.heir == REGIONS[HOME]).count();
    let heirs = heirs(trials).into_iter().map(|(region, times)| format!("{region} {times}"));
    println!(
        "{acknowledged} rows acknowledged, {lost} lost; the failover candidate was in {}, in the primary's own region {at_home}",
        heirs.collect::<Vec<_>>().join(", ")
    );
}

/// In how many trials the heir was in each region.
fn heirs(trials: &[Trial]) -> BTreeMap<&'static str, usize> {
    let mut heirs = BTreeMap::new();
    trials.iter().for_each(|trial| *heirs.entry(trial.heir).or_default() += 1);
    heirs
}

/// The contents of the JSON file.
pub fn figures(plan: &Plan, trials: &[Trial]) -> Value {
    let of_fault = |fault: &Fault| {
        let gaps = || trials.iter().filter(|trial| trial.fault == *fault).map(|trial| trial.gap_ms);
        json!({ "fault": fault, "trials": gaps().count(), "gap_ms": Spread::of(gaps()), "limit_ms": fault.limit().as_millis() as u64 })
    };
    json!({
        "mode": plan.mode.to_string(),
        "round_trips_ms": plan.round_trips.ms(),
        "good": trials.iter().all(Trial::good),
        "valid": trials.iter().all(|trial| trial.lateness.valid()),
        "acknowledged": trials.last().map(|trial| trial.accounted_rows.acknowledged),
        "lost": trials.last().map(|trial| trial.accounted_rows.lost.len() + trial.accounted_rows.unaccounted.len()),
        "heirs": heirs(trials),
        "faults": plan.faults.iter().map(of_fault).collect::<Vec<_>>(),
        "trials": trials,
    })
}

/// Addresses and commands for regions that stay up.
pub fn how_to_try(trials: &Trials, primary: Option<usize>) {
    let cluster = &trials.cluster;
    println!("\n{}", bold("The regions stay up until Ctrl-C. To try:"));
    let regent = shell_word(&cluster.run_dir().program("regent").display().to_string());
    for (name, value) in cluster.variables_of_admin() {
        println!("  export {name}={}", shell_word(&value));
    }
    for command in
        ["status".into(), format!("watch {GROUP}"), format!("switchover {GROUP}"), format!("explain {GROUP}")]
    {
        println!("  {regent} {command}");
    }
    how_to_connect(trials, primary);
    println!(
        "  {}  {}",
        cluster.status_page(1),
        dim("(status page; your browser will warn about the demo's own CA)")
    );
    for region in 0..cluster.instances() {
        let dir = cluster.run_dir().region(region);
        let (name, address) = (instance(region), cluster.postgres(region));
        println!("  {}", dim(format!("{name:<18} {address:<22} files in {}", dir.display())));
    }
    println!("\n{}", bold("To kill a region, and to bring it back:"));
    for region in cluster.names() {
        for command in lost_regions::commands(cluster.run_dir().path(), region) {
            println!("  {command}");
        }
    }
}

fn how_to_connect(Trials { cluster, account, proxies, .. }: &Trials, primary: Option<usize>) {
    // A session ends with its proxy. So the first one is far from the region that the user will kill.
    let mut proxies: Vec<_> = proxies.iter().rev().collect();
    proxies.sort_by_key(|proxy| Some(proxy.region) == primary);
    let Some(first) = proxies.first() else {
        let hosts: Vec<_> = (0..cluster.instances()).map(|region| cluster.postgres(region)).collect();
        println!("  psql '{}?target_session_attrs=read-write'", account.url(&hosts));
        return;
    };
    let hosts: Vec<_> = proxies.iter().map(|proxy| proxy.strong).collect();
    println!("  psql '{}'", account.url(&hosts));
    let region = REGIONS[first.region];
    println!(
        "    {}",
        dim(format!("(uses the proxy in {region}: the session survives the loss of any other region)"))
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let table = [(0, "0 rows"), (1, "1 row"), (2, "2 rows")];
        for (number, words) in table {
            assert_eq!(counted(number, ["row", "rows"]), words);
        }
    }
}

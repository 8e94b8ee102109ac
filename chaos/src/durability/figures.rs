//! What `cross_region` commits and a union's bound cost while nothing fails. A ratio compares two figures of one round.

use super::Args;
use super::writers::{Commit, Pace, Writers};
use crate::bench::report::quantile;
use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use crate::union::stage::{Stage, UNION};
use std::time::Duration;
use tokio::time::sleep;

const ROUNDS: usize = 3;
/// Sessions connect, and an agent takes up a new bound.
const WARM: Duration = Duration::from_millis(1_500);

pub async fn measure(stage: &Stage, args: &Args, span: Duration) -> anyhow::Result<()> {
    let commits = run(stage, args, args.pace(), span * ROUNDS as u32).await?;
    for &group in args.groups() {
        let kept = commits.iter().filter(|one| one.is_kept && one.group == group);
        let ms: Vec<f64> = kept.map(|one| (one.acknowledged_ns - one.sent_ns) as f64 / 1e6).collect();
        anyhow::ensure!(!ms.is_empty(), "no cross_region commit has succeeded in {}", REGIONS[group]);
        let [median, p99] = [0.5, 0.99].map(|share| quantile(&ms, share));
        println!(
            "{} cross_region commits in {}: median {median:.0} ms, p99 {p99:.0} ms",
            ms.len(),
            REGIONS[group]
        );
    }
    let bounds: &[&str] = if args.union && args.set.is_none() { &["150ms", "100ms"] } else { &[] };
    let throughput = async |pace| {
        let commits = run(stage, args, pace, span).await?;
        anyhow::Ok(commits.iter().filter(|one| !one.is_kept).count() as f64 / span.as_secs_f64())
    };
    for (load, ordinary) in [("at the rate", args.pace().ordinary), ("at full speed", None)] {
        let mixed = Pace { ordinary, ..args.pace() };
        let alone = Pace { kept: 0.0, ..mixed };
        let (mut bases, mut ratios) = (Vec::new(), vec![Vec::new(); 1 + bounds.len()]);
        for _ in 0..ROUNDS {
            let base = throughput(alone).await?;
            bases.push(base);
            ratios[0].push(throughput(mixed).await? / base);
            for (bound, ratios) in bounds.iter().zip(&mut ratios[1..]) {
                stage.insist(&format!("union set {UNION} --rpo {bound}")).await?;
                ratios.push(throughput(alone).await? / base);
                stage.insist(&format!("union set {UNION} --no-rpo")).await?;
            }
        }
        println!("ordinary commits {load}: {:.0} a second", quantile(&bases, 0.5));
        let bounded = bounds.iter().map(|bound| format!("with --rpo {bound}"));
        for (name, ratios) in
            ["beside cross_region commits".to_owned()].into_iter().chain(bounded).zip(ratios)
        {
            println!("  {name}: {:.2}, of {ratios:.2?}", quantile(&ratios, 0.5));
        }
    }
    Ok(())
}

/// The commits that were acknowledged during `span`.
async fn run(stage: &Stage, args: &Args, pace: Pace, span: Duration) -> anyhow::Result<Vec<Commit>> {
    if args.union {
        stage.settle().await?;
    }
    let writers = Writers::start(stage, args.groups(), pace);
    sleep(WARM).await;
    let since_ns = now_ns();
    sleep(span).await;
    Ok(writers.commits(|one| one.acknowledged_ns > since_ns).into_values().collect())
}

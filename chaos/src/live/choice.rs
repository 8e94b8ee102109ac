//! Selects the scenarios to run, with their seeds and their clusters.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::ArgGroup;

use crate::cluster::topology::RoundTrips;
use crate::scenario::action::{self, GENERATED, NONE};
use crate::scenario::day::{Choices, DayEvent, LONGEST_ROUND_TRIP_MS};
use crate::scenario::ordinary::{self, OrdinaryFile};
use crate::scenario::{self, Scenario, Setting, day, random};
use crate::terminal::shell_word;
use crate::wrong_builds::WrongBuild;

/// What `regent-chaos live` can be asked for.
#[derive(Default, clap::Args)]
#[command(group = ArgGroup::new("which").args(["names", "class", "all", "ci", "random", "ordinary"]).required(true))]
#[command(group = ArgGroup::new("drawn").args(["random", "ordinary"]))]
pub struct Args {
    /// Names of scenarios; `regent-chaos list` shows them
    pub names: Vec<String>,
    /// All scenarios of this class
    #[arg(long)]
    pub class: Option<String>,
    /// All scenarios
    #[arg(long)]
    pub all: bool,
    /// The scenarios that every change is tested with; they take two to three minutes
    #[arg(long)]
    pub ci: bool,
    /// Random faults of all classes, which may overlap
    #[arg(long, conflicts_with = "trials")]
    pub random: bool,
    /// Ordinary days: people act on the servers, one event follows, and rules without expected results judge that
    #[arg(long)]
    pub ordinary: bool,
    /// A file with more actions for ordinary days, or with scenarios of them
    #[arg(long, value_name = "FILE")]
    pub actions: Option<PathBuf>,
    /// Only these actions on ordinary days; `another-parameter` is the generated one, `none` means an event alone
    #[arg(long, requires = "ordinary", value_name = "ACTION,...", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Only these events on ordinary days
    #[arg(long, requires = "ordinary", value_name = "EVENT,...", value_delimiter = ',')]
    pub event: Vec<DayEvent>,
    /// When an ordinary day is broken, find out which of its actions are needed, and print them as a scenario
    #[arg(long)]
    pub shrink: bool,
    /// Continue with the next seeds for this many minutes
    #[arg(long, requires = "drawn", conflicts_with = "trials", value_name = "M", value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: Option<u64>,
    /// The seed of everything random: the exact time of each fault, and what the links do
    #[arg(long, value_name = "S", default_value_t = 1)]
    pub seed: u64,
    /// Run each scenario this many times, each time with the next seed
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub trials: u64,
    /// Exit with 1, not 3, if every run was skipped or invalid, or with --ci if any was skipped
    #[arg(long)]
    pub require_verdict: bool,
    /// Keep the record of every run, not only of those that went wrong
    #[arg(long)]
    pub keep: bool,
    /// Round trips in ms for scenarios with three regions: first to second, first to third, second to third.
    /// Above 40 ms, ordinary days are refused, and --ci runs without its day
    #[arg(long, value_name = "A,B,C", value_parser = RoundTrips::parse)]
    pub rtt: Option<RoundTrips>,
    /// Multiply every planned time by this number: `calm --stretch 60` is half an hour without a fault
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u32).range(1..=100))]
    pub stretch: Option<u32>,
    /// Use nodes and agents that are wrong on purpose; `regent-chaos sharp` lists these builds
    #[arg(long = "blunt", value_name = "BUILD", value_parser = WrongBuild::named)]
    pub wrong_build: Option<&'static WrongBuild>,
}

impl Args {
    /// One run of the scenario that must expose a wrong build.
    pub fn of_wrong_build(wrong_build: &'static WrongBuild, seed: u64) -> Args {
        let names = vec![wrong_build.scenario.to_owned()];
        Args { names, seed, trials: 1, wrong_build: Some(wrong_build), ..Args::default() }
    }
}

/// One scenario with a seed.
#[derive(Clone, Debug)]
pub struct Run {
    pub scenario: Scenario,
    pub seed: u64,
    /// The command that repeats the run.
    pub again: String,
    /// The build that replaces nodes and agents, if they are to be wrong.
    pub wrong_build: Option<&'static WrongBuild>,
}

/// The requested scenarios, in the order of the lists. With `--minutes`, only the first of them.
pub fn choose(args: &Args) -> anyhow::Result<Vec<Run>> {
    if args.random || args.ordinary {
        return (args.seed..args.seed + args.trials).map(|seed| drawn(args, seed)).collect();
    }
    let also = also(args);
    let mut runs = Vec::new();
    for scenario in wanted(args)? {
        let scenario = changed(scenario, args)?;
        for seed in args.seed..args.seed + args.trials {
            let again = format!("regent-chaos live {} --seed {seed}{also}", scenario.name);
            runs.push(Run { scenario: scenario.clone(), seed, again, wrong_build: args.wrong_build });
        }
    }
    Ok(runs)
}

/// The random scenario, or the ordinary day, of a seed.
pub fn drawn(args: &Args, seed: u64) -> anyhow::Result<Run> {
    let (which, scenario) = match args.ordinary {
        true => ("ordinary", day::draw(&choices(args)?, seed)),
        false => ("random", random::draw(seed)),
    };
    let again = format!("regent-chaos live --{which} --seed {seed}{}", also(args));
    let scenario = changed(scenario, args)?;
    Ok(Run { scenario, seed, again, wrong_build: args.wrong_build })
}

/// The actions of the file that was named and of this program, and the events, as far as they were chosen.
fn choices(args: &Args) -> anyhow::Result<Choices> {
    // The last ones of the catalogue would hinder those of the file.
    let mut actions = own_file(args)?.map(|file| file.actions).unwrap_or_default();
    for action in action::catalogue()? {
        if !actions.iter().any(|own| own.name == action.name) {
            actions.push(action);
        }
    }
    let mut choices = Choices::all(actions);
    if !args.event.is_empty() {
        choices.events.retain(|event| args.event.contains(event));
    }
    if args.only.is_empty() {
        return Ok(choices);
    }
    let names: Vec<&str> =
        choices.actions.iter().map(|action| action.name.as_str()).chain([GENERATED]).collect();
    if args.only != [NONE]
        && let Some(unknown) = args.only.iter().find(|name| !names.contains(&name.as_str()))
    {
        bail!("there is no action {unknown}: expected one of {}, or `{NONE}` alone", names.join(", "));
    }
    choices.actions.retain(|action| args.only.contains(&action.name));
    choices.has_generated = args.only.iter().any(|name| name == GENERATED);
    Ok(choices)
}

fn own_file(args: &Args) -> anyhow::Result<Option<OrdinaryFile>> {
    let Some(path) = &args.actions else { return Ok(None) };
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Some(ordinary::read(&text).with_context(|| format!("{}", path.display()))?))
}

/// The other options that repeat the same run.
fn also(args: &Args) -> String {
    let rtt = args.rtt.map(|rtt| format!(" --rtt {}", rtt.words().replace('/', ",")));
    let stretch = args.stretch.map(|times| format!(" --stretch {times}"));
    let wrong_build = args.wrong_build.map(|wrong_build| format!(" --blunt {}", wrong_build.name));
    let actions =
        args.actions.as_ref().map(|path| format!(" --actions {}", shell_word(&path.display().to_string())));
    let only = (!args.only.is_empty()).then(|| format!(" --only {}", shell_word(&args.only.join(","))));
    let events: Vec<String> = args.event.iter().map(ToString::to_string).collect();
    let events = (!events.is_empty()).then(|| format!(" --event {}", events.join(",")));
    [rtt, stretch, wrong_build, actions, only, events].into_iter().flatten().collect()
}

fn wanted(args: &Args) -> anyhow::Result<Vec<Scenario>> {
    let mut all = scenario::all()?;
    all.extend(own_file(args)?.map(|file| file.scenarios).unwrap_or_default());
    if args.all {
        return Ok(all);
    }
    if args.ci {
        return Ok(all.into_iter().filter(|scenario| scenario.ci && !is_too_far(scenario, args)).collect());
    }
    if let Some(class) = &args.class {
        let of_class: Vec<_> =
            all.into_iter().filter(|scenario| scenario.class.to_string() == *class).collect();
        let known = scenario::Class::ALL.map(|(_, name, _)| name).join(", ");
        ensure!(!of_class.is_empty(), "class {class}: expected one of {known}");
        return Ok(of_class);
    }
    args.names.iter().map(|name| named(&all, name)).collect()
}

fn named(all: &[Scenario], name: &str) -> anyhow::Result<Scenario> {
    let found = all.iter().find(|scenario| scenario.name == name);
    found.cloned().with_context(|| {
        let like: Vec<&str> =
            all.iter().map(|one| one.name.as_str()).filter(|one| one.contains(name)).collect();
        let like =
            if like.is_empty() { "one that `regent-chaos list` shows".into() } else { like.join(", ") };
        format!("there is no scenario {name}: expected {like}")
    })
}

/// Applies the options that change a scenario.
fn changed(scenario: Scenario, args: &Args) -> anyhow::Result<Scenario> {
    let mut scenario = scenario.stretched(args.stretch.unwrap_or(1));
    let Some(given) = args.rtt else { return Ok(scenario) };
    let regions = scenario.setting.regions();
    if regions != given.regions() {
        bail!("{}: it has {regions} regions, --rtt is for three", scenario.name);
    }
    ensure!(
        !is_too_far(&scenario, args),
        "{}: round trips of {} ms are too long for an ordinary day: new connections would miss its limit of one \
         second. Use at most {LONGEST_ROUND_TRIP_MS} ms, or leave out --rtt",
        scenario.name,
        given.words()
    );
    scenario.setting.round_trips = given;
    Ok(scenario)
}

/// Whether the requested distances alone could break a rule of the scenario.
fn is_too_far(scenario: &Scenario, args: &Args) -> bool {
    scenario.day.is_some() && args.rtt.is_some_and(|given| given.longest_ms() > LONGEST_ROUND_TRIP_MS)
}

/// Groups runs that can share a cluster. The groups are in the order of their first runs.
pub fn by_cluster(runs: Vec<Run>) -> Vec<Vec<Run>> {
    let mut groups: Vec<Vec<Run>> = Vec::new();
    for run in runs {
        let fits = |group: &&mut Vec<Run>| group[0].scenario.setting.can_share_cluster(&run.scenario.setting);
        match groups.iter_mut().find(fits) {
            Some(group) => group.push(run),
            None => groups.push(vec![run]),
        }
    }
    groups
}

impl Setting {
    /// Whether one cluster can play scenarios of both. Mode and links do not matter, because they are changed
    /// between scenarios.
    pub(super) fn can_share_cluster(&self, other: &Setting) -> bool {
        let cluster =
            |of: &Setting| (of.instances, of.round_trips, of.ttl, of.shim, of.disks, of.adopted, of.archives);
        cluster(self) == cluster(other)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Live {
        #[command(flatten)]
        args: Args,
    }

    fn chosen(line: &str) -> Result<Vec<Run>, String> {
        let words = std::iter::once("live").chain(line.split_whitespace());
        let live = Live::try_parse_from(words).map_err(|refused| refused.to_string())?;
        choose(&live.args).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn each_trial_has_a_seed_and_a_line_that_repeats_it() {
        let runs = chosen("region-lost --seed 7 --trials 2 --rtt 0.3,20,30 --stretch 4").unwrap();
        let again: Vec<&str> = runs.iter().map(|run| run.again.as_str()).collect();
        let line = |seed| format!("regent-chaos live region-lost --seed {seed} --rtt 0.3,20,30 --stretch 4");
        assert_eq!(again, [line(7), line(8)]);
        assert_eq!(runs[0].scenario.setting.round_trips.ms(), [0.3, 20.0, 30.0]);
        let usual = chosen("region-lost").unwrap();
        assert_eq!(runs[0].scenario.planned_for(), 4 * usual[0].scenario.planned_for());
        let drawn = chosen("--random --seed 3 --minutes 2").unwrap();
        assert_eq!(drawn[0].again, "regent-chaos live --random --seed 3");
    }

    #[test]
    fn days_have_only_the_actions_and_events_that_were_named() {
        for (only, words) in [
            ("none", "no action; drain"),
            ("archive-is-slow", "archive-is-slow; drain"),
            ("another-parameter", "another-parameter; drain"),
        ] {
            let runs = chosen(&format!("--ordinary --only {only} --event drain --trials 20")).unwrap();
            assert_eq!(runs.iter().filter(|run| run.scenario.what == words).count(), 20, "{only}");
            assert_eq!(
                runs[1].again,
                format!("regent-chaos live --ordinary --seed 2 --only {only} --event drain")
            );
        }
    }

    #[test]
    fn days_are_refused_at_distances_that_their_rules_cannot_judge() {
        for days in ["--ordinary", "harmless-changes", "--class ordinary"] {
            let runs = chosen(&format!("{days} --rtt 40,40,40")).unwrap();
            assert_eq!(runs[0].scenario.setting.round_trips.ms(), [40.0; 3], "{days}");
            for round_trips in ["40.1,1,1", "1,1,40.1", "60,80,140"] {
                let error = chosen(&format!("{days} --rtt {round_trips}")).unwrap_err();
                assert!(error.contains("Use at most 40 ms"), "{days}, {round_trips}: {error}");
            }
        }
    }

    #[test]
    fn the_faults_of_ci_run_at_any_distance() {
        let near = chosen("--ci --rtt 40,40,40").unwrap();
        let far = chosen("--ci --rtt 60,80,140").unwrap();
        let faults = near.iter().filter(|run| run.scenario.day.is_none()).count();
        assert!(0 < faults && faults < near.len());
        assert_eq!(far.len(), faults);
    }

    #[test]
    fn an_own_action_replaces_that_of_the_catalogue_with_its_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "[[action]]\nname = 'archive-is-slow'\nwhere = 'home'\nrun = 'own'").unwrap();
        let line =
            format!("--ordinary --only archive-is-slow --trials 20 --actions {}", file.path().display());
        for run in chosen(&line).unwrap() {
            let commands: Vec<String> =
                run.scenario.day.unwrap().actions.into_iter().map(|one| one.run).collect();
            assert_eq!(commands, ["own"]);
        }
    }

    #[test]
    fn a_wrong_build_is_in_the_line_that_repeats_it() {
        let runs = chosen("calm --blunt flush-without-fdatasync").unwrap();
        assert_eq!(runs[0].again, "regent-chaos live calm --seed 1 --blunt flush-without-fdatasync");
        assert_eq!(runs[0].wrong_build.unwrap().name, "flush-without-fdatasync");
        let said = chosen("calm --blunt dull").unwrap_err();
        assert!(said.contains("no wrong build dull"), "{said}");
    }

    #[test]
    fn what_is_not_there_is_refused_with_what_is_like_it() {
        for (line, says) in [
            ("", "required"),
            ("--all --ci", "cannot be used with"),
            ("--minutes 3", "--random"),
            ("region", "there is no scenario region: expected region-lost"),
            ("mars", "there is no scenario mars: expected one that `regent-chaos list` shows"),
            ("--ordinary --only none,archive-is-slow", "there is no action none: expected one of comment-in"),
            ("--ordinary --event crash", "expected one of region-lost, switchover"),
            ("--class mars", "expected one of calm, process"),
        ] {
            let said = chosen(line).unwrap_err();
            assert!(said.contains(says), "{line}: {said}");
        }
    }

    #[test]
    fn runs_that_can_share_a_cluster_are_together() {
        let runs = chosen("--all").unwrap();
        let number = runs.len();
        let groups = by_cluster(runs);
        assert_eq!(groups.iter().map(Vec::len).sum::<usize>(), number);
        assert!(groups.len() < number);
    }
}

//! The results of all runs, and the exit code for them.

use std::path::Path;
use std::time::Instant;

use super::choice::Run;
use super::report;
use crate::check::{Outcome, Verdict};
use crate::demo::figures::Spread;
use crate::scenario::day::Day;
use crate::terminal::{bold, dim, verdict as coloured};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunOutcome {
    Judged(Outcome),
    /// It could not be played to its end.
    Failed,
    /// It cannot be run here.
    Skipped,
}

impl RunOutcome {
    const ALL: [RunOutcome; 6] = [
        RunOutcome::Judged(Outcome::Holds),
        RunOutcome::Judged(Outcome::Broken),
        RunOutcome::Failed,
        RunOutcome::Judged(Outcome::Safe),
        RunOutcome::Judged(Outcome::Invalid),
        RunOutcome::Skipped,
    ];

    fn shown(self) -> String {
        match self {
            RunOutcome::Judged(outcome) => report::word(outcome),
            RunOutcome::Failed => coloured(false, "FAILED "),
            RunOutcome::Skipped => bold("skipped"),
        }
    }

    fn plain(self) -> &'static str {
        match self {
            RunOutcome::Judged(Outcome::Holds) => "hold",
            RunOutcome::Judged(Outcome::Broken) => "broken",
            RunOutcome::Judged(Outcome::Safe) => "safe, but late on a slow machine",
            RunOutcome::Judged(Outcome::Invalid) => "show nothing",
            RunOutcome::Failed => "not played to the end",
            RunOutcome::Skipped => "skipped",
        }
    }
}

/// How often a run is played at most, if the machine is too slow each time.
const PLAYED: usize = 3;

struct Line {
    name: String,
    seed: u64,
    /// The write gaps, in ms, of earlier attempts on which the machine was too slow.
    slow_ms: Vec<Option<f64>>,
    result: RunOutcome,
    gap_ms: Option<f64>,
    forecast_ms: Option<f64>,
    /// The theorems that do not hold.
    broken: Vec<&'static str>,
    why: String,
    /// For an ordinary day: a warning that was not necessary.
    false_alarm: Option<String>,
}

impl Line {
    fn says_little(&self) -> bool {
        matches!(self.result, RunOutcome::Judged(Outcome::Safe | Outcome::Invalid))
    }

    /// Details beside the outcome.
    fn words(&self) -> String {
        let slow: Vec<String> = self.slow_ms.iter().map(|gap| shown(*gap)).collect();
        let again = (!slow.is_empty()).then(|| {
            format!("run again because the machine was too slow; earlier gaps: {} ms", slow.join(", "))
        });
        let why = Some(self.why.clone()).filter(|why| !why.is_empty());
        again.into_iter().chain(why).collect::<Vec<_>>().join("; ")
    }
}

pub struct Tally {
    begun: Instant,
    lines: Vec<Line>,
    /// Rows of the table, also for attempts that were repeated.
    long_gaps: Vec<String>,
    stopped: bool,
}

impl Default for Tally {
    fn default() -> Tally {
        Tally { begun: Instant::now(), lines: Vec::new(), long_gaps: Vec::new(), stopped: false }
    }
}

impl Tally {
    /// Adds a run that was judged.
    pub fn count(&mut self, run: &Run, judged: &Verdict) {
        let broken = judged.findings.iter().filter(|finding| !finding.holds());
        let broken: Vec<&str> = broken.map(|finding| finding.theorem).collect();
        let theorems = broken.iter().map(|theorem| (*theorem).to_owned());
        let why: Vec<String> = theorems.chain(judged.late.clone()).chain(judged.idle.clone()).collect();
        let gaps = [Some(judged.gap_ms), judged.forecast_ms];
        let day = run.scenario.day.as_ref().map(Day::words);
        let why: Vec<String> = day.into_iter().chain(why).collect();
        self.add(run, RunOutcome::Judged(judged.outcome), gaps, broken, why.join("; "));
        if let Some(last) = self.lines.last_mut() {
            last.false_alarm = judged.false_alarm.clone();
        }
        for gap in &judged.long_gaps {
            self.long_gaps.push(format!("{:<28}{:>6}  {gap}", run.scenario.name, run.seed));
        }
    }

    /// Notes that a signal ended the session before everything was played.
    pub fn stop(&mut self) {
        self.stopped = true;
    }

    /// Adds a run that could not be played to its end.
    pub fn fail(&mut self, run: &Run, why: &str) {
        self.add(run, RunOutcome::Failed, [None; 2], Vec::new(), why.to_owned());
    }

    /// Adds a run that is not possible here.
    pub fn skip(&mut self, run: &Run, why: &str) {
        self.add(run, RunOutcome::Skipped, [None; 2], Vec::new(), why.to_owned());
    }

    fn add(
        &mut self,
        run: &Run,
        result: RunOutcome,
        [gap_ms, forecast_ms]: [Option<f64>; 2],
        broken: Vec<&'static str>,
        why: String,
    ) {
        let (name, seed) = (run.scenario.name.clone(), run.seed);
        let before = self.lines.pop_if(|last| last.says_little() && last.name == name && last.seed == seed);
        let mut slow_ms = Vec::new();
        if let Some(before) = before {
            slow_ms = before.slow_ms;
            slow_ms.push(before.gap_ms);
        }
        let false_alarm = None;
        self.lines.push(Line { name, seed, slow_ms, result, gap_ms, forecast_ms, broken, why, false_alarm });
    }

    /// Whether to play the last run again: it shows less than it should, because the machine was too slow. A
    /// broken run is never played again.
    pub fn wants_again(&self) -> bool {
        self.lines.last().is_some_and(|last| last.says_little() && last.slow_ms.len() + 1 < PLAYED)
    }

    fn number(&self, result: RunOutcome) -> usize {
        self.lines.iter().filter(|line| line.result == result).count()
    }

    /// The theorems that the last run broke.
    pub fn last_broken(&self) -> &[&'static str] {
        let last = self.lines.last().filter(|line| line.result == RunOutcome::Judged(Outcome::Broken));
        last.map(|line| &line.broken[..]).unwrap_or_default()
    }

    /// The theorems that at least one run broke.
    pub fn broken(&self) -> Vec<&'static str> {
        let broken = self.lines.iter().filter(|line| line.result == RunOutcome::Judged(Outcome::Broken));
        broken.flat_map(|line| line.broken.iter().copied()).collect()
    }

    /// Whether a run was not possible here.
    pub fn skipped(&self) -> bool {
        self.number(RunOutcome::Skipped) > 0
    }

    /// Whether any run shows that the theorems hold, or that one is broken.
    pub fn has_verdict(&self) -> bool {
        self.lines
            .iter()
            .any(|line| matches!(line.result, RunOutcome::Judged(outcome) if outcome != Outcome::Invalid))
    }

    /// 0: all runs hold. 1: some are broken, or could not be played. 3: none is broken, but some show less
    /// than they should, or were not played.
    pub fn code(&self) -> u8 {
        let broken = self.number(RunOutcome::Judged(Outcome::Broken)) + self.number(RunOutcome::Failed);
        let all_hold = self.number(RunOutcome::Judged(Outcome::Holds)) == self.lines.len();
        match (broken, all_hold && !self.stopped) {
            (0, true) => 0,
            (0, false) => 3,
            _ => 1,
        }
    }

    /// For repeated scenarios: the write gaps, and the forecast of `regent status` for the loss of the
    /// primary's region.
    fn print_series(&self) {
        let mut names: Vec<&str> = self.lines.iter().map(|line| line.name.as_str()).collect();
        names.dedup();
        let series = names.into_iter().map(|name| Series::of(name, &self.lines));
        let series: Vec<Series> = series.filter(|series| series.trials > 1).collect();
        if series.is_empty() {
            return;
        }
        println!(
            "{}",
            bold(format!(
                "{:<28}{:>7}{:>7}{:>7}{:>9}{:>9}{:>10}",
                "write gap, ms", "trials", "again", "hold", "median", "worst", "forecast"
            ))
        );
        for Series { name, trials, again, hold, gaps, forecasts } in series {
            let (median, worst) = (shown(gaps.map(|gap| gap.median)), shown(gaps.map(|gap| gap.worst)));
            let forecast = shown(forecasts.map(|forecast| forecast.median));
            println!("{name:<28}{trials:>7}{again:>7}{hold:>7}{median:>9}{worst:>9}{forecast:>10}");
        }
        println!();
    }

    /// The warnings about an heir that could serve every client in time.
    fn print_false_alarms(&self) {
        let alarms = self.lines.iter().filter_map(|line| Some((line, line.false_alarm.as_ref()?)));
        let alarms: Vec<String> =
            alarms.map(|(line, alarm)| format!("{:<28}{:>6}  {alarm}", line.name, line.seed)).collect();
        if !alarms.is_empty() {
            println!("{}\n{}\n", bold(format!("{:<28}{:>6}  ", "false alarm", "seed")), alarms.join("\n"));
        }
    }

    /// Prints a line for each run if there were several, and the number of runs with each result.
    pub fn print(&self, kept: Option<&Path>) {
        if self.lines.len() > 1 {
            println!("\n{}", bold(format!("{:<28}{:>6}  {:<9}{:>8}", "scenario", "seed", "", "gap, ms")));
            for line in &self.lines {
                let (name, gap) = (&line.name, shown(line.gap_ms));
                let (result, words) = (line.result.shown(), dim(line.words()));
                println!("{name:<28}{:>6}  {result}  {gap:>8}  {words}", line.seed);
            }
            println!();
            self.print_series();
        }
        self.print_false_alarms();
        if !self.long_gaps.is_empty() {
            println!("{}\n{}\n", bold(format!("{:<28}{:>6}", "long gap", "seed")), self.long_gaps.join("\n"));
        }
        let counted = RunOutcome::ALL.map(|result| (self.number(result), result.plain()));
        let counted = counted.into_iter().filter(|(number, _)| *number > 0);
        let counted: Vec<String> = counted.map(|(number, word)| format!("{number} {word}")).collect();
        let minutes = self.begun.elapsed().as_secs_f64() / 60.0;
        let of = format!("of {} in {minutes:.1} min", self.lines.len());
        println!("{} {}", bold(counted.join(", ")), dim(of));
        if let Some(dir) = kept {
            let dir = dir.display();
            println!(
                "{}",
                dim(format!("records are kept in {dir}: `regent-chaos check DIR/RUN` judges one again"))
            );
        }
    }
}

fn shown(ms: Option<f64>) -> String {
    ms.map_or("-".to_owned(), |ms| format!("{ms:.0}"))
}

/// A scenario that was played with several seeds.
struct Series<'a> {
    name: &'a str,
    trials: usize,
    /// Repetitions because the machine was too slow. Their earlier measurements are not among the gaps.
    again: usize,
    hold: usize,
    /// Runs that show nothing are left out.
    gaps: Option<Spread>,
    forecasts: Option<Spread>,
}

impl Series<'_> {
    fn of<'a>(name: &'a str, lines: &[Line]) -> Series<'a> {
        let played = || lines.iter().filter(|line| line.name == name && line.result != RunOutcome::Skipped);
        let spread = |figure: fn(&Line) -> Option<f64>| {
            let judged = played().filter(|line| line.result != RunOutcome::Judged(Outcome::Invalid));
            let figures: Vec<f64> = judged.filter_map(figure).collect();
            (!figures.is_empty()).then(|| Spread::of(figures.into_iter()))
        };
        Series {
            name,
            trials: played().count(),
            again: played().map(|line| line.slow_ms.len()).sum(),
            hold: played().filter(|line| line.result == RunOutcome::Judged(Outcome::Holds)).count(),
            gaps: spread(|line| line.gap_ms),
            forecasts: spread(|line| line.forecast_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::choice;
    use super::*;

    fn line(name: &str, result: RunOutcome, gap_ms: Option<f64>) -> Line {
        let (name, why) = (name.to_owned(), String::new());
        Line {
            name,
            seed: 1,
            slow_ms: Vec::new(),
            result,
            gap_ms,
            forecast_ms: None,
            broken: Vec::new(),
            why,
            false_alarm: None,
        }
    }

    #[test]
    fn only_what_says_little_is_played_again_and_not_for_ever() {
        let run =
            &choice::choose(&choice::Args { names: vec!["calm".into()], trials: 1, ..Default::default() })
                .unwrap()[0];
        let [holds, broken, failed, safe, invalid, skipped] = RunOutcome::ALL;
        for (result, wanted) in [
            (&[holds][..], false),
            (&[broken], false),
            (&[failed], false),
            (&[skipped], false),
            (&[safe], true),
            (&[invalid, safe], true),
            (&[invalid, safe, safe], false),
            (&[safe, broken], false),
        ] {
            let mut tally = Tally::default();
            result.iter().for_each(|result| tally.add(run, *result, [None; 2], Vec::new(), String::new()));
            assert_eq!((tally.wants_again(), tally.lines.len()), (wanted, 1), "{result:?}");
            assert_eq!(tally.lines[0].slow_ms.len() + 1, result.len());
        }
    }

    #[test]
    fn a_series_counts_what_failed_and_measures_what_says_something() {
        let [holds, _, failed, _, invalid, skipped] = RunOutcome::ALL;
        let lines = [
            line("lost", holds, Some(500.0)),
            line("lost", holds, Some(600.0)),
            line("lost", invalid, Some(9000.0)),
            line("lost", failed, None),
            line("lost", skipped, None),
            line("calm", holds, Some(30.0)),
        ];
        let series = Series::of("lost", &lines);
        assert_eq!((series.trials, series.hold), (4, 2));
        let gaps = series.gaps.unwrap();
        assert_eq!((gaps.median, gaps.worst), (550.0, 600.0));
        assert!(series.forecasts.is_none());
    }

    #[test]
    fn the_exit_code_says_whether_anything_is_broken_or_counts_for_less() {
        let code = |all: &[RunOutcome]| {
            let lines = all.iter().map(|result| line("name", *result, None)).collect();
            Tally { lines, ..Tally::default() }.code()
        };
        let [holds, broken, failed, safe, invalid, skipped] = RunOutcome::ALL;
        assert_eq!(code(&[holds, holds]), 0);
        assert_eq!(code(&[holds, broken, invalid]), 1);
        assert_eq!(code(&[failed]), 1);
        for less in [safe, invalid, skipped] {
            assert_eq!(code(&[holds, less]), 3, "{less:?}");
        }
        let mut ended_early = Tally::default();
        ended_early.stop();
        assert_eq!(ended_early.code(), 3);
    }

    #[test]
    fn runs_that_are_skipped_or_invalid_give_no_verdict() {
        let [holds, _, _, _, invalid, skipped] = RunOutcome::ALL;
        let mut tally = Tally::default();
        for result in [skipped, invalid, holds] {
            assert!(!tally.has_verdict());
            tally.lines.push(line("name", result, None));
        }
        assert!(tally.has_verdict());
    }
}

//! The result of judging a run.

use serde::Serialize;

use super::long_gaps::LongGap;

/// The result of a whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Every theorem holds. Slightly late links do not weaken this: they only make it harder to be in time.
    Holds,
    /// A theorem is broken, and there is no excuse for it.
    Broken,
    /// Every safety theorem holds. Something was not in time, and late links or a slow disk may be the cause.
    Safe,
    /// The run shows nothing: clients did too little, or links were so late that they differed from the
    /// requested links. This is neither a pass nor a failure.
    Invalid,
}

impl Outcome {
    /// 3 means that nothing is broken, but the run shows less than it should.
    pub fn exit_code(self) -> u8 {
        match self {
            Outcome::Holds => 0,
            Outcome::Broken => 1,
            Outcome::Safe | Outcome::Invalid => 3,
        }
    }
}

/// The result of one theorem.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    pub theorem: &'static str,
    /// Whether the theorem has a time limit. Such a limit cannot be kept over links that are slower than
    /// requested.
    pub timed: bool,
    /// What was seen, if the theorem holds.
    pub words: String,
    /// The violations, one sentence each.
    pub broken: Vec<String>,
    /// Why the machine may have caused the delay.
    pub excuse: Option<String>,
}

/// `verdict.json`.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    pub scenario: String,
    pub seed: u64,
    /// The revision of the code that ran.
    pub revision: String,
    /// The command that repeats the run.
    pub again: String,
    pub outcome: Outcome,
    /// The excuse for a delay. Without one: how late the links were, if they exceeded the limit.
    pub late: Option<String>,
    /// Clients that wrote too little, one sentence each.
    pub idle: Vec<String>,
    pub acknowledged: usize,
    /// The longest time without an acknowledgement to any client, from the first fault on.
    pub gap_ms: f64,
    /// The region of the Raft leader at the last fault before the end of this time. Without a fault: at the start.
    pub leader: Option<String>,
    /// The forecast of `regent status` for this time, if the primary's region were lost.
    pub forecast_ms: Option<f64>,
    /// The gaps that had a majority and a usable standby for over 5 s.
    pub long_gaps: Vec<LongGap>,
    /// For an ordinary day: a warning about the heir, although every client was served again in time.
    pub false_alarm: Option<String>,
    pub findings: Vec<Finding>,
}

impl Finding {
    /// For a theorem without a time limit.
    pub fn always(theorem: &'static str, words: String, broken: Vec<String>) -> Finding {
        Finding { theorem, timed: false, words, broken, excuse: None }
    }

    /// For a theorem with a time limit.
    pub fn in_time(
        theorem: &'static str,
        words: String,
        broken: Vec<String>,
        excuse: Option<String>,
    ) -> Finding {
        Finding { theorem, timed: true, words, broken, excuse }
    }

    pub fn holds(&self) -> bool {
        self.broken.is_empty()
    }
}

impl Outcome {
    /// `unlike` means that the run differed too much from its plan to show that a theorem holds.
    pub fn of(findings: &[Finding], unlike: bool) -> Outcome {
        let broken: Vec<&Finding> = findings.iter().filter(|one| !one.holds()).collect();
        if broken.iter().any(|one| !one.timed || one.excuse.is_none()) {
            return Outcome::Broken;
        }
        match (unlike, broken.is_empty()) {
            (true, _) => Outcome::Invalid,
            (_, true) => Outcome::Holds,
            _ => Outcome::Safe,
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Outcome::Holds => "holds",
            Outcome::Broken => "BROKEN",
            Outcome::Safe => "safe",
            Outcome::Invalid => "invalid",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excuse_is_one_for_its_own_finding_and_no_other() {
        let good = || Finding::always("S", "fine".into(), Vec::new());
        let unsafe_ = || Finding::always("S", String::new(), vec!["broken".into()]);
        let slow = |excuse: Option<&str>| {
            Finding::in_time("L", String::new(), vec!["late".into()], excuse.map(str::to_owned))
        };
        let in_time = || Finding::in_time("L", "fine".into(), Vec::new(), Some("links".into()));
        for (findings, unlike, outcome) in [
            (vec![good()], false, Outcome::Holds),
            (vec![good(), slow(None)], false, Outcome::Broken),
            (vec![good(), slow(Some("links"))], false, Outcome::Safe),
            (vec![slow(None), slow(Some("links"))], false, Outcome::Broken),
            (vec![good(), in_time()], false, Outcome::Holds),
            (vec![good(), slow(Some("links"))], true, Outcome::Invalid),
            (vec![good(), slow(None)], true, Outcome::Broken),
            (vec![good()], true, Outcome::Invalid),
            (vec![unsafe_(), slow(Some("links"))], true, Outcome::Broken),
        ] {
            assert_eq!(Outcome::of(&findings, unlike), outcome, "{findings:?}, unlike {unlike}");
        }
    }
}

use crate::session::Outcome::Absent;
use crate::verdict::Verdict;

#[test]
pub fn only_a_lacking_commit_runs_again_early() {
    // The outcome and whether it is tentative: at first, and after a tentative one.
    for (word, expected) in [
        ("lacking", [Some((Some(Absent), true)), None]),
        ("unconfirmed", [None; 2]),
        ("pending", [None; 2]),
        ("absent", [Some((Some(Absent), false)); 2]),
        ("unknown", [Some((None, false)); 2]),
    ] {
        let verdicts = [true, false].map(|takes_tentative| {
            Verdict::read(word, 2, takes_tentative).map(|verdict| (verdict.outcome, verdict.is_tentative))
        });
        assert_eq!(verdicts, expected, "{word}");
    }
}

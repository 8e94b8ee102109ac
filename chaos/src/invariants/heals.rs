//! The cluster heals within the bound after every fault is over. All standbys stream, there is one leader,
//! and epochs agree. Writers and readers of every region are served again.

use std::time::Duration;

use crate::clock::ms_between;

#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// When every fault was over.
    pub off_ns: u64,
    pub whole_ns: Option<u64>,
    /// When the clients of every region had been served again.
    pub served_ns: Option<u64>,
    /// The problem that was seen, if any.
    pub trouble: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// It took too long.
    InTime(String),
    /// The cluster did not heal, though the wait was far longer than the bound. Or there was another problem.
    AtAll(String),
}

/// Returns the time that it took, or the violation.
pub fn check(seen: &Observed, bound: Duration) -> Result<Duration, Violation> {
    let because = seen.trouble.as_deref().unwrap_or("nothing is known of why");
    let whole = seen.whole_ns.ok_or_else(|| Violation::AtAll(format!("not whole again: {because}")))?;
    let served = seen
        .served_ns
        .ok_or_else(|| Violation::AtAll(format!("whole, but not all are served: {because}")))?;
    if let Some(trouble) = &seen.trouble {
        return Err(Violation::AtAll(trouble.clone()));
    }
    let healed = whole.max(served);
    let took = Duration::from_nanos(healed.saturating_sub(seen.off_ns));
    match took > bound {
        true => {
            let ms = ms_between(seen.off_ns, healed);
            Err(Violation::InTime(format!("healed after {ms:.0} ms, allowed {} ms", bound.as_millis())))
        }
        false => Ok(took),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_is_not_whole_not_served_or_late_has_not_healed() {
        let s = |s: u64| s * 1_000_000_000;
        let seen =
            |whole, served| Observed { off_ns: s(1), whole_ns: whole, served_ns: served, trouble: None };
        let bound = Duration::from_secs(5);
        assert_eq!(check(&seen(Some(s(3)), Some(s(4))), bound), Ok(Duration::from_secs(3)));
        let at_all = |seen: &Observed| match check(seen, bound) {
            Err(Violation::AtAll(why)) => why,
            other => panic!("{other:?}"),
        };
        assert!(at_all(&seen(None, Some(s(4)))).starts_with("not whole again"));
        assert!(at_all(&seen(Some(s(3)), None)).starts_with("whole, but not all"));
        let late = Violation::InTime("healed after 6000 ms, allowed 5000 ms".into());
        assert_eq!(check(&seen(Some(s(3)), Some(s(7))), bound), Err(late));
        let died = Observed { trouble: Some("regentd ended".into()), ..seen(Some(s(2)), Some(s(2))) };
        assert_eq!(at_all(&died), "regentd ended");
    }
}

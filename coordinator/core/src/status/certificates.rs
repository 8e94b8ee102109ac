//! Certificates that have to be renewed.

use super::{Degree, Form, Problem, ProblemKind, millis_until};
use crate::postgres::proxy::Proxy;

const DAY_MS: i64 = 86_400_000;
const PROXY_NOTICE_MS: i64 = 14 * DAY_MS;

/// When the certificate of a node or agent expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// The time until then. Negative after that. `None` without a certificate, or if that is not known.
    pub in_ms: Option<i64>,
    pub needs_renewal: bool,
}

/// What is wrong with the certificate of a process, if anything. `name` is that of its files in `regent pki`.
///
/// This is not urgent: nodes and agents accept expired certificates.
pub fn renewal(expiry: Expiry, name: &str) -> Option<Problem> {
    // The certificate of a process that is away may have expired since its last report.
    let left = expiry.in_ms.filter(|left| expiry.needs_renewal || *left <= 0)?;
    let remedy = format!("`regent pki renew {name}` makes a new one. Replace the old file with it");
    let text = match left {
        ..=0 => format!("its certificate has expired. Nodes and agents still accept it: {remedy}"),
        left => format!("its certificate expires in {}: {remedy}", days(left)),
    };
    Some(Problem { form: Form::Clause, ..Problem::new(ProblemKind::CertificateExpires, text) })
}

/// The same for a reader, operator or admin, whose certificate expires in so many milliseconds.
pub fn caller_renewal(name: &str, left_ms: i64) -> Problem {
    let end = match left_ms {
        ..=0 => "has expired, and the nodes refuse it".to_owned(),
        left => format!("expires in {}, and the nodes refuse it then", days(left)),
    };
    let text = format!(
        "the certificate of {name} {end}: `regent pki renew {name}` makes a new one. Replace the old file with it"
    );
    Problem::new(ProblemKind::CertificateExpires, text)
}

/// The same for a proxy. It tells only the last day, and a certificate that is renewed every day always ends soon. So
/// this is a note until that day is over. [`caller_renewal`] is the problem before: nodes see the whole validity.
pub(super) fn proxy_renewal(proxy: &Proxy, now_unix_ms: u64) -> Option<Problem> {
    let (degree, end) = match millis_until(proxy.certificate_expires_unix_ms?, now_unix_ms) {
        ..=0 => (Degree::Problem, "has expired, so the proxy finds no new instances".to_owned()),
        left @ 1..=PROXY_NOTICE_MS => (Degree::Note, format!("expires in {}", days(left))),
        _ => return None,
    };
    let Proxy { name, address, .. } = proxy;
    let text = format!(
        "the certificate of proxy {name} at {address} {end}: `regent pki renew` makes a new one. Replace the old file with it"
    );
    Some(Problem { degree, ..Problem::new(ProblemKind::CertificateExpires, text) })
}

/// Whole days, in words.
pub fn days(ms: i64) -> String {
    match ms / DAY_MS {
        0 => "less than a day".to_owned(),
        1 => "1 day".to_owned(),
        days => format!("{days} days"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_problem_when_it_should_be_renewed() {
        let renewal = |in_ms, needs_renewal| {
            renewal(Expiry { in_ms, needs_renewal }, "node.2").map(|problem| problem.text)
        };
        let warning = |ms| renewal(Some(ms), true).unwrap_or_default();
        assert_eq!(renewal(Some(1), false), None);
        assert_eq!(renewal(Some(0), false), Some(warning(0)));
        assert_eq!(renewal(None, false), None);
        let nearly = warning(14 * DAY_MS - 1);
        assert!(
            nearly.starts_with("its certificate expires in 13 days: `regent pki renew node.2`"),
            "{nearly}"
        );
        assert!(warning(2 * DAY_MS - 1).contains(" in 1 day: "));
        assert!(warning(1).contains(" in less than a day: "));
        assert!(warning(0).contains("has expired. Nodes and agents still accept it"));
    }
}

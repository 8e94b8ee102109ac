//! The findings about reads through proxies.

use std::time::Duration;

use super::Finding;
use crate::invariants::fresh_reads::{self, Kind, Promise};
use crate::record::Proxied;

const MOST_LISTED: usize = 5;

pub(super) fn judge(proxied: &Proxied) -> [Finding; 3] {
    let limit = Duration::from_millis(proxied.max_staleness_ms);
    [
        finding("read your writes", Promise::ReadYourWrites, Kind::Causal, proxied),
        finding("monotonic reads", Promise::MonotonicReads, Kind::Causal, proxied),
        finding("staleness limit", Promise::Staleness(limit), Kind::Eventual, proxied),
    ]
}

fn finding(name: &'static str, promise: Promise, kind: Kind, proxied: &Proxied) -> Finding {
    let Proxied { operations, present, .. } = proxied;
    let reads: Vec<_> = operations.iter().filter(|one| one.kind == kind).collect();
    let mut broken = fresh_reads::check(promise, kind, operations, &present.0);
    if broken.len() > MOST_LISTED {
        let rest = broken.split_off(MOST_LISTED);
        broken.push(format!("and {} more", rest.len()));
    }
    if reads.is_empty() || present.0.is_empty() {
        broken.push("nothing to check: no read was answered, or no row was found at the end".to_owned());
    }
    let local = reads.iter().filter(|read| read.server == read.region).count();
    Finding::always(name, format!("{} reads, {local} of them served locally", reads.len()), broken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{MS, good};
    use crate::invariants::fresh_reads::Kind::{Causal, Eventual, Write};
    use crate::invariants::fresh_reads::Operation;
    use crate::record::{End, Ids};

    const LOST: u64 = 3;
    const NONE: [&str; 0] = [];

    /// It takes 10 ms.
    fn at(ms: u64, kind: Kind, version: u64) -> Operation {
        Operation { kind, region: 1, server: 1, key: 0, version, from_ns: ms * MS, to_ns: (ms + 10) * MS }
    }

    fn elsewhere(operation: Operation) -> Operation {
        Operation { region: 2, ..operation }
    }

    fn broken(operations: &[Operation]) -> Vec<&'static str> {
        broken_by([operations, &[at(0, Write, 1), at(20, Causal, 1), at(20, Eventual, 1)]].concat())
    }

    fn broken_by(operations: Vec<Operation>) -> Vec<&'static str> {
        let mut record = good();
        record.end.proxied =
            Some(Proxied { max_staleness_ms: 1000, operations, present: Ids([1, 2].into()) });
        let findings = crate::check::judge(&record).findings;
        findings.iter().filter(|one| !one.holds()).map(|one| one.theorem).collect()
    }

    #[test]
    fn a_causal_read_must_see_the_earlier_writes_of_its_region() {
        let write = at(100, Write, 2);
        assert_eq!(broken(&[write, at(111, Causal, 1)]), ["read your writes"]);
        assert_eq!(broken(&[write, at(111, Causal, 2)]), NONE);
        assert_eq!(broken(&[write, at(109, Causal, 1)]), NONE, "sent before the acknowledgement");
        assert_eq!(broken(&[elsewhere(write), at(111, Causal, 1)]), NONE);
        assert_eq!(broken(&[Operation { key: 1, ..write }, at(111, Causal, 1)]), NONE);
    }

    #[test]
    fn the_causal_reads_of_a_region_must_not_go_back() {
        let read = at(100, Causal, 2);
        assert_eq!(broken(&[read, at(111, Causal, 1)]), ["monotonic reads"]);
        assert_eq!(broken(&[read, at(109, Causal, 1)]), NONE, "concurrent");
        assert_eq!(broken(&[read, at(109, Causal, 1), at(200, Causal, 1)]), ["monotonic reads"]);
        assert_eq!(broken(&[elsewhere(read), at(111, Causal, 1)]), NONE);
        assert_eq!(broken(&[at(100, Eventual, 2), at(111, Causal, 1), at(111, Eventual, 1)]), NONE);
    }

    #[test]
    fn an_eventual_read_must_see_every_write_older_than_the_limit() {
        let write = elsewhere(at(100, Write, 2));
        assert_eq!(broken(&[write, at(1111, Eventual, 1)]), ["staleness limit"]);
        assert_eq!(broken(&[write, at(1109, Eventual, 1)]), NONE);
    }

    #[test]
    fn a_lost_commit_sets_no_bound_and_lifts_none() {
        let before = [at(100, Write, 2), at(120, Causal, 2), at(200, Write, LOST), at(220, Causal, LOST)];
        for (version, violations) in [(2, 0), (1, 3)] {
            let after = [at(5000, Causal, version), at(5000, Eventual, version)];
            assert_eq!(broken(&[&before[..], &after].concat()).len(), violations);
        }
    }

    #[test]
    fn a_run_without_reads_is_no_pass() {
        assert_eq!(broken_by(vec![at(0, Write, 1)]).len(), 3);
    }

    #[test]
    fn a_record_from_before_the_proxy_is_readable() {
        let text = r#"{"ended_ns": 9, "before": [], "rows": [[1, 5]], "log": [], "tails": []}"#;
        assert!(serde_json::from_str::<End>(text).unwrap().proxied.is_none());
    }
}

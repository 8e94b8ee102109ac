//! Warns of copies of an instance that stream from this server beside it. They confirm no commit.
//! Rule "A copy is not the instance" in `docs/internals/protocol.md`.

use crate::postgres::{Standby, StreamNames};
use regent_core::ids::InstanceName;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// An instance itself streams under its former name for a moment after the log has got another life for it.
const PASSES: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Copies {
    /// The instances with a copy, and since when without a break.
    since: BTreeMap<InstanceName, Instant>,
}

impl Copies {
    /// The warning about the copies among these standbys; empty if there are none.
    pub fn warning(&mut self, standbys: &[Standby], names: &StreamNames) -> String {
        let copy = |one: &Standby| Some((names.copied(&one.application_name)?, one.from.clone()));
        let copies: BTreeMap<InstanceName, String> = standbys.iter().filter_map(copy).collect();
        self.since.retain(|instance, _| copies.contains_key(instance));
        let mut lasting = Vec::new();
        for (instance, from) in copies {
            if self.since.entry(instance.clone()).or_insert_with(Instant::now).elapsed() > PASSES {
                lasting.push(format!(
                    "a copy of {instance}, connected from {from}, streams from this server under its name and confirms no commit: \
                     give the copy another cluster_name, or stop it"
                ));
            }
        }
        lasting.join("; ")
    }
}

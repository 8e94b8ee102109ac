//! The last promises of this node's witness, for the audit. With each vote the audit shows that no promise to
//! another instance was still running. No decision uses this. It is derived from the messages sent, not from
//! the witness's own state.

use regent_core::ids::{Epoch, GroupName, InstanceName};
use regent_core::majority::vote::Vote;
use regent_core::message::ToAgent;
use regent_core::time::Time;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// For each group and instance: the epoch of the last promise, and when the last one ends.
#[derive(Default)]
pub(super) struct Granted(BTreeMap<GroupName, BTreeMap<InstanceName, (Epoch, Time)>>);

impl Granted {
    /// Notes a promise in a message to an instance. A promise beyond the `longest` ttl of the group is one to
    /// an agent that restarts. It ends when the agent is back, and no message says so.
    pub fn told(&mut self, to: &InstanceName, message: &ToAgent, longest: Duration, now: Time) {
        if let ToAgent::Promised { group, epoch, ttl, .. } = message
            && *ttl <= longest
        {
            self.promised(group, to, *epoch, now + *ttl);
        }
    }

    /// Notes a vote, which is also a promise. Returns the promise to another instance that ends last, if
    /// there is one.
    pub fn voted(&mut self, vote: &Vote, now: Time) -> Option<Value> {
        let others =
            self.0.get(&vote.group).into_iter().flatten().filter(|(holder, _)| **holder != vote.named);
        let last = others.max_by_key(|(_, (_, until))| *until);
        let last = last.map(|(to, (epoch, until))| json!({"to": to, "epoch": epoch, "until_ns": until.0}));
        self.promised(&vote.group, &vote.named, vote.floor, now + vote.ttl);
        last
    }

    fn promised(&mut self, group: &GroupName, to: &InstanceName, epoch: Epoch, until: Time) {
        let of_group = self.0.entry(group.clone()).or_default();
        let (last, end) = of_group.entry(to.clone()).or_insert((epoch, until));
        (*last, *end) = (epoch, until.max(*end));
    }
}

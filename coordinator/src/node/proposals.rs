//! The leader's proposals. The same proposal is never under way twice, and after a failure it is repeated
//! only after a pause.

use regent_core::log::command::Command;
use regent_core::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause after the state refused a proposal. It would refuse it again, and the log must not fill up with
/// it.
const AFTER_REJECTION: Duration = Duration::from_secs(1);
/// The pause after a proposal did not get into the log.
const AFTER_FAILURE: Duration = Duration::from_millis(100);

/// What a proposal is about. Two proposals with the same subject are never under way at once.
pub type Subject = String;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Applied,
    Rejected,
    /// It did not get into the log, as far as this node knows.
    Failed,
}

#[derive(Default)]
pub struct Proposals {
    /// `None` while the proposal is under way. Otherwise the time until which it must not be repeated.
    barred: BTreeMap<Subject, Option<Time>>,
    /// Pauses that are over are forgotten when there are as many entries as this.
    most: usize,
}

impl Proposals {
    /// Returns whether the proposal may be made now. If so, it counts as under way.
    pub fn begin(&mut self, subject: &Subject, now: Time) -> bool {
        if self.barred.get(subject).is_some_and(|until| until.is_none_or(|until| now < until)) {
            return false;
        }
        if self.barred.len() >= self.most {
            self.barred.retain(|_, until| until.is_none_or(|until| now < until));
            self.most = 2 * self.barred.len() + 64;
        }
        self.barred.insert(subject.clone(), None);
        true
    }

    pub fn end(&mut self, subject: &Subject, ending: Ending, now: Time) {
        let pause = match ending {
            Ending::Applied => {
                self.barred.remove(subject);
                return;
            }
            Ending::Rejected => AFTER_REJECTION,
            Ending::Failed => AFTER_FAILURE,
        };
        self.barred.insert(subject.clone(), Some(now + pause));
    }
}

/// What a command is about, as a text that log lines use too.
pub fn subject(command: &Command) -> Subject {
    match command {
        Command::SetNode { id, .. } => format!("node {id} joins"),
        Command::Recover { group, .. } => {
            format!("group {group}: its layout changes, or a failover is forced")
        }
        Command::Rejoin { region } => format!("region {region} rejoins"),
        Command::RemoveNode { id } => format!("node {id} is removed"),
        Command::CreateGroup { group, .. } => format!("group {group} is created"),
        Command::Register { group, instance, .. } => format!("group {group}: instance {instance} joins"),
        Command::SetLife { group, instance, .. } => {
            format!(
                "group {group}: the machine of {instance} was booted, or it is told from copies from now on"
            )
        }
        Command::Begin { group, primary, .. } => {
            format!("group {group}: {primary} becomes the first primary")
        }
        Command::SetSystem { group, .. } => {
            format!("group {group}: the system identifier of its database is set")
        }
        Command::SetSuccession { group, .. } => format!("group {group}: the succession changes"),
        Command::SetMode { group, .. } => format!("group {group}: the mode changes"),
        Command::SetLocalSync { group, .. } => format!("group {group}: --local-sync changes"),
        Command::NoteDurability { group } => format!("group {group}: all instances know regent.durability"),
        Command::SetDesiredElectorate { group, .. } => format!("group {group}: the electorate shall change"),
        Command::SetDrained { region, .. } => format!("region {region} is drained, or no longer"),
        Command::Record { certificate, .. } => {
            format!("group {}: epoch {} is recorded", certificate.group(), certificate.epoch())
        }
        Command::SetRemoved { group, instance, .. } => {
            format!("group {group}: instance {instance} is removed, or may join again")
        }
        Command::SetTerms { group, .. } => format!("group {group}: the terms change"),
        Command::Pause { group, .. } => format!("group {group} is paused"),
        Command::Resume { group, .. } => format!("group {group} is resumed"),
        Command::SetStopped { group, instance, .. } => {
            format!("group {group}: instance {instance} stays stopped, or may start again")
        }
        Command::SetParameters { group, .. } => format!("group {group}: the PostgreSQL parameters change"),
        Command::ChangeUnion { union, .. } => format!("union {union} changes"),
        Command::Repair { group, .. } => format!("a step in a repair of {group}"),
        Command::Migrate { group, .. } => format!("a step in the migration into {group}"),
        Command::DeleteGroup { group } => format!("group {group} is deleted"),
        Command::FreeName { group, .. } => format!("group {group}: its name can be used again"),
        Command::DropInstance { group, instance, .. } => format!("group {group}: instance {instance} leaves"),
        Command::RecordTail { group, tail } => {
            format!("group {group}: the lost WAL of {} in epoch {} is recorded", tail.instance, tail.epoch)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_is_made_once_and_rests_after_it_failed() {
        let at = |ms: u64| Time(ms * 1_000_000);
        let mut proposals = Proposals::default();
        let subject = "x".to_owned();
        assert!(proposals.begin(&subject, at(0)));
        assert!(!proposals.begin(&subject, at(10_000)));
        proposals.end(&subject, Ending::Failed, at(0));
        assert!(!proposals.begin(&subject, at(99)));
        assert!(proposals.begin(&subject, at(100)));
        proposals.end(&subject, Ending::Rejected, at(100));
        assert!(!proposals.begin(&subject, at(1_099)));
        assert!(proposals.begin(&subject, at(1_100)));
        proposals.end(&subject, Ending::Applied, at(1_100));
        assert!(proposals.begin(&subject, at(1_100)));
    }
}

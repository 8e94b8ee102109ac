//! Repairs that keep the group: a standby is reinitialized, or the whole database is replaced by a restored or
//! upgraded one. The log has the progress, so a repair outlives the command and every process.
//!
//! A replacement is prepared beside the data directory of one instance, its *source*. Then the group is *sealed*: as in
//! a deleted group, witnesses neither promise nor vote. The source swaps the directories, and the group reopens above
//! all old epochs with the source as its primary. The other instances are *outdated* until they have copied it.
//! Rule "A replaced database does not return" in `docs/internals/protocol/log.md`.

use super::level::Level;
use super::review::{Consent, Difference, Review};
use crate::ids::{Epoch, GroupName, InstanceName, Revision};
use crate::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How many system identifiers of replaced databases a group remembers.
pub const MAX_FORMER_SYSTEMS: usize = 32;

/// A *ticket* names a repair: it is the revision of the group at which the repair began.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Repairs {
    /// The revision of the last change of a field below; 0 for never.
    pub changed: Revision,
    /// The revision at which the database was last replaced; 0 for never.
    pub replaced: Revision,
    /// The instances that must copy the primary, each with its ticket.
    pub outdated: BTreeMap<InstanceName, Revision>,
    /// Only a finished replacement ends this: a source may have swapped its directories without telling.
    pub is_sealed: bool,
    /// The last one, which may be over.
    pub replacement: Option<Box<Replacement>>,
    /// The system identifiers of the databases that the group had before, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_systems: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Replacement {
    pub ticket: Revision,
    pub source: InstanceName,
    pub plan: Plan,
    pub stage: Stage,
    /// The instances that have not finished this stage.
    pub awaited: BTreeSet<InstanceName>,
    /// Why it has failed, or why the last attempt to install did.
    pub failure: Option<String>,
    /// `None` if it began with a node or a source of release 1.0.0: it is confirmed, and the log gets no review.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Consent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub review: Option<Review>,
}

/// Where the new database comes from.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Plan {
    Restore {
        /// Where the backup was unpacked on the host of the source. `None` if its agent fetches one.
        directory: Option<String>,
        target_time: Option<String>,
        /// It ends after the comparison.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_rehearsal: bool,
    },
    /// `pg_upgrade` on the primary. With `is_check`, it ends after the checks.
    Upgrade { major: u32, is_check: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Each instance tries the new version. Only an upgrade has this stage.
    Checking,
    /// The source builds the new data directory. For an upgrade, the group is paused and the primary stopped.
    Preparing,
    /// The group is sealed, and the source swaps the directories.
    Installing,
    Done,
    Failed,
}

/// What an admin asks for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Reinit(InstanceName),
    CancelReinit(InstanceName),
    /// `Propose` for the nodes of 1.0.0.
    Replace {
        source: InstanceName,
        plan: Plan,
    },
    /// `Cancel` for the nodes of 1.0.0.
    CancelReplacement,
    Propose {
        source: InstanceName,
        plan: Plan,
        consent: Consent,
    },
    /// Answers the question of the replacement with this ticket.
    Answer {
        ticket: Revision,
        is_yes: bool,
    },
    Cancel {
        is_upgrade: bool,
    },
}

/// What an agent has achieved.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Progress {
    pub instance: InstanceName,
    pub ticket: Revision,
    pub outcome: Outcome,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Copied,
    Compared(Review),
    Checked,
    Prepared,
    Installed(Database),
    Failed(String),
}

/// From the control file of the new data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Database {
    pub system_id: u64,
    pub timeline: u32,
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Request(Request),
    Progress(Progress),
    /// Ends the seal. The witnesses of the group at `revision` have decided no epoch above `highest`, and no lease runs.
    Reopen {
        revision: Revision,
        highest: Epoch,
        database: Database,
    },
}

impl Plan {
    pub fn is_rehearsal(&self) -> bool {
        matches!(self, Plan::Restore { is_rehearsal: true, .. })
    }

    pub fn is_rehearsal_up_to_now(&self) -> bool {
        matches!(self, Plan::Restore { is_rehearsal: true, target_time: None, .. })
    }

    /// Whether release 1.0.0 would misread it, so that it is only valid in a `Propose`.
    pub fn needs_review(&self) -> bool {
        self.is_rehearsal() || matches!(self, Plan::Restore { directory: None, .. })
    }
}

impl Step {
    pub fn level(&self) -> Level {
        match self {
            Step::Request(Request::Propose { .. } | Request::Answer { .. } | Request::Cancel { .. })
            | Step::Progress(Progress { outcome: Outcome::Compared(_), .. }) => Level::EIGHTH,
            Step::Request(Request::Replace { plan, .. }) if plan.needs_review() => Level::EIGHTH,
            _ => Level::SIXTH,
        }
    }
}

impl Repairs {
    pub fn is_unused(&self) -> bool {
        self.changed.is_zero()
    }

    /// The replacement that is under way.
    pub fn active(&self) -> Option<&Replacement> {
        self.replacement.as_deref().filter(|last| !matches!(last.stage, Stage::Done | Stage::Failed))
    }

    /// The replacement that waits for this progress. Agents repeat their reports, and these may come late.
    pub fn awaiting(&self, progress: &Progress) -> Option<&Replacement> {
        let active = self.active()?;
        let fits = matches!(
            (active.stage, &progress.outcome),
            (Stage::Checking, Outcome::Checked)
                | (Stage::Preparing, Outcome::Prepared)
                | (Stage::Installing, Outcome::Installed(_))
                | (_, Outcome::Failed(_))
        ) || (matches!(progress.outcome, Outcome::Compared(_))
            && active.awaits_review_of(&progress.instance));
        (fits && active.ticket == progress.ticket && active.awaited.contains(&progress.instance))
            .then_some(active)
    }
}

impl Replacement {
    pub fn is_confirmed(&self) -> bool {
        self.consent.as_ref().is_none_or(|consent| consent.is_confirmed)
            || mutant::on(Mutant::ReplacedUnasked)
    }

    /// Why a rehearsal up to now has failed on its source. One that was called off says nothing of the backups.
    pub fn rehearsal_failure(&self) -> Option<&str> {
        let why = self.failure.as_deref().filter(|_| self.plan.is_rehearsal_up_to_now())?;
        // The log names the instance before a failure that its agent has reported.
        (self.review.is_some() || why.starts_with(&format!("{}: ", self.source))).then_some(why)
    }

    pub fn allowed(&self) -> BTreeSet<Difference> {
        self.consent.as_ref().map(|consent| consent.allowed.clone()).unwrap_or_default()
    }

    pub fn awaits_review_of(&self, instance: &InstanceName) -> bool {
        self.source == *instance && self.consent.is_some() && self.review.is_none()
    }

    /// Whether only the operator's answer is missing. This is no stage, because agents of 1.0.0 refuse a group with an
    /// unknown one.
    pub fn is_asking(&self) -> bool {
        matches!(self.stage, Stage::Checking | Stage::Preparing) && self.awaited.is_empty()
    }

    /// The words of the command that follows this replacement, or asks its question again.
    pub fn command(&self, group: &GroupName) -> Vec<String> {
        let mut words = vec!["regent".to_owned(), self.verb().to_owned(), group.to_string()];
        match &self.plan {
            Plan::Restore { directory, target_time, is_rehearsal } => {
                words.push(self.source.to_string());
                words.extend(directory.iter().flat_map(|path| ["--from".to_owned(), path.clone()]));
                words.extend(is_rehearsal.then(|| "--rehearse".to_owned()));
                words.extend(target_time.iter().flat_map(|time| ["--target-time".to_owned(), time.clone()]));
            }
            Plan::Upgrade { major, is_check } => {
                words.extend(["--to".to_owned(), major.to_string()]);
                words.extend(is_check.then(|| "--check".to_owned()));
            }
        }
        if !self.allowed().is_empty() {
            words.extend(["--allow".to_owned(), Difference::list(&self.allowed())]);
        }
        words
    }

    pub fn cancel_command(&self, group: &GroupName) -> Vec<String> {
        ["regent", self.verb(), group.as_str(), "--cancel"].map(str::to_owned).into()
    }

    /// Why `--cancel` of the other command leaves this replacement alone.
    pub fn objection_to_cancel(&self, group: &GroupName, is_upgrade: bool) -> Option<String> {
        (is_upgrade != matches!(self.plan, Plan::Upgrade { .. })).then(|| {
            let command = self.cancel_command(group).join(" ");
            format!("`regent {}` is under way in group {group}: to end that, run `{command}`", self.verb())
        })
    }

    fn verb(&self) -> &'static str {
        match self.plan {
            Plan::Restore { .. } => "restore",
            Plan::Upgrade { .. } => "upgrade",
        }
    }

    /// Whether `pg_upgrade` has the primary's data directory. Its result is void if the group takes another write.
    pub fn is_upgrading(&self) -> bool {
        self.stage == Stage::Preparing && matches!(self.plan, Plan::Upgrade { .. })
    }
}

impl fmt::Display for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = &self.source;
        match (self.stage, &self.plan) {
            _ if self.is_asking() => write!(f, "the {} on {source} waits for a confirmation", self.verb()),
            (Stage::Checking, _) => {
                let names: Vec<&str> = self.awaited.iter().map(InstanceName::as_str).collect();
                write!(f, "checking the new PostgreSQL version on {}", names.join(", "))
            }
            (Stage::Preparing, plan) if plan.is_rehearsal() => write!(f, "rehearsing a restore on {source}"),
            (Stage::Done, plan) if plan.is_rehearsal() => {
                write!(f, "the rehearsal on {source} has succeeded, and the group is unchanged")
            }
            (Stage::Failed, plan) if plan.is_rehearsal() => write!(f, "the rehearsal has failed"),
            (Stage::Preparing, Plan::Restore { directory: None, .. }) => {
                write!(f, "fetching and recovering a backup on {source}")
            }
            (Stage::Preparing, Plan::Restore { .. }) => write!(f, "recovering the backup on {source}"),
            (Stage::Preparing, Plan::Upgrade { .. }) => {
                write!(f, "writes are stopped: running pg_upgrade on {source}")
            }
            (Stage::Installing, _) => {
                write!(f, "writes are stopped: replacing the data directory of {source}")
            }
            (Stage::Done, Plan::Restore { .. }) => write!(f, "the backup is restored on {source}"),
            (Stage::Done, Plan::Upgrade { major, is_check: true }) => {
                write!(f, "all checks for PostgreSQL {major} passed")
            }
            (Stage::Done, Plan::Upgrade { major, .. }) => {
                write!(f, "{source} is upgraded to PostgreSQL {major}")
            }
            (Stage::Failed, _) => write!(f, "the database was not replaced"),
        }?;
        self.failure.iter().try_for_each(|why| write!(f, ": {why}"))
    }
}

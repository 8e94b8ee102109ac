//! What is wrong in a cluster, as values. Texts for people are made here as well, and no program goes by them.
//!
//! [`group_problems`] and [`node_problems`] look at what a node knows. They depend on nothing else, so every node that
//! knows the same says the same.

mod advice;
mod cause;
mod certificates;
mod data_loss;
mod electorate;
mod first_seen;
mod forced;
mod group;
mod kind;
mod nodes;
mod repair;
mod standbys;
mod stopped;

pub use advice::Advice;
pub use cause::UNREACHABLE;
pub use certificates::{Expiry, caller_renewal, days, renewal};
pub use data_loss::{lost_commits, unacknowledged_epochs};
pub use first_seen::FirstSeen;
pub use forced::{
    Contact, FENCED, UNFINISHED, failover_command, lost_regions, unconfirmed_restart, unfinished_failover,
};
pub use group::{group_problems, millis_until, pause, ttl_too_short};
pub use kind::ProblemKind;
pub use nodes::{NO_LEADER, NodeState, WITHOUT_DATA, no_leader, node_problems, unreachable};

use crate::ids::{GroupName, InstanceName, NodeId};
use crate::leader::view::View;
use crate::log::state::State;
use crate::time::Time;
use std::collections::BTreeSet;

/// Something that a person should know.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Problem {
    pub degree: Degree,
    pub kind: ProblemKind,
    pub group: Option<GroupName>,
    pub instance: Option<InstanceName>,
    pub node: Option<NodeId>,
    /// Since when the answering node has seen it without a break, on the wall clock. `None` if that is not known.
    pub since_unix_ms: Option<u64>,
    pub form: Form,
    pub text: String,
    /// `None` if no command helps now, and from nodes of release 1.0.0 or older.
    pub advice: Option<Advice>,
    /// A key that all problems with the same cause share. Its spelling may change.
    pub cause: Option<String>,
}

/// Whether a person has to do something.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Degree {
    Problem,
    /// It passes by itself, or changes nothing for clients. The cluster counts as healthy.
    Note,
}

/// How the text of a problem relates to the names in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// The text names the instance or node itself.
    Sentence,
    /// The name of the instance or node belongs before the text.
    Clause,
    /// A further clause from the same report as the problem before. Lists of texts have both in one entry.
    Continuation,
}

impl Problem {
    /// A problem of a group or of the whole cluster.
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> Problem {
        Problem {
            degree: Degree::Problem,
            kind,
            group: None,
            instance: None,
            node: None,
            since_unix_ms: None,
            form: Form::Sentence,
            text: text.into(),
            advice: None,
            cause: None,
        }
    }

    /// A clause that can follow the name of the instance and a colon.
    pub fn of_instance(instance: &InstanceName, kind: ProblemKind, text: impl Into<String>) -> Problem {
        Problem { form: Form::Clause, ..Problem::new(kind, text).about(instance) }
    }

    pub fn about(self, instance: &InstanceName) -> Problem {
        Problem { instance: Some(instance.clone()), ..self }
    }

    pub fn about_node(self, node: NodeId) -> Problem {
        Problem { node: Some(node), ..self }
    }

    pub fn in_group(self, group: &GroupName) -> Problem {
        Problem { group: Some(group.clone()), ..self }
    }

    /// The whole text within its group: with the name of the instance or node.
    pub fn in_words(&self) -> String {
        match (self.form, &self.instance, self.node) {
            (Form::Sentence, ..) | (_, None, None) => self.text.clone(),
            (_, Some(instance), _) => format!("{instance}: {}", self.text),
            (_, None, Some(node)) => format!("node {node}: {}", self.text),
        }
    }

    /// The same with the name of the group.
    pub fn with_group(&self) -> String {
        match &self.group {
            Some(group) => format!("{group}: {}", self.in_words()),
            None => self.in_words(),
        }
    }
}

/// The texts of problems in one list, each made by `words`.
pub fn texts<'a>(
    problems: impl IntoIterator<Item = &'a Problem>,
    words: fn(&Problem) -> String,
) -> Vec<String> {
    let mut texts: Vec<String> = Vec::new();
    for problem in problems {
        match texts.last_mut() {
            Some(text) if problem.form == Form::Continuation => *text += &format!("; {}", problem.text),
            _ => texts.push(words(problem)),
        }
    }
    texts
}

/// The texts that programs of earlier releases get of a group. They take each of them for a problem, and find those of
/// pauses and certificates by themselves.
pub fn troubles(problems: &[Problem]) -> Vec<String> {
    let with_text = problems.iter().filter(|problem| {
        let is_found = matches!(problem.kind, ProblemKind::Paused | ProblemKind::CertificateExpires);
        problem.degree == Degree::Problem && !is_found
    });
    texts(with_text, Problem::in_words)
}

/// What a node knows when it looks for problems.
#[derive(Clone, Copy)]
pub struct Sight<'a> {
    pub me: NodeId,
    pub state: &'a State,
    pub view: &'a View,
    /// The nodes that this one reaches, itself included.
    pub reached: &'a BTreeSet<NodeId>,
    pub contact: &'a Contact,
    /// Whether there is a Raft leader.
    pub has_leader: bool,
    /// Whether agents and other nodes have had time to connect since the start of this node.
    pub is_linked: bool,
    pub now: Time,
    pub now_unix_ms: u64,
}

//! The errors of a call. A program can tell them apart, and a person learns what to do.

use regent_core::ids::{InstanceName, NodeId};
use regent_core::process::address::remedy;
use regent_core::time::in_words;
use std::fmt;
use std::time::Duration;

/// Why a call gave no answer, or not the one hoped for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No endpoint was given.
    #[error("no endpoint given: name at least one node as host:port")]
    NoEndpoint,
    /// An endpoint is not an address.
    #[error("endpoint {got:?} is not an address: expected host:port, like 10.1.0.10:7400{}", remedy(.got))]
    BadEndpoint {
        /// The endpoint that was given.
        got: String,
    },
    /// There is no such group, instance or node. The message names those that exist.
    #[error("{message}")]
    NotFound {
        /// The node's message.
        message: String,
    },
    /// The name is taken.
    #[error("{message}")]
    AlreadyExists {
        /// The node's message.
        message: String,
    },
    /// An argument is invalid. The message names it, and says what is accepted.
    #[error("{message}")]
    Invalid {
        /// The node's message.
        message: String,
    },
    /// Not every process of the cluster knows this change. Nothing was changed.
    #[error("{message}")]
    Outdated {
        /// The node's message.
        message: String,
        /// The nodes with a `regentd` to upgrade first.
        nodes: Vec<NodeId>,
        /// The instances with a `regent-agent` to upgrade first.
        instances: Vec<InstanceName>,
    },
    /// The request cannot be carried out as things stand, and the message says why. Nothing was changed.
    #[error("{message}")]
    Refused {
        /// The node's message.
        message: String,
    },
    /// The group was still changing at the deadline: it was between two primaries, or a requested change was
    /// not finished. Ask again.
    #[error("{message}")]
    InTransition {
        /// The node's message.
        message: String,
    },
    /// No node answered the request before the deadline. Nothing was changed.
    #[error("no node answered the request within {}: {}", in_words(*.after), listed(.tried))]
    Unavailable {
        /// How long the client tried.
        after: Duration,
        /// The last attempt at each endpoint.
        tried: Vec<Tried>,
    },
    /// Every node refuses the certificate of this client, or requires one. Nothing was changed.
    #[error("{message}")]
    NotAccepted {
        /// What the nodes refuse, and why.
        message: String,
    },
    /// The request was sent, and was not answered before the deadline. It may still take effect.
    #[error("{endpoint} did not answer within {}: the request may still take effect, look at the status \
             before you repeat it", in_words(*.after))]
    DeadlineExceeded {
        /// The node that was asked.
        endpoint: String,
        /// How long the client waited.
        after: Duration,
    },
    /// The request was sent, and the connection broke. It may have taken effect.
    #[error(
        "the connection to {endpoint} broke ({problem}): the request may have taken effect, look at the \
         status before you repeat it"
    )]
    Interrupted {
        /// The node that was asked.
        endpoint: String,
        /// How the connection broke.
        problem: String,
    },
    /// A node sent an answer that this release does not understand.
    #[error(
        "the answer of {endpoint} cannot be read ({problem}): check that the releases of client and nodes \
         are compatible"
    )]
    Malformed {
        /// The node that was asked.
        endpoint: String,
        /// What is wrong with the answer.
        problem: String,
    },
    /// A node failed in another way.
    #[error("{endpoint} failed: {problem}; see its log")]
    Failed {
        /// The node that was asked.
        endpoint: String,
        /// The node's message.
        problem: String,
    },
}

/// The last attempt at one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tried {
    /// The endpoint, `host:port`.
    pub endpoint: String,
    /// Why the endpoint gave no answer.
    pub problem: String,
}

impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.endpoint, self.problem)
    }
}

pub(crate) fn listed(tried: &[Tried]) -> String {
    tried.iter().map(Tried::to_string).collect::<Vec<_>>().join(", ")
}

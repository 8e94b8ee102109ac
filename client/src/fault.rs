//! Decides what follows from a failed attempt: try another node, or tell the caller.

use crate::error::Error;
use crate::wire::Fault;
use regent_core::log::level::Outdated;
use regent_proto::convert::outdated_in;
use regent_proto::transport::{NotAccepted, is_of_transport, root_cause};
use tonic::{Code, Status, transport};

#[derive(Debug)]
pub(crate) enum Verdict {
    /// The node says that it cannot answer now, and did nothing. Another node may be able to.
    Unable(String),
    /// The node does not accept this client because of its certificate, or because it has none.
    NotAccepted(NotAccepted),
    /// The connection failed while the request was under way.
    Broken(String),
    /// The time limit of the attempt passed.
    Late,
    /// The group is between two primaries.
    InTransition(String),
    /// The nodes no longer keep the changes from which a watch should go on.
    Compacted,
    /// Every node would say the same.
    Final(Error),
}

/// What follows from a connection that has not come about.
pub(crate) fn judge_connection(error: &transport::Error) -> Verdict {
    NotAccepted::find(error).map_or_else(|| Verdict::Unable(root_cause(error)), Verdict::NotAccepted)
}

pub(crate) fn judge(endpoint: &str, fault: Fault) -> Verdict {
    let endpoint = endpoint.to_owned();
    match fault {
        Fault::Malformed(error) => Verdict::Final(Error::Malformed { endpoint, problem: error.to_string() }),
        Fault::Status(status) => judge_status(endpoint, &status),
    }
}

fn judge_status(endpoint: String, status: &Status) -> Verdict {
    let message = status.message().to_owned();
    // The node's clock or the client's clock may have ended the call. This makes no difference.
    if matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) {
        return Verdict::Late;
    }
    if is_of_transport(status) {
        return Verdict::Broken(root_cause(status));
    }
    if let Some(Outdated { nodes, instances }) = outdated_in(status) {
        return Verdict::Final(Error::Outdated { message, nodes, instances });
    }
    match status.code() {
        Code::Unavailable | Code::ResourceExhausted => Verdict::Unable(message),
        Code::Aborted => Verdict::InTransition(message),
        Code::OutOfRange => Verdict::Compacted,
        Code::NotFound => Verdict::Final(Error::NotFound { message }),
        Code::AlreadyExists => Verdict::Final(Error::AlreadyExists { message }),
        Code::InvalidArgument => Verdict::Final(Error::Invalid { message }),
        // Another node may be newer.
        Code::Unimplemented => {
            Verdict::Unable("it does not know this call: upgrade regentd there".to_owned())
        }
        Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
            Verdict::Final(Error::Refused { message })
        }
        code => {
            Verdict::Final(Error::Failed { endpoint, problem: format!("{}: {message}", code.description()) })
        }
    }
}

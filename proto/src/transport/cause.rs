//! Why a connection or a call failed, for people. The libraries keep the cause inside errors with general texts.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter::successors;
use tonic::{ConnectError, Status};

/// The innermost cause: "connection refused" rather than "transport error".
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    let innermost = causes(error).last().unwrap_or(error);
    let is_late =
        innermost.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::TimedOut);
    if is_late { "no answer in time".to_owned() } else { innermost.to_string() }
}

/// What the called process says, or why the connection with it failed.
pub fn reason(status: &Status) -> String {
    if is_of_transport(status) { root_cause(status) } else { status.message().to_owned() }
}

/// Whether the connection failed, so that the called process has said nothing.
pub fn is_of_transport(status: &Status) -> bool {
    // A status that was received has no source.
    status.source().is_some()
}

/// Whether there was no connection, so that the called process cannot have carried out the call.
pub fn is_unsent(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<ConnectError>())
}

/// The error, and what caused it, the innermost cause last.
pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |&cause| cause.source())
}

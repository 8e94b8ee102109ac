//! Networks of regions with real sockets and processes. Only the lower limits of delays are checked, because
//! lateness on a busy machine proves nothing. Where networks are not allowed, each test reports that it is
//! skipped.

mod alone;
mod inside;
mod measured;

//! Which pooled connections a session may use after its role's password has changed.
//!
//! On a connection of its own, a session survives a new password, but not `pg_terminate_backend()`. An idle pooled
//! session has no backend to terminate. So it survives only as long as the proxy knows that nobody has tried.

use crate::Time;
use crate::mutant::{self, Mutant};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credential {
    /// The stored key of the SCRAM verifier. `None` with `trust`.
    pub password: Option<[u8; 32]>,
    /// When it was certainly the role's password. A standby may not know a new one yet.
    pub valid_at: Option<Time>,
}

/// A time in which a class has always had connections to a server, and the server has ended none of them. The
/// connections share this, so it ends with the last one.
pub struct Streak {
    first: Credential,
    is_broken: AtomicBool,
}

impl Streak {
    pub fn new(password: Option<[u8; 32]>, since: Time) -> Streak {
        Streak { first: Credential { password, valid_at: Some(since) }, is_broken: AtomicBool::new(false) }
    }

    /// One of its connections may have been terminated.
    pub fn interrupt(&self) {
        self.is_broken.store(!mutant::on(Mutant::TerminationIgnored), Ordering::Relaxed);
    }

    pub fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    /// Whether the password was valid at some time of this streak. Its session may then use those of other logins.
    pub fn covers(&self, credential: Credential) -> bool {
        !self.is_broken()
            && (credential.password == self.first.password || credential.valid_at > self.first.valid_at)
    }
}

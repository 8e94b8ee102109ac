//! What every daemon needs from the process around it.
//!
//! - [`log`]: logging that never blocks its caller.
//! - [`signal`]: the requests to stop and to reload.
//! - [`task`]: background tasks that cannot die unnoticed.
//! - [`mod@file`]: atomic, durable replacement of a file.
//! - [`high_water`]: numbers that never fall, even across restarts.
//! - [`priority`] and [`cgroup`]: getting CPU time under load, and noticing a limit that withholds it.
//! - [`resident`]: code that never has to be read from disk again.
//! - [`tcp`]: congestion control that does not hold back small messages.
//! - [`version`]: the release and the commit.
//!
//! The crate knows nothing of groups, leases or PostgreSQL, and depends on no other crate of Regent.

pub mod cgroup;
pub mod file;
pub mod high_water;
pub mod lock;
pub mod log;
pub mod priority;
pub mod resident;
pub mod signal;
pub mod task;
pub mod tcp;
pub mod version;

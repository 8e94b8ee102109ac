//! Ends the process after an error that it cannot survive.
//!
//! After a failed write, the contents of the disk are unknown. A second fsync after a failed one succeeds,
//! but proves nothing. So there is no retry and no degraded mode. The process ends, and the next start reads
//! what was really written.

use regent_runtime::{log, task};
use std::fmt::Display;
use std::path::Path;

/// `EX_IOERR` of sysexits.h.
pub const EXIT_IO: i32 = 74;
/// `EX_SOFTWARE` of sysexits.h.
pub const EXIT_SOFTWARE: i32 = task::EXIT_SOFTWARE;

/// Ends the process because a file could not be written.
pub fn end_for_io(file: &Path, error: impl Display) -> ! {
    let file = file.display();
    let line = format!(
        "cannot write {file}: {error}. The node ends, so that it acknowledges nothing that is not on \
         disk. Check the disk and its free space, then start the node again"
    );
    end(EXIT_IO, &line)
}

/// Ends the process because Raft has stopped without being asked to.
pub fn end_for_raft(error: impl Display) -> ! {
    let line = format!(
        "Raft has stopped: {error}. The node ends, because it cannot work without Raft. Start it again"
    );
    end(EXIT_SOFTWARE, &line)
}

fn end(code: i32, line: &str) -> ! {
    tracing::error!("{line}");
    log::print("regentd", &line); // whatever the filter of the log
    task::exit_now(code)
}

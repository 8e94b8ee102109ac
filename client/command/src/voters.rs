//! Waits for the voting nodes to follow a change. Until they have, the old ones must keep running.

use super::exit::Exit;
use super::planned_change::POLL;
use super::print::{Failure, Session};
use regent_client::{Client, VoterQuery};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Voters change one at a time, and each change takes about one lease.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Returns whether they have followed in time, and says so if not.
pub async fn wait(
    client: &Client,
    session: &mut Session<'_>,
    query: &VoterQuery,
    patience: Duration,
) -> Result<bool, Failure> {
    let group = &query.group;
    let deadline = Instant::now() + patience;
    let mut is_announced = false;
    loop {
        // The exit code of an error would say that nothing was changed.
        let why = match client.are_voters_moving(query).await {
            Ok(false) => return Ok(true),
            Ok(true) => (Instant::now() >= deadline).then(|| "have not moved yet".to_owned()),
            Err(error) => Some(format!("may not have moved ({error})")),
        };
        if let Some(why) = why {
            session.remark(&format!(
                "regent: the voting nodes of {group} {why}: keep all regions running, and see `regent status`"
            ))?;
            return Ok(false);
        }
        if !std::mem::replace(&mut is_announced, true) {
            session.remark(&format!("regent: waiting for the voting nodes of {group} to move"))?;
        }
        sleep(POLL).await;
    }
}

/// The exit code of a change that goes on by itself.
pub fn exit(is_complete: bool) -> Exit {
    if is_complete { Exit::Ok } else { Exit::Open }
}

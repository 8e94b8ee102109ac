//! Tests whether new connections reach the primary. The control connection cannot tell, because it outlives the
//! server's certificate and changes to `pg_hba.conf` or a firewall.

use crate::control::{Instance, PATIENCE, explain};
use crate::group::Group;
use crate::wire::Failure;
use regent_proxy_core::frame::message;
use regent_runtime::lock::Lock;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(30);
/// The least time between two tests.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Reachability {
    /// A connection has failed, so the next test should not wait.
    pub doubted: Notify,
    /// Why the last two tests have failed.
    pub problem: Mutex<Option<String>>,
}

pub(crate) async fn follow(group: &Group, instance: &Instance) {
    let reachability = &instance.reachability;
    let mut has_failed = false;
    loop {
        if !has_failed {
            let _ = timeout(INTERVAL, reachability.doubted.notified()).await;
        }
        let failure = Box::pin(test(group, instance)).await;
        let problem = if has_failed { failure.clone() } else { None };
        has_failed = failure.is_some();
        let former = std::mem::replace(&mut *reachability.problem.locked(), problem.clone());
        if let (None, Some(problem)) = (former, problem) {
            tracing::warn!("instance {} at {}: {problem}", instance.name, instance.address);
        }
        sleep(PAUSE).await;
    }
}

/// Returns what keeps new connections from a primary that is alive.
async fn test(group: &Group, instance: &Instance) -> Option<String> {
    if group.topology().ready() != Some(&instance.name) {
        return None;
    }
    let advice = match log_in_and_out(group, instance).await.err()? {
        // A server that is full, or has a new password for the proxy, still serves its clients.
        Failure::Refused(error) if error.code != "28000" => return None,
        failure @ Failure::Refused(_) => explain(&failure),
        Failure::Io(error) => format!("{error}. Check the server's certificate and the network"),
    };
    // A lost primary is about to be replaced, and the proxy stays healthy through that.
    instance.query("SHOW ssl".to_owned()).await?;
    Some(format!("new connections fail: {advice}"))
}

async fn log_in_and_out(group: &Group, instance: &Instance) -> Result<(), Failure> {
    let mut wire = timeout(PATIENCE, instance.open_control(&group.shared.settings())).await??;
    Ok(wire.send(&message(b'X', &[])).await?)
}

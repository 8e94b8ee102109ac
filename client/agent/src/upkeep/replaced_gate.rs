//! Notes in the status that PostgreSQL still runs the gate from before an upgrade.

use crate::observe::monitor::{About, Monitor};
use crate::postgres::Server;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(3);
const NOTE: &str =
    "the gate was replaced on disk, and PostgreSQL still runs the old one: use `regent restart`";

pub(crate) async fn watch(server: Arc<Server>, monitor: Arc<Monitor>) {
    let mut was_outdated = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        // Beside an older gate there may be older nodes. They would show the note as a problem, and so halt the
        // rolling upgrade at `regent status --wait`.
        let is_outdated =
            server.runs_replaced_gate().await && (was_outdated || server.has_gate_since_1_0().await);
        if is_outdated != was_outdated {
            monitor.set_warning(About::Gate, if is_outdated { NOTE.to_owned() } else { String::new() });
        }
        was_outdated = is_outdated;
    }
}

//! The agent as the main process of a container. The kernel kills every other process when that one ends, no service
//! manager reaps orphans or rotates files, and the engine collects only the standard streams.

mod init;
mod server_log;

pub use init::fork_from_init;
pub(crate) use init::has_own_init;

use crate::Config;
use crate::postgres::Server;
use server_log::{Forwarder, Retention};

pub(crate) struct MainProcess {
    log: Forwarder,
}

impl MainProcess {
    pub fn start(config: &Config) -> MainProcess {
        let retention = if config.postgres.log_file.is_some() { Retention::All } else { Retention::Recent };
        MainProcess { log: Forwarder::start(config.settings().log_file, retention) }
    }

    pub async fn finish(self, server: &Server) {
        crate::leaving::stop_postgres(server).await;
        self.log.finish().await;
    }
}

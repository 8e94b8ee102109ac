//! What a running server's files and its command line tell of it, for an agent whose login it refuses.
//!
//! PostgreSQL refuses a login only when it has recovered, or as a hot standby. Before that it answers that it is
//! starting. So the state in its control file is that of a server at work.

use super::command_line::CommandLine;
use super::observe::{self, Checked, Observation};
use super::{ControlState, Directory, Server, conf, config};

impl Server {
    /// Fills in what is known without a connection. The role stays unknown if the files do not agree on it.
    pub(super) async fn read_files(&self, seen: &mut Observation) {
        let (Some(pid), Ok(Directory::Cluster(cluster))) = (seen.pid, self.directory().await) else { return };
        seen.in_recovery = match cluster.state {
            ControlState::InProduction if !cluster.standby_signal => Some(false),
            ControlState::InArchiveRecovery => Some(true),
            _ => return,
        };
        let end = Some(cluster.checkpoint.max(cluster.min_recovery_end));
        (seen.written, seen.flushed, seen.replayed) = (end, end, end);
        (seen.timeline, seen.system_id) = (Some(cluster.timeline), Some(cluster.system_id));
        seen.synchronous = self.filed_synchronous();
        seen.gate_armed = observe::gate_armed(&self.settings, &self.given_to(pid));
    }

    /// The standbys that commits wait for, in the agent's own file.
    fn filed_synchronous(&self) -> Option<String> {
        let found = conf::read_if_there(&self.data_dir().join(config::SYNCHRONOUS_FILE)).ok()?;
        let names = found.get("synchronous_standby_names").map(|setting| setting.value.clone());
        Some(names.unwrap_or_default())
    }

    /// The gate's settings. They count only if they are on the command line: it wins over every file, and over
    /// changes of a file since the start.
    fn given_to(&self, postmaster: i32) -> Checked {
        let given = CommandLine::of(postmaster);
        Checked {
            knows_durability: false,
            preloaded: given.value("shared_preload_libraries").to_owned(),
            lease_file: given.value("regent.lease_file").to_owned(),
            pending_restart: Vec::new(),
            // The gate leaves this mark when it starts without a group.
            restored: self.data_dir().join("regent.restored").exists(),
        }
    }
}

//! Starts, adopts, watches and stops the postmaster.

use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use regent_core::ids::InstanceName;

use super::config::Streams;
use super::error::PostgresError;
use super::files::off_thread;
use super::lockfile::{self, Holder};
use super::process::{Postmaster, kill_children, kill_leftovers};
use super::settings::{Settings, Upstream};
use super::{
    Cluster, Server, archive, config, configure, environment, files, log, recovery, timelines, user,
};

/// Time limit for a postmaster to open its sockets. Recovery comes after that.
const LISTEN_PATIENCE: Duration = Duration::from_secs(30);

/// The parameter with the directory for temporary statistics.
const STATISTICS: &str = "stats_temp_directory";
/// From this major version on, statistics are not written to files while the server runs.
pub(crate) const NO_STATISTICS_FILES_SINCE: u32 = 15;

/// The file in which a process of PostgreSQL gives up the protection that it has inherited.
const OOM_FILE: &str = "PG_OOM_ADJUST_FILE";

/// The role in which a server starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// Writable as soon as it has recovered.
    Primary,
    /// Replays the WAL it has, and streams from the upstream if there is one.
    Standby { upstream: Option<Upstream> },
}

/// How a server is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Ends sessions, writes a checkpoint, and sends all WAL to the standbys.
    Fast,
    /// Ends at once. The next start has to recover.
    Immediate,
    /// SIGKILL. Only a result: `stop` uses it when the other modes fail.
    Killed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    WasNotRunning,
    /// It ended in this mode, the last one that was needed.
    By(Mode),
}

/// The result of looking for a running server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adopted {
    /// A server was running. It is supervised now.
    Running { pid: i32 },
    /// No server was running. The children of a dead postmaster have been killed.
    NotRunning {
        /// The number of killed processes.
        leftovers: usize,
    },
}

/// The end of a postmaster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    pub pid: i32,
    /// `None` if this agent did not start it.
    pub status: Option<ExitStatus>,
    /// Whether `stop` had asked it to end.
    pub asked: bool,
}

impl Server {
    /// Starts the postmaster, and returns its process id when it listens. Recovery goes on after that: see
    /// `observe`.
    ///
    /// A copy that is not consistent yet confirms no commit before a call of `follow`, which must wait until
    /// the server answers.
    pub async fn start(&self, role: &Role) -> Result<i32, PostgresError> {
        let _alone = self.changing.lock().await;
        let cluster = self.expect_cluster().await?;
        self.expect_permission()?;
        if !matches!(role, Role::Standby { upstream: Some(_) }) {
            recovery::expect_ended(self.data_dir())?;
        }
        if *role == Role::Primary && cluster.was_standby() {
            return Err(PostgresError::WasStandby { path: self.data_dir().to_owned(), state: cluster.state });
        }
        self.ensure_unused().await?;
        ports_are_free(&self.settings)?;
        self.settle_failover_slots();
        self.prepare(role, &cluster).await?;
        let pid = self.launch(self.given(role, &cluster).await?).await?;
        if let Err(error) = self.remove_life_from_options().await {
            let error = crate::with_causes(&error);
            tracing::warn!(
                "start a copy of this disk with `pg_ctl start`, not with `pg_ctl restart`: {error}"
            );
        }
        Ok(pid)
    }

    /// Starts a prepared server with these parameters on its command line. Returns its process id when it
    /// listens.
    pub(crate) async fn launch(&self, given: Vec<(String, String)>) -> Result<i32, PostgresError> {
        let before = log::length(&self.settings.log_file);
        let (settings, major) = (self.settings.clone(), self.version());
        let program = self.binaries.path("postgres");
        let child = off_thread(move || {
            if major < NO_STATISTICS_FILES_SINCE
                && let Err(error) = make_statistics_directory(&settings)
            {
                let error = crate::with_causes(&error);
                tracing::warn!(
                    "PostgreSQL cannot write its statistics, and vacuums nothing without them: {error}"
                );
            }
            let sockets = given.iter().find(|(name, _)| name == "unix_socket_directories");
            lockfile::forget_sockets(&settings, sockets.map_or("", |(_, directories)| directories))?;
            spawn(&settings, &program, &given)
        })
        .await?;
        let postmaster = Postmaster::of_child(child)
            .map_err(PostgresError::file("hold the process started from", self.binaries.path("postgres")))?;
        let postmaster = self.supervise(postmaster);
        self.until_listening(&postmaster, before).await?;
        Ok(postmaster.pid)
    }

    /// The length of the server's log, for the functions that tell what came after it.
    pub fn logged(&self) -> u64 {
        log::length(&self.settings.log_file)
    }

    /// The error for a server that has opened its sockets and then ended, for example because a parameter is
    /// lower than on its primary. `before` is the length of its log before the start.
    pub fn ended_after_start(&self, before: u64) -> PostgresError {
        let log = self.settings.log_file.clone();
        let status = "before it accepted connections".to_owned();
        PostgresError::StartFailed { status, tail: log::cause_since(&log, before), log }
    }

    /// The error for a server that ended while it was promoted. `before` is the length of its log before
    /// that.
    pub fn ended_in_promotion(&self, before: u64) -> PostgresError {
        let log = self.settings.log_file.clone();
        PostgresError::PromotionFailed { tail: log::cause_since(&log, before), log }
    }

    /// The first few messages that matter in the server's log, after the length `before`.
    pub fn says_since(&self, before: u64) -> String {
        let said = log::cause_since(&self.settings.log_file, before);
        let messages: Vec<&str> = said.lines().filter_map(log::parts).map(|(_, message)| message).collect();
        messages[..messages.len().min(3)].join(" ")
    }

    /// Finds a server that an earlier agent left running, and supervises it without touching it.
    pub async fn adopt(&self) -> Result<Adopted, PostgresError> {
        let _alone = self.changing.lock().await;
        if self.expect_permission().is_err() {
            return Ok(Adopted::NotRunning { leftovers: 0 });
        }
        match lockfile::holder(self.data_dir())? {
            Holder::Server(postmaster) => Ok(Adopted::Running { pid: self.supervise(postmaster).pid }),
            Holder::SingleUser(pid) => Err(PostgresError::Running { pid, path: self.data_dir().to_owned() }),
            Holder::None | Holder::Stale(_) => {
                self.postmaster.send_replace(None);
                Ok(Adopted::NotRunning { leftovers: kill_leftovers(self.data_dir()).await? })
            }
        }
    }

    /// Supervises a server that was started without the agent, for example by `pg_ctl restart`, and returns its
    /// process. `None` if there is no such server, or if it is supervised already. This waits for a task that
    /// works on the data directory.
    pub async fn notice_start(&self) -> Option<i32> {
        if self.running().is_some() {
            return None;
        }
        let _alone = self.changing.lock().await;
        if self.running().is_some() {
            return None; // since that task
        }
        let data_dir = self.data_dir().to_owned();
        off_thread(move || Ok(lockfile::read(&data_dir))).await.ok()??;
        // The directory may belong to another agent by now, and the server with it.
        self.renew_claim().and_then(|()| self.expect_permission()).ok()?;
        match lockfile::holder(self.data_dir()) {
            Ok(Holder::Server(postmaster)) => Some(self.supervise(postmaster).pid),
            _ => None,
        }
    }

    /// Returns within milliseconds when the supervised postmaster ends, once for each. If none is supervised,
    /// it first waits for one.
    pub async fn wait_exit(&self) -> Exit {
        let mut watched = self.postmaster.subscribe();
        loop {
            let current = watched.borrow_and_update().clone();
            let Some(postmaster) = current else {
                // `changed` cannot fail: the sender lives as long as this server does.
                let _ = watched.changed().await;
                continue;
            };
            tokio::select! {
                status = postmaster.ended() => {
                    if self.forget(&postmaster) {
                        return Exit { pid: postmaster.pid, status, asked: postmaster.was_asked() };
                    }
                }
                _ = watched.changed() => {}
            }
        }
    }

    /// Stops the server. Each time `patience` runs out it uses a harder mode: fast, immediate, SIGKILL. When
    /// it returns, no process of the server is left. The future may be dropped and `stop` called again.
    pub async fn stop(&self, mode: Mode, patience: Duration) -> Result<Stopped, PostgresError> {
        let Some(postmaster) = self.running() else {
            kill_leftovers(self.data_dir()).await?;
            return Ok(Stopped::WasNotRunning);
        };
        postmaster.ask();
        let steps = [
            (Mode::Fast, Signal::SIGINT),
            (Mode::Immediate, Signal::SIGQUIT),
            (Mode::Killed, Signal::SIGKILL),
        ];
        for (step, signal) in steps.into_iter().skip_while(|(step, _)| *step != mode) {
            if step == Mode::Killed {
                // A child that waits for its disk does not die. Then the postmaster is kept, so that the
                // agent still knows what runs, and can call `stop` again.
                kill_children(self.data_dir(), postmaster.pid).await?;
            }
            postmaster.signal(signal);
            if postmaster.ends_within(patience).await {
                return self.stopped(step).await;
            }
        }
        Err(PostgresError::Unkillable { pids: vec![postmaster.pid] })
    }

    /// Ends the streams of these standbys, and of copies for them, so that a clean stop does not wait for
    /// them. A stopping server takes no new connections, so they cannot come back before it has stopped.
    pub async fn end_streams(&self, of: &[InstanceName]) -> Result<(), PostgresError> {
        let of = self.stream_names(of);
        let question = "select pg_terminate_backend(s.pid) from pg_stat_replication s join pg_stat_activity \
                        using (pid) where s.application_name = any($1) and datid is null";
        self.query(|session| async move { session.client.execute(question, &[&of]).await.map(drop) }).await
    }

    fn supervise(&self, postmaster: Postmaster) -> Arc<Postmaster> {
        let postmaster = Arc::new(postmaster);
        self.postmaster.send_replace(Some(postmaster.clone()));
        postmaster
    }

    /// Ends the supervision of this postmaster. Returns whether it was supervised.
    fn forget(&self, postmaster: &Arc<Postmaster>) -> bool {
        self.postmaster
            .send_if_modified(|current| current.take_if(|one| Arc::ptr_eq(one, postmaster)).is_some())
    }

    /// Makes sure that no process works in the directory, and that no lock file claims so.
    pub(crate) async fn ensure_unused(&self) -> Result<(), PostgresError> {
        let stale = match lockfile::holder(self.data_dir())? {
            Holder::Server(Postmaster { pid, .. }) | Holder::SingleUser(pid) => {
                return Err(PostgresError::Running { pid, path: self.data_dir().to_owned() });
            }
            Holder::Stale(pid) => Some(pid),
            Holder::None => None,
        };
        kill_leftovers(self.data_dir()).await?;
        if stale.is_some() || lockfile::is_torn(self.data_dir()) {
            tracing::info!(
                pid = stale,
                "removing postmaster.pid: no server of this data directory has the process id in it"
            );
            let path = lockfile::lock_path(self.data_dir());
            off_thread(move || files::remove_if_there(&path)).await?;
        }
        Ok(())
    }

    /// The command line of a prepared server. It wins over every file, so it has all that must hold while the
    /// agent is responsible.
    pub(crate) async fn given(
        &self,
        role: &Role,
        cluster: &Cluster,
    ) -> Result<Vec<(String, String)>, PostgresError> {
        let elsewhere = self.settings.own.as_ref().and_then(|own| own.config_file.as_ref());
        let file = elsewhere.map(|file| ("config_file".to_owned(), file.display().to_string()));
        let required = config::required(&self.settings, &self.settings.kept(self.data_dir())?);
        let required = required.into_iter().map(|(name, value)| (name.to_owned(), value));
        let mut given: Vec<_> = file.into_iter().chain(required).collect();
        // Not in the file: a copy of the data directory would have it.
        given.push(("cluster_name".to_owned(), self.own_name()));
        if *role != Role::Primary {
            given.push(self.archive().await?);
            given.extend(self.raised(cluster));
            given.extend(self.without_targets());
        }
        Ok(given)
    }

    pub(crate) async fn prepare(&self, role: &Role, cluster: &Cluster) -> Result<(), PostgresError> {
        let (settings, recorded) = (self.settings.clone(), cluster.checkpoint_timeline);
        let (standby, consistent) = (*role != Role::Primary, cluster.consistent);
        off_thread(move || {
            files::close_to_others(&settings.data_dir);
            files::make_directory(&settings.socket_dir, settings.run_as)?;
            recovery::end(&settings.data_dir)?;
            // The gate's mark of a database outside any group. From now on this one is in a group.
            files::remove_if_there(&settings.data_dir.join("regent.restored"))?;
            // Left by a promotion that a crash interrupted. It would promote this server at its start.
            files::remove_if_there(&settings.data_dir.join("promote"))?;
            timelines::settle(&settings.data_dir, recorded, settings.run_as)?;
            let signal = settings.data_dir.join("standby.signal");
            let copy = files::copy_mark(&settings.data_dir);
            if standby {
                if !consistent {
                    files::write_if_different(&copy, "", settings.run_as)?;
                }
                archive::forget_waiting(&settings.data_dir)?;
                files::write_if_different(&signal, "", settings.run_as)?;
            } else {
                files::remove_if_there(&copy)?;
                files::remove_if_there(&signal)?;
            }
            // Some defaults follow from that file.
            configure::write_fixed(&settings, &settings.data_dir)
        })
        .await?;
        match role {
            Role::Primary => Ok(()),
            Role::Standby { upstream } => {
                let streams = match cluster.consistent {
                    true => self.streams_with(&self.own_name()),
                    false => Streams::AsCopy,
                };
                self.write_upstream(upstream.as_ref(), streams).await
            }
        }
    }

    /// Waits until the postmaster reports open sockets, or ends.
    async fn until_listening(&self, postmaster: &Arc<Postmaster>, before: u64) -> Result<(), PostgresError> {
        let deadline = Instant::now() + LISTEN_PATIENCE;
        let log = self.settings.log_file.clone();
        loop {
            if postmaster.ends_within(Duration::from_millis(2)).await {
                self.forget(postmaster);
                let status = postmaster.ended().await;
                let status = status.map_or("unknown".to_owned(), |status| status.to_string());
                let tail = log::since(&log, before);
                return Err(PostgresError::StartFailed { status, log, tail });
            }
            let lock = lockfile::read(self.data_dir());
            if lock.is_some_and(|lock| lock.pid == postmaster.pid && lock.listening) {
                return Ok(());
            }
            if Instant::now() > deadline {
                let seconds = LISTEN_PATIENCE.as_secs();
                return Err(PostgresError::StartTimeout { pid: postmaster.pid, seconds, log });
            }
        }
    }
}

/// If only one of several addresses is taken, PostgreSQL would start with a warning and serve only some of
/// its clients.
pub(crate) fn ports_are_free(settings: &Settings) -> Result<(), PostgresError> {
    let port = settings.port;
    for address in &settings.listen_addresses {
        let host = if address == "*" { "0.0.0.0" } else { address.as_str() };
        // PostgreSQL reports other errors better.
        if TcpListener::bind((host, port)).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse) {
            return Err(PostgresError::PortInUse { address: address.clone(), port });
        }
    }
    Ok(())
}

/// Makes the directory for temporary statistics if it is outside of the data directory. Debian has it in
/// `/run`, which is empty after a boot.
fn make_statistics_directory(settings: &Settings) -> Result<(), PostgresError> {
    let kept = settings.kept(&settings.data_dir)?;
    let own = settings.parameters.iter().find(|(name, _)| name.eq_ignore_ascii_case(STATISTICS));
    let filed = kept.set.get(STATISTICS).map(|setting| &setting.value);
    match own.map(|(_, value)| value).or(filed).map(std::path::Path::new) {
        Some(path) if path.is_absolute() => files::make_directory(path, settings.run_as),
        _ => Ok(()),
    }
}

fn spawn(
    settings: &Settings,
    program: &std::path::Path,
    given: &[(String, String)],
) -> Result<std::process::Child, PostgresError> {
    let log = files::open_owned(&settings.log_file, settings.run_as)?;
    let errors = log.try_clone().map_err(PostgresError::file("open", &settings.log_file))?;
    let mut command = Command::new(program);
    environment::withhold(&mut command);
    // Sessions do not inherit the postmaster's protection from the kernel when memory runs out. If the kernel
    // had to choose the postmaster or the agent, all sessions would end.
    if std::env::var_os(OOM_FILE).is_none() {
        command.env(OOM_FILE, "/proc/self/oom_score_adj");
    }
    command.arg("-D").arg(&settings.data_dir).current_dir("/");
    for (name, value) in given {
        command.arg("-c").arg(format!("{name}={value}"));
    }
    regent_runtime::priority::lower(&mut command);
    user::run_as(&mut command, settings.run_as);
    command.stdin(Stdio::null()).stdout(log).stderr(errors);
    // SAFETY: both are plain system calls, and nothing else is done between fork and exec.
    unsafe {
        command.pre_exec(|| {
            drop_capabilities();
            nix::unistd::setsid().map(drop).map_err(std::io::Error::from)
        });
    }
    command.spawn().map_err(|source| PostgresError::Spawn { program: program.to_owned(), source })
}

/// Drops the ambient capabilities. An agent that fences its PostgreSQL's port in the kernel may have them
/// from its service manager, to pass them on to `nft`. PostgreSQL must not have them: its superusers can run
/// programs, and could open that fence.
fn drop_capabilities() {
    let (clear, none): (libc::c_int, libc::c_ulong) = (libc::PR_CAP_AMBIENT_CLEAR_ALL, 0);
    // SAFETY: this changes only this process's ambient capabilities. A kernel without them returns an error,
    // and has none to drop.
    unsafe {
        libc::prctl(libc::PR_CAP_AMBIENT, clear as libc::c_ulong, none, none, none);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Own;
    use super::*;

    #[test]
    fn the_directory_for_statistics_is_made_where_the_operator_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let made = dir.path().join("14-main.pg_stat_tmp");
        let conf = format!("stats_temp_directory = '{}'\n", made.display());
        std::fs::write(dir.path().join("postgresql.conf"), conf).unwrap();
        let mut settings = Settings::new("a", dir.path());
        make_statistics_directory(&settings).unwrap();
        assert!(!made.exists(), "it is not the configuration of this server");
        settings.own = Some(Own::default());
        make_statistics_directory(&settings).unwrap();
        assert!(made.is_dir());
    }
}

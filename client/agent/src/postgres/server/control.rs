//! Changes the role and the replication of a running server.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use regent_proto::transport::Host;

use super::command_line::CommandLine;
use super::error::PostgresError;
use super::process::{end_receiver, end_receiver_among};
use super::settings::{Settings, Upstream};
use super::synchronous::Synchronous;
use super::{Server, config, conninfo, files, hostaddr, login, session};
use crate::postgres::columns::Columns;
use crate::relay::Shortcut;

/// The parameter with the upstream of a standby.
const CONNINFO: &str = "primary_conninfo";
/// How long a reload may take to show; normally it takes a millisecond.
const RELOAD_PATIENCE: Duration = Duration::from_secs(2);
/// How long a standby waits for the first address of its upstream. If that comes later, it has to connect again.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(200);
/// Most promotions are over by then.
const RECEIVER_PATIENCE: Duration = Duration::from_millis(250);

impl Server {
    /// Does the same as `pg_promote(false)`, without a connection.
    pub(crate) async fn ask_to_promote(&self) -> Result<(), PostgresError> {
        let postmaster = self.expect_running()?;
        let path = self.data_dir().join("promote");
        let owner = self.settings.run_as;
        // Not flushed: it is needed only until the next signal, which may also come from a process of PostgreSQL.
        files::off_thread(move || files::open_owned(&path, owner).map(drop)).await?;
        postmaster.signal(Signal::SIGUSR1);
        Ok(())
    }

    /// During a promotion: ends a WAL receiver that is still there. PostgreSQL would wait forever for a stopped one.
    pub async fn end_late_receiver(&self) -> Infallible {
        tokio::time::sleep(RECEIVER_PATIENCE).await;
        if let Err(error) = self.stop_receiving(true).await {
            tracing::warn!("the promotion waits for the WAL receiver to end: {}", crate::with_causes(&error));
        }
        std::future::pending().await
    }

    /// Ends the WAL receiver. PostgreSQL lists it from before it connects until after its last write.
    async fn stop_receiving(&self, is_answering: bool) -> Result<(), PostgresError> {
        const RECEIVERS: &str =
            "select array(select pid from pg_stat_get_activity(null) where backend_type = 'walreceiver')";
        let asking =
            self.query(|session| async move { Ok(session.row(RECEIVERS, &[]).await?.column::<Vec<i32>>(0)) });
        if is_answering && let Ok(pids) = Box::pin(asking).await {
            return end_receiver_among(&self.settings, &pids).await;
        }
        end_receiver(&self.settings).await
    }

    /// Makes a running standby stream from another upstream, without a restart, as soon as it has replayed
    /// all WAL it has. If it already streams from that upstream, nothing changes.
    pub async fn follow(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        self.follow_by(upstream, None).await.map(drop)
    }

    /// The same through the relay, if that has a connection to the upstream. Returns the relay's socket if the
    /// standby uses one.
    pub async fn follow_by(
        &self,
        upstream: &Upstream,
        relay: Option<Shortcut<'_>>,
    ) -> Result<Option<Upstream>, PostgresError> {
        let _ = tokio::time::timeout(LOOKUP_PATIENCE, Host::new(&upstream.host).address()).await;
        if self.uses_former_password() {
            // This finds the password that the upstream accepts. An upstream that does not answer is
            // followed too.
            let _ = self.ask(upstream).await;
        }
        let settings = self.settings_for_upstream();
        let given = self.running().map(|postmaster| CommandLine::of(postmaster.pid));
        let streams = self.streams_with(given.as_ref().map_or("", |given| given.value("cluster_name")));
        let conninfo = conninfo::of_standby(&settings, upstream, streams);
        let relay = relay.zip(self.relay_conninfo(upstream));
        self.turn_to(conninfo, relay).await
    }

    /// Whether this standby has to follow its upstream again, to get the present addresses of its name.
    pub async fn has_outdated_addresses(&self, upstream: &Upstream) -> bool {
        let host = Host::new(&upstream.host);
        if !host.is_name() {
            return false;
        }
        let is_streaming = self.is_streaming().await;
        if !is_streaming {
            host.refresh();
        }
        self.shown(CONNINFO).await.is_ok_and(|(shown, _)| hostaddr::is_outdated(&shown, is_streaming))
    }

    async fn is_streaming(&self) -> bool {
        self.observe().await.streaming_from.is_some_and(|from| from.status == "streaming")
    }

    /// Makes a running standby stop streaming. Its upstream gets no more acknowledgements from it.
    pub async fn detach(&self) -> Result<(), PostgresError> {
        self.turn_to(String::new(), None).await.map(drop)
    }

    /// Changes the upstream, after ending the WAL receiver.
    ///
    /// Without a receiver PostgreSQL replays all WAL it has before it requests more. With a running receiver
    /// it would change to the new upstream at the end of a segment, and learn of the new timeline there. It
    /// would compare the start of that timeline only with the *replayed* position. WAL that it had received
    /// from beyond that start would count as WAL of the new timeline.
    async fn turn_to(
        &self,
        mut conninfo: String,
        relay: Option<(Shortcut<'_>, String)>,
    ) -> Result<Option<Upstream>, PostgresError> {
        let shown = self.current_setting(CONNINFO).await;
        let is_answering = shown.is_ok();
        let former = shown.as_ref().ok().map(|shown| conninfo::direct(&hostaddr::remove(shown)));
        let mut told = former.as_ref().is_some_and(|(direct, _)| *direct == conninfo);
        if told
            && let Ok(shown) = &shown
            && hostaddr::is_outdated(shown, false)
        {
            told = !hostaddr::is_outdated(shown, self.is_streaming().await);
        }
        if let Some(shown) = shown.ok().filter(|_| told) {
            conninfo = shown;
        } else {
            // First, because its request takes a round trip, in which the rest is done.
            if let Some((relay, present)) = relay.filter(|_| conninfo::may_relay(&self.settings))
                && let former = former.and_then(|(_, socket)| socket)
                && let Some(socket) =
                    relay.prepare(present, self.observe().await, &self.settings, former.as_ref()).await
            {
                conninfo = conninfo::relayed(&conninfo, &socket);
            }
            self.hold_histories().await?;
            self.stop_receiving(is_answering).await?;
            conninfo = hostaddr::add(&conninfo);
        }
        // Not earlier: another process may reload the configuration at any time.
        self.write_conninfo(&conninfo).await?;
        if !told {
            // If all WAL was replayed, PostgreSQL may have started another receiver meanwhile.
            self.stop_receiving(is_answering).await?;
        }
        self.reload(CONNINFO, &conninfo).await?;
        // A server that answers is consistent. The reload does not wait for that.
        if self.current_setting(CONNINFO).await.is_ok() {
            let copy = files::copy_mark(self.data_dir());
            files::off_thread(move || files::remove_if_there(&copy)).await?;
        }
        Ok(conninfo::direct(&hostaddr::remove(&conninfo)).1)
    }

    /// Sets the standbys that commits wait for. On a stopped server it takes effect at the next start.
    ///
    /// On a running server, the postmaster has read the value when this returns. Its processes read it within
    /// milliseconds, each at its next step. The checkpointer may be later, and commits learn only through it
    /// that they have to wait at all. So if commits must wait from a certain moment on, the gate has to be
    /// told as well.
    pub async fn set_synchronous_names(&self, synchronous: &Synchronous) -> Result<(), PostgresError> {
        self.write_config(config::SYNCHRONOUS_FILE, config::synchronous(synchronous)).await?;
        if self.running().is_none() {
            return Ok(());
        }
        self.reload("synchronous_standby_names", &synchronous.to_string()).await?;
        let settings = self.settings.clone();
        tokio::spawn(async move {
            // A commit that waits on goes on waiting without this, but not for ever.
            let _ = tokio::time::timeout(RELOAD_PATIENCE, release_waiting(&settings)).await;
        });
        Ok(())
    }

    /// The same for a running server without commits, and without waiting for the reload.
    pub(crate) async fn preset_synchronous_names(
        &self,
        synchronous: &Synchronous,
    ) -> Result<(), PostgresError> {
        self.write_config(config::SYNCHRONOUS_FILE, config::synchronous(synchronous)).await?;
        self.expect_running()?.signal(Signal::SIGHUP);
        Ok(())
    }

    /// For a former primary that starts as a standby. Otherwise its next promotion would have to clear the list, and
    /// every session would read the configuration before its first statement.
    pub(crate) async fn forget_synchronous_names(&self) {
        let path = self.data_dir().join(config::SYNCHRONOUS_FILE);
        let has_list = files::off_thread(move || Ok(path.exists())).await.unwrap_or(false);
        if has_list && self.running().is_none() {
            let none = config::synchronous(&Synchronous::Off);
            let _ = self.write_config(config::SYNCHRONOUS_FILE, none).await; // then the promotion does it
        }
    }

    /// Sets the slots that no logical subscriber may get ahead of. Only for servers with failover slots.
    pub async fn set_synchronized_slots(&self, slots: &[String]) -> Result<(), PostgresError> {
        let expected = slots.join(", ");
        if self.running().is_none() || self.shown("synchronized_standby_slots").await?.0 == expected {
            return Ok(());
        }
        self.write_config(config::SLOTS_FILE, config::synchronized_slots(slots)).await?;
        self.reload("synchronized_standby_slots", &expected).await
    }

    /// Writes a checkpoint. A new primary needs one before other instances can be rewound to it.
    pub async fn checkpoint(&self) -> Result<(), PostgresError> {
        self.expect_running()?;
        // On a connection of its own: it may take long, and observations go on meanwhile.
        let (client, driver) = login::connect(&self.settings).await?;
        let done = client.batch_execute("CHECKPOINT").await;
        driver.abort();
        done.map_err(|error| session::failed(&self.settings, &error))
    }

    /// Reloads the configuration. If the server answers statements, waits until it shows the new value.
    async fn reload(&self, parameter: &'static str, expected: &str) -> Result<(), PostgresError> {
        let postmaster = self.expect_running()?;
        postmaster.signal(Signal::SIGHUP);
        let deadline = Instant::now() + RELOAD_PATIENCE;
        loop {
            // A server that does not answer yet reads the file when it can. This includes a standby in
            // recovery.
            let Ok(got) = self.current_setting(parameter).await else { return Ok(()) };
            if got == expected {
                return Ok(());
            }
            if Instant::now() > deadline {
                let (_, place) = self.shown(parameter).await.unwrap_or_default();
                return Err(not_applied(parameter, expected, got, place));
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    }

    /// Much cheaper than [`Server::shown`], for which PostgreSQL formats every parameter.
    async fn current_setting(&self, parameter: &'static str) -> Result<String, PostgresError> {
        self.query(|session| async move {
            Ok(session.row("select current_setting($1)", &[&parameter]).await?.column(0))
        })
        .await
    }

    /// A parameter's value, and the file that sets it.
    pub(crate) async fn shown(&self, parameter: &'static str) -> Result<(String, String), PostgresError> {
        const STATEMENT: &str = "select setting, coalesce(sourcefile || ':' || sourceline, source) from pg_settings where name = $1";
        self.query(|session| async move {
            let row = session.row(STATEMENT, &[&parameter]).await?;
            Ok((row.column(0), row.column(1)))
        })
        .await
    }
}

/// Makes PostgreSQL look again at the commits that wait for standbys. It does so only when a standby reports. But
/// while all sessions wait, no standby has anything new to report. So this writes a record, which they flush.
async fn release_waiting(settings: &Settings) -> Result<(), tokio_postgres::Error> {
    const WAIT: &str = "select exists(select from pg_stat_activity where wait_event = 'SyncRep')";
    const RECORD: &str = "begin read write; set local synchronous_commit = 'local'; \
        select pg_logical_emit_message(true, 'regent', ''); commit";
    let (client, driver) = login::dial(settings).await?;
    let released = async {
        if client.query_one(WAIT, &[]).await?.column(0) {
            client.batch_execute(RECORD).await?;
        }
        Ok(())
    };
    let released = released.await;
    driver.abort();
    released
}

fn not_applied(parameter: &'static str, expected: &str, got: String, place: String) -> PostgresError {
    if parameter == CONNINFO {
        // The value may contain a password.
        let (expected, got) = ("what was written".into(), "another".into());
        return PostgresError::NotApplied { parameter, expected, got, place };
    }
    PostgresError::NotApplied { parameter, expected: expected.to_owned(), got, place }
}

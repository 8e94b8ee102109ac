//! The stage: three regions, their clients, and a record of every write since the stage was built.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use regent_chaos::clock::{ms_between, now_ns};
use regent_chaos::cluster::admin::{self, Admin, View};
use regent_chaos::cluster::topology::{GROUP, RoundTrips, instance};
use regent_chaos::cluster::{Cluster, Options, Process, lost_wal, processes};
use regent_chaos::demo::{fault::bring_home, setup};
use regent_chaos::history::{History, Outcome, Write};
use regent_chaos::invariants::accounted_rows::{self, Tail};
use regent_chaos::invariants::one_writable_primary;
use regent_chaos::readers::{self, Readers};
use regent_chaos::timeline::{self, Event};
use regent_chaos::wait::Wait;
use regent_chaos::workload::{Account, Clients, Pace, Table, Workload};
use regent_core::ids::Lsn;

/// The region of the primary and the Raft leader when a test begins.
pub const HOME: usize = 0;
/// Nothing takes this long, even on a busy machine.
pub const LONG: Duration = Duration::from_secs(90);
/// If `regent status` finds nothing wrong, clients write again this soon after the loss of the primary.
const SOON: Duration = Duration::from_secs(5);
/// The exit code of `regent` when a request is refused or called off.
const REFUSED: i32 = 6;
/// The pause before such a request is repeated.
const AGAIN: Duration = Duration::from_millis(500);
/// Round trips between the regions, in ms, unless the environment sets others. They are short, because a
/// rewind takes dozens of them, and differ by more than a busy machine delays a message. With 60,80,140, as
/// between continents, a test takes one to three minutes.
const ROUND_TRIPS: &str = "6,26,32";
const DISTANT: &str = "REGENT_TEST_ROUND_TRIPS";
/// Rows that the clients of each region write before a fault. A fault among idle clients proves nothing.
const WARM: usize = 20;

static STAGE: Mutex<Option<Stage>> = Mutex::new(None);

pub struct Stage {
    pub cluster: Cluster,
    pub history: History,
    pub account: Account,
    readers: Readers,
    tails: Vec<Tail>,
    lost: BTreeSet<u64>,
    copies: usize,
}

/// The group just before its primary is lost.
pub struct Before {
    /// The timeline of the primary.
    pub timeline: u32,
    /// When `regent status` found nothing wrong. None if it did find something.
    well_ns: Option<u64>,
}

impl Before {
    /// The same for a loss that is noticed only after this time.
    pub fn noticed_after(self, time: Duration) -> Before {
        Before { well_ns: self.well_ns.map(|well_ns| well_ns + time.as_nanos() as u64), ..self }
    }
}

/// A region that was lost.
pub struct Lost {
    pub at_ns: u64,
    /// The timeline of its primary.
    pub timeline: u32,
    /// The first row that another instance acknowledged.
    pub first: Write,
}

/// Plays one scenario, alone. It begins with a calm cluster, and with the primary and the Raft leader at
/// `HOME`.
pub fn play(scenario: impl AsyncFnOnce(&mut Stage) -> anyhow::Result<()>) {
    let mut shared = STAGE.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    // The stage is taken out, so that no other test uses what a panic leaves behind.
    let taken = shared.take();
    let played = runtime.block_on(async {
        let mut stage = match taken {
            Some(stage) => stage,
            None => Stage::build().await?,
        };
        let began_ns = now_ns();
        if let Err(error) = stage.played(scenario).await {
            stage.print_circumstances(began_ns);
            stage.cluster.keep_files();
            let dir = stage.cluster.run_dir().path().display();
            return Err(error.context(format!("its files are kept in {dir}")));
        }
        Ok(stage)
    });
    *shared = Some(played.unwrap_or_else(|error| panic!("{error:#}")));
}

/// Does something that needs the machine for itself. The next test builds the stage anew.
pub fn alone<T>(work: impl FnOnce() -> T) -> T {
    let mut shared = STAGE.lock().unwrap_or_else(PoisonError::into_inner);
    // Its tasks end on a runtime.
    tokio::runtime::Runtime::new().unwrap().block_on(async { drop(shared.take()) });
    work()
}

/// Whether the regions are as far apart as continents.
pub fn are_distant() -> bool {
    std::env::var_os(DISTANT).is_some()
}

/// Prints how long a step took. Only a failed test shows it.
fn waited(since: Instant, what: &str) {
    println!("{:6.1} s  {what}", since.elapsed().as_secs_f64());
}

impl Stage {
    async fn build() -> anyhow::Result<Stage> {
        let round_trips = std::env::var(DISTANT).unwrap_or_else(|_| ROUND_TRIPS.to_owned());
        let options = Options::over_relays(RoundTrips::parse(&round_trips)?);
        let (cluster, account) = setup::start_with(Options { max_connections: Some(250), ..options }).await?;
        let history = cluster.new_history()?;
        let readers = Readers::default();
        Ok(Stage { cluster, history, account, readers, tails: Vec::new(), lost: BTreeSet::new(), copies: 0 })
    }

    async fn played(
        &mut self,
        scenario: impl AsyncFnOnce(&mut Stage) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.at_home().await?;
        self.cluster.drop_proxy_role(&self.cluster.first_group()).await?;
        // These clients live on the scenario's runtime, and end with it.
        self.readers = Readers::start(readers::PAUSE, &self.cluster, &admin::group()?)?;
        scenario(self).await
    }

    /// Prints the votes, and how late the links were. CI does not keep the files of a failed test.
    fn print_circumstances(&self, since_ns: u64) {
        for vote in self.events(since_ns).into_iter().filter(|event| event.event == "vote") {
            let (epoch, instance) = (vote.epoch.unwrap_or_default(), vote.instance.unwrap_or_default());
            let (seconds, reason) = (ms_between(since_ns, vote.t_ns) / 1e3, vote.reason.unwrap_or_default());
            println!("at {seconds:.1} s, {} voted for {instance} in epoch {epoch}: {reason}", vote.region);
        }
        println!(
            "since the stage was built, its links were up to {:.0} ms late",
            self.cluster.lateness().max_ms
        );
    }

    /// Waits until the state that the nodes report satisfies `done`. Fails when a process ends that the test
    /// has not killed.
    pub async fn until(&mut self, what: &str, done: impl Fn(&View) -> bool) -> anyhow::Result<View> {
        let start = Instant::now();
        let view = self.cluster.until(what, LONG, done).await;
        waited(start, what);
        view
    }

    /// Waits until there is a primary with a lease, and all other instances stream from it.
    pub async fn whole(&mut self) -> anyhow::Result<View> {
        self.until("whole", View::is_whole).await
    }

    /// Moves the primary and the Raft leader to `HOME`, and waits until the cluster is calm.
    pub async fn at_home(&mut self) -> anyhow::Result<()> {
        self.whole().await?;
        let start = Instant::now();
        bring_home(&self.cluster, HOME, LONG).await?;
        waited(start, "primary and Raft leader are at home");
        Ok(())
    }

    /// Waits until the standby nearest to `HOME` takes over in `sync` and `bounded`. While clients write, the
    /// primary notices which one that is, and gives it the place of another one. A loss during this exchange
    /// can stop writes for longer than `SOON`, and `regent status` does not show it: see `docs/modes.md`.
    pub async fn nearest_is_heir(&mut self) -> anyhow::Result<()> {
        self.until("the nearest standby confirms", |view| view.is_whole() && view.heir == Some(HOME + 1))
            .await?;
        Ok(())
    }

    /// Starts clients in the regions without a fault, which follow the primary. One more client runs at
    /// `HOME`. It knows only the server there, and keeps writing to it whatever happens.
    pub async fn start_writing(&self) -> anyhow::Result<Workload> {
        let only = vec![self.cluster.postgres(HOME)];
        let stubborn = Clients { instances: only, ..self.cluster.writers(HOME) };
        self.start(self.followers().chain([stubborn]).collect()).await
    }

    /// Starts only the clients that follow the primary.
    pub async fn start_following(&self) -> anyhow::Result<Workload> {
        self.start(self.followers().collect()).await
    }

    fn followers(&self) -> impl Iterator<Item = Clients> {
        (HOME + 1..self.cluster.instances()).map(|region| self.cluster.writers(region))
    }

    async fn start(&self, clients: Vec<Clients>) -> anyhow::Result<Workload> {
        let regions: Vec<&str> = clients.iter().map(|clients| clients.region).collect();
        let writing = Workload::start_at(Pace::STEADY, clients, &self.account, &self.history);
        for region in regions {
            self.written("clients write", WARM, |write| write.client == region).await?;
        }
        Ok(writing)
    }

    /// Waits for `count` more acknowledged rows of a kind.
    pub async fn written(
        &self,
        what: &str,
        count: usize,
        kind: impl Fn(&Write) -> bool,
    ) -> anyhow::Result<()> {
        let enough = self.history.count(&kind) + count;
        self.seen(what, || (self.history.count(&kind) >= enough).then_some(())).await
    }

    /// Waits for the first row that is acknowledged on a later timeline than `timeline`.
    pub async fn successor(&self, timeline: u32) -> anyhow::Result<Write> {
        self.seen("a successor writes", || self.history.first_after(timeline)).await
    }

    /// For [`Stage::heir`], to be called just before the fault.
    pub fn before_loss(&self) -> anyhow::Result<Before> {
        let status = self.regent(&["status", GROUP])?;
        let well = status.status.success();
        if !well {
            println!("before the loss: {}", String::from_utf8_lossy(&status.stdout));
        }
        Ok(Before { timeline: self.history.newest_timeline(), well_ns: well.then(now_ns) })
    }

    /// Waits for the first row that is acknowledged after the loss of the primary. A status without troubles
    /// promises that this is soon.
    pub async fn heir(&self, before: &Before) -> anyhow::Result<Write> {
        let first = self.successor(before.timeline).await?;
        if let (Some(well_ns), Some(receipt)) = (before.well_ns, first.receipt()) {
            let took = Duration::from_nanos(receipt.at_ns.saturating_sub(well_ns));
            ensure!(took <= SOON, "`regent status` found nothing wrong, but writes stopped for {took:?}");
        }
        Ok(first)
    }

    /// Waits until a write of that client, sent after `since_ns`, is refused with the SQLSTATE `code`.
    pub async fn refused(&self, client: &str, since_ns: u64, code: &str) -> anyhow::Result<()> {
        let refused = |write: &Write| {
            let mine = write.client == client && write.invoked_ns > since_ns;
            mine && matches!(&write.outcome, Outcome::Failed(why) if why.starts_with(code))
        };
        self.seen("the old primary refuses", || self.history.writes().iter().any(refused).then_some(())).await
    }

    /// Waits until `look` returns something.
    pub async fn seen<T>(&self, what: &str, look: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
        let start = Instant::now();
        let found = Wait::up_to(LONG).every_ms(20).until_some(what, look).await;
        waited(start, what);
        found.map_err(|error| {
            let last: Vec<_> =
                self.history.writes().into_iter().rev().take(3).map(|write| write.outcome).collect();
            anyhow::anyhow!("{error}; the last writes: {last:?}")
        })
    }

    /// Loses the home region while clients write, and waits until its successor writes. The lost WAL is read
    /// while no agent can rewind it.
    pub async fn lose_home(&mut self) -> anyhow::Result<Lost> {
        let before = self.before_loss()?;
        let at_ns = self.cluster.kill_region(HOME)?.at_ns;
        let first = self.heir(&before).await?;
        let log = self.keep_log(HOME)?;
        self.account_for(before.timeline, &log)?;
        Ok(Lost { at_ns, timeline: before.timeline, first })
    }

    /// Copies the newest WAL of a server, before its agent rewinds it.
    pub fn keep_log(&mut self, region: usize) -> anyhow::Result<PathBuf> {
        self.copies += 1;
        let copy = self.cluster.run_dir().path().join(format!("lost-wal-{}", self.copies));
        lost_wal::copy_newest(&self.cluster.data_dir(region), &copy)?;
        Ok(copy)
    }

    /// Reads which commits on `timeline` the successor did not have, from the copy that [`Stage::keep_log`]
    /// made. The first row on a later timeline identifies the successor. Without such a row, the timeline
    /// continues.
    pub fn account_for(&mut self, timeline: u32, log: &Path) -> anyhow::Result<()> {
        let Some(first) = self.history.first_after(timeline) else { return Ok(()) };
        let receipt = first.receipt().context("the first row was acknowledged")?;
        let fork = lost_wal::fork(&self.cluster.data_dir(first.instance), receipt.timeline, timeline)?;
        self.tails.push(lost_wal::read(self.cluster.postgres_bin(), log, timeline, fork)?);
        Ok(())
    }

    /// Waits until the history lists the lost WAL of that timeline. It must list as many commits as the old
    /// server's files show. They must be readable at the place that the history names.
    pub async fn left_behind(&self, timeline: u32) -> anyhow::Result<()> {
        let tail = self.tails.iter().rfind(|tail| tail.timeline == timeline);
        let tail = tail.context("what was left behind was not looked for")?;
        if tail.commits.is_empty() {
            return Ok(()); // the heir had everything
        }
        let kept = self.seen("the history says what was left behind", || {
            let said = self.regent_ends(0, &["history", GROUP, "-o", "json"]).ok()?;
            let changes: serde_json::Value = serde_json::from_str(&said).ok()?;
            let mut tails =
                changes.as_array()?.iter().filter_map(|change| change["left_behind"].as_array()).flatten();
            tails.find(|found| found["timeline"] == timeline).cloned()
        });
        let kept = kept.await?;
        ensure!(
            kept["commits"] == tail.commits.len() && kept["from"] == Lsn(tail.fork).to_string(),
            "the files of the old server show {} commits from {}, the history {kept}",
            tail.commits.len(),
            Lsn(tail.fork)
        );
        let (command, commits) = lost_wal::follow_note(Path::new(kept["kept"].as_str().unwrap_or_default()))?;
        ensure!(
            commits == tail.commits.len(),
            "`{command}` lists {commits} commits, expected {}",
            tail.commits.len()
        );
        Ok(())
    }

    /// Waits until the cluster is whole and clients write to it, stops the clients, and judges.
    pub async fn judge(&mut self, writing: Workload) -> anyhow::Result<View> {
        let view = self.whole().await?;
        let primary = view.primary.context("a whole group has a primary")?;
        self.written("writes go on", WARM, |write| write.instance == primary).await?;
        writing.stop().await;
        self.verdict(&view).await?;
        Ok(view)
    }

    /// Judges all writes since the stage was built.
    pub async fn verdict(&mut self, view: &View) -> anyhow::Result<()> {
        self.verdict_of_writes(view).await?;
        self.verdict_of_readers().await
    }

    /// Leaves the CPU time of the readers to a test with many clients.
    pub fn stop_readers(&mut self) {
        self.readers = Readers::default();
    }

    pub async fn verdict_of_writes(&mut self, view: &View) -> anyhow::Result<()> {
        let primary = view.primary.context("a whole group has a primary")?;
        let writes = self.history.writes();
        let writable = one_writable_primary::check(&writes);
        ensure!(writable.holds(), "S1 is broken: {writable:?}");
        let rows = Table::rows(self.cluster.postgres(primary), &self.account).await?;
        let accounted = accounted_rows::check(&writes, &rows, &self.tails, &self.lost);
        ensure!(accounted.holds(), "rows are missing, or from nowhere: {accounted:?}");
        self.lost.extend(&accounted.lost);
        Ok(())
    }

    /// Judges everything that clients were told about the primary.
    async fn verdict_of_readers(&self) -> anyhow::Result<()> {
        let log = Admin::of(&self.cluster)?.log().await?;
        let last = log.last_key_value().map(|(epoch, _)| *epoch).context("a whole group has an epoch")?;
        self.seen("all watchers are told", || (self.readers.watched_up_to() >= last).then_some(())).await?;
        let answered =
            || (0..self.cluster.regions()).map(|region| self.readers.answered(region)).sum::<usize>();
        let before = answered();
        self.seen("reads are answered", || (answered() > before + WARM).then_some(())).await?;
        let found = self.readers.check(&log, &self.events(0));
        ensure!(found.is_empty(), "S6 or S7 is broken: {found:?}");
        Ok(())
    }

    /// The acknowledged rows that were lost with an old primary so far.
    pub fn lost_rows(&self) -> BTreeSet<u64> {
        self.lost.clone()
    }

    pub fn lost(&self) -> usize {
        self.lost.len()
    }

    /// What nodes and agents have noted in their audit files since then.
    pub fn events(&self, since_ns: u64) -> Vec<Event> {
        timeline::read(&self.cluster.audit_files(), since_ns, u64::MAX)
    }

    /// Changes an agent's configuration, and restarts the agent if it runs. Returns the old configuration.
    pub fn reconfigure(
        &mut self,
        region: usize,
        change: impl FnOnce(&str) -> String,
    ) -> anyhow::Result<String> {
        let path = self.cluster.run_dir().region(region).join("agent.toml");
        let before = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        fs::write(&path, change(&before))?;
        if self.cluster.pid(region, Process::Agent).is_some() {
            self.cluster.terminate_process(region, Process::Agent)?;
            self.cluster.start_processes(region)?;
        }
        Ok(before)
    }

    /// Changes the group's mode, and waits until it is in force.
    pub async fn change_mode(&self, mode: &str) -> anyhow::Result<()> {
        self.regent_ends(0, &["group", "set", GROUP, "--mode", mode])?;
        self.is_well(mode).await.map(drop)
    }

    /// Waits until `regent status` finds nothing wrong with the group. Returns its output.
    pub async fn is_well(&self, what: &str) -> anyhow::Result<String> {
        let (start, mut printed_at) = (Instant::now(), Instant::now());
        // Each look starts a program. Without a longer pause, that takes one of two processors from the cluster.
        let status = Wait::up_to(LONG).every_ms(250).until_some(what, || {
            let status = self.regent_ends(0, &["status", GROUP]);
            if let Err(error) = &status
                && printed_at.elapsed() > SOON
            {
                println!("{error}");
                printed_at = Instant::now();
            }
            status.ok()
        });
        let status = status.await;
        waited(start, what);
        status
    }

    /// Moves the primary. Returns all that `regent` said.
    pub async fn switch_to(&self, to: usize) -> anyhow::Result<String> {
        self.carried_out(&["switchover", GROUP, "--to", &instance(to), "--yes"]).await
    }

    /// Moves the primary to a region, and back to `HOME`.
    pub async fn there_and_back(&mut self, region: usize) -> anyhow::Result<()> {
        for to in [region, HOME] {
            self.switch_to(to).await?;
            self.whole().await?;
        }
        Ok(())
    }

    /// Repeats a request until it is carried out. Returns all that `regent` said. On a busy machine an agent
    /// may report late, and then the nodes refuse what they accept a moment later. Or a switchover or restart
    /// is called off, because commits would wait for too long.
    pub async fn carried_out(&self, args: &[&str]) -> anyhow::Result<String> {
        let (start, mut all) = (Instant::now(), String::new());
        loop {
            let (status, said) = self.regent_says(args)?;
            all += &said;
            if status.success() {
                return Ok(all);
            }
            let again = status.code() == Some(REFUSED) && start.elapsed() < LONG;
            ensure!(again, "regent {args:?}: {status}: {all}");
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// The `regent` command against all nodes, unless `args` name others.
    pub fn regent_command(&self, args: &[&str]) -> Command {
        let mut command = self.cluster.regent();
        command.args(args);
        command
    }

    pub fn regent(&self, args: &[&str]) -> anyhow::Result<Output> {
        self.regent_command(args).output().context("cannot run regent")
    }

    /// Runs `regent`, which must end with `code`. Returns its output.
    pub fn regent_ends(&self, code: i32, args: &[&str]) -> anyhow::Result<String> {
        let (status, said) = self.regent_says(args)?;
        ensure!(
            status.code() == Some(code),
            "regent {args:?}: expected exit code {code}, got {status}: {said}"
        );
        Ok(said)
    }

    fn regent_says(&self, args: &[&str]) -> anyhow::Result<(ExitStatus, String)> {
        let output = self.regent(args)?;
        Ok((output.status, processes::printed(&output)))
    }
}

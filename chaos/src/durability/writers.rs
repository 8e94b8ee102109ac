//! Sessions that insert numbered rows, and the commits that were acknowledged to them. A *kept* commit is `cross_region`.

use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use crate::union::stage::{Stage, connect, until};
use crate::wait::Wait;
use anyhow::ensure;
use regent_proto::lock::Lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_postgres::{Client, Config};

pub const TABLE: &str = "create table entry (token bigint primary key, note text not null)";
/// Of each kind, in each group.
const SESSIONS: u32 = 4;
/// A frozen server never answers.
const ANSWER: Duration = Duration::from_secs(5);
/// The survivors of a union fetch from each other what only one of them has stored.
const SPREADING: Wait = Wait::up_to(Duration::from_secs(30)).every_ms(200);
static NEXT_TOKEN: AtomicI64 = AtomicI64::new(1);

/// Transactions a second in each group.
#[derive(Clone, Copy)]
pub struct Pace {
    /// `None`: as many as the sessions can.
    pub ordinary: Option<f64>,
    pub kept: f64,
    /// Whether the kept sessions have the setting.
    pub waits: bool,
}

#[derive(Clone, Copy)]
pub struct Commit {
    pub group: usize,
    pub session: u32,
    pub is_kept: bool,
    pub sent_ns: u64,
    pub acknowledged_ns: u64,
}

type Commits = BTreeMap<i64, Commit>;

pub struct Writers {
    commits: Arc<Mutex<Commits>>,
    groups: usize,
    _sessions: JoinSet<()>,
}

impl Writers {
    pub fn start(stage: &Stage, groups: &[usize], pace: Pace) -> Writers {
        let commits = Arc::new(Mutex::default());
        let mut sessions = JoinSet::new();
        for &group in groups {
            for session in 0..if pace.kept > 0.0 { 2 * SESSIONS } else { SESSIONS } {
                let is_kept = session >= SESSIONS;
                let mut config = stage.application(group);
                if is_kept && pace.waits {
                    config.options("-c regent.durability=cross_region");
                }
                let rate = if is_kept { Some(pace.kept) } else { pace.ordinary };
                let pause = rate.map(|rate| Duration::from_secs_f64(f64::from(SESSIONS) / rate));
                let kind = Commit { group, session, is_kept, sent_ns: 0, acknowledged_ns: 0 };
                sessions.spawn(write(config, pause, kind, commits.clone()));
            }
        }
        Writers { commits, groups: groups.len(), _sessions: sessions }
    }

    pub fn commits(&self, is_wanted: impl Fn(&Commit) -> bool) -> Commits {
        self.commits
            .locked()
            .iter()
            .filter(|(_, one)| is_wanted(one))
            .map(|(token, one)| (*token, *one))
            .collect()
    }

    /// Waits until every session has had a commit that it sent after this call.
    pub async fn until_all_write(&self) -> anyhow::Result<()> {
        let since_ns = now_ns();
        until("every session commits", async || {
            let recent = self.commits(|one| one.sent_ns > since_ns);
            let sessions: BTreeMap<_, _> =
                recent.values().map(|one| ((one.group, one.session), ())).collect();
            ensure!(sessions.len() == self.groups * 2 * SESSIONS as usize, "only {:?} do", sessions.keys());
            Ok(())
        })
        .await
    }

    /// The longest time that an ordinary session of these groups was without an acknowledgement.
    pub fn longest_gap_ms(&self, groups: &[usize], since_ns: u64) -> f64 {
        let commits =
            self.commits(|one| !one.is_kept && one.acknowledged_ns > since_ns && groups.contains(&one.group));
        let mut latest = BTreeMap::new();
        let gaps = commits.values().map(|one| {
            one.acknowledged_ns
                - latest.insert((one.group, one.session), one.acknowledged_ns).unwrap_or(since_ns)
        });
        let longest = gaps.max().unwrap_or(0);
        // A session may still be waiting.
        let unfinished = now_ns() - latest.into_values().min().unwrap_or(since_ns);
        longest.max(unfinished) as f64 / 1e6
    }

    /// Each of these groups must get every kept commit. Returns their number.
    pub async fn check_kept(&self, stage: &Stage, groups: &[usize]) -> anyhow::Result<usize> {
        let kept = self.commits(|one| one.is_kept);
        for &group in groups {
            let what = format!("the group of {} lacks acknowledged cross_region commits", REGIONS[group]);
            let has_all = async || {
                let lost = missing(&stage.connect(group).await?, &kept).await?;
                ensure!(lost.is_empty(), "{} of {}, such as {}", lost.len(), kept.len(), lost[0]);
                Ok(())
            };
            Box::pin(SPREADING.until(&what, has_all)).await?;
        }
        Ok(kept.len())
    }

    /// The ordinary commits of `group` that the primary of `survivor` lacks. Each commit is looked for only once.
    pub async fn take_lost(
        &self,
        stage: &Stage,
        group: usize,
        survivor: usize,
    ) -> anyhow::Result<Vec<Commit>> {
        let ordinary = self.commits(|one| !one.is_kept && one.group == group);
        let lost =
            until("a survivor answers", async || missing(&stage.connect(survivor).await?, &ordinary).await)
                .await?;
        self.commits.locked().retain(|token, _| !ordinary.contains_key(token));
        Ok(lost.iter().map(|token| ordinary[token]).collect())
    }
}

async fn missing(client: &Client, commits: &Commits) -> anyhow::Result<Vec<i64>> {
    let query = "select unnest($1::bigint[]) except select token from entry where token >= $2 order by 1";
    let tokens: Vec<i64> = commits.keys().copied().collect();
    let rows =
        timeout(ANSWER, client.query(query, &[&tokens, &tokens.first().unwrap_or(&i64::MAX)])).await??;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

async fn write(config: Config, pause: Option<Duration>, kind: Commit, commits: Arc<Mutex<Commits>>) {
    let mut ticks = pause.map(|pause| {
        let mut ticks = interval_at(Instant::now() + pause * (kind.session % SESSIONS) / SESSIONS, pause);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    });
    loop {
        if let Ok(client) = connect(&config).await {
            loop {
                if let Some(ticks) = &mut ticks {
                    ticks.tick().await;
                }
                let token = NEXT_TOKEN.fetch_add(1, Ordering::Relaxed);
                let insert = format!("insert into entry values ({token}, repeat('x', 100))");
                let sent_ns = now_ns();
                let Ok(Ok(())) = timeout(ANSWER, client.batch_execute(&insert)).await else { break };
                commits.locked().insert(token, Commit { sent_ns, acknowledged_ns: now_ns(), ..kind });
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}

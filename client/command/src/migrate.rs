//! `regent migrate`. The agent of the target's primary does the work, so this command can end at any time.

use super::args::span;
use super::exit::Exit;
use super::planned_change::{Confirmation, PlannedChange};
use super::print::{Failure, Outcome};
use regent_client::Error;
use regent_config::parse_bytes;
use regent_core::ids::GroupName;
use regent_core::migration::{Migration, Phase, Step};
use regent_migration::facts::Server;
use regent_migration::obstacles::{Kind, Obstacle, Sides};
use regent_migration::url::Url;
use regent_migration::{Plan, Progress, Request, Stage};
use regent_proto::api::MigrationState;
use regent_status::words::{bytes, clean};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For the survey of a server with many databases.
pub const PATIENCE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);
/// The same step is shown again after this time, with its new figures.
const REPEAT: Duration = Duration::from_secs(10);
/// The agent counts a foreign source's late writes again within this time.
const LATE_COUNT: Duration = Duration::from_secs(2);
/// How long the end of a migration waits for the agents to remove what it has added.
const TIDYING: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").args(["from", "cutover", "rollback", "finish", "cancel", "release"]))]
pub struct MigrateArgs {
    /// The empty group that gets the database. Without an action, its migration is shown.
    target: GroupName,
    /// Copy and follow this group, or this URL of a PostgreSQL with the password in PGPASSWORD.
    #[arg(long, value_name = "SOURCE")]
    from: Option<String>,
    /// Accept these kinds of obstacles, which --dry-run names.
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kind, requires = "from")]
    allow: Vec<Kind>,
    /// How many tables are copied, and indexes built, at a time.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=32))]
    jobs: u32,
    /// The most WAL that a server without max_slot_wal_keep_size keeps for the migration.
    #[arg(long, value_name = "SIZE", default_value = "4GB", value_parser = parse_bytes)]
    max_wal: u64,
    /// Return once the migration has begun.
    #[arg(long, requires = "from")]
    no_wait: bool,
    /// How long to wait until a switch is possible. Default: without a limit.
    #[arg(long, value_name = "SPAN", value_parser = span)]
    wait: Option<Duration>,
    /// Move the writes to the target.
    #[arg(long)]
    cutover: bool,
    /// Move the writes back to the source, and end the migration.
    #[arg(long)]
    rollback: bool,
    /// End the migration after the cutover. The source stays closed, and keeps its data.
    #[arg(long)]
    finish: bool,
    /// End the migration before the cutover. The target stays closed.
    #[arg(long)]
    cancel: bool,
    /// Let a group that a migration has left closed take writes again, under its own name.
    #[arg(long)]
    release: bool,
    /// End it although a foreign source has taken later writes. Once it has ended: give up reaching that source.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn kind(text: &str) -> Result<Kind, String> {
    serde_json::from_value(json!(text)).map_err(|error| error.to_string().replace("variant", "kind"))
}

fn word(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

fn read<T: DeserializeOwned>(state: &MigrationState) -> Result<T, Failure> {
    serde_json::from_str(&state.result).map_err(|_| {
        Failure::Refused("the agent's answer is of a later release: upgrade `regent`".to_owned())
    })
}

fn last_migration(state: &MigrationState) -> Option<Migration> {
    state.group.as_ref()?.migration.as_deref().cloned()
}

/// The agent's part is empty while it does not answer, or is still busy with an earlier migration.
#[derive(Serialize)]
struct View {
    source: Option<String>,
    target: GroupName,
    phase: Phase,
    stage: Stage,
    detail: String,
    problem: Option<String>,
    copied_bytes: Option<u64>,
    total_bytes: Option<u64>,
    seconds_left: Option<u64>,
    lag_bytes: Option<u64>,
    copy_ms: Option<u64>,
    late_writes: u64,
}

impl View {
    fn new(migration: &Migration, progress: &Progress) -> View {
        let Progress {
            server, stage, detail, problem, seconds_left, lag_bytes, copy_ms, late_writes, ..
        } = progress.clone();
        let (copied_bytes, total_bytes) = progress.copied_bytes.unzip();
        let source = migration.source.as_ref().map(ToString::to_string).or(server);
        let (target, phase) = (migration.target.clone(), migration.phase);
        View {
            source,
            target,
            phase,
            stage,
            detail,
            problem,
            copied_bytes,
            total_bytes,
            seconds_left,
            lag_bytes,
            copy_ms,
            late_writes,
        }
    }

    fn step(&self) -> String {
        let mut parts = vec![word(self.stage).replace('_', " ")];
        parts.extend(Some(self.detail.clone()).filter(|detail| !detail.is_empty()));
        clean(&parts.join(": ")).into_owned()
    }

    fn figures(&self) -> String {
        let copied = self
            .copied_bytes
            .zip(self.total_bytes)
            .map(|(done, all)| format!("{} of about {}", bytes(done), bytes(all)));
        let left = self
            .seconds_left
            .map(|left| format!("about {} left", humantime::format_duration(Duration::from_secs(left))));
        let lag =
            self.lag_bytes.filter(|_| copied.is_none()).map(|lag| format!("{} of WAL behind", bytes(lag)));
        let all: Vec<String> = [copied, left, lag].into_iter().flatten().collect();
        if all.is_empty() { String::new() } else { format!(" ({})", all.join(", ")) }
    }

    fn text(&self) -> String {
        let (source, target) = (clean(self.source.as_deref().unwrap_or("a foreign server")), &self.target);
        let (writer, next) = match self.phase {
            Phase::Following if self.stage == Stage::Ready => (&*source, "--cutover moves the writes"),
            Phase::Following | Phase::Cancelled | Phase::RolledBack => (&*source, ""),
            Phase::CutOver => (target.as_str(), "schema changes are refused until --finish or --rollback"),
            Phase::Finished => (target.as_str(), ""),
            Phase::CuttingOver | Phase::RollingBack | Phase::Released => ("", ""),
        };
        let mut text = format!("from     {source}\nto       {target}\nphase    {}\n", self.phase.word());
        let step = self.step() + &self.figures();
        let problem = clean(self.problem.as_deref().unwrap_or_default());
        for (label, value) in [("writes", writer), ("stage", &step), ("problem", &problem), ("next", next)] {
            if !value.is_empty() {
                text += &format!("{label:<9}{value}\n");
            }
        }
        text
    }
}

#[derive(Serialize)]
struct Judged {
    #[serde(flatten)]
    obstacle: Obstacle,
    is_allowed: bool,
}

impl PlannedChange<'_, '_> {
    pub async fn migrate(&mut self, args: MigrateArgs) -> Outcome {
        let name = &args.target;
        if args.release {
            let plan = format!(
                "{name} takes writes again, with the data that it has now. Its proxies, DNS records and watchers return to it."
            );
            if !self.confirm(&plan, &json!({ "group": name }), args.confirmation)? {
                return Ok(Exit::Ok);
            }
            self.client.migrate(name, &Step::Release).await?;
            return self.session.answer(&json!({ "group": name }), || format!("{name} is released\n"));
        }
        let last = last_migration(&self.client.migration(name, false).await?);
        if let Some(source) = &args.from {
            return Box::pin(self.begin_migration(&args, source, last)).await;
        }
        let migration = last.ok_or_else(|| {
            Failure::Refused(format!("group {name} has no migration: begin one with --from"))
        })?;
        if migration.target != *name && (args.cutover || args.rollback || args.finish || args.cancel) {
            return Err(Failure::Refused(format!(
                "group {name} is the source: use `regent migrate {}`",
                migration.target
            )));
        }
        if args.cutover || args.rollback {
            return Box::pin(self.switch_sides(&args, &migration)).await;
        }
        if args.finish || args.cancel {
            return Box::pin(self.end_migration(&args, &migration)).await;
        }
        let (migration, progress) = self.look_at_migration(&migration).await?;
        self.show_migration(&migration, &progress)
    }

    async fn operate<T: DeserializeOwned>(&self, group: &GroupName, request: &Request) -> Result<T, Failure> {
        read(&self.patient.operate_migration(group, &json!(request).to_string()).await?)
    }

    /// Repeats a request through a change of primary.
    async fn insist(&self, group: &GroupName, request: &Request) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            match self.operate::<Progress>(group, request).await {
                Err(_) if began.elapsed() < TIDYING => sleep(POLL).await,
                answer => return answer.map(drop),
            }
        }
    }

    async fn look_at_migration(&self, known: &Migration) -> Result<(Migration, Progress), Failure> {
        let (state, progress) = match self.client.migration(&known.target, true).await {
            Ok(state) => (last_migration(&state), read::<Progress>(&state)?),
            Err(error) => {
                let state = self.client.migration(&known.target, false).await.ok();
                let progress =
                    Progress { id: known.id, problem: Some(error.to_string()), ..Progress::default() };
                (state.as_ref().and_then(last_migration), progress)
            }
        };
        let migration = state.filter(|state| state.id == known.id && state.target == known.target);
        let migration = migration.unwrap_or_else(|| known.clone());
        Ok((migration, if progress.id == known.id { progress } else { Progress::default() }))
    }

    fn show_migration(&mut self, migration: &Migration, progress: &Progress) -> Outcome {
        let view = View::new(migration, progress);
        self.session.answer(&view, || view.text())?;
        Ok(if view.problem.is_some() { Exit::Unwell } else { Exit::Ok })
    }

    /// Shows the steps until the condition holds, or the time is over.
    async fn follow_migration(
        &mut self,
        known: &Migration,
        limit: Option<Duration>,
        is_over: impl Fn(&Migration, &Progress) -> bool,
    ) -> Result<Option<(Migration, Progress)>, Failure> {
        let began = Instant::now();
        let (mut step, mut problem, mut shown) = (String::new(), None, began);
        loop {
            let (migration, progress) = self.look_at_migration(known).await?;
            if is_over(&migration, &progress) {
                return Ok(Some((migration, progress)));
            }
            let view = View::new(&migration, &progress);
            // The agent can look before this command has sent the plan.
            let is_early = view.stage == Stage::Waiting && began.elapsed() < REPEAT / 5;
            if view.stage != Stage::Starting && !is_early && (view.step() != step || shown.elapsed() > REPEAT)
            {
                (step, shown) = (view.step(), Instant::now());
                self.session.remark(&format!("{step}{}", view.figures()))?;
            }
            if let Some(text) = view.problem.as_ref().filter(|_| view.problem != problem) {
                self.session.remark(&format!("regent: trying again: {}", clean(text)))?;
            }
            problem = view.problem;
            if limit.is_some_and(|limit| began.elapsed() > limit) {
                self.session.remark(&format!(
                    "regent: not done yet; the agent goes on. See `regent migrate {}`",
                    known.target
                ))?;
                return Ok(None);
            }
            sleep(POLL).await;
        }
    }

    async fn begin_migration(
        &mut self,
        args: &MigrateArgs,
        source: &str,
        last: Option<Migration>,
    ) -> Outcome {
        let target = &args.target;
        let (group, url, password) = if Url::is_meant(source) {
            let url = Url::parse(source).map_err(|why| Failure::Usage(format!("--from: {why}")))?;
            (None, Some(url), std::env::var("PGPASSWORD").ok())
        } else {
            let group = GroupName::new(source).map_err(|why| Failure::Usage(format!("--from: {why}")))?;
            (Some(group), None, Some(format!("{:032x}", rand::random::<u128>())))
        };
        let allowed = args.allow.iter().copied().collect();
        let mut plan = Plan {
            id: 0,
            url,
            password,
            databases: Vec::new(),
            bytes: 0,
            jobs: args.jobs,
            max_wal: args.max_wal,
            allowed,
        };
        let mut progress = Progress { stage: Stage::Waiting, ..Progress::default() };
        let active = last.clone().filter(|last| last.phase.is_active());
        if let Some(active) = &active {
            let has_looked = |_: &Migration, progress: &Progress| {
                progress.stage != Stage::Starting || progress.problem.is_some()
            };
            let Some((_, seen)) = self.follow_migration(active, Some(TIDYING), has_looked).await? else {
                return Ok(Exit::Open);
            };
            let is_other = seen
                .server
                .as_deref()
                .zip(plan.url.as_ref())
                .is_some_and(|(known, url)| known != url.label());
            if active.target != *target || active.source != group || is_other {
                return Err(Failure::Refused(format!(
                    "group {target} is in another migration: see `regent migrate {target}`"
                )));
            }
            progress = seen;
        }
        if progress.stage == Stage::Waiting {
            if let Some(exit) =
                Box::pin(self.check_migration(args, group.as_ref(), &mut plan, last.as_ref())).await?
            {
                return Ok(exit);
            }
        } else if args.confirmation.dry_run {
            return Err(Failure::Refused(format!(
                "this migration has begun already: see `regent migrate {target}`"
            )));
        }
        let migration = match active {
            Some(active) => active,
            None => {
                last_migration(&self.client.migrate(target, &Step::Begin { source: group.clone() }).await?)
                    .ok_or_else(|| Failure::Refused(format!("group {target} has been deleted")))?
            }
        };
        // A new login would interrupt a copy that goes well.
        if progress.stage == Stage::Waiting || progress.problem.is_some() {
            if let Some((group, password)) = group.as_ref().zip(plan.password.clone()) {
                self.insist(group, &Request::Admit { password }).await?;
            }
            self.insist(target, &Request::Prepare(Plan { id: migration.id, ..plan })).await?;
        }
        let is_over = |migration: &Migration, progress: &Progress| {
            let has_begun =
                !matches!(progress.stage, Stage::Starting | Stage::Waiting) || progress.problem.is_some();
            args.no_wait && has_begun
                || progress.stage == Stage::Ready
                || progress.is_blocked
                || !migration.phase.is_active()
        };
        match self.follow_migration(&migration, args.wait, is_over).await? {
            Some((migration, progress)) => self.show_migration(&migration, &progress),
            None => Ok(Exit::Open),
        }
    }

    /// Completes the plan. Returns the exit code if the migration is not to begin.
    async fn check_migration(
        &mut self,
        args: &MigrateArgs,
        group: Option<&GroupName>,
        plan: &mut Plan,
        last: Option<&Migration>,
    ) -> Result<Option<Exit>, Failure> {
        let name = &args.target;
        let own = Request::Survey { url: None, password: None };
        let other = Request::Survey {
            url: plan.url.clone(),
            password: plan.password.clone().filter(|_| group.is_none()),
        };
        let (mut source, mut target): (Server, Server) =
            tokio::try_join!(self.operate(group.unwrap_or(name), &other), self.operate(name, &own))?;
        // The roles are those of this migration.
        if last.is_some_and(|last| last.phase.is_active()) {
            (source.is_tidying, target.is_tidying) = (false, false);
        }
        let has_former_copy = last.is_some_and(|last| {
            last.target == *name
                && matches!(last.phase, Phase::Cancelled | Phase::RolledBack | Phase::Following)
        });
        let sides = Sides {
            source: &source,
            target: &target,
            target_name: name.as_str(),
            is_foreign: group.is_none(),
            has_former_copy,
            allowed: &plan.allowed,
        };
        let mut obstacles = sides.obstacles();
        let groups: Vec<GroupName> = group.into_iter().chain([name]).cloned().collect();
        let overview = self.client.overview(&groups).await?;
        for group in groups.iter().filter(|group| overview.processes_of(group).union_database.is_some()) {
            let (what, remedy) = (
                format!("group {group} is in a union"),
                "a union upgrades by replacing its regions".to_owned(),
            );
            obstacles.push(Obstacle { kind: None, what, remedy });
        }
        plan.databases = sides.copied().map(|database| database.name.clone()).collect();
        plan.bytes =
            sides.copied().flat_map(|database| &database.contents).map(|contents| contents.bytes).sum();
        // Only what was named is allowed, so nothing that the target gets later is replaced.
        plan.allowed.retain(|kind| obstacles.iter().any(|obstacle| obstacle.kind == Some(*kind)));

        let mut text = format!(
            "PostgreSQL {} to {} in group {name}: {}, {} in all",
            source.version,
            target.version,
            plan.databases.join(", "),
            bytes(plan.bytes)
        );
        let mut judged = Vec::new();
        for obstacle in obstacles {
            let is_allowed = obstacle.kind.is_some_and(|kind| plan.allowed.contains(&kind));
            let advice = match obstacle.kind {
                _ if is_allowed => String::new(),
                Some(kind) => format!("\n    {}, or add --allow {}", obstacle.remedy, word(kind)),
                None => format!("\n    {}", obstacle.remedy),
            };
            text += &format!(
                "\n{}: {}{advice}",
                if is_allowed { "allowed" } else { "obstacle" },
                clean(&obstacle.what)
            );
            judged.push(Judged { obstacle, is_allowed });
        }
        let view = json!({ "databases": plan.databases, "bytes": plan.bytes, "obstacles": judged });
        if judged.iter().any(|one| !one.is_allowed) {
            self.session.remark(&text)?;
            self.session.answer(&view, || "nothing was changed\n".to_owned())?;
            return Ok(Some(Exit::Refused));
        }
        text += match group {
            Some(_) => "\nUntil the migration ends, both groups refuse changes of the schema and of roles.",
            None => "\nA change of the source's schema or roles blocks the cutover.",
        };
        Ok((!self.confirm(&text, &view, args.confirmation)?).then_some(Exit::Ok))
    }

    async fn switch_sides(&mut self, args: &MigrateArgs, known: &Migration) -> Outcome {
        let name = &args.target;
        let (from, goal) = if args.cutover {
            (Phase::Following, Phase::CutOver)
        } else {
            (Phase::CutOver, Phase::RolledBack)
        };
        let is_decided = |migration: &Migration, progress: &Progress| {
            let is_waiting =
                migration.phase == from && progress.stage != Stage::Ready && !progress.is_blocked;
            !is_waiting && !migration.phase.is_switch()
        };
        let Some((mut migration, mut progress)) = self.follow_migration(known, args.wait, is_decided).await?
        else {
            return Ok(Exit::Open);
        };
        let refusal = match migration.phase {
            phase if phase == goal => None,
            phase if phase != from => Some(format!("the migration into {name} is {}", phase.word())),
            _ if progress.is_blocked => progress.problem.clone(),
            _ => (args.rollback && progress.lacks_way_back)
                .then(|| "no rollback is possible: the migration began with --allow no-way-back".to_owned()),
        };
        if let Some(why) = refusal {
            return Err(Failure::Refused(why));
        }
        let view = View::new(&migration, &progress);
        let plan = format!(
            "The writes move to {}.",
            if args.cutover { name.as_str() } else { view.source.as_deref().unwrap_or("the source") }
        );
        if migration.phase == from && !self.confirm(&plan, &view, args.confirmation)? {
            return Ok(Exit::Ok);
        }
        let (ticket, since) = (rand::random(), migration.since);
        let mut asked = Instant::now();
        while migration.phase != goal {
            if migration.phase == from {
                let why = match &progress.called_off {
                    Some((tried, why)) if *tried == ticket => Some(why.clone()),
                    _ if progress.is_blocked => progress.problem.clone(),
                    _ => (migration.since > since)
                        .then(|| "it took too long, or a primary was lost".to_owned()),
                };
                // Only the log knows whether a decision is still on its way.
                if let Some(why) = why {
                    migration =
                        last_migration(&self.client.migrate(name, &Step::Resume).await?).unwrap_or(migration);
                    if migration.phase == goal {
                        break;
                    }
                    return Err(Failure::Refused(format!(
                        "the switch was called off, and the writes stay where they were: {why}"
                    )));
                }
                match self.operate::<Progress>(name, &Request::Switch { ticket, since: since.0 }).await {
                    Ok(_) => asked = Instant::now(),
                    Err(Failure::Call(error @ Error::NotAccepted { .. })) => return Err(error.into()),
                    Err(_) => {}
                }
            }
            if asked.elapsed() > TIDYING {
                self.session
                    .remark(&format!("regent: the outcome is not known yet: see `regent migrate {name}`"))?;
                return Ok(Exit::Open);
            }
            sleep(POLL).await;
            (migration, progress) = self.look_at_migration(&migration).await?;
        }
        if args.rollback {
            return self.await_tidying(&migration, args.force).await;
        }
        self.show_migration(&migration, &Progress { problem: None, ..progress })
    }

    async fn end_migration(&mut self, args: &MigrateArgs, known: &Migration) -> Outcome {
        let counts_late_writes =
            args.finish && known.phase == Phase::CutOver && known.source.is_none() && !args.force;
        if counts_late_writes {
            sleep(LATE_COUNT).await;
        }
        let (migration, progress) = self.look_at_migration(known).await?;
        if counts_late_writes && let Some(doubt) = progress.doubt_about_source() {
            return Err(Failure::Refused(format!("{doubt}: carry over what is missing, and add --force")));
        }
        if counts_late_writes && progress.stage != Stage::Ready && !progress.is_blocked {
            return Err(Failure::Refused(format!(
                "it is not known whether the source has taken writes since the cutover: see `regent migrate {}`, or add --force",
                args.target
            )));
        }
        let (step, plan) = match args.finish {
            true => (
                Step::Finish,
                "No rollback is possible afterwards. The source stays closed, and keeps its data.",
            ),
            false => (
                Step::Cancel,
                "The source goes on as before. The target stays closed, and keeps what it has copied.",
            ),
        };
        if !self.confirm(plan, &View::new(&migration, &progress), args.confirmation)? {
            return Ok(Exit::Ok);
        }
        let ended = last_migration(&self.client.migrate(&args.target, &step).await?).unwrap_or(migration);
        self.await_tidying(&ended, args.force && !known.phase.is_active()).await
    }

    async fn await_tidying(&mut self, ended: &Migration, gives_up_source: bool) -> Outcome {
        if gives_up_source {
            self.operate::<Progress>(&ended.target, &Request::Forget).await?;
        }
        let began = Instant::now();
        let Some((_, progress)) =
            self.follow_migration(ended, Some(TIDYING), |_, progress| progress.stage == Stage::Done).await?
        else {
            return Ok(Exit::Open);
        };
        while let Some(source) = &ended.source
            && began.elapsed() < TIDYING
            && self
                .client
                .migration(source, true)
                .await
                .is_ok_and(|state| read(&state).is_ok_and(|own: Progress| own.stage != Stage::Done))
        {
            sleep(POLL).await;
        }
        self.show_migration(ended, &progress)
    }
}

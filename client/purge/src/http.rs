//! `/healthz`, `/status` and `/metrics`.

use crate::source::Source;
use crate::{Progress, Role, Shared};
use regent_daemon::now;
use regent_proto::http::metrics::Scrape;
use regent_proto::http::{Answer, Request, Site, StatusCode, document, verdict};
use regent_proto::rights::Server;
use regent_runtime::lock::Lock;
use regent_runtime::{log, version};
use serde_json::{Value, json};

impl Site for Shared {
    const SERVER: Server = Server::Purge;

    async fn answer(&self, request: Request) -> Answer {
        match request.path {
            "/healthz" => verdict(self.is_healthy()),
            "/status" => document(StatusCode::OK, "application/json", format!("{:#}\n", self.status())),
            _ => self.metrics(),
        }
    }
}

impl Shared {
    fn is_healthy(&self) -> bool {
        let is_overdue = self.count_caches(|state| state.outbox.is_overdue(now())) > 0;
        let sources = self.sources();
        let is_streamed = sources.iter().all(|source| {
            let progress = source.progress.locked();
            matches!(progress.role, Role::Active | Role::Spare) && progress.survey.problems().is_empty()
        });
        !is_overdue && is_streamed && !sources.is_empty()
    }

    /// The content of `/status`.
    pub fn status(&self) -> Value {
        let config = self.config();
        let sources = self.sources();
        let groups: Vec<_> = sources.iter().map(|source| source_status(source)).collect();
        let only = groups.first().filter(|_| config.group.is_some()).unwrap_or(&Value::Null);
        let problems = groups.iter().filter_map(|group| Some(group["problem"].as_str()?.to_owned()));
        let problems = problems.chain(sources.iter().flat_map(|source| table_problems(source)));
        let waiting = groups.is_empty().then(|| "waiting for the members of the union".to_owned());
        let advice = self.tls.as_ref().and_then(|tls| tls.advice());
        let caches = self.caches.locked().clone().into_iter().map(|(url, cache)| {
            let state = cache.state.locked();
            json!({ "url": url, "pending_ms": state.outbox.age(now()).as_millis() as u64, "problem": state.problem })
        });
        json!({
            "version": version::FULL,
            "healthy": self.is_healthy(),
            "role": only["role"],
            "group": config.group,
            "database": config.database,
            "primary": only["primary"],
            "replay_wait_ms": only["replay_wait_ms"],
            "union": config.union,
            "groups": groups,
            "caches": caches.collect::<Vec<_>>(),
            "problems": problems.chain(waiting).chain(advice).chain(log::problem()).collect::<Vec<_>>(),
        })
    }

    fn metrics(&self) -> Answer {
        let config = self.config();
        let labels = [("database", config.database.as_str())];
        let mut scrape = Scrape::new("regent-purge", &labels, self.tls.as_ref());
        let help = "Whether this purger reads the primary's changes.";
        let series = self.each(|progress| Some(f64::from(progress.role == Role::Active)));
        scrape.gauges("regent_purge_active", help, ["group"], series);
        let help = "Tables whose changes the purger cannot see, plus 1 if its event triggers are disabled.";
        let series = self.each(|progress| Some(progress.survey.problems().len() as f64));
        scrape.gauges("regent_purge_table_problems", help, ["group"], series);
        let help = "Commits that changed a published table.";
        scrape.counters(
            "regent_purge_commits_total",
            help,
            ["group"],
            self.each(|progress| Some(progress.commits)),
        );
        let help = "Times that all tags were purged because changes may have been missed.";
        scrape.counters(
            "regent_purge_full_purges_total",
            help,
            ["group"],
            self.each(|progress| Some(progress.full_purges)),
        );
        let help = "The age of the oldest change that a standby has not replayed.";
        let series = self
            .each(|progress| (progress.role == Role::Active).then_some(progress.replay_wait.as_secs_f64()));
        scrape.gauges("regent_purge_replay_wait_seconds", help, ["group"], series);
        let help = "WAL that the purger has not read.";
        let series =
            self.each(|progress| (progress.role == Role::Active).then_some(progress.slot_lag_bytes as f64));
        scrape.gauges("regent_purge_slot_lag_bytes", help, ["group"], series);
        // Alerts name the group, and a union stands in for one here.
        let group = config
            .group
            .clone()
            .map(String::from)
            .or(config.union.clone().map(String::from))
            .unwrap_or_default();
        let mut ages = Vec::new();
        let mut requests = Vec::new();
        for (name, cache) in self.caches.locked().iter() {
            let state = cache.state.locked();
            ages.push(([group.clone(), name.clone()], state.outbox.age(now()).as_secs_f64()));
            let counts = [("ok", state.confirmed), ("failed", state.failed), ("throttled", state.throttled)];
            requests.extend(
                counts.map(|(outcome, count)| ([group.clone(), name.clone(), outcome.to_owned()], count)),
            );
        }
        let help = "The age of the oldest purge that a cache has not confirmed.";
        scrape.gauges("regent_purge_pending_seconds", help, ["group", "cache"], ages);
        scrape.counters(
            "regent_purge_requests_total",
            "Purge requests.",
            ["group", "cache", "outcome"],
            requests,
        );
        scrape.answer()
    }

    fn each<T>(&self, value: impl Fn(&Progress) -> Option<T>) -> Vec<([String; 1], T)> {
        let sources = self.sources();
        sources
            .iter()
            .filter_map(|source| Some(([source.group.to_string()], value(&source.progress.locked())?)))
            .collect()
    }
}

fn table_problems(source: &Source) -> Vec<String> {
    let survey = &source.progress.locked().survey;
    let problems = survey.problems().into_iter().chain(survey.advice());
    problems.map(|problem| format!("group {}: {problem}", source.group)).collect()
}

fn source_status(source: &Source) -> Value {
    let progress = source.progress.locked().clone();
    let (role, problem) = match progress.role {
        Role::Active => ("active", None),
        Role::Spare => ("spare", None),
        Role::Starting => ("starting", Some("waiting for the primary".to_owned())),
        Role::Disconnected(why) => ("disconnected", Some(why)),
    };
    let primary = source.view.borrow().primary.clone();
    json!({
        "name": source.group,
        "role": role,
        "primary": primary.map(|primary| primary.name),
        "replay_wait_ms": progress.replay_wait.as_millis() as u64,
        "problem": problem,
        "missing_tables": progress.survey.missing(),
    })
}

//! Three regions as databases of one server, and the links between them by hand.

use crate::server::Server;
use regent_core::ids::Revision;
use regent_core::union::admission::{difference, respell};
use regent_core::union::rule::Rules;
use regent_core::union::{Member, SharedTable, TableTerms, Union};
use regent_union::{Database, Error, REVISION, Shared};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio_postgres::{Client, SimpleQueryMessage};

pub const ALL: [u8; 3] = [1, 2, 3];

/// A wrong rule: in this function, the first text is replaced by the second.
pub type Mutant = [&'static str; 3];

/// How a union sends writes, and how [`Regions::share`] shares its tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// As after `union create --from`: batches, all tables at once, home decides constraints, and deletes win.
    Recommended,
    /// The same while an instance of 1.0.0 is left.
    Format2,
    /// Batches, and a plain `union share TABLE` for each table.
    Plain,
    /// Such tables with single states, as in 0.3.0, until [`Regions::switch`].
    Format1,
}

pub struct Region {
    pub name: String,
    pub agent: Database,
    pub application: Client,
    /// Plays the apply workers.
    pub worker: Client,
}

pub struct Regions<'a> {
    pub server: &'a Server,
    pub union: Union,
    pub regions: BTreeMap<u8, Region>,
    /// The regions that take part in rounds, and the links that carry nothing in them.
    pub members: Vec<u8>,
    pub cuts: Vec<(u8, u8)>,
    /// Rows of a journal that a case delivers later.
    pub held: Vec<String>,
    /// The last place in the sender's journal that each link has carried.
    carried: BTreeMap<(u8, u8), i64>,
    kind: Kind,
    mutant: Option<Mutant>,
}

fn new_name() -> String {
    static LAST: AtomicU32 = AtomicU32::new(0);
    format!("region_{}", LAST.fetch_add(1, Ordering::Relaxed))
}

fn parse_rules(words: &str) -> Rules {
    let mut rules = Rules::default();
    for word in words.split_whitespace() {
        match word.rsplit_once('=').expect("a rule is NAME=RULE") {
            (name, "first") => drop(rules.first_claims.insert(name.to_owned())),
            (name, rule) => drop(rules.columns.insert(name.to_owned(), rule.parse().unwrap())),
        }
    }
    rules
}

impl Region {
    async fn has_batches(&self) -> bool {
        answer(&self.worker, "select format >= 2 from regent.membership").await == "t"
    }

    pub async fn connect(server: &Server, name: String) -> Region {
        let agent = Database::new(server.connect(&name).await).await.unwrap();
        // It also seals and applies, where planning would take most of the time.
        agent
            .client()
            .batch_execute("set plan_cache_mode = force_generic_plan; set jit = off")
            .await
            .unwrap();
        let worker = server.connect(&name).await;
        worker.batch_execute("set session_replication_role = replica; set search_path = ''").await.unwrap();
        Region { agent, application: server.connect(&name).await, worker, name }
    }
}

impl<'a> Regions<'a> {
    pub async fn new(server: &'a Server, mutant: Option<Mutant>) -> Regions<'a> {
        Regions::of_kind(server, Kind::Recommended, mutant).await
    }

    fn without_databases(server: &'a Server, kind: Kind, mutant: Option<Mutant>) -> Regions<'a> {
        let members = ALL.map(|number| {
            (
                format!("g{number}").parse().unwrap(),
                Member { number, region: format!("r{number}").parse().unwrap() },
            )
        });
        let union = Union {
            name: "shop".parse().unwrap(),
            id: 1,
            revision: Revision(1),
            database: "shop".to_owned(),
            members: members.into(),
            tables: BTreeMap::new(),
            last_table: 0,
            layout: Default::default(),
            is_deleted: false,
        };
        Regions {
            server,
            union,
            regions: BTreeMap::new(),
            members: ALL.into(),
            cuts: Vec::new(),
            held: Vec::new(),
            carried: BTreeMap::new(),
            kind,
            mutant,
        }
    }

    /// A union with one region on each server, in an existing database.
    pub async fn on_servers(servers: &[&'a Server], database: &str) -> Regions<'a> {
        let mut regions = Regions::without_databases(servers[0], Kind::Recommended, None);
        regions.members.truncate(servers.len());
        regions.union.members.retain(|_, member| regions.members.contains(&member.number));
        for (number, server) in ALL.into_iter().zip(servers) {
            let mut region = Region::connect(server, database.to_owned()).await;
            region.agent.install(&regions.union, number, 1).await.unwrap();
            regions.regions.insert(number, region);
        }
        regions.switch().await;
        regions
    }

    pub async fn of_kind(server: &'a Server, kind: Kind, mutant: Option<Mutant>) -> Regions<'a> {
        let mut regions = Regions::without_databases(server, kind, mutant);
        let templates = server.templates.get_or_init(|| regions.install()).await;
        for (number, template) in ALL.into_iter().zip(templates) {
            let region = Region::connect(server, regions.create_database(template).await).await;
            region.agent.prepare_to_join().await.unwrap();
            regions.regions.insert(number, region);
        }
        regions.mutate().await;
        if kind != Kind::Format1 {
            regions.switch().await;
        }
        regions
    }

    async fn install(&self) -> Vec<String> {
        let mut names = Vec::new();
        for number in ALL {
            let name = self.create_database("template1").await;
            let mut agent = Database::new(self.server.connect(&name).await).await.unwrap();
            agent.install(&self.union, number, 1).await.unwrap();
            names.push(name);
        }
        names
    }

    pub async fn create_database(&self, template: &str) -> String {
        let name = new_name();
        self.server
            .connect("postgres")
            .await
            .batch_execute(&format!("create database {name} template {template} strategy file_copy"))
            .await
            .unwrap();
        name
    }

    /// Frees the room of its databases, which may be memory.
    pub async fn remove(self) {
        let client = self.server.connect("postgres").await;
        // This ends their sessions. PostgreSQL would wait 0.1 s for those of each database.
        let names: Vec<String> = self.regions.into_values().map(|region| region.name).collect();
        for name in names {
            client.batch_execute(&format!("drop database {name} with (force)")).await.unwrap();
        }
    }

    pub fn region(&self, number: u8) -> &Region {
        &self.regions[&number]
    }

    /// Applies the mutant where its function exists already.
    async fn mutate(&self) {
        let Some([function, right, wrong]) = self.mutant else { return };
        for region in self.regions.values() {
            // The gate's C would bypass a wrong rule in SQL.
            // A case may have taken a role since that cannot set it again.
            for client in [&region.application, &region.worker, region.agent.client()] {
                if answer(client, "show regent.fast_capture").await != "off" {
                    client.batch_execute("set regent.fast_capture = off").await.unwrap();
                }
            }
            let query = "select pg_get_functiondef(oid) from pg_proc where pronamespace = 'regent'::regnamespace and proname = $1::text";
            let Some(row) = region.worker.query_opt(query, &[&function]).await.unwrap() else { continue };
            let text: &str = row.get(0);
            assert!(text.contains(right) || text.contains("/* wrong */"), "{function} has no `{right}`");
            region.worker.batch_execute(&text.replace(right, &format!("{wrong} /* wrong */"))).await.unwrap();
        }
    }

    /// `rules` has words like `balance=counter` and `users_email_key=first`.
    pub async fn share(&mut self, table: &str, rules: &str) -> Result<(), Error> {
        self.share_tables(&[(table, rules)]).await
    }

    /// Takes tables with their rules, parents first. In the recommended kind, all other tables become local.
    pub async fn share_tables(&mut self, tables: &[(&str, &str)]) -> Result<(), Error> {
        const OTHERS: &str = "select regent.full_name(relation) from regent.shareable_tables() as relation
            where relation not in (select regent.named_relation(unnest($1::text[])))";
        if matches!(self.kind, Kind::Plain | Kind::Format1) {
            for (table, rules) in tables {
                self.share_plain(table, parse_rules(rules)).await?;
            }
            return Ok(());
        }
        let home = self.region(1).agent.client();
        // Tests name functions like `join_1`, so tables are numbered alike in every kind.
        home.batch_execute("update regent.numbering set last_table = 0").await?;
        let names: Vec<&str> = tables.iter().map(|(table, _)| *table).collect();
        let local: Vec<String> = home.query(OTHERS, &[&names]).await?.iter().map(|row| row.get(0)).collect();
        let mut columns = BTreeMap::new();
        let mut first_claims = Vec::new();
        for (table, words) in tables {
            let rules = parse_rules(words);
            columns.insert(table, rules.columns);
            first_claims.extend(rules.first_claims);
        }
        self.share_all(json!({"rules": columns, "first": first_claims, "local": local})).await
    }

    async fn share_plain(&mut self, table: &str, parsed: Rules) -> Result<(), Error> {
        let mut answers = Vec::new();
        for member in self.union.members.values().take(2) {
            answers.push((member, self.region(member.number).agent.examine(table, &parsed).await?));
        }
        respell(&mut answers);
        if let Some(difference) = difference(&answers) {
            return Err(Error::Refused(vec![difference]));
        }
        let source = (answers[0].1.has_rows && !answers[1].1.has_rows).then_some(1);
        let (_, facts) = answers.swap_remove(0);
        self.union.last_table += 1;
        let terms =
            TableTerms { rules: parsed, fingerprint: facts.fingerprint, parents: facts.parents, source };
        self.union.tables.insert(facts.name.clone(), SharedTable { number: self.union.last_table, terms });
        for number in ALL {
            if source.is_some() && number != 1 {
                assert_eq!(self.share_in(number, &facts.name).await?, Shared::AfterSource);
                self.carry(1, number).await;
            }
            assert_eq!(self.share_in(number, &facts.name).await?, Shared::Yes);
        }
        self.mutate().await;
        Ok(())
    }

    /// Takes the options of `regent.share_all`. Its defaults are those of `union create --from`.
    pub async fn share_all(&mut self, mut options: Value) -> Result<(), Error> {
        let mut dry_run = options.clone();
        dry_run["dry_run"] = true.into();
        let others = self.members[1..].to_vec();
        for number in &others {
            options["others"][format!("r{number}")] =
                self.regions.get_mut(number).unwrap().agent.share_all(&dry_run).await?;
        }
        let mut findings = self.regions.get_mut(&1).unwrap().agent.share_all(&options).await?;
        if findings["is_shared"] != true {
            return Err(Error::Refused(serde_json::from_value(findings["refusals"].take())?));
        }
        for number in others {
            self.carry(1, number).await;
        }
        self.mutate().await;
        Ok(())
    }

    pub async fn share_in(&mut self, number: u8, table: &str) -> Result<Shared, Error> {
        self.regions.get_mut(&number).unwrap().agent.share(&self.union, table, number).await
    }

    /// The rows of the last statement, as `a|b, c|d`. An error is `ERROR: ` and its message.
    pub async fn sql(&self, region: u8, statements: &str) -> String {
        answer(&self.region(region).application, statements).await
    }

    /// The rows of the sender's journal that a link has not carried yet, as JSON. They count as carried afterwards.
    pub async fn take(&mut self, from: u8, to: u8) -> Vec<String> {
        let sender = self.region(from);
        if sender.has_batches().await {
            sender.agent.seal().await.unwrap();
            sender.agent.exchange().await.unwrap();
        }
        let content = match sender.agent.revision().await.unwrap() {
            ..8 => "content",
            _ => "coalesce(regent.unpacked(packed), content)",
        };
        let query = &format!(
            "select place, (to_jsonb(journal) || jsonb_build_object('part', {content} -> 'part'))::text from regent.journal
             where place > $1 and sender = regent.region() and recipient in (0, $2::int) order by place"
        );
        let carried = self.carried.entry((from, to)).or_default();
        let rows = self.regions[&from].worker.query(query, &[carried, &i32::from(to)]).await.unwrap();
        *carried = rows.last().map_or(*carried, |row| row.get(0));
        rows.iter().map(|row| row.get(1)).collect()
    }

    pub async fn deliver(&self, to: u8, rows: &[String]) {
        let region = self.region(to);
        apply(&region.worker, rows).await;
        while region.has_batches().await && region.agent.apply_batches().await.unwrap() {}
    }

    /// All regions switch to batches, as if their beats had arrived. From now on, only `silence` makes a link old.
    pub async fn switch(&self) {
        let statements = "insert into regent.neighbor values (0, '', now(), '{}'); select regent.switch_format(2);
            delete from regent.neighbor where region = 0;
            create or replace function regent.is_recent(moment timestamptz) returns boolean language sql stable
            as $$ select moment > now() - interval '1 h' $$";
        for region in self.regions.values() {
            region.agent.prepare_for_batches().await.unwrap();
            assert_eq!(answer(region.agent.client(), statements).await, "t");
            if self.kind != Kind::Format2 {
                // Parts travel as text in the one, and as bytes in the other.
                let format = if self.kind == Kind::Recommended { 4 } else { 3 };
                region
                    .worker
                    .batch_execute(&format!("update regent.membership set format = {format}"))
                    .await
                    .unwrap();
            }
        }
    }

    /// Nothing has arrived over this link for a long time.
    pub async fn silence(&self, from: u8, to: u8) {
        let statements = format!(
            "update regent.neighbor set arrived_at = now() - interval '2 h' where region = {from};
             update regent.told set requested_at = now() - interval '2 h' where region = {from}"
        );
        self.region(to).worker.batch_execute(&statements).await.unwrap();
    }

    /// Returns how many rows it has carried.
    pub async fn carry(&mut self, from: u8, to: u8) -> usize {
        let rows = self.take(from, to).await;
        self.deliver(to, &rows).await;
        rows.len()
    }

    /// What the agent of a region does each second.
    pub async fn tick(&self, number: u8) {
        let agent = &self.region(number).agent;
        agent.beat(&ALL, &ALL).await.unwrap();
        agent.return_parents().await.unwrap();
        if agent.revision().await.unwrap() == REVISION {
            agent.pass_floors().await.unwrap();
            agent.client().batch_execute("update regent.told set told_at = null").await.unwrap();
            self.run_statements(number).await;
        }
        // On a busy machine, the time of one call may suffice for only one state. Each call tries all misfits.
        let due =
            "with due as (update regent.waiting set tried_at = tried_at - interval '2 s' returning reason)
            select least(count(*), count(*) filter (where reason <> 'misfit') + 2) from due";
        for _ in 0..agent.client().query_one(due, &[]).await.unwrap().get::<_, i64>(0) {
            agent.retry(std::time::Duration::ZERO).await.unwrap();
        }
        agent.send_rows(1_000).await.unwrap();
    }

    /// A region takes a step of its audit, without the pauses.
    pub async fn audit(&self, number: u8) {
        let agent = &self.region(number).agent;
        let hurry = "update regent.audit_progress set due_at = due_at - interval '1 h'; update regent.audit set probed_at = null;
            update regent.suspect set due_at = due_at - interval '10 s'; update regent.heard set arrived_at = now()";
        agent.client().batch_execute(hurry).await.unwrap();
        agent.audit().await.unwrap();
    }

    /// The audit runs for long enough to confirm a difference. The link `cut` carries nothing.
    pub async fn audit_all(&mut self, cut: Option<(u8, u8)>) {
        for _ in 0..16 {
            for from in ALL {
                self.audit(from).await;
                self.region(from).agent.beat(&ALL, &ALL).await.unwrap();
                for to in ALL.into_iter().filter(|to| *to != from && cut != Some((from, *to))) {
                    self.carry(from, to).await;
                }
            }
        }
    }

    /// Replaces region 1 by a database that a release has stored.
    pub async fn restore(&mut self, dump: &str) {
        let name = self.create_database("template1").await;
        let client = self.server.connect(&name).await;
        client.batch_execute(dump).await.unwrap();
        // These belong to the server of the dump.
        client
            .batch_execute("update regent.sent set horizon = null, answered = null, answer = 0")
            .await
            .unwrap();
        let region = Region::connect(self.server, name).await;
        region.agent.prepare_to_join().await.unwrap();
        self.regions.insert(1, region);
    }

    /// Takes one step of the upgrade of region 1. Returns whether there was one.
    pub async fn upgrade(&mut self) -> Result<bool, Error> {
        let agent = &mut self.regions.get_mut(&1).unwrap().agent;
        let Some(step) = agent.upgrades().await?.pop() else { return Ok(false) };
        agent.upgrade(step, &self.union, 1).await.map(|()| true)
    }

    /// All links work for some beats.
    pub async fn heal(&mut self) {
        self.rounds(7).await;
    }

    /// The same, but it ends after the fourth round if no region has had work left in the last two.
    pub async fn settle(&mut self) {
        const IS_IDLE: &str = "select regent.has_batches() and not regent.is_busy() and not exists (select from regent.waiting)
            and not exists (select from regent.missing_parent) and not exists (select from regent.outbox)
            and not exists (select from regent.heads(regent.progress())) and regent.is_home() = regent.acts_as_home()";
        self.rounds(2).await;
        let mut is_idle = true;
        for _ in 0..2 {
            self.rounds(1).await;
            for member in &self.members {
                is_idle &= answer(self.region(*member).agent.client(), IS_IDLE).await == "t";
            }
        }
        if !is_idle {
            self.rounds(3).await;
        }
    }

    pub async fn rounds(&mut self, count: u8) {
        for from in self.members.repeat(count.into()) {
            self.tick(from).await;
            for to in self.members.clone() {
                if self.cuts.contains(&(from, to)) {
                    self.region(from).agent.seal().await.unwrap();
                } else if to != from {
                    self.carry(from, to).await;
                }
            }
        }
    }

    /// What differs between the regions, or still waits. A missing shadow counts as that of an unchanged row.
    pub async fn differences(&self) -> Vec<String> {
        let mut found = Vec::new();
        let witness = &self.region(*self.members.last().unwrap()).agent;
        for table in
            witness.client().query("select number, name, rules::text from regent.shared", &[]).await.unwrap()
        {
            let (number, name): (i32, &str) = (table.get(0), table.get(1));
            let rules: Rules = serde_json::from_str(table.get(2)).unwrap();
            // The places of dropped columns are no longer joined.
            let query = format!(
                "select md5(string_agg(state, '' order by state)) from regent.shared s, regent.keys_{number}() as key, concat(case
                 when to_jsonb(s) -> 'stamped_columns' @? 'strict $[*] ? (@.size() == 0)'
                    or to_jsonb(s) -> 'recorded_columns' @> '[null]' then regent.fingerprint_{number}(key)
                 else regent.state_{number}(key) - 'row' #- '{{o,below}}' end) as state where number = {number}"
            );
            let mut seen = Vec::new();
            for region in self.members.iter().map(|member| self.region(*member)) {
                let digest = region.agent.digest(name, &rules).await.unwrap();
                seen.push((digest.rows, digest.hashes, answer(&region.worker, &query).await));
            }
            if seen.windows(2).any(|pair| pair[0] != pair[1]) {
                found.push(format!("{name} differs"));
            }
        }
        for number in &self.members {
            let agent = &self.region(*number).agent;
            if agent.revision().await.unwrap() == REVISION {
                let problems =
                    agent.client().query("select regent.difference_problems()", &[]).await.unwrap();
                found.extend(problems.iter().map(|row| format!("in {number}: {}", row.get::<_, &str>(0))));
            }
            let report = agent.report().await.unwrap();
            found.extend(
                report
                    .tables
                    .iter()
                    .flat_map(|table| &table.waiting)
                    .map(|waiting| format!("in {number}: {}", waiting.detail)),
            );
            found.extend(
                report
                    .links
                    .iter()
                    .filter(|link| link.gap_ms.is_some())
                    .map(|link| format!("a gap from {} to {number}", link.region)),
            );
        }
        found
    }

    /// Gives a region new sessions.
    pub async fn reconnect(&mut self, number: u8) {
        let region = Region::connect(self.server, self.region(number).name.clone()).await;
        region.agent.prepare_to_join().await.unwrap();
        self.regions.insert(number, region);
        self.mutate().await;
    }

    /// Makes a standby of a region, which gets nothing from now on.
    pub async fn standby(&mut self, number: u8) -> String {
        let name = self.regions.remove(&number).unwrap().name;
        let end =
            format!("select pg_terminate_backend(pid, 10000) from pg_stat_activity where datname = '{name}'");
        self.server.connect("postgres").await.batch_execute(&end).await.unwrap();
        let standby = self.create_database(&name).await;
        self.regions.insert(number, Region::connect(self.server, name).await);
        standby
    }

    /// Lets such a standby take over, with new links.
    pub async fn promote(&mut self, number: u8, standby: String, timeline: u32) {
        let region = Region::connect(self.server, standby).await;
        let timeline = format!(
            "create or replace function regent.timeline() returns int language sql stable as 'select {timeline}'"
        );
        region.worker.batch_execute(&timeline).await.unwrap();
        self.regions.insert(number, region);
        self.mutate().await;
        for other in ALL.into_iter().filter(|other| *other != number) {
            self.carried.remove(&(number, other));
            self.new_slot(number, other).await;
            self.new_slot(other, number).await;
        }
    }

    /// A new slot carries nothing that was written before it.
    pub async fn new_slot(&mut self, from: u8, to: u8) {
        self.region(from).agent.begin_run(to).await.unwrap();
        self.take(from, to).await;
    }
}

/// Applies rows of a journal in one transaction, as a worker that has just started.
pub async fn apply(worker: &Client, rows: &[String]) {
    worker.batch_execute("set regent_union.careful_until = ''").await.unwrap();
    let insert = format!(
        "insert into regent.journal ({0}) select {0}
         from unnest($1::text[]) as text, jsonb_populate_record(null::regent.journal, text::jsonb)",
        sent_columns(rows)
    );
    worker.execute(&insert, &[&rows]).await.unwrap();
}

/// The journal of a release lacks the last one.
pub fn sent_columns(rows: &[String]) -> String {
    let is_packed = rows.iter().any(|row| row.contains(r#""packed": ""#));
    let last = if is_packed { ", packed" } else { "" };
    format!("sender, recipient, format, kind, writer, written_at, table_number, content{last}")
}

pub async fn answer(client: &Client, statements: &str) -> String {
    let messages = match client.simple_query(statements).await {
        Ok(messages) => messages,
        Err(error) => return format!("ERROR: {}", error.as_db_error().unwrap().message()),
    };
    let mut rows = Vec::new();
    for message in messages {
        match message {
            SimpleQueryMessage::RowDescription(_) => rows.clear(),
            SimpleQueryMessage::Row(row) => rows.push(
                (0..row.len()).map(|index| row.get(index).unwrap_or("null")).collect::<Vec<_>>().join("|"),
            ),
            _ => {}
        }
    }
    rows.join(", ")
}

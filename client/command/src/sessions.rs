//! `regent sessions`: the clients of all proxies.

use super::exit::Exit;
use super::planned_change::{Confirmation, PlannedChange};
use super::print::{Failure, Outcome, Session};
use futures::future::{join, join_all};
use regent_client::{Client, Error, GroupName, Overview};
use regent_proto::api::{ClientSession, ProxySessions, SessionFilter};
use regent_status::Terminal;
use regent_status::table::{Column, Table, Tone};
use regent_status::words::{clean, span};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const COLUMNS: [Column; 11] = [
    Column::left("ID", 0),
    Column::left("PROXY", 4),
    Column::left("ROLE", 0),
    Column::left("DATABASE", 3),
    Column::left("ADDRESS", 0),
    Column::left("APPLICATION", 1),
    Column::left("STATE", 0),
    Column::right("FOR", 5),
    Column::left("WAIT", 0),
    Column::left("PIN", 0),
    Column::left("BACKEND", 2),
];

#[derive(Debug, clap::Subcommand)]
pub enum SessionsCommand {
    /// List the client sessions of all proxies. Exits with 1 if a proxy does not answer.
    List(Scope),
    /// End one session, or all of a role. Their transactions are rolled back, and clients get 57P01.
    End {
        /// The session, as `sessions list` shows it.
        #[arg(required_unless_present = "role")]
        id: Option<String>,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, clap::Args)]
pub struct Scope {
    /// Only sessions that have logged in as this role.
    #[arg(long)]
    role: Option<String>,
    /// Only sessions in this database.
    #[arg(long)]
    database: Option<String>,
    /// Only sessions of this group.
    #[arg(long)]
    group: Option<GroupName>,
}

#[derive(Serialize)]
struct View {
    sessions: Vec<Row>,
    /// Their sessions are missing.
    silent_proxies: BTreeSet<String>,
}

#[derive(Serialize)]
struct Row {
    proxy: String,
    region: String,
    #[serde(flatten)]
    session: ClientSession,
}

struct Nodes<'a> {
    any: &'a Client,
    each: &'a [Client],
    group: Option<GroupName>,
}

impl Scope {
    fn filter(&self, id: Option<String>) -> SessionFilter {
        let group = self.group.as_ref().map(ToString::to_string);
        SessionFilter { id, role: self.role.clone(), database: self.database.clone(), group }
    }
}

impl PlannedChange<'_, '_> {
    pub async fn sessions(&mut self, command: SessionsCommand, each: &[Client]) -> Outcome {
        match command {
            SessionsCommand::List(scope) => {
                let filter = scope.filter(None);
                let nodes = Nodes { any: self.client, each, group: scope.group };
                let view = nodes.gather(async |node: &Client| node.sessions(&filter).await).await?;
                let terminal = self.session.terminal;
                self.session.answer(&view, || view.table(terminal))?;
                Ok(if view.remark_silent(self.session)? { Exit::Unwell } else { Exit::Ok })
            }
            SessionsCommand::End { id, scope, confirmation } => {
                let filter = scope.filter(id);
                self.end_sessions(
                    &Nodes { any: self.client, each, group: scope.group },
                    &filter,
                    confirmation,
                )
                .await
            }
        }
    }

    async fn end_sessions(
        &mut self,
        nodes: &Nodes<'_>,
        filter: &SessionFilter,
        confirmation: Confirmation,
    ) -> Outcome {
        if !confirmation.yes || confirmation.dry_run {
            let view = nodes.gather(async |node: &Client| node.sessions(filter).await).await?;
            let plan = format!("{}This ends {}.", view.table(self.session.terminal), view.count());
            if !self.confirm(&plan, &view, confirmation)? {
                return Ok(Exit::Ok);
            }
        }
        let view = nodes.gather(async |node: &Client| node.end_sessions(filter).await).await?;
        if let Some(id) =
            filter.id.as_ref().filter(|_| view.sessions.is_empty() && view.silent_proxies.is_empty())
        {
            let message =
                format!("no proxy has a session {id}: `regent sessions list` shows those that exist");
            return Err(Error::NotFound { message }.into());
        }
        self.session.answer(&view, || format!("ended {}\n", view.count()))?;
        let is_found = filter.id.is_some() && !view.sessions.is_empty();
        Ok(if !is_found && view.remark_silent(self.session)? { Exit::Open } else { Exit::Ok })
    }
}

impl Nodes<'_> {
    /// A proxy is attached only to the nodes in its own configuration. So if one is missing, all are asked.
    async fn gather(
        &self,
        call: impl AsyncFn(&Client) -> Result<Vec<ProxySessions>, Error>,
    ) -> Result<View, Error> {
        let (first, overview) = join(call(self.any), self.any.overview(self.group.as_slice())).await;
        let mut proxies = first?;
        let overview = match overview {
            Err(error @ Error::NotFound { .. }) => return Err(error),
            overview => overview.ok(),
        };
        if self.each.len() > 1
            && overview.as_ref().is_none_or(|overview| !missing(overview, &proxies).is_empty())
        {
            let mut calls = Vec::new();
            for node in self.each {
                calls.push(call(node));
            }
            proxies.extend(join_all(calls).await.into_iter().flatten().flatten());
        }
        let mut silent_proxies = overview.map(|overview| missing(&overview, &proxies)).unwrap_or_default();
        let mut rows = BTreeMap::new();
        for ProxySessions { name, region, sessions, is_silent, .. } in proxies {
            silent_proxies.extend(is_silent.then(|| name.clone()));
            for session in sessions {
                let row = Row { proxy: name.clone(), region: region.clone(), session };
                rows.entry((name.clone(), row.session.id.clone())).or_insert(row);
            }
        }
        let mut sessions: Vec<Row> = rows.into_values().collect();
        sessions.sort_by_cached_key(|row| {
            (row.session.role.clone(), row.proxy.clone(), u64::MAX - row.session.age_ms)
        });
        Ok(View { sessions, silent_proxies })
    }
}

/// The proxies that a primary sees, and no node has asked. PostgreSQL may have cut their names.
fn missing(overview: &Overview, asked: &[ProxySessions]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (group, processes) in &overview.processes {
        for seen in &processes.proxies {
            let is_asked = asked.iter().any(|proxy| {
                proxy.name.starts_with(&seen.name)
                    && proxy.region.starts_with(&seen.region)
                    && proxy.groups.iter().any(|name| name == group.as_str())
            });
            names.extend((!is_asked).then(|| seen.name.clone()));
        }
    }
    names
}

impl View {
    fn count(&self) -> String {
        format!("{} session{}", self.sessions.len(), if self.sessions.len() == 1 { "" } else { "s" })
    }

    fn table(&self, terminal: Terminal) -> String {
        let mut table = Table::new(&COLUMNS);
        for Row { proxy, session, .. } in &self.sessions {
            let backend =
                session.server.as_ref().zip(session.pid).map(|(server, pid)| format!("{server} {pid}"));
            let cells = [
                session.id.clone(),
                proxy.clone(),
                session.role.clone(),
                session.database.clone(),
                session.address.clone(),
                session.application.clone(),
                session.state.clone(),
                span(Duration::from_millis(session.state_ms)),
                session.wait.clone().unwrap_or_default(),
                session.pin.clone().unwrap_or_default(),
                backend.unwrap_or_default(),
            ];
            table.row(cells.map(|cell| (if cell.is_empty() { "-".to_owned() } else { cell }, Tone::Plain)));
        }
        table.render(terminal.width, terminal.colour)
    }

    /// Returns whether any proxy is silent.
    fn remark_silent(&self, session: &mut Session<'_>) -> Result<bool, Failure> {
        for name in &self.silent_proxies {
            session.remark(&format!(
                "regent: proxy {} did not answer, so its sessions are left out. Check that it runs, that it is \
                 newer than 1.1.0, and that it reaches a node of --endpoints",
                clean(name)
            ))?;
        }
        Ok(!self.silent_proxies.is_empty())
    }
}

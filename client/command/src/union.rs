//! `regent union`. The nodes check a change and write it into the log, and the agents carry it out. The command waits
//! for that, but the change does not depend on it.

use super::args::span;
use super::exit::Exit;
use super::print::{Failure, Outcome, Session};
use clap::Subcommand;
use regent_client::{Client, Error, NewUnion, Rule, Rules, Sharing, TableOfUnion, UnionName, UnionStatus};
use regent_core::ids::GroupName;
use regent_core::log::state::Rejected;
use regent_core::status::{Degree, ProblemKind};
use regent_core::union::comparison::Verdict;
use regent_core::union::report::{LinkReport, Report};
use regent_status::union::{ComparisonView, TableView, UnionView, comparison_line, page, title};
use regent_status::words::{self, clean};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between two looks at a union.
const LOOK: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub enum UnionCommand {
    /// Create a union of one group per region. No tables are shared yet.
    Create {
        /// The name of the union.
        name: UnionName,
        /// Groups, separated by commas. Each must have all its voting nodes in its own region.
        #[arg(long, required = true, value_delimiter = ',', value_name = "GROUP,...")]
        groups: Vec<GroupName>,
        /// Database to replicate. It must have this name in every group.
        #[arg(long)]
        database: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Make a table writable in all regions, or explain why it cannot be shared.
    Share(Share),
    /// Stop replicating a table. Each region keeps its rows; writes in transit are dropped.
    Unshare {
        /// The union.
        union: UnionName,
        /// The table, as `regent union status` names it. The schema public may be left out.
        table: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Show problems, replication lag, conflicts and pending writes.
    Status {
        /// Show only this union.
        union: Option<UnionName>,
        /// Wait up to this long until there are no problems and all rows are sent.
        #[arg(long, value_name = "SPAN", value_parser = span)]
        wait: Option<Duration>,
    },
    /// Compare shared tables across regions. Reads them in full on every primary.
    Check {
        /// The union.
        union: UnionName,
        /// Compare only this table.
        table: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Delete a union that has no shared tables, along with its links and the regent schema.
    Delete {
        /// The union.
        union: UnionName,
    },
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Wait {
    /// How long to wait for all regions.
    #[arg(long = "wait", value_name = "SPAN", value_parser = span, default_value = "1m")]
    limit: Duration,
}

#[derive(Debug, clap::Args)]
pub struct Share {
    /// The union.
    union: UnionName,
    /// The table, as in SQL. It must exist in every region. If only one has rows, it sends them to the others.
    table: String,
    /// Merge rule for a column: lww (last writer wins, the default), counter, max, min, set, flag or map.
    #[arg(long, value_name = "COLUMN=RULE", value_parser = column)]
    column: Vec<(String, Rule)>,
    /// Columns to merge as one value.
    #[arg(long, value_name = "NAME=COLUMN,...", value_parser = together)]
    together: Vec<(Rule, Vec<String>)>,
    /// If two regions write the same value, the first keeps it, and the later one becomes null.
    #[arg(long, value_name = "CONSTRAINT=first", value_parser = unique)]
    unique: Vec<String>,
    /// Only check the table.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: Wait,
}

fn column(text: &str) -> Result<(String, Rule), String> {
    let (column, rule) =
        text.rsplit_once('=').ok_or("expected a column and its rule, like balance=counter")?;
    Ok((unquoted(column), rule.parse::<Rule>().map_err(|error| error.to_string())?))
}

fn together(text: &str) -> Result<(Rule, Vec<String>), String> {
    let expected = "expected a name and its columns, like address=street,city,zip";
    let (name, columns) = text.split_once('=').ok_or(expected)?;
    let rule = format!("lww:{name}").parse().map_err(|_| expected)?;
    Ok((rule, columns.split(',').map(unquoted).collect()))
}

fn unique(text: &str) -> Result<String, String> {
    Ok(unquoted(
        text.strip_suffix("=first").ok_or("expected a constraint and first, like users_email_key=first")?,
    ))
}

/// Columns and constraints are named exactly, so the quotes of SQL change nothing.
fn unquoted(name: &str) -> String {
    let name = name.trim();
    name.strip_prefix('"').and_then(|name| name.strip_suffix('"')).unwrap_or(name).to_owned()
}

impl Share {
    fn rules(&self) -> Result<Rules, Failure> {
        let mut rules = Rules { first_claims: self.unique.iter().cloned().collect(), ..Rules::default() };
        let together = self
            .together
            .iter()
            .flat_map(|(rule, columns)| columns.iter().map(|column| (column.clone(), rule.clone())));
        for (column, rule) in self.column.iter().cloned().chain(together) {
            if let Some(other) =
                rules.columns.insert(column.clone(), rule.clone()).filter(|other| *other != rule)
            {
                return Err(Failure::Usage(format!(
                    "column {column} has the rules {other} and {rule}: give it one"
                )));
            }
        }
        Ok(rules)
    }
}

impl UnionCommand {
    /// How long a call may wait for the primaries.
    pub fn patience(&self) -> Duration {
        match self {
            UnionCommand::Create { wait, .. }
            | UnionCommand::Check { wait, .. }
            | UnionCommand::Share(Share { wait, .. }) => wait.limit,
            UnionCommand::Unshare { .. } | UnionCommand::Status { .. } | UnionCommand::Delete { .. } => {
                Duration::ZERO
            }
        }
    }
}

struct Run<'a, 'b> {
    client: &'a Client,
    /// For calls that wait for the primaries.
    patient: &'a Client,
    session: &'a mut Session<'b>,
}

pub async fn run(
    command: UnionCommand,
    client: &Client,
    patient: &Client,
    session: &mut Session<'_>,
) -> Outcome {
    let mut run = Run { client, patient, session };
    match command {
        UnionCommand::Create { name, groups, database, wait } => {
            run.create(NewUnion { union: name, database, groups }, wait).await
        }
        UnionCommand::Share(share) => run.share(share).await,
        UnionCommand::Unshare { union, table, wait } => {
            run.unshare(TableOfUnion { union, table }, wait).await
        }
        UnionCommand::Status { union, wait } => run.status(union.as_ref(), wait).await,
        UnionCommand::Check { union, table, .. } => run.check(union, table).await,
        UnionCommand::Delete { union } => {
            client.delete_union(&union).await?;
            let view = serde_json::json!({"deleted": union.as_str()});
            run.session.answer(&view, || {
                format!("union {union} is deleted; its agents remove its links and the schema regent\n")
            })
        }
    }
}

impl Run<'_, '_> {
    async fn create(&mut self, new: NewUnion, wait: Wait) -> Outcome {
        let union = self.patient.create_union(new).await?;
        let is_linked = |status: &UnionStatus| {
            in_all_regions(status, |report| {
                report.links.iter().all(LinkReport::is_whole) && !report.links.is_empty()
            })
        };
        let Some(status) = self.until(&union.name, wait, "not all its links work", is_linked).await? else {
            return Ok(Exit::Open);
        };
        let next = format!("All links work. Next: `regent union share {} TABLE`", union.name);
        self.session.answer(&UnionView::from(&status), || format!("{}\n{next}\n", title(&union)))
    }

    async fn share(&mut self, share: Share) -> Outcome {
        let (rules, union) = (share.rules()?, share.union.clone());
        let sharing = Sharing {
            table: TableOfUnion { union: union.clone(), table: share.table },
            rules,
            is_dry_run: share.dry_run,
        };
        let answer = self.patient.share_table_with_remarks(sharing).await?;
        for warning in &answer.remarks {
            self.session.remark(&format!("regent: warning: {}", clean(warning)))?;
        }
        let (name, table) = answer.plan;
        let (view, name) = (TableView::new(&name, &table), clean(&name));
        if share.dry_run {
            return self.session.answer(&view, || {
                format!("table {name} can be shared: {}. Nothing was changed\n", view.rules())
            });
        }
        let is_shared =
            |status: &UnionStatus| in_all_regions(status, |report| report.table(table.number).is_some());
        let missing =
            format!("not all regions share {name} yet, so write it only where it was written before");
        let Some(status) = self.until(&union, share.wait, &missing, is_shared).await? else {
            return Ok(Exit::Open);
        };
        let rows = table.terms.source.map_or_else(String::new, |source| {
            format!(
                "{} sends the rows that it has; `regent union status {union} --wait 1h` waits for that\n",
                status.union.region(source)
            )
        });
        self.session.answer(&view, || format!("table {name} is shared: {}\n{rows}", view.rules()))
    }

    async fn unshare(&mut self, table: TableOfUnion, wait: Wait) -> Outcome {
        let name = clean(&table.table).into_owned();
        let before = self.client.unions().await?.into_iter().map(|status| status.union);
        let union = self.client.unshare_table(table).await?;
        // Nothing else has the rules from now on, and a counter that is shared again without its rule loses increments.
        for (name, table) in before.filter(|former| former.id == union.id).flat_map(|former| former.tables) {
            if !union.tables.contains_key(&name) {
                let (rules, name) = (TableView::new(&name, &table).rules(), clean(&name));
                self.session
                    .remark(&format!("regent: to share {name} again, name its rules again: {rules}"))?;
            }
        }
        let is_followed = |status: &UnionStatus| {
            status.union.revision >= union.revision
                && in_all_regions(status, |report| {
                    report.tables.iter().all(|table| status.union.table(table.number).is_some())
                })
        };
        let Some(status) =
            self.until(&union.name, wait, "a region still shares the table", is_followed).await?
        else {
            return Ok(Exit::Open);
        };
        self.session.answer(&UnionView::from(&status), || {
            format!("table {name} is not shared any more; each region keeps its rows\n")
        })
    }

    async fn status(&mut self, name: Option<&UnionName>, wait: Option<Duration>) -> Outcome {
        let deadline = Instant::now() + wait.unwrap_or_default();
        let mut unions = self.unions(name).await?;
        while !unions.iter().all(is_settled) && Instant::now() < deadline {
            sleep(LOOK).await;
            unions = self.unions(name).await?;
        }
        let (views, terminal): (Vec<UnionView>, _) =
            (unions.iter().map(Into::into).collect(), self.session.terminal);
        self.session.answer(&views, || match unions.is_empty() {
            true => "There is no union: `regent union create` makes one\n".to_owned(),
            false => unions.iter().map(|status| page(status, terminal)).collect::<Vec<_>>().join("\n"),
        })?;
        if let Some(limit) = wait
            && !unions.iter().all(is_settled)
        {
            self.session.remark(&format!(
                "regent: after {}, the status above still has a problem, or rows on their way",
                words::span(limit)
            ))?;
            return Ok(Exit::Unwell);
        }
        let has_problem = unions
            .iter()
            .flat_map(|status| &status.problems)
            .any(|problem| problem.degree == Degree::Problem);
        Ok(if has_problem { Exit::Unwell } else { Exit::Ok })
    }

    async fn check(&mut self, union: UnionName, table: Option<String>) -> Outcome {
        let status = self.unions(Some(&union)).await?.remove(0);
        let mut comparisons = Vec::new();
        for table in table.map_or_else(|| status.union.tables.keys().cloned().collect(), |table| vec![table])
        {
            comparisons.push(self.patient.compare_table(TableOfUnion { union: union.clone(), table }).await?);
        }
        let views: Vec<ComparisonView> = comparisons.iter().map(Into::into).collect();
        self.session.answer(&views, || match comparisons.is_empty() {
            true => format!("union {union} shares no table\n"),
            false => comparisons.iter().map(comparison_line).collect(),
        })?;
        if comparisons.iter().all(|comparison| comparison.verdict() != Verdict::Different) {
            return Ok(Exit::Ok);
        }
        self.session.remark(&match is_settled(&status) {
            true => {
                "regent: if another check finds this too, docs/union.md says how to make the regions equal"
                    .to_owned()
            }
            false => {
                format!("regent: not all writes have arrived everywhere: see `regent union status {union}`")
            }
        })?;
        Ok(Exit::Unwell)
    }

    /// All unions, or the one with this name.
    async fn unions(&self, name: Option<&UnionName>) -> Result<Vec<UnionStatus>, Error> {
        let mut unions = self.client.unions().await?;
        let Some(name) = name else { return Ok(unions) };
        let Some(place) = unions.iter().position(|status| status.union.name == *name) else {
            let known = unions.into_iter().map(|status| status.union.name).collect();
            return Err(Error::NotFound {
                message: Rejected::UnknownUnion { got: name.clone(), known }.to_string(),
            });
        };
        Ok(vec![unions.swap_remove(place)])
    }

    /// Waits until the agents have followed a change. If they have not in time, it says what is `missing`, and why.
    async fn until(
        &mut self,
        name: &UnionName,
        wait: Wait,
        missing: &str,
        is_done: impl Fn(&UnionStatus) -> bool,
    ) -> Result<Option<UnionStatus>, Failure> {
        let (deadline, mut problems) = (Instant::now() + wait.limit, Vec::new());
        while Instant::now() < deadline {
            // The asked node may not have applied the change yet.
            match self.unions(Some(name)).await.ok().and_then(|mut unions| unions.pop()) {
                Some(status) if is_done(&status) => return Ok(Some(status)),
                Some(status) => problems = status.problems,
                None => {}
            }
            sleep(LOOK).await;
        }
        for problem in problems {
            self.session.remark(&format!("regent: {}", clean(&problem.with_group())))?;
        }
        self.session.remark(&format!(
            "regent: the nodes have the change, but after {} {missing}. The agents continue to try: see `regent union status {name}`",
            words::span(wait.limit)
        ))?;
        Ok(None)
    }
}

fn in_all_regions(status: &UnionStatus, holds: impl Fn(&Report) -> bool) -> bool {
    status.union.members.keys().all(|group| status.reports.get(group).is_some_and(&holds))
}

fn is_settled(status: &UnionStatus) -> bool {
    // No waiting ends a hazard.
    status.problems.iter().all(|problem| problem.kind == ProblemKind::UnionHazard)
        && in_all_regions(status, Report::is_settled)
}

//! `regent union share --all` and `rule`: the tables that the databases list themselves.

use super::{
    LOOK, Rival, RuleOptions, Run, Share, Wait, expect_upgraded, has_one_schema, home, in_all_regions,
};
use crate::exit::Exit;
use crate::print::{Failure, Outcome};
use regent_client::UnionName;
use regent_core::union::question::Operation;
use regent_proto::api::UnionOverview;
use regent_status::union::UnionView;
use regent_status::words::{clean, list};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A new union needs some beats until it sends batches and its home may act.
const STARTING: Duration = Duration::from_secs(10);

#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct Choices {
    #[command(flatten)]
    pub rules: RuleOptions,
    /// When all tables are shared: those that only the home region may write.
    #[arg(long, value_delimiter = ',', value_name = "TABLE,...")]
    owned: Vec<String>,
    /// When all tables are shared: those whose rows stay in their region.
    #[arg(long, value_delimiter = ',', value_name = "TABLE,...")]
    local: Vec<String>,
    /// When all tables are shared: let an update win over a concurrent delete.
    #[arg(long)]
    updates_win: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mode {
    /// Every region writes it.
    Shared,
    /// Only the home region writes it.
    Owned,
    /// Its rows stay in their region.
    Local,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args([
    "column", "together", "unique", "mode", "deletes_win", "updates_win",
]))]
pub struct NewRule {
    /// The union.
    union: UnionName,
    /// The table, as in SQL. Tables that a foreign key links can change their mode only together.
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    #[command(flatten)]
    rules: RuleOptions,
    /// Who writes the table.
    #[arg(long)]
    mode: Option<Mode>,
    /// Let a delete win over a concurrent update.
    #[arg(long)]
    deletes_win: bool,
    /// Let an update win over a concurrent delete.
    #[arg(long, conflicts_with = "deletes_win")]
    updates_win: bool,
    #[command(flatten)]
    wait: Wait,
}

/// What sharing does, or would do.
#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    /// The same with one line for each kind. `None` from 1.0.0.
    #[serde(skip_serializing)]
    warning_summary: Option<Vec<String>>,
    tables: Vec<PlannedTable>,
}

#[derive(Serialize, Deserialize)]
struct PlannedTable {
    name: String,
    mode: Mode,
    is_new: bool,
}

impl Plan {
    pub fn summary(&self) -> String {
        let mut text = format!("{} shared", self.names(Mode::Shared).len());
        for (mode, word) in [(Mode::Owned, "owned by home"), (Mode::Local, "local")] {
            let names = self.names(mode);
            if !names.is_empty() {
                text += &format!(", {} {word} ({})", names.len(), clean(&list(&names)));
            }
        }
        format!("Tables: {text}")
    }

    fn names(&self, mode: Mode) -> Vec<&str> {
        self.tables.iter().filter(|table| table.mode == mode).map(|table| table.name.as_str()).collect()
    }
}

impl Choices {
    pub fn expect_one_table(&self) -> Result<(), Failure> {
        if self.owned.is_empty() && self.local.is_empty() && !self.updates_win {
            return Ok(());
        }
        Err(Failure::Usage(
            "--owned, --local and --updates-win need --all. For one table, use --owned-by-home".to_owned(),
        ))
    }

    /// The argument of `regent.share_all`.
    pub fn for_all_tables(&self) -> Result<Value, Failure> {
        let mut tables: BTreeMap<&str, RuleOptions> = BTreeMap::new();
        for (name, rule) in &self.rules.column {
            let (table, column) = qualified(name)?;
            tables.entry(table).or_default().column.push((column.to_owned(), rule.clone()));
        }
        for (name, columns) in &self.rules.together {
            let (table, name) = qualified(name)?;
            tables.entry(table).or_default().together.push((name.to_owned(), columns.clone()));
        }
        let mut rules = BTreeMap::new();
        for (table, options) in tables {
            rules.insert(table, options.rules()?.columns);
        }
        Ok(json!({
            "rules": rules,
            "merge": self.rules.uniques(Rival::Merged),
            "first": self.rules.uniques(Rival::Null),
            "owned": self.owned,
            "local": self.local,
            "deletes_win": !self.updates_win,
        }))
    }
}

fn qualified(name: &str) -> Result<(&str, &str), Failure> {
    name.rsplit_once('.')
        .ok_or_else(|| Failure::Usage(format!("name the table of {name}, like account.{name}")))
}

impl Share {
    fn options(&self) -> Result<Value, Failure> {
        let Some(table) = &self.table else { return self.choices.for_all_tables() };
        Ok(json!({
            "tables": [table],
            "rules": {table: self.choices.rules.rules()?.columns},
            "merge": self.choices.rules.uniques(Rival::Merged),
            "first": self.choices.rules.uniques(Rival::Null),
            "owned": Vec::from_iter(self.owned_by_home.then_some(table)),
            "deletes_win": self.deletes_win,
        }))
    }
}

impl Run<'_, '_> {
    /// Whether a table that merging alone cannot keep right can be shared if home decides its constraints.
    pub(super) async fn can_home_decide(&self, share: &Share) -> bool {
        let Ok(overview) = self.union(&share.union).await else { return false };
        !overview.layout.shares_all
            && self
                .plan(&overview, share, Operation::PlanSharing)
                .await
                .is_ok_and(|plan| plan.refusals.is_empty() && plan.tables.iter().any(|table| table.is_new))
    }

    /// Home compares the dry runs of the other regions with its own tables.
    async fn plan(
        &self,
        overview: &UnionOverview,
        share: &Share,
        operation: Operation,
    ) -> Result<Plan, Failure> {
        let union = &overview.status.union;
        if let Some(region) = overview.layout.stages.keys().next() {
            return Err(Failure::Refused(format!(
                "{} is joining or leaving: wait for that",
                union.region(*region)
            )));
        }
        expect_upgraded(overview)?;
        let mut options = share.options()?;
        let mut others = serde_json::Map::new();
        let home = home(overview)?;
        for (group, member) in union.members.iter().filter(|(group, _)| *group != home) {
            others.insert(
                member.region.to_string(),
                self.operate(group, &union.database, Operation::PlanSharing, &options).await?,
            );
        }
        options["others"] = others.into();
        self.at_home(overview, operation, &options).await
    }

    pub(super) async fn share_in_database(&mut self, share: &Share) -> Outcome {
        let deadline = Instant::now() + STARTING.min(share.wait.limit);
        let mut overview = self.union(&share.union).await?;
        while !in_all_regions(&overview, |report| {
            report.database.has_batches && report.database.awaited_regions.is_empty()
        }) && Instant::now() < deadline
        {
            sleep(LOOK).await;
            overview = self.union(&share.union).await?;
        }
        let operation = if share.dry_run { Operation::PlanSharing } else { Operation::ShareAll };
        let plan = self.plan(&overview, share, operation).await?;
        self.show_findings(&plan)?;
        if share.dry_run {
            return self.session.answer(&plan, || format!("{}. Nothing was changed\n", plan.summary()));
        }
        self.await_fresh_report(&share.union, Instant::now() + share.wait.limit).await;
        let missing = "not all regions share the tables yet, so write them only at home";
        let shared = self.until(&share.union, share.wait, missing, |overview| {
            (overview.layout.shares_all || !share.all)
                && in_all_regions(overview, |report| {
                    report.tables.len() == overview.status.union.tables.len()
                        && (report.database.shares_all || !share.all)
                })
        });
        if shared.await?.is_none() {
            return Ok(Exit::Open);
        }
        let home = overview.status.union.region(overview.layout.home());
        let next = if share.all { "Run migrations in" } else { "Conflicts on constraints are decided in" };
        self.session.answer(&plan, || format!("{}. {next} {home}\n", plan.summary()))
    }

    /// Prints all warnings and refusals, and fails if there is a refusal.
    pub(super) fn show_findings(&mut self, plan: &Plan) -> Result<(), Failure> {
        for warning in plan.warning_summary.as_ref().unwrap_or(&plan.warnings) {
            self.session.remark(&format!("regent: warning: {}", clean(warning)))?;
        }
        if !plan.refusals.is_empty() {
            self.session.answer(plan, String::new)?;
        }
        self.refuse(&plan.refusals)
    }

    /// Prints each reason, and fails if there is one.
    pub(super) fn refuse(&mut self, reasons: &[String]) -> Result<(), Failure> {
        let Some((last, others)) = reasons.split_last() else { return Ok(()) };
        for reason in others {
            self.session.remark(&format!("regent: {}", clean(reason)))?;
        }
        Err(Failure::Refused(last.clone()))
    }

    pub(super) async fn set_rule(&mut self, rule: NewRule) -> Outcome {
        let rules = rule.rules.rules()?;
        let arguments = json!({
            // An agent of 1.1.0 reads only this, and must not change one of several.
            "table": if let [only] = &rule.tables[..] { only.clone() } else { rule.tables.join(", ") },
            "tables": rule.tables,
            "columns": rules.columns,
            "first_claims": rules.first_claims,
            "merges": rule.rules.uniques(Rival::Merged),
            "mode": rule.mode,
            "deletes_win": (rule.deletes_win || rule.updates_win).then_some(rule.deletes_win),
        });
        self.at_home::<Value>(&self.union(&rule.union).await?, Operation::SetRule, &arguments).await?;
        self.await_fresh_report(&rule.union, Instant::now() + rule.wait.limit).await;
        let missing = "not all regions have the new rule";
        let Some(overview) = self.until(&rule.union, rule.wait, missing, has_one_schema).await? else {
            return Ok(Exit::Open);
        };
        self.session.answer(&UnionView::from(&overview), || {
            rule.tables
                .iter()
                .map(|table| format!("table {} has its new rule in all regions\n", clean(table)))
                .collect()
        })
    }
}

//! `regent union check`. Any reader may compare hashes. Naming and repairing rows is for admins.

use super::{Run, expect_upgraded, is_settled, unreadable};
use crate::exit::Exit;
use crate::print::{Failure, Outcome};
use futures::future::try_join_all;
use regent_client::{Comparison, TableOfUnion, UnionName, Verdict};
use regent_core::union::RegionNumber;
use regent_core::union::question::Operation;
use regent_proto::api::UnionOverview;
use regent_status::union::{ComparisonView, comparison_line};
use regent_status::words::{brief, clean, list};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// A comparison excuses the parts of a table that were written in the last 5 s, even by a repair. Its clock is the
/// beat of each second.
const WRITES_AGE: Duration = Duration::from_secs(7);

#[derive(Serialize)]
struct CheckView {
    /// From before a repair.
    #[serde(flatten)]
    comparison: ComparisonView,
    #[serde(flatten)]
    findings: Option<Findings>,
}

#[derive(Serialize, Deserialize)]
struct Findings {
    differences: Vec<DifferentRow>,
    repaired: Vec<DifferentRow>,
    /// Rows without a verdict, because they are being written.
    unsettled: u64,
    is_complete: bool,
}

#[derive(Serialize, Deserialize)]
struct DifferentRow {
    key: Value,
    columns: Vec<String>,
    missing_in: Vec<RegionNumber>,
}

impl Findings {
    fn lines(&self, overview: &UnionOverview) -> String {
        let mut text = String::new();
        for (rows, prefix) in [(&self.repaired, "repaired "), (&self.differences, "")] {
            text.extend(rows.iter().map(|row| format!("  {prefix}{}\n", clean(&row.line(overview)))));
        }
        if self.unsettled > 0 {
            text += &format!("  rows that are being written, and were not judged: {}\n", self.unsettled);
        }
        if !self.is_complete {
            text += "  more rows may differ\n";
        }
        text
    }
}

impl DifferentRow {
    fn line(&self, overview: &UnionOverview) -> String {
        let mut parts = Vec::new();
        if !self.columns.is_empty() {
            parts.push(format!("differs in {}", list(&self.columns)));
        }
        if !self.missing_in.is_empty() {
            let regions = self.missing_in.iter().map(|region| overview.status.union.region(*region));
            parts.push(format!("missing in {}", list(regions)));
        }
        format!("{}: {}", brief(&self.key.to_string()), parts.join("; "))
    }
}

impl Run<'_, '_> {
    pub(super) async fn check(
        &mut self,
        union: UnionName,
        table: Option<String>,
        is_repair: bool,
    ) -> Outcome {
        let overview = self.union(&union).await?;
        let tables =
            table.map_or_else(|| overview.status.union.tables.keys().cloned().collect(), |table| vec![table]);
        let mut views = Vec::new();
        let mut text =
            if tables.is_empty() { format!("union {union} shares no table\n") } else { String::new() };
        let mut is_equal = true;
        for table in tables {
            let comparison = self.patient.compare_table(TableOfUnion { union: union.clone(), table }).await?;
            let findings = self.findings(&overview, &comparison, is_repair).await?;
            is_equal &= match &findings {
                Some(found) if is_repair => {
                    found.is_complete
                        && found.differences.is_empty()
                        && (found.unsettled == 0 || comparison.verdict() == Verdict::Open)
                        && !self.still_differs(&union, &comparison.table, !found.repaired.is_empty()).await?
                }
                _ => comparison.verdict() != Verdict::Different,
            };
            text += &comparison_line(&comparison);
            text.extend(findings.as_ref().map(|found| found.lines(&overview)));
            views.push(CheckView { comparison: (&comparison).into(), findings });
        }
        self.session.answer(&views, || text)?;
        if is_equal {
            return Ok(Exit::Ok);
        }
        self.session.remark(&match is_settled(&overview) {
            true if is_repair => "regent: the repair has not made the regions equal".to_owned(),
            true => format!("regent: `regent union check {union} --repair` makes the regions equal"),
            false => {
                format!("regent: see `regent union status {union}`. If all writes have arrived, add --repair")
            }
        })?;
        Ok(Exit::Unwell)
    }

    /// A repair looks again only at the rows that it has found.
    async fn still_differs(
        &mut self,
        union: &UnionName,
        table: &str,
        has_written: bool,
    ) -> Result<bool, Failure> {
        let question = TableOfUnion { union: union.clone(), table: table.to_owned() };
        let mut verdict = self.patient.compare_table(question.clone()).await?.verdict();
        if verdict == Verdict::Open && has_written {
            sleep(WRITES_AGE).await;
            verdict = self.patient.compare_table(question).await?.verdict();
        }
        let is_different = verdict == Verdict::Different;
        if is_different {
            self.session.remark(&clean(&format!(
                "regent: {table} still differs after the repair. Look for writes that bypass replication, \
                 compare its generated columns, and check again"
            )))?;
        }
        Ok(is_different)
    }

    async fn findings(
        &mut self,
        overview: &UnionOverview,
        comparison: &Comparison,
        is_repair: bool,
    ) -> Result<Option<Findings>, Failure> {
        let table = &comparison.table;
        match comparison.verdict() {
            Verdict::Different | Verdict::Open if is_repair => self.repair(overview, table).await.map(Some),
            Verdict::Different => match self.descend(overview, table, false).await {
                Ok(findings) => Ok(Some(findings)),
                Err(failure) => {
                    self.session
                        .remark(&clean(&format!("regent: the rows of {table} cannot be named: {failure}")))?;
                    Ok(None)
                }
            },
            _ => Ok(None),
        }
    }

    /// One descent handles a limited number of rows, so it is repeated for as long as it repairs new ones.
    async fn repair(&self, overview: &UnionOverview, table: &str) -> Result<Findings, Failure> {
        let mut repaired = BTreeMap::new();
        loop {
            let mut findings = self.descend(overview, table, true).await?;
            let before = repaired.len();
            repaired.extend(findings.repaired.drain(..).map(|row| (row.key.to_string(), row)));
            if findings.is_complete || repaired.len() == before {
                return Ok(Findings { repaired: repaired.into_values().collect(), ..findings });
            }
        }
    }

    /// All regions answer a question, and home makes a narrower one of their answers, until it has the rows.
    async fn descend(
        &self,
        overview: &UnionOverview,
        table: &str,
        is_repair: bool,
    ) -> Result<Findings, Failure> {
        let union = &overview.status.union;
        let members: Vec<_> =
            union.members.iter().filter(|(_, member)| overview.layout.is_active(member)).collect();
        expect_upgraded(overview)?;
        let mut question = json!({"table": table, "repair": is_repair});
        loop {
            let asked = members.iter().map(|(group, _)| {
                self.operate::<Value>(group, &union.database, Operation::Inspect, &question)
            });
            let answers = try_join_all(asked).await?;
            let answers: BTreeMap<_, _> =
                members.iter().map(|(_, member)| member.number).zip(answers).collect();
            let result: Value = self
                .at_home(overview, Operation::Compare, &json!({"question": question, "answers": answers}))
                .await?;
            if result["next"].is_null() {
                return serde_json::from_value(result).map_err(unreadable);
            }
            question = result["next"].clone();
        }
    }
}

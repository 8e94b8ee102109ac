//! The status of unions, and comparisons of their tables: as text, and as JSON.

use crate::Terminal;
use crate::page::problems_and_notes;
use crate::table::{Column, Table, Tone};
use crate::view::ProblemView;
use crate::words::{bytes, clean, list, span};
use regent_core::status::{Degree, Problem};
use regent_core::union::comparison::{Comparison, Verdict};
use regent_core::union::question::PARTS;
use regent_core::union::report::{LinkReport, TableReport, WaitReason};
use regent_proto::api::{SharedTable, Union, UnionStatus};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// In a union with more tables, one without conflicts or pending rows gets a single line.
const FEW_TABLES: usize = 5;

#[derive(Debug, Serialize)]
pub struct UnionView {
    name: String,
    database: String,
    /// The group of each region.
    regions: BTreeMap<String, String>,
    links: Vec<LinkView>,
    tables: Vec<TableView>,
    problems: Vec<ProblemView>,
}

#[derive(Debug, Serialize)]
struct LinkView {
    from: String,
    to: String,
    /// `ok`, `gap`, `down`, or `unknown` if the receiving region does not report.
    state: &'static str,
    lag_ms: Option<i64>,
    silent_ms: Option<u64>,
    kept_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
pub struct TableView {
    name: String,
    /// Of the columns that have another rule than `lww`.
    rules: BTreeMap<String, String>,
    first_claims: Vec<String>,
    /// The regions in which it is shared, as far as they report.
    regions: BTreeMap<String, CountsView>,
}

#[derive(Debug, Default, PartialEq, Serialize)]
struct CountsView {
    joined: u64,
    conflicts: u64,
    lost_values: u64,
    returned_rows: u64,
    unsent_rows: u64,
    waiting: u64,
    stuck: u64,
}

#[derive(Debug, Serialize)]
pub struct ComparisonView {
    table: String,
    /// `equal`, `different`, or `open` while the differences may be on their way.
    verdict: &'static str,
    rows: BTreeMap<String, u64>,
    parts: usize,
    different_parts: u32,
    open_parts: u32,
}

impl From<&UnionStatus> for UnionView {
    fn from(status: &UnionStatus) -> UnionView {
        let union = &status.union;
        let mut tables = Vec::new();
        for (name, table) in &union.tables {
            let regions = union.members.iter().filter_map(|(group, member)| {
                Some((member.region.to_string(), status.reports.get(group)?.table(table.number)?.into()))
            });
            tables.push(TableView { regions: regions.collect(), ..TableView::new(name, table) });
        }
        UnionView {
            name: union.name.to_string(),
            database: union.database.clone(),
            regions: union
                .members
                .iter()
                .map(|(group, member)| (member.region.to_string(), group.to_string()))
                .collect(),
            links: links(status),
            tables,
            problems: status.problems.iter().map(Into::into).collect(),
        }
    }
}

fn links(status: &UnionStatus) -> Vec<LinkView> {
    let link = |group, other| {
        status.reports.get(group)?.links.iter().find(|link: &&LinkReport| link.region == other)
    };
    let mut links = Vec::new();
    for (sender, from) in &status.union.members {
        for (receiver, to) in status.union.members.iter().filter(|(receiver, _)| *receiver != sender) {
            let received = link(receiver, from.number);
            links.push(LinkView {
                from: from.region.to_string(),
                to: to.region.to_string(),
                state: match received {
                    None => "unknown",
                    Some(link) if link.is_whole() => "ok",
                    Some(link) if link.is_live() => "gap",
                    Some(_) => "down",
                },
                lag_ms: received.filter(|link| link.is_live()).map(|link| link.lag_ms),
                silent_ms: received.and_then(|link| link.silent_ms),
                kept_bytes: link(sender, to.number).and_then(|link| link.kept_bytes),
            });
        }
    }
    links
}

impl TableView {
    pub fn new(name: &str, table: &SharedTable) -> TableView {
        let rules = &table.terms.rules;
        TableView {
            name: name.to_owned(),
            rules: rules.columns.iter().map(|(column, rule)| (column.clone(), rule.to_string())).collect(),
            first_claims: rules.first_claims.iter().cloned().collect(),
            regions: BTreeMap::new(),
        }
    }

    fn is_quiet(&self, regions: usize) -> bool {
        self.regions.len() == regions
            && self
                .regions
                .values()
                .all(|counts| *counts == CountsView { joined: counts.joined, ..CountsView::default() })
    }

    /// As the options of `regent union share` name them.
    pub fn rules(&self) -> String {
        let columns = self.rules.iter().map(|(column, rule)| format!("{column}={rule}"));
        let rules: Vec<String> =
            columns.chain(self.first_claims.iter().map(|name| format!("{name}=first"))).collect();
        let others = if rules.is_empty() { "lww for all columns" } else { ", and lww for the other columns" };
        clean(&(rules.join(", ") + others)).into_owned()
    }
}

impl From<&TableReport> for CountsView {
    fn from(table: &TableReport) -> CountsView {
        let (stuck, waiting): (Vec<_>, Vec<_>) =
            table.waiting.iter().partition(|states| states.reason == WaitReason::Error);
        CountsView {
            joined: table.joined,
            conflicts: table.conflicts,
            lost_values: table.lost_values,
            returned_rows: table.returned_rows,
            unsent_rows: table.unsent_rows,
            waiting: waiting.iter().map(|states| states.count).sum(),
            stuck: stuck.iter().map(|states| states.count).sum(),
        }
    }
}

/// First what is wrong, then the links, then the tables.
pub fn page(status: &UnionStatus, terminal: Terminal) -> String {
    let view = UnionView::from(status);
    let [problems, notes] = [Degree::Problem, Degree::Note].map(|degree| {
        status.problems.iter().filter(|problem| problem.degree == degree).map(Problem::with_group).collect()
    });
    let mut page = problems_and_notes(problems, notes, terminal);
    page += &format!("{}\n\n", title(&status.union));
    page += &link_table(&view.links).render(terminal.width, terminal.colour);
    let (quiet, detailed): (Vec<&TableView>, Vec<&TableView>) = view
        .tables
        .iter()
        .partition(|table| view.tables.len() > FEW_TABLES && table.is_quiet(view.regions.len()));
    for table in detailed {
        page += &format!("\nTable {}: {}\n", clean(&table.name), table.rules());
        page += &count_table(table).render(terminal.width, terminal.colour);
    }
    if !quiet.is_empty() {
        page += "\nWithout conflicts or pending rows:\n";
    }
    for table in quiet {
        let joined: u128 = table.regions.values().map(|counts| u128::from(counts.joined)).sum();
        page += &format!("Table {}: {}; {joined} joined\n", clean(&table.name), table.rules());
    }
    if view.tables.is_empty() {
        page += &format!("\nIt shares no table yet: `regent union share {} TABLE`\n", view.name);
    }
    page
}

pub fn title(union: &Union) -> String {
    let members = union
        .members
        .iter()
        .map(|(group, member)| format!("{group} in {} (region {})", member.region, member.number));
    format!("Union {}: database {} of {}", union.name, clean(&union.database), list(members))
}

fn link_table(links: &[LinkView]) -> Table {
    let columns = [
        Column::left("FROM", 0),
        Column::left("TO", 0),
        Column::left("STATE", 0),
        Column::right("LAG", 0),
        Column::right("WAL KEPT", 1),
    ];
    let mut table = Table::new(&columns);
    for link in links {
        let lag = link
            .lag_ms
            .map_or_else(|| "-".to_owned(), |lag| span(Duration::from_millis(lag.max(0).unsigned_abs())));
        table.row([
            (link.from.clone(), Tone::Plain),
            (link.to.clone(), Tone::Plain),
            (link.state.to_owned(), if link.state == "ok" { Tone::Good } else { Tone::Bad }),
            (lag, Tone::Plain),
            (link.kept_bytes.map_or_else(|| "-".to_owned(), bytes), Tone::Plain),
        ]);
    }
    table
}

fn count_table(view: &TableView) -> Table {
    let mut columns = vec![Column::left("REGION", 0)];
    columns.extend(
        ["JOINED", "CONFLICTS", "LOST", "RETURNED", "UNSENT", "WAITING", "STUCK"]
            .map(|head| Column::right(head, 0)),
    );
    let mut table = Table::new(&columns);
    for (region, counts) in &view.regions {
        let CountsView { joined, conflicts, lost_values, returned_rows, unsent_rows, waiting, stuck } =
            *counts;
        let counts = [joined, conflicts, lost_values, returned_rows, unsent_rows, waiting]
            .map(|count| (count.to_string(), Tone::Plain));
        let stuck = (stuck.to_string(), if stuck > 0 { Tone::Bad } else { Tone::Plain });
        table.row(std::iter::once((region.clone(), Tone::Plain)).chain(counts).chain([stuck]));
    }
    table
}

impl From<&Comparison> for ComparisonView {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(comparison: &Comparison) -> ComparisonView {
        ComparisonView {
            table: comparison.table.clone(),
            verdict: match comparison.verdict() {
                Verdict::Equal => "equal",
                Verdict::Open => "open",
                Verdict::Different => "different",
                _ => "unknown",
            },
            rows: comparison.rows.iter().map(|(region, rows)| (region.to_string(), *rows)).collect(),
            parts: PARTS,
            different_parts: comparison.different_parts,
            open_parts: comparison.open_parts,
        }
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
pub fn comparison_line(comparison: &Comparison) -> String {
    let Comparison { table, rows, different_parts, open_parts } = comparison;
    let counts = list(rows.iter().map(|(region, rows)| format!("{rows} in {region}")));
    let verdict = match comparison.verdict() {
        Verdict::Equal => "equal".to_owned(),
        Verdict::Open => format!("equal, except for {open_parts} of {PARTS} parts that are being written"),
        Verdict::Different => format!("DIFFERENT in {different_parts} of {PARTS} parts"),
        _ => "unknown".to_owned(),
    };
    format!("{}: {verdict}; rows: {counts}\n", clean(table))
}

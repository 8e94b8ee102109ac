//! `regent union rejected`, `restore` and `dismiss`. A case is a rejected write with those that depended on it.

use super::{Run, unquoted};
use crate::print::Outcome;
use regent_client::UnionName;
use regent_core::union::RegionNumber;
use regent_core::union::question::Operation;
use regent_proto::api::UnionOverview;
use regent_status::words::{brief, clean};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// The union.
    union: UnionName,
    /// The case, as `regent union rejected` lists it.
    case: String,
    /// Another value for the row that broke the constraint.
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// Leave that row out, and give its children to the row that won.
    #[arg(long, conflicts_with = "set")]
    into_winner: bool,
}

fn assignment(text: &str) -> Result<(String, String), String> {
    let (column, value) =
        text.split_once('=').ok_or("expected a column and a value, like username=alice2")?;
    Ok((unquoted(column), value.to_owned()))
}

#[derive(Serialize, Deserialize)]
struct Listing {
    /// More than those listed if they do not fit into a message.
    total: usize,
    writes: Vec<RejectedWrite>,
}

#[derive(Serialize, Deserialize)]
struct RejectedWrite {
    case: String,
    rejected_at: String,
    table: String,
    key: Value,
    operation: String,
    region: Option<RegionNumber>,
    reason: String,
    /// How many its case has.
    rows: u64,
    /// Only in the listing of one case.
    row: Option<Value>,
}

impl RejectedWrite {
    fn lines(&self, overview: &UnionOverview) -> String {
        let RejectedWrite { case, rejected_at, table, key, operation, reason, rows, .. } = self;
        let origin =
            self.region.map_or_else(String::new, |number| match overview.layout.removed.get(&number) {
                Some(removed) => format!(" from {}", removed.region),
                None => format!(" from {}", overview.status.union.region(number)),
            });
        let heading =
            format!("{case:.13}  {rejected_at}  {operation} of {table} {}{origin}", brief(&key.to_string()));
        let detail = match &self.row {
            Some(row) => format!("\n    {}", clean(&row.to_string())),
            None if *rows > 1 => format!(" ({rows} rows in this case)"),
            None => String::new(),
        };
        format!("{}\n    {}{detail}\n", clean(&heading), clean(reason))
    }
}

impl Run<'_, '_> {
    pub(super) async fn list_rejected(&mut self, union: &UnionName, case: Option<String>) -> Outcome {
        let overview = self.union(union).await?;
        let listing: Listing =
            self.at_home(&overview, Operation::ListRejected, &json!({"case": case})).await?;
        self.session.answer(&listing, || {
            let mut text: String = listing.writes.iter().map(|write| write.lines(&overview)).collect();
            if listing.total == 0 {
                text += &format!("union {union} has no open case of a rejected write\n");
            } else if listing.total > listing.writes.len() {
                text += &format!(
                    "{} more are in the view regent.rejected_writes\n",
                    listing.total - listing.writes.len()
                );
            }
            text
        })
    }

    pub(super) async fn restore(&mut self, Restore { union, case, set, into_winner }: Restore) -> Outcome {
        let arguments = json!({"case": case, "set": BTreeMap::from_iter(set), "into_winner": into_winner});
        let rows: u64 = self.at_home(&self.union(&union).await?, Operation::Restore, &arguments).await?;
        self.session.answer(&json!({"restored_rows": rows}), || format!("rows restored: {rows}\n"))
    }

    pub(super) async fn dismiss(&mut self, union: &UnionName, case: Option<String>, is_all: bool) -> Outcome {
        let arguments = json!({"case": case, "all": is_all});
        let rows: u64 = self.at_home(&self.union(union).await?, Operation::Dismiss, &arguments).await?;
        self.session.answer(&json!({"dismissed_rows": rows}), || format!("rows dismissed: {rows}\n"))
    }
}

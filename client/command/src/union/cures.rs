//! `regent union convert` and `resume`: the cures that the status names. The database decides, and says what it has done.

use super::members::member;
use super::{Run, Wait, has_one_schema};
use crate::exit::Exit;
use crate::print::Outcome;
use regent_client::UnionName;
use regent_core::union::question::Operation;
use regent_status::words::clean;
use serde_json::json;
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Debug, clap::Args)]
pub struct Convert {
    /// The union.
    union: UnionName,
    /// The table, as `regent union status` names it.
    table: String,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, clap::Args)]
pub struct Resume {
    /// The union.
    union: UnionName,
    /// The region in which the change fails, or its group.
    region: String,
    /// Run this statement in that region only, before the next attempt.
    #[arg(long, value_name = "SQL")]
    run: Option<String>,
    /// Give the failing statement this setting.
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Leave the failing statement out. Refused if a shared table needs it.
    #[arg(long, conflicts_with = "set")]
    skip: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or("expected a setting and a value, like maintenance_work_mem=1GB")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

impl Run<'_, '_> {
    pub(super) async fn convert(&mut self, Convert { union, table, wait }: Convert) -> Outcome {
        let overview = self.union(&union).await?;
        let lines: Vec<String> =
            self.at_home(&overview, Operation::Convert, &json!({"table": table})).await?;
        self.await_fresh_report(&union, Instant::now() + wait.limit).await;
        if self.until(&union, wait, "not all regions have converted it", has_one_schema).await?.is_none() {
            return Ok(Exit::Open);
        }
        self.answer_lines(&lines)
    }

    pub(super) async fn resume(&mut self, Resume { union, region, run, set, skip }: Resume) -> Outcome {
        let union = self.union(&union).await?.status.union;
        let (group, _) = member(&union.members, &region)?;
        let arguments = json!({"run": run, "set": BTreeMap::from_iter(set), "skip": skip});
        let lines: Vec<String> = self.operate(group, &union.database, Operation::Resume, &arguments).await?;
        self.answer_lines(&lines)
    }

    fn answer_lines(&mut self, lines: &[String]) -> Outcome {
        self.session.answer(&json!({"done": lines}), || {
            lines.iter().map(|line| clean(line).into_owned() + "\n").collect()
        })
    }
}

//! Answers the questions of nodes, each on a connection of its own.

use crate::postgres::Server;
use regent_core::ids::GroupName;
use regent_core::union::question::{Answer, Question, Topic};
use regent_union::{Database, Error};

/// No node waits longer for an answer. A comparison takes one processor of the primary, and no more.
const LIMITS: &str =
    "set statement_timeout = '200s'; set lock_timeout = '5s'; set max_parallel_workers_per_gather = 0";

pub(super) async fn answer(server: &Server, group: &GroupName, question: Question) -> Answer {
    match find(server, group, question).await {
        Ok(answer) => answer,
        Err(Error::Refused(reasons)) => Answer::Refused(reasons),
        Err(error) => Answer::Refused(vec![format!("PostgreSQL answers: {error}")]),
    }
}

async fn find(server: &Server, group: &GroupName, question: Question) -> Result<Answer, Error> {
    let database = server.union_database(&question.database).await?;
    database.client().batch_execute(LIMITS).await?;
    Ok(match question.topic {
        Topic::Server { regions } => {
            let reasons = server.facts_for_union(&database).await?.refusals(group, regions);
            if reasons.is_empty() { Answer::ServerIsReady } else { Answer::Refused(reasons) }
        }
        Topic::Table { table, rules } => {
            Answer::Table(prepared(&database).await?.examine(&table, &rules).await?)
        }
        Topic::Rows { table, rules } => {
            Answer::Rows(prepared(&database).await?.digest(&table, &rules).await?)
        }
    })
}

async fn prepared(database: &Database) -> Result<&Database, Error> {
    let reason = "its agent has not prepared the database yet: see `regent union status`";
    database.membership().await?.map(|_| database).ok_or_else(|| Error::Refused(vec![reason.to_owned()]))
}

//! Answers the questions of nodes, each on a connection of its own.

use super::operations;
use crate::Config;
use crate::postgres::Server;
use crate::upkeep::backups::Desk;
use regent_core::union::orders::Orders;
use regent_core::union::question::{Answer, Question, Topic};
use regent_union::{Database, Error};
use std::sync::Arc;

/// No node waits longer for an answer. A comparison takes one processor of the primary, and no more.
const LIMITS: &str =
    "set statement_timeout = '200s'; set lock_timeout = '5s'; set max_parallel_workers_per_gather = 0";

/// What the agent knows when a question arrives.
pub(super) struct Asked {
    pub server: Arc<Server>,
    pub backups: Desk,
    pub migrator: Arc<crate::migration::Migrator>,
    pub config: Arc<Config>,
    pub orders: Option<Arc<Orders>>,
}

impl Asked {
    pub async fn open(&self, name: &str) -> Result<Database, Error> {
        let database = self.server.union_database(name).await?;
        database.client().batch_execute(LIMITS).await?;
        Ok(database)
    }
}

pub(super) async fn answer(asked: &Asked, question: Question) -> Answer {
    match find(asked, question).await {
        Ok(answer) => answer,
        Err(Error::Refused(reasons)) => Answer::Refused(reasons),
        Err(error) => Answer::Refused(vec![format!("PostgreSQL answers: {error}")]),
    }
}

async fn find(asked: &Asked, question: Question) -> Result<Answer, Error> {
    let name = &question.database;
    Ok(match question.topic {
        Topic::Backups(request) => {
            match Box::pin(asked.backups.answer(&asked.server, &asked.config, &request)).await {
                Ok(result) => Answer::Result(result),
                Err(why) => Answer::Refused(vec![why]),
            }
        }
        Topic::Migration(request) => asked
            .migrator
            .answer(&request)
            .await
            .map_or_else(|why| Answer::Refused(vec![why]), Answer::Result),
        Topic::Server { regions } => {
            let facts = asked.server.facts_for_union(&asked.open(name).await?).await?;
            let reasons = facts.refusals(&asked.config.group, regions);
            if reasons.is_empty() { Answer::ServerIsReady } else { Answer::Refused(reasons) }
        }
        Topic::Table { table, rules } => {
            Answer::Table(prepared(&asked.open(name).await?).await?.examine(&table, &rules).await?)
        }
        Topic::Rows { table, rules } => {
            Answer::Rows(prepared(&asked.open(name).await?).await?.digest(&table, &rules).await?)
        }
        Topic::Operation { operation, arguments } => {
            match Box::pin(operations::run(asked, name, operation, &arguments)).await {
                Ok(result) => Answer::Result(result.to_string()),
                Err(error) => Answer::Refused(vec![super::reason(&error)]),
            }
        }
    })
}

pub(super) async fn prepared(database: &Database) -> Result<&Database, Error> {
    let reason = "its agent has not prepared the database yet: see `regent union status`";
    database.membership().await?.map(|_| database).ok_or_else(|| Error::Refused(vec![reason.to_owned()]))
}

//! The proxy's own connection to the union's database in one region. It takes tokens there, and looks for those of the
//! other regions.

use super::Union;
use crate::control::{Instance, PATIENCE, explain};
use crate::group::{Group, TICK};
use crate::wire::{Failure, Wire};
use crate::{Settings, now};
use regent_proxy_core::topology::Name;
use regent_proxy_core::union::{Step, Token};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(super) const TAKE_TOKEN: &str = "SELECT regent.token('2 s')";
/// Each failed attempt is an error in PostgreSQL's log.
const RETRY: Duration = Duration::from_secs(1);

pub(super) async fn run(union: Arc<Union>, group: Arc<Group>) {
    let name: Name = group.name.as_str().into();
    loop {
        group.until(|topology| topology.ready().is_some()).await;
        let primary = group.topology().primary().cloned();
        if let Some(instance) = primary.as_ref().and_then(|primary| group.instance(primary)) {
            let problem = tokio::select! {
                problem = Box::pin(visit(&union, &name, &instance)) => problem,
                () = group.until(|topology| topology.primary() != primary.as_ref()) => continue,
            };
            union.regions().add_token(&name, None);
            union.set_problem(&name, Some(problem));
        }
        sleep(RETRY).await;
    }
}

/// Returns what has ended it.
async fn visit(union: &Union, name: &Name, instance: &Instance) -> String {
    let Some(reply) = instance.query("SELECT regent_proxy.verifier('')".to_owned()).await else {
        return format!("there is no control connection to {}", instance.name);
    };
    union.regions().set_up(name, reply.error.is_none());
    if let Some(error) = reply.error {
        return format!("sessions cannot go there: {}", explain(&error.into()));
    }
    let database = union.regions().membership().database.clone();
    let wire = match connect(instance, &database, &union.shared.settings()).await {
        Ok(wire) => wire,
        Err(failure) => return explain_tokens(Step::Login, &failure),
    };
    let Err(failure) = exchange_tokens(union, name, wire).await;
    explain_tokens(Step::Query, &failure)
}

pub(super) fn explain_tokens(step: Step, failure: &Failure) -> String {
    let code = if let Failure::Refused(error) = failure { error.code.as_str() } else { "" };
    let advice = step.advice(code);
    format!("moving sessions cannot wait for their writes: {failure}{advice}")
}

pub(super) async fn connect(
    instance: &Instance,
    database: &str,
    settings: &Settings,
) -> Result<Wire, Failure> {
    timeout(PATIENCE, instance.open_database(settings, database)).await?
}

async fn exchange_tokens(union: &Union, name: &Name, mut wire: Wire) -> Result<Infallible, Failure> {
    take_token(union, name, &mut wire).await?;
    union.set_problem(name, None);
    loop {
        find_tokens(union, name, &mut wire).await?;
        if union.regions().needs_token(name, now()) {
            take_token(union, name, &mut wire).await?;
        }
        sleep(TICK).await;
    }
}

async fn take_token(union: &Union, name: &Name, wire: &mut Wire) -> Result<(), Failure> {
    let asked = now();
    let token = Token::new(rows(wire, TAKE_TOKEN).await?.concat(), asked);
    let token = token.ok_or_else(|| io::Error::other("regent.token() has returned no valid token"))?;
    union.regions().add_token(name, Some(token));
    Ok(())
}

async fn find_tokens(union: &Union, name: &Name, wire: &mut Wire) -> Result<(), Failure> {
    let asked = now();
    let tokens = union.regions().tokens_to_find(name, asked);
    if tokens.is_empty() {
        return Ok(());
    }
    // The newest token travels beside its batch. A short wait for that one saves a second round trip.
    let waits = std::iter::once("40 ms").chain(std::iter::repeat("0"));
    let queries = tokens
        .iter()
        .zip(waits)
        .map(|((_, token), wait)| format!("SELECT regent.await('{}', '{wait}')", token.text()));
    let sql = queries.collect::<Vec<_>>().join("; ");
    let answers = rows(wire, &sql).await?;
    let found: Vec<_> =
        tokens.into_iter().zip(answers).filter(|(_, answer)| answer == "t").map(|(token, _)| token).collect();
    union.update(|regions| regions.found_tokens(name, &found, asked));
    Ok(())
}

pub(super) async fn rows(wire: &mut Wire, sql: &str) -> Result<Vec<String>, Failure> {
    let reply = timeout(PATIENCE, wire.query(sql)).await??;
    reply.error.map_or(Ok(reply.rows), |error| Err(error.into()))
}

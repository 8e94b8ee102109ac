//! `regent-agent adopt` and `release`: put an existing PostgreSQL under the agent, and let one go on without
//! it.
//!
//! Adoption writes the agent's files and restarts PostgreSQL once, as a standby of the upstream that it had.
//! A former primary starts as a standby without an upstream. So it accepts no writes from its stop until the
//! group makes it primary, with or without a gate. It becomes primary by the same steps as in any other
//! promotion: the decisions know nothing of adoption.

mod group;
pub(crate) mod plan;
mod record;
mod release;

pub use plan::Plan;
pub use release::release;

pub(super) use group::ask as ask_for_group;
pub(super) use record::Record;

use super::store::Store;
use super::{AgentError, Config, with_causes};
use crate::postgres::{Back, Live, PostgresError, Server, Survey, unit};
use regent_gate::LeaseFile;

/// Why an instance was not adopted or released. Nothing was changed, unless the error says so.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    #[error("refused: {0}")]
    Refused(String),
    /// The adoption failed, and the server is as it was before.
    #[error("the adoption failed, and the server was given back as it was: {}", with_causes(.0))]
    Undone(PostgresError),
    /// The adoption failed, and the server could not be given back.
    #[error(
        "the adoption failed ({}), and the server could not be given back: {}. Correct this, then run \
         `regent-agent release`",
        with_causes(.cause), with_causes(.error)
    )]
    Stuck {
        /// Why PostgreSQL did not start under the agent.
        cause: Box<PostgresError>,
        /// Why the server could not be given back.
        error: Box<PostgresError>,
    },
    #[error(transparent)]
    Agent(#[from] AgentError),
}

impl From<PostgresError> for AdoptionError {
    fn from(error: PostgresError) -> AdoptionError {
        AdoptionError::Agent(error.into())
    }
}

/// Carries out the plan, and reports each step to `tell`.
///
/// # Errors
/// When the plan has refusals, another agent uses `state_dir`, a file cannot be written, or PostgreSQL does
/// not start.
pub async fn adopt(config: &Config, plan: &Plan, tell: &mut dyn FnMut(&str)) -> Result<(), AdoptionError> {
    let (Some(survey), []) = (&plan.survey, plan.refusals()) else {
        return Err(AdoptionError::Refused(plan.refusals().join("; ")));
    };
    let store = alone(config)?;
    if plan.group_is_new {
        store.forget()?;
    }
    // The lease file is made before PostgreSQL maps it. The agent then uses the same file: a file that
    // PostgreSQL has mapped is never replaced.
    let lease_file = config.lease_file().map_err(AgentError::from)?;
    let lease = LeaseFile::open(&lease_file, 0).map_err(AgentError::from)?;
    if !lease.is_tmpfs() {
        return Err(AgentError::NotInMemory(lease_file).into());
    }
    let settings = config.server().map_err(AgentError::from)?;
    let server = Server::new(survey.adopted(&settings))?;
    let record = Record::of(survey, store.load()?.is_none());
    record.save(&config.state_dir)?;
    let Some(live) = &survey.live else {
        if let Err(cause) = server.take_files(survey).await {
            return Err(undo(&server, survey, config, cause).await);
        }
        tell("the agent's files are written; PostgreSQL stays stopped until the agent starts it");
        return Ok(());
    };
    let before = Server::new(settings.before(live))?;
    if let Err(error) = stop(&before, survey, live, tell).await {
        Record::remove(&config.state_dir)?;
        return Err(error.into());
    }
    if let Err(cause) = server.start_adopted(survey).await {
        return Err(undo(&server, survey, config, cause).await);
    }
    tell("PostgreSQL runs again, as a standby with the gate: start the agent now");
    Ok(())
}

/// The replication role must be made while a primary still accepts writes.
async fn stop(
    before: &Server,
    survey: &Survey,
    live: &Live,
    tell: &mut dyn FnMut(&str),
) -> Result<(), PostgresError> {
    before.adopt().await?;
    if !survey.standby {
        for statement in before.complete_replication_role(live).await? {
            tell(&format!("done: {}", without_password(&statement)));
        }
    }
    before.stop_in_order().await?;
    tell("PostgreSQL is stopped");
    if let Some(unit) = &live.unit
        && !unit::has_ended(unit).await
    {
        tell(&format!(
            "{unit} has not ended yet, and may stop PostgreSQL once more: see `systemctl status {unit}`"
        ));
    }
    Ok(())
}

/// Opens the agent's store, which fails while the agent runs: the agent holds the store's lock.
fn alone(config: &Config) -> Result<Store, AdoptionError> {
    Store::open(&config.state_dir, &config.full_name()).map_err(|error| match error {
        AgentError::InUse { .. } => {
            AdoptionError::Refused("the agent of this instance is running: stop it first".into())
        }
        other => other.into(),
    })
}

fn without_password(statement: &str) -> &str {
    statement.split_once(" PASSWORD ").map_or(statement, |(before, _)| before)
}

async fn undo(server: &Server, survey: &Survey, config: &Config, cause: PostgresError) -> AdoptionError {
    let back = Back { primary: !survey.standby, auto: survey.moved() };
    let given_back = async {
        server.stop_in_order().await?;
        server.give_files_back(back).await?;
        if survey.live.is_some() {
            server.start_as_own().await?;
        }
        Ok(())
    };
    match given_back.await {
        Ok(()) => match Record::remove(&config.state_dir) {
            Ok(()) => AdoptionError::Undone(cause),
            Err(error) => error.into(),
        },
        Err(error) => AdoptionError::Stuck { cause: Box::new(cause), error: Box::new(error) },
    }
}

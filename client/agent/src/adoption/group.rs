//! The group that an instance joins or leaves, as the nodes report it.

use super::super::Config;
use crate::postgres::Survey;
use regent_client::Error;
use regent_proto::api::{Group, GroupStatus};
use std::time::Duration;

/// How long an instance must be silent before its agent counts as stopped.
const GONE: Duration = Duration::from_secs(10);

/// Any node answers for the whole group.
pub(crate) async fn ask(config: &Config) -> Result<GroupStatus, Error> {
    let status = config.client()?.status(std::slice::from_ref(&config.group)).await?;
    if status.cluster != config.cluster {
        let message = format!(
            "cluster: expected {:?}, got {:?}; correct the addresses of the nodes in the configuration",
            config.cluster, status.cluster
        );
        return Err(Error::Refused { message });
    }
    let found = status.groups.into_iter().find(|status| status.group.name == config.group);
    found.ok_or_else(|| Error::NotFound { message: format!("there is no group {}", config.group) })
}

/// Why this server cannot join the group; `None` if it can.
pub(super) fn obstacle(
    config: &Config,
    survey: &Survey,
    asked: &Result<GroupStatus, Error>,
) -> Option<String> {
    let (name, instance) = (&config.group, &config.instance);
    let group = match asked {
        Ok(status) => &status.group,
        Err(Error::NotFound { message }) => {
            return Some(format!(
                "{message}. Run `regent group create {name} --first INSTANCE` first, with the instance that \
                 is adopted as the primary"
            ));
        }
        Err(error) => {
            return Some(format!("no node answers, and without nodes a primary gets no lease: {error}"));
        }
    };
    if let Err(why) = group.admits(instance) {
        return Some(why.to_string());
    }
    match group.system_id {
        Some(expected) if expected != survey.cluster.system_id => Some(format!(
            "the group has another database: expected system identifier {expected}, got {}",
            survey.cluster.system_id
        )),
        Some(_) if !survey.standby => primary_of_a_group(config, group),
        None if survey.standby => Some(format!(
            "it is a standby, and group {name} has no database yet: adopt the primary first, and start the \
             primary's agent"
        )),
        None if group.first.as_ref().is_some_and(|first| first != instance) => {
            let first = group.first.as_ref().map(ToString::to_string).unwrap_or_default();
            Some(format!(
                "it is a primary, but group {name} was created with {first} as the first primary: adopt \
                 {first} first"
            ))
        }
        None => begun_by_another(config, group),
        Some(_) => None,
    }
}

/// Why a server that runs as a primary cannot join: a group has one history, so a second primary would have
/// to be rewound.
fn primary_of_a_group(config: &Config, group: &Group) -> Option<String> {
    let primary = group.primary.as_ref().filter(|primary| **primary != config.instance)?;
    Some(format!(
        "it is a primary, and group {} has the primary {primary} already. A rewind would remove what only \
         this server has. Make it a standby of {primary} first, or start the agent with an empty data \
         directory, and it copies the database",
        config.group
    ))
}

fn begun_by_another(config: &Config, group: &Group) -> Option<String> {
    let primary = group.primary.as_ref().filter(|primary| **primary != config.instance)?;
    Some(format!("{primary} is about to make a new database for group {}", config.group))
}

/// The other instances of the group, and whether their agents reported within [`GONE`].
pub(super) fn others<'a>(config: &Config, status: &'a GroupStatus) -> Vec<(&'a str, bool)> {
    let others = status.instances.iter().filter(|other| other.name != config.instance);
    others.map(|other| (other.name.as_str(), other.heard.is_some_and(|heard| heard < GONE))).collect()
}

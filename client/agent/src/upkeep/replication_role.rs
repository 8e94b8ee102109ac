//! Keeps the role that instances connect to each other as: it exists, and gets a changed password. Missing
//! rights are reported with the setup of the server.
//!
//! Every server of a group has the role by replication, so only the primary's agent changes it. Each agent
//! compares its configuration with the role, and reports the result: see `regent_core::postgres::password`.

use crate::observe::monitor::{About, Monitor};
use crate::postgres::{PostgresError, ReplicationRole, Server};
use crate::with_causes;
use regent_core::ids::InstanceName;
use regent_core::postgres::password;
use regent_proto::api::InstanceStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between questions to an upstream whether it accepts a new password. Each is a connection.
const AGAIN: Duration = Duration::from_secs(10);
/// A mistake looks like the beginning of a change of the password.
const CHANGED: &str =
    "postgres.replication_password of this agent has changed. If that is a mistake, correct it. Otherwise ";

pub(crate) struct RoleKeeper {
    server: Arc<Server>,
    monitor: Arc<Monitor>,
    /// When an upstream was last asked about the password.
    asked: Option<Instant>,
    warned: String,
}

impl RoleKeeper {
    pub fn new(server: Arc<Server>, monitor: Arc<Monitor>) -> RoleKeeper {
        RoleKeeper { server, monitor, asked: None, warned: String::new() }
    }

    /// `standbys` are those of the group that report.
    pub async fn update(&mut self, standbys: &[&InstanceStatus]) {
        let (role, recovers) =
            match tokio::try_join!(self.server.replication_role(), self.server.in_recovery()) {
                Ok(found) => found,
                // Other parts of the agent also notice what is wrong with PostgreSQL, and report it.
                Err(error) => {
                    if matches!(error, PostgresError::NotRunning(_)) {
                        self.monitor.set_knows_password(None);
                    }
                    return tracing::debug!(
                        "the replication role could not be checked: {}",
                        with_causes(&error)
                    );
                }
            };
        self.monitor.set_knows_password(role.as_ref().and_then(|role| role.knows_password));
        let warning = match (role, recovers) {
            (Some(role), true) => self.on_standby(&role).await,
            (None, true) => String::new(), // the primary's agent makes it
            (Some(role), false) => self.change_password(&role, standbys).await.unwrap_or_default(),
            (None, false) => self.make().await,
        };
        if !warning.is_empty() && warning != self.warned {
            tracing::warn!("{warning}");
        }
        self.warned.clone_from(&warning);
        self.monitor.set_warning(About::Role, warning);
    }

    async fn make(&self) -> String {
        let user = self.user();
        match self.server.make_replication_role().await {
            Ok(()) => {
                tracing::info!("role {user} is made, for the other instances to connect as");
                String::new()
            }
            Err(error) => format!(
                "there is no role {user}, so no other instance can connect. The agent could not make it: {}",
                with_causes(&error)
            ),
        }
    }

    /// Gives the role the configured password, if that is new. Returns why the role keeps the old one, if it
    /// does.
    async fn change_password(&self, role: &ReplicationRole, standbys: &[&InstanceStatus]) -> Option<String> {
        if role.knows_password == Some(true) {
            // The role may have changed just before the promotion. A primary logs in at its successor, too.
            self.server.use_configured_password();
        }
        if role.knows_password != Some(false) {
            return None;
        }
        let user = self.user();
        let told = standbys.iter().map(|standby| (&standby.name, standby.knows_password));
        let needed_by = password::needed_by(told.filter(|_| role.has_password));
        if !needed_by.is_empty() {
            let names: Vec<&str> = needed_by.into_iter().map(InstanceName::as_str).collect();
            return Some(format!(
                "{CHANGED}role {user} keeps its old password until these agents have the new one as well: {}",
                names.join(", ")
            ));
        }
        match self.server.change_replication_password().await {
            Ok(()) => {
                self.server.use_configured_password();
                tracing::info!("role {user} has the password of this agent's configuration now");
                None
            }
            Err(error) => {
                Some(format!("the password of role {user} could not be changed: {}", with_causes(&error)))
            }
        }
    }

    async fn on_standby(&mut self, role: &ReplicationRole) -> String {
        let user = self.user();
        if self.server.uses_former_password() {
            if role.knows_password == Some(true) {
                self.server.use_configured_password();
            } else if self.asked.is_none_or(|asked| asked.elapsed() > AGAIN)
                && let Some(upstream) = self.monitor.upstream()
            {
                // A standby without a stream does not see that the role has changed.
                self.asked = Some(Instant::now());
                let _ = self.server.ask(&upstream.at).await;
            }
            if self.server.uses_former_password() {
                return format!(
                    "{CHANGED}role {user} keeps its old password until every agent has the new one"
                );
            }
            tracing::info!("role {user} has the password of this agent's configuration now");
            // PostgreSQL has the old one. The core has it follow anew, with the new one.
            self.monitor.set_upstream(None);
        }
        if role.knows_password == Some(false) && !self.server.settings().upstream_parameters.has_login() {
            return format!(
                "postgres.replication_password of this agent is not the password of role {user}: correct it"
            );
        }
        String::new()
    }

    fn user(&self) -> String {
        self.server.settings().replication_user.clone()
    }
}

//! The calls about repairs, for `regent` and the agent. They are not part of the library's stable API.

use crate::error::Error;
use crate::leadership::Client;
use crate::wire;
use regent_core::ids::GroupName;
use regent_core::log::repair::{Progress, Request};
use regent_core::log::state::Group;
use regent_core::migration::Step;
use regent_core::postgres::backup::owner::Settings;
use regent_core::postgres::backup::request::Request as BackupRequest;
use regent_proto::api::MigrationState;

#[doc(hidden)]
impl Client {
    /// Returns when the request is in the log. A repair that is under way is not begun again.
    pub async fn repair(&self, group: &GroupName, request: Request) -> Result<Group, Error> {
        self.connection.write(|attempt| wire::repair(attempt, (group.clone(), request.clone()))).await
    }

    pub async fn report_repair(&self, group: &GroupName, progress: &Progress) -> Result<Group, Error> {
        self.report_restore(group, progress, None).await
    }

    /// The same, with the settings that the group gets together with the restored database.
    pub async fn report_restore(
        &self,
        group: &GroupName,
        progress: &Progress,
        settings: Option<&Settings>,
    ) -> Result<Group, Error> {
        let call =
            |attempt| wire::report_restore(attempt, (group.clone(), progress.clone()), settings.cloned());
        self.connection.write(call).await
    }

    /// The answer of an agent, as JSON. Each request may be repeated.
    pub async fn backups(&self, group: &GroupName, request: BackupRequest) -> Result<String, Error> {
        self.connection.write(|attempt| wire::backups(attempt, group.clone(), request)).await
    }

    /// Returns when the step is in the log.
    pub async fn migrate(&self, group: &GroupName, step: &Step) -> Result<MigrationState, Error> {
        self.connection.write(|attempt| wire::migrate(attempt, group.clone(), step.clone())).await
    }

    /// As the asked node has it.
    pub async fn migration(&self, group: &GroupName, with_progress: bool) -> Result<MigrationState, Error> {
        self.connection.read(|attempt| wire::migration(attempt, group.clone(), with_progress)).await
    }

    /// Request and result are JSON. Each request may be repeated.
    pub async fn operate_migration(&self, group: &GroupName, request: &str) -> Result<MigrationState, Error> {
        self.connection
            .write(|attempt| wire::operate_migration(attempt, group.clone(), request.to_owned()))
            .await
    }

    /// The group with its repairs, as the asked node has it.
    pub async fn repairs(&self, group: &GroupName) -> Result<Group, Error> {
        self.connection.read(|attempt| wire::repairs(attempt, group.clone())).await
    }
}

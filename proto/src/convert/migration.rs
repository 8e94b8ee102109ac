//! Conversion of migrations, and of where the names of their groups lead.

use super::field::{ConvertError, epoch, name, nested, optional_name, quoted, revision};
use crate::api::MigrationState;
use crate::v1;
use regent_core::ids::GroupName;
use regent_core::migration::{Migration, Phase, Route, Step};

impl From<Migration> for v1::Migration {
    fn from(migration: Migration) -> v1::Migration {
        v1::Migration {
            id: migration.id,
            source: migration.source.map(Into::into),
            target: migration.target.into(),
            phase: migration.phase.word().to_owned(),
            since: migration.since.0,
        }
    }
}

impl TryFrom<v1::Migration> for Migration {
    type Error = ConvertError;
    fn try_from(wire: v1::Migration) -> Result<Migration, ConvertError> {
        let phase = Phase::ALL.into_iter().find(|phase| phase.word() == wire.phase);
        Ok(Migration::new(
            wire.id,
            optional_name("source", wire.source)?,
            name("target", wire.target)?,
            phase.ok_or_else(|| ConvertError::new("phase", "a phase of a migration", quoted(&wire.phase)))?,
            revision("since", wire.since)?,
        ))
    }
}

impl From<MigrationState> for v1::MigrationState {
    fn from(MigrationState { group, source, result }: MigrationState) -> v1::MigrationState {
        v1::MigrationState { group: group.map(Into::into), source: source.map(Into::into), result }
    }
}

impl TryFrom<v1::MigrationState> for MigrationState {
    type Error = ConvertError;
    fn try_from(wire: v1::MigrationState) -> Result<MigrationState, ConvertError> {
        Ok(MigrationState::new(nested("group", wire.group)?, nested("source", wire.source)?, wire.result))
    }
}

impl v1::MigrateRequest {
    pub fn of_step(group: GroupName, step: &Step) -> v1::MigrateRequest {
        v1::MigrateRequest { group: group.into(), content: serde_json::json!(step).to_string() }
    }
}

pub(super) fn wire_route((name, route): (GroupName, Route)) -> v1::Route {
    v1::Route {
        name: name.into(),
        serving: route.serving.into(),
        partner: route.partner.map(Into::into),
        shift: route.shift,
        first: route.first.0,
        version: route.version,
    }
}

pub(super) fn route(wire: v1::Route) -> Result<(GroupName, Route), ConvertError> {
    let route = Route::new(
        name("routes.serving", wire.serving)?,
        optional_name("routes.partner", wire.partner)?,
        epoch("routes.shift", wire.shift)?.0,
        epoch("routes.first", wire.first)?,
        wire.version,
    );
    Ok((name("routes.name", wire.name)?, route))
}

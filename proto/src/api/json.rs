//! How values are written in `-o json` and `-o yaml`. Scripts rely on these formats: fields are added, never renamed.
//!
//! Durations are in whole milliseconds (`_ms`), sizes in bytes (`_bytes`), and WAL positions as PostgreSQL
//! writes them.

use regent_core::ids::Position;
use serde::{Serialize, Serializer};
use std::time::Duration;

#[derive(Debug, Serialize)]
pub struct PositionView {
    timeline: u32,
    received: String,
    flushed: String,
    replayed: String,
}

impl From<Position> for PositionView {
    fn from(position: Position) -> PositionView {
        PositionView {
            timeline: position.timeline,
            received: position.received.to_string(),
            flushed: position.flushed.to_string(),
            replayed: position.replayed.to_string(),
        }
    }
}

pub fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn span<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
    millis(*span).serialize(to)
}

pub(super) fn optional_span<S: Serializer>(span: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    span.map(millis).serialize(to)
}

pub(super) fn position<S: Serializer>(position: &Option<Position>, to: S) -> Result<S::Ok, S::Error> {
    position.map(PositionView::from).serialize(to)
}

pub(super) fn text_or_null<S: Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
    (!text.is_empty()).then_some(text).serialize(to)
}

pub(super) fn word<S: Serializer>(value: &impl ToString, to: S) -> Result<S::Ok, S::Error> {
    value.to_string().serialize(to)
}

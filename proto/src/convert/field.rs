//! The checks for every field that comes from the wire, and their error.

use super::{MAX_INSTANCES, MAX_SPAN_US, MAX_TEXT, MAX_WITNESSES};
use regent_core::ids::{BadName, Epoch, NodeId, Revision};
use regent_core::majority::quorum::Electorate;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A field of a message has an invalid value. The sender is at fault: it is a newer release or another
/// program, or the message was damaged on the way.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: expected {expected}, got {got}")]
pub struct ConvertError {
    /// The field, with the messages around it: `certificate.votes.floor`.
    pub field: String,
    pub expected: String,
    /// The value, shortened if it is long.
    pub got: String,
}

impl ConvertError {
    pub(super) fn new(field: &str, expected: impl Into<String>, got: impl ToString) -> ConvertError {
        ConvertError { field: field.to_owned(), expected: expected.into(), got: got.to_string() }
    }

    /// Adds the name of the message around the field.
    pub(super) fn within(mut self, outer: &str) -> ConvertError {
        self.field = format!("{outer}.{}", self.field);
        self
    }
}

impl From<ConvertError> for tonic::Status {
    fn from(error: ConvertError) -> tonic::Status {
        tonic::Status::invalid_argument(error.to_string())
    }
}

/// A text that was refused. It is shortened, because it goes back to the sender in a header.
pub(super) fn quoted(text: &str) -> String {
    const SHOWN: usize = 80;
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{:?}... ({} bytes)", &text[..end], text.len()),
        None => format!("{text:?}"),
    }
}

pub(super) fn required<T>(field: &str, value: Option<T>) -> Result<T, ConvertError> {
    value.ok_or_else(|| ConvertError::new(field, "a value", "none"))
}

/// Converts a message inside of another one.
pub(super) fn nested<T: TryFrom<W, Error = ConvertError>, W>(
    field: &str,
    wire: Option<W>,
) -> Result<Option<T>, ConvertError> {
    wire.map(T::try_from).transpose().map_err(|error| error.within(field))
}

/// Converts each entry of a list. The length is limited only by the size of the message.
pub(super) fn all<T: TryFrom<W, Error = ConvertError>, W>(
    field: &str,
    list: Vec<W>,
) -> Result<Vec<T>, ConvertError> {
    list.into_iter().map(|one| T::try_from(one).map_err(|error| error.within(field))).collect()
}

pub fn name<T: TryFrom<String, Error = BadName>>(field: &str, text: String) -> Result<T, ConvertError> {
    T::try_from(text).map_err(|bad| {
        let expected = format!(
            "{} {} name of 1 to 63 characters of a-z, 0-9, '-' or '_', beginning with a letter or digit",
            if bad.kind.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" },
            bad.kind
        );
        ConvertError::new(field, expected, quoted(&bad.got))
    })
}

pub(super) fn optional_name<T: TryFrom<String, Error = BadName>>(
    field: &str,
    text: Option<String>,
) -> Result<Option<T>, ConvertError> {
    text.map(|text| name(field, text)).transpose()
}

/// Distinct names, in the order of the message.
pub(super) fn names<T>(field: &str, texts: Vec<String>) -> Result<Vec<T>, ConvertError>
where
    T: TryFrom<String, Error = BadName> + Ord + Clone,
{
    at_most(field, texts.len(), MAX_INSTANCES)?;
    distinct(field, texts.into_iter().map(|text| name(field, text)).collect::<Result<_, _>>()?)
}

pub(super) fn at_most(field: &str, length: usize, limit: usize) -> Result<(), ConvertError> {
    if length <= limit {
        return Ok(());
    }
    Err(ConvertError::new(field, format!("at most {limit} entries"), length))
}

fn distinct<T: Ord>(field: &str, list: Vec<T>) -> Result<Vec<T>, ConvertError> {
    match list.len() - BTreeSet::from_iter(&list).len() {
        0 => Ok(list),
        repeated => Err(ConvertError::new(field, "distinct entries", format!("{repeated} of them repeated"))),
    }
}

pub(super) fn number(field: &str, got: u64, range: RangeInclusive<u64>) -> Result<u64, ConvertError> {
    if range.contains(&got) {
        return Ok(got);
    }
    Err(ConvertError::new(field, format!("{} to {}", range.start(), range.end()), got))
}

/// A number of standbys.
pub(super) fn few(field: &str, got: u32) -> Result<u8, ConvertError> {
    u8::try_from(got).map_err(|_| ConvertError::new(field, "0 to 255", got))
}

/// The limit for numbers that grow by one. It is so far from the end that adding one cannot overflow.
const GROWING: u64 = i64::MAX as u64;

/// An epoch, or 0 for none.
pub(super) fn epoch(field: &str, got: u64) -> Result<Epoch, ConvertError> {
    number(field, got, 0..=GROWING).map(Epoch)
}

/// An epoch with a primary, so never 0.
pub(super) fn real_epoch(field: &str, got: u64) -> Result<Epoch, ConvertError> {
    number(field, got, 1..=GROWING).map(Epoch)
}

pub(super) fn revision(field: &str, got: u64) -> Result<Revision, ConvertError> {
    number(field, got, 0..=GROWING).map(Revision)
}

/// The id of a node. 0 is refused, because a missing field looks like it.
pub fn node(field: &str, got: u64) -> Result<NodeId, ConvertError> {
    number(field, got, 1..=u64::MAX).map(NodeId)
}

/// Distinct nodes, in the order of the message.
pub(super) fn nodes(field: &str, ids: Vec<u64>) -> Result<Vec<NodeId>, ConvertError> {
    at_most(field, ids.len(), MAX_WITNESSES)?;
    distinct(field, ids.into_iter().map(|id| node(field, id)).collect::<Result<_, _>>()?)
}

/// The witnesses that govern a group. Empty only where the log knows nothing yet.
pub(super) fn electorate(field: &str, ids: Vec<u64>) -> Result<Electorate, ConvertError> {
    nodes(field, ids).map(|ids| ids.into_iter().collect())
}

/// The witnesses that govern a group, at least one.
pub(super) fn real_electorate(field: &str, ids: Vec<u64>) -> Result<Electorate, ConvertError> {
    match electorate(field, ids)? {
        none if none.is_empty() => Err(ConvertError::new(field, "at least one node", "none")),
        some => Ok(some),
    }
}

/// A time span in microseconds: never zero, at most an hour.
pub(super) fn span(field: &str, us: u64) -> Result<Duration, ConvertError> {
    number(field, us, 1..=MAX_SPAN_US).map(Duration::from_micros)
}

/// A time span in microseconds. It is rounded down, because a promise may safely be reported as shorter than
/// it is.
pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// The same for a time span on which nothing depends. It is brought into the range of [`span`], so that a
/// report is not refused because of it.
pub(super) fn fitting_micros(span: Duration) -> u64 {
    micros(span).clamp(1, MAX_SPAN_US)
}

/// An estimated time span in microseconds, which is zero from an earlier release. No message is refused because of it.
pub(super) fn estimate(us: u64) -> Duration {
    Duration::from_micros(us.min(MAX_SPAN_US))
}

/// A text for people, of limited length.
pub(super) fn text(field: &str, text: String) -> Result<String, ConvertError> {
    if text.len() <= MAX_TEXT {
        return Ok(text);
    }
    let expected = format!("at most {MAX_TEXT} bytes of text");
    Err(ConvertError::new(field, expected, format!("{} bytes", text.len())))
}

/// A limited number of such texts.
pub(super) fn texts<T: FromIterator<String>>(
    field: &str,
    all: Vec<String>,
    most: usize,
) -> Result<T, ConvertError> {
    at_most(field, all.len(), most)?;
    all.into_iter().map(|one| text(field, one)).collect()
}

/// A text that must not be empty.
pub(super) fn filled(field: &str, value: String) -> Result<String, ConvertError> {
    if value.is_empty() {
        return Err(ConvertError::new(field, "a text", "none"));
    }
    text(field, value)
}

/// An address: `host:port`.
pub(super) fn address(field: &str, value: String) -> Result<String, ConvertError> {
    let port =
        |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0);
    if value.len() <= MAX_TEXT && value.rsplit_once(':').is_some_and(port) {
        return Ok(value);
    }
    Err(ConvertError::new(field, "host:port", quoted(&value)))
}

/// Shortens a text to what the receiver accepts, at a character boundary.
pub(super) fn fitting(mut text: String) -> String {
    if text.len() > MAX_TEXT {
        let end = (0..=MAX_TEXT).rev().find(|&end| text.is_char_boundary(end)).unwrap_or(0);
        text.truncate(end);
    }
    text
}

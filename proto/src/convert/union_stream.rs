//! Conversion of the messages about a union between agents and nodes. They use the stream of the leases, but neither
//! `Witness` nor `Agent` sees them.

use super::field::{ConvertError, address, at_most, fitting, name, real_epoch, required, texts};
use super::union::{MAX_REASONS, database, rules, table_name, wire_rules};
use super::union_layout::{known_format, operation};
use crate::v1;
use crate::v1::from_union_agent::Message as OfAgent;
use crate::v1::to_union_agent::Message as OfNode;
use regent_core::union::orders::{Orders, Primary};
use regent_core::union::question::{
    Answer, Digest, FromUnionAgent, MAX_RESULT, PARTS, Question, Spelling, TableFacts, ToUnionAgent, Topic,
};
use regent_core::union::{KEY_STEP, MAX_TABLES};

/// The most lines about one table that fit into a message. Its fingerprint covers the others too.
const MAX_LINES: usize = 300;

/// Takes a node's message out of its envelope, if it is about a union.
pub fn take_for_union_agent(message: &mut v1::WitnessMessage) -> Result<Option<ToUnionAgent>, ConvertError> {
    let Some(v1::witness_message::Message::Union(message)) = &mut message.message else { return Ok(None) };
    read_node(std::mem::take(message)).map(Some).map_err(|error| error.within("union"))
}

/// The same for a message of an agent.
pub fn take_of_union_agent(message: &mut v1::AgentMessage) -> Result<Option<FromUnionAgent>, ConvertError> {
    let Some(v1::agent_message::Message::Union(message)) = &mut message.message else { return Ok(None) };
    read_agent(std::mem::take(message)).map(Some).map_err(|error| error.within("union"))
}

impl From<ToUnionAgent> for v1::WitnessMessage {
    fn from(message: ToUnionAgent) -> v1::WitnessMessage {
        let (number, database, message) = match message {
            ToUnionAgent::Orders(orders) => (0, String::new(), OfNode::Orders(orders.into())),
            ToUnionAgent::Question(number, question) => (number, question.database, question.topic.into()),
        };
        let message = v1::ToUnionAgent { number, database, message: Some(message) };
        let message = v1::witness_message::Message::Union(Box::new(message));
        v1::WitnessMessage { message: Some(message), takes_short_reports: true, ..Default::default() }
    }
}

impl From<Topic> for OfNode {
    fn from(topic: Topic) -> OfNode {
        match topic {
            Topic::Server { regions } => OfNode::Regions(regions),
            Topic::Table { table, rules } => OfNode::Table(wire_rules(table, rules)),
            Topic::Operation { operation, arguments } => {
                OfNode::Operation(v1::UnionOperation { name: operation.word().to_owned(), arguments })
            }
            Topic::Rows { table, rules } => OfNode::Rows(wire_rules(table, rules)),
            Topic::Backups(request) => OfNode::Backups(request),
            Topic::Migration(request) => OfNode::Migration(request),
        }
    }
}

fn read_node(message: v1::ToUnionAgent) -> Result<ToUnionAgent, ConvertError> {
    let topic = match required("message", message.message)? {
        OfNode::Orders(orders) => return orders.try_into().map(ToUnionAgent::Orders),
        OfNode::Regions(regions) => Topic::Server { regions },
        OfNode::Backups(request) => Topic::Backups(request),
        OfNode::Migration(request) => Topic::Migration(request),
        OfNode::Table(table) => {
            Topic::Table { table: table_name(table.name)?, rules: rules(table.columns, table.first_claims)? }
        }
        OfNode::Operation(call) => {
            Topic::Operation { operation: operation(&call.name)?, arguments: call.arguments }
        }
        OfNode::Rows(table) => {
            Topic::Rows { table: table_name(table.name)?, rules: rules(table.columns, table.first_claims)? }
        }
    };
    Ok(ToUnionAgent::Question(message.number, Question { database: database(message.database)?, topic }))
}

impl From<Orders> for v1::UnionOrders {
    fn from(orders: Orders) -> v1::UnionOrders {
        let primaries = orders.primaries.into_iter().map(|(group, Primary { instance, address, since })| {
            (group.into(), v1::UnionPrimary { instance: instance.into(), address, since: since.0 })
        });
        v1::UnionOrders {
            union: Some(orders.union.into()),
            version: orders.version,
            primaries: primaries.collect(),
            readable_format: orders.readable_format.unsigned_abs().into(),
            first_format: orders.first_format.unwrap_or(0).unsigned_abs().into(),
            awaits_formats: orders.first_format.is_none(),
            takes_gate_format: orders.takes_gate_format,
        }
    }
}

impl TryFrom<v1::UnionOrders> for Orders {
    type Error = ConvertError;
    fn try_from(orders: v1::UnionOrders) -> Result<Orders, ConvertError> {
        at_most("primaries", orders.primaries.len(), KEY_STEP as usize)?;
        let primaries = orders.primaries.into_iter().map(|(group, primary)| {
            let primary = Primary {
                instance: name("instance", primary.instance)?,
                address: address("address", primary.address)?,
                since: real_epoch("since", primary.since)?,
            };
            Ok((name("primaries", group)?, primary))
        });
        Ok(Orders {
            union: required("union", orders.union)?.try_into()?,
            version: orders.version,
            primaries: primaries.collect::<Result<_, ConvertError>>()?,
            readable_format: known_format(orders.readable_format).max(1),
            first_format: (!orders.awaits_formats).then(|| known_format(orders.first_format).max(1)),
            takes_gate_format: orders.takes_gate_format,
        })
    }
}

impl From<FromUnionAgent> for v1::AgentMessage {
    fn from(message: FromUnionAgent) -> v1::AgentMessage {
        let (number, message) = match message {
            FromUnionAgent::Report(report) => (0, OfAgent::Report(report.into())),
            FromUnionAgent::Answer(number, answer) => (number, answer.into()),
            FromUnionAgent::GateFormat(format) => (0, OfAgent::GateFormat(format.unsigned_abs().into())),
        };
        let message = v1::FromUnionAgent { number, message: Some(message) };
        v1::AgentMessage { message: Some(v1::agent_message::Message::Union(Box::new(message))) }
    }
}

impl From<Answer> for OfAgent {
    fn from(answer: Answer) -> OfAgent {
        match answer {
            Answer::Result(result) if result.len() > MAX_RESULT => {
                Answer::Refused(vec![format!("the answer has more than {MAX_RESULT} bytes")]).into()
            }
            Answer::Result(result) => OfAgent::Result(result),
            Answer::ServerIsReady => OfAgent::Refusals(v1::Refusals::default()),
            Answer::Refused(reasons) => OfAgent::Refusals(v1::Refusals {
                reasons: reasons.into_iter().take(MAX_REASONS).map(fitting).collect(),
            }),
            Answer::Table(facts) => OfAgent::Table(v1::TableFacts {
                name: facts.name,
                lines: wire_lines(facts.lines),
                fingerprint: facts.fingerprint,
                parents: facts.parents.into_iter().take(MAX_TABLES).collect(),
                has_rows: facts.has_rows,
                former_rows: facts.former_rows,
                respelled_fingerprint: facts.respelled.as_ref().map(|spelling| spelling.fingerprint),
                respelled_lines: facts
                    .respelled
                    .map(|spelling| wire_lines(spelling.lines))
                    .unwrap_or_default(),
                warnings: facts.warnings.into_iter().take(MAX_REASONS).map(fitting).collect(),
            }),
            Answer::Rows(Digest { rows, hashes, busy }) => {
                OfAgent::Rows(v1::Digest { rows, hashes, busy: busy.into_iter().collect() })
            }
        }
    }
}

fn wire_lines(lines: Vec<String>) -> Vec<String> {
    lines.into_iter().take(MAX_LINES).map(fitting).collect()
}

fn read_agent(message: v1::FromUnionAgent) -> Result<FromUnionAgent, ConvertError> {
    let answer = match required("message", message.message)? {
        OfAgent::Report(report) => return report.try_into().map(FromUnionAgent::Report),
        OfAgent::GateFormat(format) => return Ok(FromUnionAgent::GateFormat(known_format(format))),
        OfAgent::Refusals(refusals) if refusals.reasons.is_empty() => Answer::ServerIsReady,
        OfAgent::Refusals(refusals) => Answer::Refused(texts("reasons", refusals.reasons, MAX_REASONS)?),
        OfAgent::Result(result) => Answer::Result(result),
        OfAgent::Table(table) => Answer::Table(TableFacts {
            name: table_name(table.name)?,
            lines: texts("lines", table.lines, MAX_LINES)?,
            fingerprint: table.fingerprint,
            parents: texts("parents", table.parents, MAX_TABLES)?,
            has_rows: table.has_rows,
            former_rows: table.former_rows,
            respelled: {
                let lines = texts("respelled_lines", table.respelled_lines, MAX_LINES)?;
                table.respelled_fingerprint.map(|fingerprint| Spelling { lines, fingerprint })
            },
            warnings: texts("warnings", table.warnings, MAX_REASONS)?,
        }),
        OfAgent::Rows(v1::Digest { rows, hashes, busy }) => {
            at_most("hashes", hashes.len(), PARTS)?;
            at_most("busy", busy.len(), PARTS)?;
            Answer::Rows(Digest { rows, hashes, busy: busy.into_iter().collect() })
        }
    };
    Ok(FromUnionAgent::Answer(message.number, answer))
}

//! Conversion of troubles and problems. Agents and nodes of earlier releases send only texts. This module is the only
//! place that reads them.

use super::field::{ConvertError, at_most, fitting, name, node, text};
use super::status::{optional_instance, text_of};
use crate::api::{GroupStatus, InstanceStatus, NodeStatus};
use crate::v1;
use regent_core::fitness::Trouble;
use regent_core::status::{
    Advice, Degree, Expiry, Form, NO_LEADER, Problem, ProblemKind, node_problems, pause, renewal,
};

/// The most troubles, or warnings, in a report.
const MAX_TROUBLES: usize = 32;

pub(super) fn wire_troubles(troubles: Vec<Trouble>) -> Vec<v1::Trouble> {
    troubles.into_iter().take(MAX_TROUBLES).map(Into::into).collect()
}

impl From<Trouble> for v1::Trouble {
    fn from(trouble: Trouble) -> v1::Trouble {
        v1::Trouble { kind: trouble.kind.word().to_owned(), detail: fitting(trouble.detail) }
    }
}

/// `words` is the text of all of them, and all that agents of earlier releases send.
pub(super) fn troubles(
    field: &str,
    troubles: Vec<v1::Trouble>,
    words: String,
) -> Result<Vec<Trouble>, ConvertError> {
    let words = text(field, words)?;
    at_most(field, troubles.len(), MAX_TROUBLES)?;
    if troubles.is_empty() {
        return Ok(Trouble::from_text(words));
    }
    let troubles = troubles.into_iter();
    troubles.map(|one| Ok(Trouble::new(one.kind.as_str().into(), text(field, one.detail)?))).collect()
}

pub(super) fn wire_problems(problems: Vec<Problem>) -> Option<v1::Problems> {
    Some(v1::Problems { problems: problems.into_iter().map(Into::into).collect() })
}

impl From<Problem> for v1::Problem {
    fn from(problem: Problem) -> v1::Problem {
        let form = match problem.form {
            Form::Sentence => v1::TextForm::Sentence,
            Form::Clause => v1::TextForm::Clause,
            Form::Continuation => v1::TextForm::Continuation,
        };
        v1::Problem {
            kind: problem.kind.word().to_owned(),
            is_note: problem.degree == Degree::Note,
            group: problem.group.map(Into::into).unwrap_or_default(),
            instance: text_of(problem.instance),
            node: problem.node.map(|id| id.0),
            since_unix_ms: problem.since_unix_ms,
            text: problem.text,
            form: form.into(),
            command_if: problem.advice.as_ref().and_then(|advice| advice.condition.clone()),
            command: problem.advice.map(|advice| advice.command).unwrap_or_default(),
            cause: problem.cause,
        }
    }
}

impl TryFrom<v1::Problem> for Problem {
    type Error = ConvertError;
    fn try_from(wire: v1::Problem) -> Result<Problem, ConvertError> {
        let unknown = |_| ConvertError::new("form", "a form of 0 to 2", wire.form);
        let form = match v1::TextForm::try_from(wire.form).map_err(unknown)? {
            v1::TextForm::Sentence => Form::Sentence,
            v1::TextForm::Clause => Form::Clause,
            v1::TextForm::Continuation => Form::Continuation,
        };
        let mut problem = Problem::new(ProblemKind::from(wire.kind.as_str()), wire.text);
        problem.degree = if wire.is_note { Degree::Note } else { Degree::Problem };
        problem.group = if wire.group.is_empty() { None } else { Some(name("group", wire.group)?) };
        problem.instance = optional_instance("instance", wire.instance)?;
        problem.node = wire.node.map(|id| node("node", id)).transpose()?;
        problem.since_unix_ms = wire.since_unix_ms;
        problem.form = form;
        problem.cause = wire.cause;
        if !wire.command.is_empty() {
            problem.advice = Some(Advice::new(wire.command, wire.command_if));
        }
        Ok(problem)
    }
}

/// The problems of the nodes, from an answer without them.
pub(super) fn of_nodes(nodes: &[NodeStatus]) -> Vec<Problem> {
    node_problems(nodes.iter().map(|node| {
        let expiry =
            Expiry { in_ms: node.certificate_expires_in_ms, needs_renewal: node.certificate_needs_renewal };
        (node.id, &node.region, node.parsed_state(), expiry)
    }))
}

/// The problems of a group, from an answer that has only their texts.
pub(super) fn of_texts(status: &GroupStatus) -> Vec<Problem> {
    let mut found: Vec<Problem> = pause(&status.group.to_record()).into_iter().collect();
    found.extend(status.troubles.iter().map(|text| of_text(text, &status.instances)));
    if status.troubles.is_empty() {
        found.extend(without_lease(status));
    }
    for instance in &status.instances {
        let expiry = Expiry {
            in_ms: instance.certificate_expires_in_ms,
            needs_renewal: instance.certificate_needs_renewal,
        };
        let problem = renewal(expiry, &format!("agent.{}.{}", status.group.name, instance.name));
        found.extend(problem.map(|problem| problem.about(&instance.name)));
    }
    found.into_iter().map(|problem| problem.in_group(&status.group.name)).collect()
}

/// A text about an instance begins with its name.
fn of_text(text: &str, instances: &[InstanceStatus]) -> Problem {
    if text == NO_LEADER {
        return Problem::new(ProblemKind::NoRaftLeader, text);
    }
    for instance in instances {
        let clause = text.strip_prefix(instance.name.as_str()).and_then(|rest| rest.strip_prefix(": "));
        if let Some(clause) = clause {
            return Problem::of_instance(&instance.name, ProblemKind::Other, clause);
        }
    }
    Problem::new(ProblemKind::Other, text)
}

/// A node that has just started may not have found a trouble yet.
fn without_lease(status: &GroupStatus) -> Option<Problem> {
    match &status.primary {
        None => {
            let text = "no primary yet: start the agent of its first instance";
            Some(Problem::new(ProblemKind::NoPrimary, text))
        }
        Some(primary) if !status.leased => {
            let text = format!("{primary} holds no lease: writes wait");
            Some(Problem::new(ProblemKind::NoLease, text).about(primary))
        }
        Some(_) => None,
    }
}

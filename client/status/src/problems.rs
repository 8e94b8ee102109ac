//! What is wrong in a cluster, in the order in which people should read it.

use crate::outlook::is_heard;
use regent_core::ids::InstanceName;
use regent_core::message::Role;
use regent_core::status::{Degree, Form, Problem, ProblemKind, texts};
use regent_proto::api::{GroupStatus, Status};

/// All problems and notes, the most urgent first.
pub fn all(status: &Status) -> Vec<&Problem> {
    let of_groups = || status.groups.iter().flat_map(|group| &group.problems);
    // That there is no Raft leader concerns all groups, and is one of the problems of the nodes.
    let urgent = of_groups().filter(|problem| problem.kind != ProblemKind::NoRaftLeader);
    let urgent = urgent.chain(&status.problems).filter(|problem| !can_wait(problem));
    urgent.chain(status.problems.iter().chain(of_groups()).filter(|problem| can_wait(problem))).collect()
}

/// Nodes and agents accept expired certificates.
fn can_wait(problem: &Problem) -> bool {
    problem.kind == ProblemKind::CertificateExpires
}

/// The texts of all problems, or of all notes.
pub fn in_words(status: &Status, degree: Degree) -> Vec<String> {
    texts(all(status).into_iter().filter(|problem| problem.degree == degree), Problem::with_group)
}

pub fn is_healthy(status: &Status) -> bool {
    all(status).iter().all(|problem| problem.degree == Degree::Note)
}

/// The problems of one instance, without its name. Sentences that name it are about the group.
pub fn of_instance(status: &GroupStatus, instance: &InstanceName) -> Vec<String> {
    let own = status.problems.iter().filter(|problem| {
        let is_clause = problem.form != Form::Sentence && !can_wait(problem);
        is_clause && problem.degree == Degree::Problem && problem.instance.as_ref() == Some(instance)
    });
    texts(own, |problem| problem.text.clone())
}

/// Whether there is no problem, and no standby is without a stream or behind. That is only a note at first.
pub fn is_settled(status: &Status) -> bool {
    let may_last =
        all(status).iter().any(|note| matches!(note.kind, ProblemKind::NoStream | ProblemKind::StandbyLags));
    is_healthy(status) && !may_last && !status.groups.iter().any(has_old_primary)
}

/// A failover is over before the last report of the old primary is old enough to be a problem.
fn has_old_primary(status: &GroupStatus) -> bool {
    let mut others = status.instances.iter().filter(|other| Some(&other.name) != status.primary.as_ref());
    others.any(|other| other.role == Some(Role::Primary) && is_heard(other))
}

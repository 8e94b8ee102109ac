//! `regent explain`: why a primary changed. Each node has heard the change for itself, and none needs a Raft leader.

use super::exit::Exit;
use super::print::{Outcome, Session};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use regent_client::{Client, Error};
use regent_core::ids::{Epoch, GroupName};
use regent_proto::api::FullHistory;
use regent_status::explanation::{ExplanationView, epochs, most_recent};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the other nodes may take after the first answer. Those in a lost region never answer.
pub(super) const OTHERS: Duration = Duration::from_secs(1);

/// `nodes` has a client of each endpoint.
pub async fn explain(
    nodes: &[Client],
    session: &mut Session<'_>,
    group: &GroupName,
    epoch: Option<Epoch>,
) -> Outcome {
    let histories = ask_all(nodes, group).await?;
    let Some(epoch) = epoch.or_else(|| histories.iter().filter_map(most_recent).max()) else {
        session.remark(&format!("regent: the primary of group {group} has not changed yet"))?;
        return Ok(Exit::NotFound);
    };
    let Some(view) = ExplanationView::of(group, &best(&histories, epoch), epoch) else {
        let last = histories.iter().filter_map(|history| epochs(history).pop()).max();
        let hint = last.map(|last| format!(" The last change is epoch {last}.")).unwrap_or_default();
        let what =
            format!("group {group} has no change to epoch {epoch}: `regent history {group}` lists them");
        session.remark(&format!("regent: {what}.{hint}"))?;
        return Ok(Exit::NotFound);
    };
    session.answer(&view, || view.text())
}

/// The answers of the nodes that can be reached: at least one.
pub(super) async fn ask_all(nodes: &[Client], group: &GroupName) -> Result<Vec<FullHistory>, Error> {
    let mut answers: FuturesUnordered<_> = nodes.iter().map(|node| node.full_history(group)).collect();
    let (mut histories, mut errors) = (Vec::new(), Vec::new());
    while histories.is_empty() {
        match answers.next().await {
            Some(Ok(history)) => histories.push(history),
            Some(Err(error @ Error::NotFound { .. })) => return Err(error),
            Some(Err(error)) => errors.push(error),
            None => return Err(errors.into_iter().next().unwrap_or(Error::NoEndpoint)),
        }
    }
    let deadline = Instant::now() + OTHERS;
    while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
        histories.extend(answer.ok());
    }
    Ok(histories)
}

/// The newest log, and the explanations of the node that knows most of this epoch. The times of one node stay together.
pub(super) fn best(histories: &[FullHistory], epoch: Epoch) -> FullHistory {
    let log = histories.iter().max_by_key(|FullHistory { history, .. }| {
        let tails: usize = history.changes.iter().map(|change| change.tails.len()).sum();
        (history.changes.last().map(|change| change.revision), tails)
    });
    let witness = histories.iter().max_by_key(|FullHistory { history, .. }| {
        let heard = history.explanations.iter().find(|heard| heard.epoch == epoch);
        let worth = heard.zip(history.node).map(|(heard, node)| {
            let has_voted = heard.was_witnessed_by(node);
            (
                heard.to.is_some(),
                has_voted,
                heard.symptom.is_some(),
                heard.moments.phases().len(),
                heard.ballots.len(),
            )
        });
        (worth, std::cmp::Reverse(history.node.map_or(u64::MAX, |node| node.0)))
    });
    let mut best = witness.cloned().unwrap_or_default();
    best.history.changes = log.map(|log| log.history.changes.clone()).unwrap_or_default();
    best.unacknowledged_epochs = log.map(|log| log.unacknowledged_epochs.clone()).unwrap_or_default();
    // A node that was upgraded later than the others has recorded fewer.
    best.interventions = histories.iter().chain(log).flat_map(|full| full.interventions.clone()).collect();
    best
}

//! Counts the commits that a rejoin would discard. This only reads, so it runs beside any task.

use super::{Runner, Tasks};
use crate::postgres::LostWal;
use crate::with_causes;
use regent_proto::api::{Divergence, Inquiry};
use regent_runtime::task;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The node waits a little longer.
const LIMIT: Duration = Duration::from_secs(6);

pub(crate) type Inquiries = mpsc::Sender<(Inquiry, oneshot::Sender<Divergence>)>;

impl Tasks {
    /// Answers until the sender is dropped.
    pub fn answer_inquiries(&self) -> Inquiries {
        let (inquiries, mut inbox): (Inquiries, _) = mpsc::channel(1);
        let runner = self.runner.clone();
        task::auxiliary("inquiries", async move {
            while let Some((inquiry, answer)) = inbox.recv().await {
                let _ = answer.send(Box::pin(runner.divergence(inquiry)).await); // the link may have ended
            }
        });
        inquiries
    }
}

impl Runner {
    async fn divergence(&self, inquiry: Inquiry) -> Divergence {
        let mut lost = LostWal::default();
        let search =
            async { self.server.find_lost_wal(&self.route(&inquiry.primary)?, None, &mut lost).await };
        let result = tokio::time::timeout(LIMIT, Box::pin(search)).await;
        let uncertainty = match result {
            Ok(Ok(())) => lost.uncertainty.take(),
            Ok(Err(error)) => Some(with_causes(&error)),
            Err(_) => Some(format!("the count was ended after {} s", LIMIT.as_secs())),
        };
        let mut divergence = Divergence::new(inquiry.group, self.instance.clone(), uncertainty);
        divergence.bytes = lost.bytes();
        divergence.commits = lost.found.commits;
        divergence.first_commit = lost.found.first_commit;
        divergence.last_commit = lost.found.last_commit;
        divergence
    }
}

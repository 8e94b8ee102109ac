//! Answers `regent backup`, and keeps its orders until the schedule has carried them out.

use super::Shared;
use crate::postgres::Server;
use crate::{Config, with_causes};
use regent_core::postgres::backup::catalog::{Condition, Entry, Findings};
use regent_core::postgres::backup::request::{Listed, Progress, Request};
use regent_proto::lock::Lock;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// How many orders are remembered.
const KEPT: usize = 64;

#[derive(Default)]
pub(super) struct Orders {
    all: Mutex<VecDeque<Order>>,
    pub arrived: Notify,
}

struct Order {
    ticket: u64,
    is_full: bool,
    takes_over: bool,
    progress: Progress,
}

/// All orders that wait, as one. A later order gets a backup of its own, which has the commits before it.
pub(super) struct Wanted {
    tickets: Vec<u64>,
    pub is_full: bool,
}

/// For the task that receives the questions of the nodes.
#[derive(Clone)]
pub(crate) struct Desk(pub(super) Arc<Shared>);

impl Orders {
    fn place(&self, order: Order) -> Progress {
        let mut all = self.all.locked();
        if let Some(known) = all.iter().find(|known| known.ticket == order.ticket) {
            return known.progress.clone();
        }
        if all.len() == KEPT {
            all.pop_front();
        }
        all.push_back(order);
        self.arrived.notify_one();
        Progress::Running
    }

    pub fn wanted(&self) -> Option<Wanted> {
        let all = self.all.locked();
        let mut open = all.iter().filter(|order| order.progress == Progress::Running);
        let tickets: Vec<u64> = open.clone().map(|order| order.ticket).collect();
        (!tickets.is_empty()).then(|| Wanted { tickets, is_full: open.any(|order| order.is_full) })
    }

    pub fn takes_over(&self) -> bool {
        self.all.locked().iter().any(|order| order.takes_over && order.progress == Progress::Running)
    }

    pub fn finish(&self, wanted: &Wanted, progress: &Progress) {
        for order in self.all.locked().iter_mut().filter(|order| wanted.tickets.contains(&order.ticket)) {
            order.progress = progress.clone();
        }
    }

    pub fn fail(&self, why: &str) {
        if let Some(wanted) = self.wanted() {
            self.finish(&wanted, &Progress::Failed(why.to_owned()));
        }
    }
}

impl Desk {
    /// Both the request and the answer are JSON.
    pub async fn answer(&self, server: &Server, config: &Config, request: &str) -> Result<String, String> {
        let request =
            serde_json::from_str(request).map_err(|_| "its agent does not know this request: upgrade it")?;
        let repository = config.repository().ok_or("its agent has no [backup] table: see docs/backup.md")?;
        let Request::Take { ticket, is_full, takes_over } = request else {
            let mut all = Vec::new();
            for shelf in server.read_shelves(&repository).await.map_err(|error| with_causes(&error))? {
                let assessment =
                    server.assess(&repository, &shelf).await.map_err(|error| with_causes(&error))?;
                let findings = shelf.mark.as_ref().and_then(|mark| mark.record.findings.get(&shelf.number));
                all.extend(assessment.0.iter().map(|judged| listed(judged, findings)));
            }
            all.sort_by_key(|backup| backup.finished_unix_ms);
            return Ok(serde_json::json!(all[all.len().saturating_sub(MOST_LISTED)..]).to_string());
        };
        if repository.table.read_only {
            return Err("backup.read_only is set, so this group writes nothing to the repository".to_owned());
        }
        let progress =
            self.0.orders.place(Order { ticket, is_full, takes_over, progress: Progress::Running });
        Ok(serde_json::json!(progress).to_string())
    }
}

/// The newest so many fit into one message.
const MOST_LISTED: usize = 1_500;

pub(super) fn listed((entry, condition): &(Entry, Condition), findings: Option<&Findings>) -> Listed {
    let findings = findings.filter(|findings| findings.read.contains(&entry.label));
    Listed {
        repository: entry.repository,
        label: entry.label.clone(),
        kind: entry.kind,
        finished_unix_ms: entry.report().finished_unix_ms,
        bytes: entry.bytes,
        condition: condition.clone(),
        verified_unix_ms: findings.map(|findings| findings.verified * 1_000),
    }
}

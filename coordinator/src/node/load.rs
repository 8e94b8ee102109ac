//! Tells the witness, the agents and the operator how well the main loop keeps up.

use super::Node;
use crate::clock;
use regent_core::fitness::Trouble;
use regent_core::process::overload::{MANY_AGENTS, STRETCH};
use regent_core::status::{ProblemKind, UNFINISHED};
use regent_core::time::Time;
use regent_core::witness::Load;
use std::time::Duration;

/// With many agents, turns begin at least this far apart. Waking up costs more than handling a report.
const BATCH_INTERVAL: Duration = Duration::from_millis(4);

impl Node {
    pub(super) fn set_backlog(&mut self, backlog: Duration) {
        self.knowledge.witness.set_load(Load { backlog, is_overloaded: self.overload.is_active() });
    }

    /// How long messages gather after the turn that began at this time.
    pub(super) fn batch_pause(&self, begun: Time) -> Duration {
        if self.agents.count() < MANY_AGENTS || self.inputs.len() >= super::MESSAGES {
            return Duration::ZERO;
        }
        clock::now().until(begun + BATCH_INTERVAL)
    }

    /// Ends a turn whose work has waited since that time.
    pub(super) fn measure_load(&mut self, waiting_since: Time) {
        let now = clock::now();
        let was_overloaded = self.overload.is_active();
        self.overload.sample(now.since(waiting_since), self.agents.count(), now);
        self.handle.slow_down(self.overload.slowed_cohorts());
        self.handle.set_shortest_interval_ms(self.overload.shortest_interval_ms(self.agents.count()));
        match (was_overloaded, self.overload.is_active()) {
            (false, true) => tracing::warn!("this node is {}", warning().detail),
            (true, false) => tracing::info!("this node is no longer overloaded"),
            _ => return,
        }
        self.knowledge.view.set_overloaded(self.overload.is_active());
        self.publish_warnings();
    }

    /// Every node shows the warnings of all nodes.
    pub(super) fn publish_warnings(&mut self) {
        let is_pledged = self.knowledge.is_pledged();
        let warnings = &mut self.knowledge.protection.entry(self.knowledge.me).or_default().warnings;
        warnings.retain(|warning| {
            !matches!(warning.kind, ProblemKind::NodeOverloaded | ProblemKind::FailoverNeeded)
        });
        warnings.extend(is_pledged.then(|| Trouble::new(ProblemKind::FailoverNeeded, UNFINISHED)));
        warnings.extend(self.overload.is_active().then(warning));
        self.address_outboxes();
    }
}

fn warning() -> Trouble {
    let text = format!(
        "overloaded, so it takes {STRETCH} times as long to notice a failed primary, and groups may lose their \
         lease: give it more CPU, or move groups to another cluster"
    );
    Trouble::new(ProblemKind::NodeOverloaded, text)
}

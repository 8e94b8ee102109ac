//! Asks the agents of a lost region what a rejoin would discard.
//!
//! They must not learn of the new primary by a stream, or they would rewind. But they keep trying to open one, so the
//! question goes out with the next refusal.

use futures::future::join_all;
use regent_core::agent::Upstream;
use regent_core::ids::{GroupName, InstanceName, RegionName};
use regent_core::log::state::{Group, State};
use regent_core::time::outlived;
use regent_proto::api::{Divergence, Inquiry};
use regent_proto::lock::Lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

/// A running agent calls within this time, even if its link was cut a moment ago.
const CONTACT: Duration = Duration::from_secs(4);
/// An agent stops counting before this.
const COUNT: Duration = Duration::from_secs(8);

#[derive(Default)]
pub struct Inquiries {
    tickets: AtomicU64,
    open: Mutex<Vec<Open>>,
}

struct Open {
    instance: InstanceName,
    inquiry: Inquiry,
    /// Taken when the inquiry is sent.
    contact: Option<oneshot::Sender<()>>,
    answer: oneshot::Sender<Divergence>,
}

impl Open {
    fn is_for(&self, group: &GroupName, instance: &InstanceName) -> bool {
        self.inquiry.group == *group && self.instance == *instance && !self.answer.is_closed()
    }
}

impl Inquiries {
    /// One answer for each instance of the region, whose nodes must be fenced.
    pub async fn ask_region(
        &self,
        state: &State,
        region: &RegionName,
        fenced_for: Duration,
        deadline: Instant,
    ) -> Vec<Divergence> {
        self.open.locked().retain(|open| !open.answer.is_closed());
        let mut answers = Vec::new();
        for group in state.groups.values() {
            for (name, _) in group.instances.iter().filter(|(_, place)| place.region == *region) {
                answers.push(async move {
                    let answer = timeout_at(deadline, self.ask(state, group, name, fenced_for)).await;
                    answer.unwrap_or(Err("the time limit was too short for a count")).unwrap_or_else(|why| {
                        Divergence::new(group.name.clone(), name.clone(), Some(why.to_owned()))
                    })
                });
            }
        }
        join_all(answers).await
    }

    async fn ask(
        &self,
        state: &State,
        group: &Group,
        name: &InstanceName,
        fenced_for: Duration,
    ) -> Result<Divergence, &'static str> {
        let primary =
            surviving_primary(state, group).ok_or("its group has no new primary to compare with")?;
        if state.may_split(group) {
            // A primary that was fenced just now commits until its lease ends.
            sleep(outlived(group.longest_ttl()).saturating_sub(fenced_for)).await;
        }
        let (contact, contacted) = oneshot::channel();
        let (answer, answered) = oneshot::channel();
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed);
        let inquiry = Inquiry { ticket, group: group.name.clone(), primary };
        self.open.locked().push(Open { instance: name.clone(), inquiry, contact: Some(contact), answer });
        if timeout(CONTACT, contacted).await.is_err() {
            return Err("its agent is down, or does not reach the Raft leader");
        }
        let answer = timeout(COUNT, answered).await.ok().and_then(Result::ok);
        answer.ok_or("its agent has not answered, and may need an upgrade")
    }

    /// Adds the inquiry that waits for this instance to the refusal of its stream.
    pub fn add_to(&self, mut refusal: Status, group: &GroupName, instance: &InstanceName) -> Status {
        if let Some(open) = self.open.locked().iter_mut().find(|open| open.is_for(group, instance)) {
            open.inquiry.clone().attach_to(&mut refusal);
            if let Some(contact) = open.contact.take() {
                let _ = contact.send(()); // the caller may have hung up
            }
        }
        refusal
    }

    /// A late answer is dropped.
    pub fn answer(&self, ticket: u64, divergence: Divergence) {
        let mut all = self.open.locked();
        let index = all.iter().position(|open| {
            open.inquiry.ticket == ticket && open.is_for(&divergence.group, &divergence.instance)
        });
        if let Some(index) = index {
            let _ = all.remove(index).answer.send(divergence); // the caller may have hung up
        }
    }
}

fn surviving_primary(state: &State, group: &Group) -> Option<Upstream> {
    let (name, place) = group.instances.get_key_value(group.primary.as_ref()?)?;
    let has_survived = !state.lineage.lost.contains(&place.region);
    has_survived.then(|| Upstream { instance: name.clone(), address: place.address.clone() })
}

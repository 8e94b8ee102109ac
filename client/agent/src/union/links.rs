//! Makes the slots and subscriptions of a primary those that its orders want.

use super::failures::Failures;
use crate::Config;
use crate::postgres::{LinkSlot, Links, Server, Upstream};
use futures::FutureExt;
use regent_core::union::orders::Peer;
use regent_core::union::{RegionNumber, Union};
use regent_union::{Database, Error};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// The pause after a slot or a subscription could not be made.
const AGAIN: Duration = Duration::from_millis(500);

/// What takes long runs beside the beats: a new slot waits for open transactions, and a new subscription for another
/// region.
#[derive(Default)]
pub(super) struct LinkKeeper {
    /// By the sentence about its failure.
    under_way: BTreeMap<String, AbortOnDropHandle<Result<(), Error>>>,
}

pub(super) struct Site<'a> {
    pub server: &'a Arc<Server>,
    pub database: &'a Database,
    pub config: &'a Config,
    pub union: &'a Union,
    pub region: RegionNumber,
}

#[derive(Default)]
pub(super) struct Progress {
    /// The regions whose slots are ready, with the names of those.
    pub linked: BTreeMap<RegionNumber, String>,
    /// Those that are connected to them.
    pub listening: Vec<RegionNumber>,
    /// Whether a step has begun that ends in a moment.
    pub is_changing: bool,
}

impl LinkKeeper {
    pub async fn keep(
        &mut self,
        site: &Site<'_>,
        peers: &[Peer],
        failures: &mut Failures,
    ) -> Result<Progress, Error> {
        self.under_way.retain(|task, handle| {
            let Some(ended) = handle.now_or_never() else { return true };
            failures.note(task, ended.unwrap_or_else(|panic| Err(Error::Refused(vec![panic.to_string()]))));
            false
        });
        let mut progress = Progress::default();
        let slots = Links(site.database).slots().await?;
        for peer in peers {
            let task = format!("the slot for {} is not ready", site.union.region(peer.region));
            match slots.get(&peer.outgoing_slot) {
                Some(slot @ (LinkSlot::Ready | LinkSlot::InUse)) => {
                    failures.note(&task, Ok::<_, Error>(()));
                    progress.linked.insert(peer.region, peer.outgoing_slot.clone());
                    progress.listening.extend((*slot == LinkSlot::InUse).then_some(peer.region));
                }
                Some(LinkSlot::Starting) => {
                    progress.is_changing = true;
                    failures.note(&task, Err::<(), _>("it waits for a transaction that has written; pg_stat_activity or pg_prepared_xacts shows it"));
                }
                Some(LinkSlot::Lost) => {}
                None => {
                    progress.is_changing = true;
                    self.create_slot(site, peer, failures).await?;
                }
            }
        }
        progress.is_changing |= self.keep_subscriptions(site, peers, failures).await?;
        for (name, slot) in &slots {
            if *slot == LinkSlot::Lost || peers.iter().all(|peer| peer.outgoing_slot != *name) {
                failures.note(
                    &format!("the former slot {name} cannot be dropped"),
                    Links(site.database).drop_slot(name).await,
                );
            }
        }
        Ok(progress)
    }

    async fn create_slot(&mut self, site: &Site<'_>, peer: &Peer, failures: &Failures) -> Result<(), Error> {
        let task = format!("there is no slot for {}", site.union.region(peer.region));
        // A sender looks its publication up as of each change, so a slot that is older would fail forever.
        if self.may_begin(&task, failures) && Links(site.database).has_publication(peer.region).await? {
            site.database.begin_run(peer.region).await?;
            let (connect, name) = (connection(site), peer.outgoing_slot.clone());
            self.begin(task, async move { Links(&connect.await?).create_slot(&name).await });
        }
        Ok(())
    }

    /// Returns whether one of them waits for its former worker to end.
    async fn keep_subscriptions(
        &mut self,
        site: &Site<'_>,
        peers: &[Peer],
        failures: &mut Failures,
    ) -> Result<bool, Error> {
        let subscriptions = Links(site.database).subscriptions().await?;
        for region in subscriptions.keys().filter(|region| site.union.layout.removed.contains_key(region)) {
            failures.note(
                "the link from a removed region cannot be dropped",
                Links(site.database).unsubscribe(*region).await,
            );
        }
        let mut is_changing = false;
        for peer in peers {
            let region = site.union.region(peer.region);
            let task = format!("there is no link from {region}");
            let route = site.config.routes.get(&format!("{}/{}", peer.group, peer.primary.instance));
            let address = Upstream::at(route.unwrap_or(&peer.primary.address))
                .ok_or("the address of its primary is not host:port");
            let Some(address) = failures.note(&format!("{region} cannot be reached"), address) else {
                continue;
            };
            let (slot, conninfo) =
                (peer.incoming_slot.clone(), site.server.link_conninfo(&address, &site.union.database));
            match subscriptions.get(&peer.region) {
                Some(present)
                    if present.is_enabled && present.slot == slot && present.conninfo == conninfo => {}
                Some(present) => match failures
                    .note(&task, Links(site.database).redirect(peer.region, present, &slot, &conninfo).await)
                {
                    Some(true) => {
                        tracing::info!("the link from {region} leads to {} now", peer.primary.instance)
                    }
                    Some(false) => is_changing = true,
                    None => {}
                },
                None if self.may_begin(&task, failures) => {
                    let (connect, from, to) = (connection(site), peer.region, site.region);
                    self.begin(task, async move {
                        Links(&connect.await?).subscribe(from, to, &slot, &conninfo).await
                    });
                }
                None => {}
            }
        }
        Ok(is_changing)
    }

    pub fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    fn may_begin(&self, task: &str, failures: &Failures) -> bool {
        !self.under_way.contains_key(task) && !failures.has_failed_within(task, AGAIN)
    }

    fn begin(&mut self, task: String, work: impl Future<Output = Result<(), Error>> + Send + 'static) {
        self.under_way.insert(task, AbortOnDropHandle::new(tokio::spawn(Box::pin(work))));
    }
}

fn connection(site: &Site<'_>) -> impl Future<Output = Result<Database, Error>> + use<> {
    let (server, name) = (site.server.clone(), site.union.database.clone());
    async move { server.union_database(&name).await }
}

//! Connections and verifiers that are fetched from the next region while the present one is suspect. A session with a
//! commit in flight will have to reconnect, and without them its login would take five round trips, or seven with TLS.

use crate::control::Instance;
use crate::standing::Standing;
use crate::upstream::Account;
use crate::wire::{Failure, Wire};
use crate::{Settings, now};
use futures::FutureExt;
use futures::future::Shared;
use regent_proto::scram::Verifier;
use regent_proxy_core::Time;
use regent_runtime::lock::Lock;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

/// After this time it was a false alarm.
pub(super) const LIFETIME: Duration = Duration::from_secs(1);
/// Each connection is a server process.
const MOST_CONNECTIONS: usize = 32;

#[derive(Default)]
struct Stock {
    expiry: Time,
    /// Nobody has logged in on them.
    wires: Vec<AbortOnDropHandle<Result<Wire, Failure>>>,
    /// By role.
    verifiers: BTreeMap<Vec<u8>, Shared<oneshot::Receiver<Option<Verifier>>>>,
}

#[derive(Default)]
pub(crate) struct Reserve(Mutex<Option<Stock>>);

impl Reserve {
    /// Prepares one login like that of this account.
    pub fn fill(instance: Arc<Instance>, account: &Account, settings: Arc<Settings>) {
        let mut stock = instance.reserve.0.locked();
        let stock = stock.get_or_insert_with(|| Stock { expiry: now() + LIFETIME, ..Stock::default() });
        if stock.wires.len() >= MOST_CONNECTIONS {
            return;
        }
        let server = instance.clone();
        stock
            .wires
            .push(AbortOnDropHandle::new(tokio::spawn(async move { server.connect(&settings).await })));
        if account.expects_scram.load(Relaxed) {
            let user = account.startup.user();
            stock.verifiers.entry(user.to_vec()).or_insert_with(|| {
                fetch(instance.clone(), Standing::query(&account.startup, account.port, false)).shared()
            });
        }
    }

    pub fn expire(&self) {
        self.0.locked().take_if(|stock| now() >= stock.expiry);
    }

    pub async fn take_wire(&self) -> Option<Wire> {
        let opening = self.0.locked().as_mut()?.wires.pop()?;
        opening.await.ok()?.ok()
    }

    /// Only of roles whose last login used SCRAM.
    pub fn verifier(&self, user: &[u8]) -> Option<Verifier> {
        let stored = self.0.locked().as_ref()?.verifiers.get(user)?.clone();
        stored.now_or_never()?.ok()?
    }
}

fn fetch(instance: Arc<Instance>, sql: String) -> oneshot::Receiver<Option<Verifier>> {
    let (sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        let reply = instance.query(sql).await.unwrap_or_default();
        drop(sender.send(Standing::read(reply).unwrap_or_default().verifier));
    });
    receiver
}

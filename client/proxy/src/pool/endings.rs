//! A backend keeps its place in the pool until it has ended.
//!
//! PostgreSQL notices a closed connection only when it reads or writes. So the proxy closes just its own direction,
//! waits for the server to close the other, and has a backend ended that goes on working.

use super::Place;
use crate::cancel;
use crate::control::{Instance, PATIENCE};
use crate::doubts::Item;
use crate::group::Group;
use crate::upstream::Link;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use regent_proxy_core::position::Position;
use regent_proxy_core::startup::CancelKey;
use regent_proxy_core::{Side, Time};
use regent_runtime::lock::Lock;
use std::convert::Infallible;
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Beyond a round trip. A client may send its last statement and leave without waiting for the answer.
const GRACE: Duration = Duration::from_millis(100);
const REPETITION: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Endings {
    added: Mutex<Vec<Ending>>,
    has_more: Notify,
}

struct Ending {
    socket: std::net::TcpStream,
    backend: Backend,
    _place: Option<Place>,
}

#[derive(Clone, Copy)]
struct Backend {
    id: u64,
    key: CancelKey,
    side: Side,
    opened: Time,
    /// As in [`Link`].
    ends_after: Option<Duration>,
}

impl Endings {
    /// For a link that is being dropped.
    pub fn add(link: &mut Link) {
        let Ok(socket) = link.wire.copy_socket() else { return };
        let backend = Backend {
            id: link.id,
            key: link.welcome.key,
            side: link.side,
            opened: link.opened,
            ends_after: link.ends_after,
        };
        let endings = &link.instance.endings;
        endings.added.locked().push(Ending { socket, backend, _place: link.place.take() });
        endings.has_more.notify_one();
    }

    pub async fn follow(group: &Group, instance: &Instance) {
        let mut pending = FuturesUnordered::new();
        loop {
            let added = std::mem::take(&mut *instance.endings.added.locked());
            pending.extend(added.into_iter().map(|ending| ending.finish(group, instance)));
            tokio::select! {
                () = instance.endings.has_more.notified() => {}
                Some(()) = pending.next() => {}
            }
        }
    }
}

impl Ending {
    async fn finish(self, group: &Group, instance: &Instance) {
        let Ending { socket, backend, _place } = self;
        tokio::select! {
            _ = until_closed(socket, backend.ends_after.unwrap_or_default()) => {}
            () = group.until(|topology| !topology.is_current(&instance.name, backend.opened)) => {}
            never = backend.stop(group, instance) => match never {},
        }
    }
}

/// A backend leaves its socket open until its process has ended.
async fn until_closed(socket: std::net::TcpStream, delay: Duration) -> io::Result<u64> {
    if !delay.is_zero() {
        sleep(delay).await;
    }
    socket.shutdown(std::net::Shutdown::Write)?;
    tokio::io::copy(&mut TcpStream::from_std(socket)?, &mut tokio::io::sink()).await
}

impl Backend {
    async fn stop(self, group: &Group, instance: &Instance) -> Infallible {
        let round_trip = group.topology().server(&instance.name).map(|server| server.round_trip);
        sleep(self.ends_after.unwrap_or(GRACE + round_trip.unwrap_or_default())).await;
        loop {
            let position = self.position_of_primary(group, instance);
            // A cancel would let the rest of a pipeline run, so it is only for a backend that cannot commit.
            let _question = match position {
                Some(since) => {
                    let question = group.doubts.add(Item::to_terminate(self.id, since), None);
                    instance.wanted.notify_one();
                    Some(question)
                }
                None => {
                    let _ = timeout(PATIENCE, Box::pin(cancel::at_server(&group.shared, instance, self.key)))
                        .await;
                    None
                }
            };
            sleep(REPETITION).await;
        }
    }

    fn position_of_primary(self, group: &Group, instance: &Instance) -> Option<Position> {
        let topology = group.topology();
        let can_commit = self.side == Side::Primary && topology.primary() == Some(&instance.name);
        topology.observation(&instance.name).filter(|_| can_commit)?.position
    }
}

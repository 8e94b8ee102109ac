//! The relay thread. It owns the links, executes commands, and measures its lateness.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender as Reply;
use std::time::Instant;

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::connection::{self, Path};
use super::timer::Timer;
use super::{Lateness, LinkSpec};
use crate::wan::lateness::TICK;
use crate::wan::priority;

pub(super) enum Command {
    Link { spec: LinkSpec, reply: Reply<io::Result<SocketAddr>> },
    Cut { region: String, reply: Reply<()> },
    Heal { region: String, power_lost: bool, reply: Reply<()> },
    CutLink { listen: SocketAddr, cut: bool, reply: Reply<()> },
    Stop,
}

/// The state that a link's connections follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LinkState {
    pub cut: bool,
    /// How often this link came back after its region had lost power. Connections of an older life are reset.
    pub life: u64,
}

struct Link {
    from: String,
    to: String,
    listen: SocketAddr,
    /// Whether this link was cut alone. Cuts of its regions do not change this.
    cut: bool,
    state: watch::Sender<LinkState>,
}

struct Relay {
    links: Vec<Link>,
    cut: BTreeSet<String>,
    lateness: Arc<Lateness>,
}

pub(super) async fn run(mut inbox: mpsc::UnboundedReceiver<Command>, lateness: Arc<Lateness>) {
    priority::raise();
    tokio::spawn(tick(lateness.clone()));
    let mut relay = Relay { links: Vec::new(), cut: BTreeSet::new(), lateness };
    while let Some(command) = inbox.recv().await {
        // A reply may fail if its receiver no longer waits, which does not matter.
        match command {
            Command::Link { spec, reply } => drop(reply.send(relay.open(spec).await)),
            Command::Cut { region, reply } => {
                relay.cut.insert(region);
                relay.publish(None);
                let _ = reply.send(());
            }
            Command::Heal { region, power_lost, reply } => {
                relay.cut.remove(&region);
                relay.publish(power_lost.then_some(&region));
                let _ = reply.send(());
            }
            Command::CutLink { listen, cut, reply } => {
                relay.links.iter_mut().filter(|link| link.listen == listen).for_each(|link| link.cut = cut);
                relay.publish(None);
                let _ = reply.send(());
            }
            Command::Stop => return,
        }
    }
}

impl Relay {
    async fn open(&mut self, spec: LinkSpec) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((spec.listen, 0)).await?;
        let address = listener.local_addr()?;
        let cut = self.cut.contains(&spec.from) || self.cut.contains(&spec.to);
        let (state, watched) = watch::channel(LinkState { cut, life: 0 });
        let (one_way, lateness) = (spec.round_trip / 2, self.lateness.clone());
        let path = Path { target: spec.target, one_way, link: watched, life: 0, lateness };
        tokio::spawn(connection::accept(listener, path));
        self.links.push(Link { from: spec.from, to: spec.to, listen: address, cut: false, state });
        Ok(address)
    }

    /// Publishes the present state of each link. Links of `rebooted` begin a new life.
    fn publish(&self, rebooted: Option<&String>) {
        for link in &self.links {
            let touched = rebooted.is_some_and(|region| *region == link.from || *region == link.to);
            link.state.send_modify(|state| {
                state.cut = link.cut || self.cut.contains(&link.from) || self.cut.contains(&link.to);
                state.life += u64::from(touched);
            });
        }
    }
}

async fn tick(lateness: Arc<Lateness>) {
    let timer = Timer::new().expect("a timerfd for the relay thread's tick");
    loop {
        let due = Instant::now() + TICK;
        timer.until(due).await.expect("waiting on a timerfd");
        lateness.tick(due.elapsed());
    }
}

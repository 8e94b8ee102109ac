//! Distances between processes of one machine, in two kinds.
//!
//! A [`Wan`] is a network of its own. Each region is a network namespace, and a TUN device leads out of it.
//! One thread carries every IP packet between the regions, and delays or loses it. The [`Terms`] of each
//! ordered pair say how. Programs in a region need to know nothing of this. [`Relays`](relays::Relays) need
//! no privilege. They delay only TCP, connection by connection, for programs that are told to use them.
//!
//! ```text
//!  region a                    the forwarder's thread                     region b
//!  process ── kernel ── wan0 ──► Link a to b: lost? due when? ──► heap ──► wan0 ── kernel ── process
//! ```
//!
//! Guarantees:
//! - **A delay is never shorter than it was asked for.** How much longer it was is measured, and shows what a
//!   run over these links can prove: see [`Lateness`].
//! - **Packets of one way keep their order** unless the terms say otherwise.
//! - **When [`Wan::cut`] returns, nothing passes any more.** This includes packets that were on their way.
//! - **Nothing is left behind.** Devices go with the process. Names of namespaces, and processes in them, are
//!   removed at the end. After a SIGKILL, the next run removes them ([`namespace`]).
//!
//! This module knows nothing of the data that it carries. It does not support IPv6. Links cannot share a
//! bottleneck, because each way has its own rate.

pub mod command;
mod forwarder;
mod lateness;
pub mod link;
#[cfg(test)]
mod link_tests;
mod namespace;
mod priority;
pub mod privilege;
mod region;
pub mod relays;
pub mod stand_alone;
pub mod terms;
pub mod topology;
mod tun;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

use nix::sys::eventfd::{EfdFlags, EventFd};

use command::Which;
use forwarder::{Forwarder, Order};
pub use lateness::{LIMIT_MS, Lateness, LatenessReport, UNLIKE_MS};
use link::{Counts, Link};
use namespace::Names;
pub use region::{NETWORKS, Refused, Region, outside};
use terms::{Change, Terms};
use topology::{NoRegion, Topology};

/// Why a network cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NotStarted {
    /// This user lacks a right.
    #[error(transparent)]
    Missing(#[from] privilege::Missing),
    /// A region cannot be made.
    #[error(transparent)]
    Region(#[from] Refused),
    /// The thread cannot start, or there is no descriptor.
    #[error("cannot start the forwarder")]
    Forwarder(#[from] io::Error),
}

/// The present state of one way.
#[derive(Clone, Debug)]
pub struct LinkReport {
    /// Sender's region.
    pub from: String,
    /// Receiver's region.
    pub to: String,
    pub terms: Terms,
    pub cut: bool,
    /// Since the start.
    pub counts: Counts,
}

/// A running network. Dropping it ends every process in its regions, and removes the regions.
pub struct Wan {
    topology: Topology,
    regions: Vec<Region>,
    removed: Vec<String>,
    orders: Sender<Order>,
    wake: Arc<EventFd>,
    lateness: Arc<Lateness>,
    thread: Option<JoinHandle<()>>,
}

impl Wan {
    /// Removes what killed runs have left, and starts a network. Random effects of the links come from
    /// `seed`.
    pub fn start(topology: Topology, seed: u64) -> Result<Wan, NotStarted> {
        privilege::check()?;
        let names = Names::lock();
        let removed = names.as_ref().map(Names::sweep).unwrap_or_default();
        let run = run_id();
        let made = topology.regions().iter().enumerate();
        let made = made.map(|(place, name)| Region::make(name, place, &run, names.as_ref()));
        let (regions, tuns): (Vec<_>, Vec<_>) = made.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
        let links = topology.links().map(|(way, terms)| (way, Link::new(terms, seed, way))).collect();
        let (orders, inbox) = mpsc::channel();
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        let wake = Arc::new(EventFd::from_flags(flags).map_err(io::Error::from)?);
        let lateness = Arc::new(Lateness::default());
        let forwarder = Forwarder::new(tuns, links, lateness.clone(), inbox, wake.clone());
        let thread = std::thread::Builder::new().name("wan".into()).spawn(move || forwarder.run())?;
        Ok(Wan { topology, regions, removed, orders, wake, lateness, thread: Some(thread) })
    }

    /// In the order of the topology.
    pub fn regions(&self) -> &[Region] {
        &self.regions
    }

    /// Namespaces that killed runs had left, and that were removed.
    pub fn removed(&self) -> &[String] {
        &self.removed
    }

    /// Changes the terms of later packets.
    pub fn change(&self, which: &Which, change: Change) -> Result<(), NoRegion> {
        let ways = which.ways(&self.topology)?;
        self.ask(|done| Order::Change(ways, change, done));
        Ok(())
    }

    /// Returns when nothing passes any more. Packets on their way are lost.
    pub fn cut(&self, which: &Which) -> Result<(), NoRegion> {
        let ways = which.ways(&self.topology)?;
        self.ask(|done| Order::Cut(ways, done));
        Ok(())
    }

    /// Undoes every cut of these ways, also cuts by other commands.
    pub fn heal(&self, which: &Which) -> Result<(), NoRegion> {
        let ways = which.ways(&self.topology)?;
        self.ask(|done| Order::Heal(ways, done));
        Ok(())
    }

    pub fn links(&self) -> Vec<LinkReport> {
        let name = |place: usize| self.topology.regions()[place].clone();
        let links = self.ask(Order::Report).into_iter();
        let report = links.map(|(way, terms, cut, counts)| LinkReport {
            from: name(way.from),
            to: name(way.to),
            terms,
            cut,
            counts,
        });
        report.collect()
    }

    /// How late the forwarder was since the start or the last [`Wan::forget_lateness`].
    pub fn lateness(&self) -> LatenessReport {
        self.lateness.report()
    }

    /// Starts this measurement again.
    pub fn forget_lateness(&self) {
        self.lateness.forget();
    }

    fn ask<T>(&self, order: impl FnOnce(Sender<T>) -> Order) -> T {
        let (sender, receiver) = mpsc::channel();
        self.tell(order(sender));
        receiver.recv().expect("the forwarder answers every order and lives as long as its handle")
    }

    fn tell(&self, order: Order) {
        // This only fails if the thread has ended. A caller that waits for an answer notices that.
        let _ = self.orders.send(order);
        let _ = self.wake.write(1);
    }
}

impl Drop for Wan {
    fn drop(&mut self) {
        self.tell(Order::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Removes what networks of killed runs have left. Returns the names.
pub fn sweep() -> Vec<String> {
    Names::lock().as_ref().map(Names::sweep).unwrap_or_default()
}

/// Unique among all networks while this process lives.
fn run_id() -> String {
    static NETWORKS: AtomicU32 = AtomicU32::new(0);
    format!("{}-{}", std::process::id(), NETWORKS.fetch_add(1, Ordering::Relaxed))
}

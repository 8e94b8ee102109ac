//! The emulated network of a cluster's regions, with one more region for the harness.
//!
//! No fault touches the harness's links, and they add no delay. So the harness sees the real state of a
//! region, even behind a cut. It uses the same plain addresses as all other processes. For that, its own
//! threads are in its region ([`EmulatedNetwork::run`]). Clients *in* a region run on that region's runtime
//! ([`EmulatedNetwork::clients`]).

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context;
use nix::unistd::geteuid;
use tokio::runtime::{Handle, Runtime};

use super::topology::{REGIONS, RoundTrips};
use super::ways::Ways;
use crate::wan::command::Which;
use crate::wan::terms::{Change, Span, Terms};
use crate::wan::topology::{NoRegion, Topology, Way, Wrong};
use crate::wan::{NotStarted, Refused, Region, Wan};

const HARNESS: &str = "harness";
/// Threads for the clients of one region, and for the harness.
const WORKERS: usize = 1;
const HARNESS_WORKERS: usize = 2;

#[derive(Debug, thiserror::Error)]
pub enum NoNetwork {
    /// PostgreSQL does not run as root, and in a user namespace of its own this user can only be root.
    #[error(
        "a cluster on an emulated network needs root: any other user can only be root in a network of its own, \
         and PostgreSQL refuses to run as root"
    )]
    NotRoot,
    #[error(transparent)]
    Wan(#[from] NotStarted),
    #[error(transparent)]
    Topology(#[from] Wrong),
    #[error("cannot start a runtime in a region")]
    Runtime(#[from] std::io::Error),
}

impl NoNetwork {
    /// Whether the machine forbids this user to have a network. This shows nothing about the tested programs.
    pub fn is_not_allowed(&self) -> bool {
        use NotStarted::{Missing, Region};
        matches!(self, NoNetwork::NotRoot | NoNetwork::Wan(Missing(_) | Region(Refused::Tun { .. })))
    }
}

/// The network, and the threads in its regions.
pub struct EmulatedNetwork {
    round_trips: RoundTrips,
    /// In the order of the regions, with the harness's last. `drop` takes them out.
    runtimes: Vec<Runtime>,
    wan: Wan,
}

impl EmulatedNetwork {
    /// Starts the network. Random effects of the links come from `seed`.
    pub fn start(round_trips: RoundTrips, seed: u64) -> Result<Arc<EmulatedNetwork>, NoNetwork> {
        if !geteuid().is_root() {
            return Err(NoNetwork::NotRoot);
        }
        let regions = round_trips.regions();
        let names = REGIONS[..regions].iter().chain([&HARNESS]).map(|name| (*name).to_owned());
        let terms = |Way { from, to }| match from.max(to) < regions {
            true => Terms { delay: Span(round_trips.between(from, to) / 2), ..Terms::default() },
            false => Terms::default(),
        };
        let wan = Wan::start(Topology::of(names.collect(), terms)?, seed)?;
        let workers = |place| if place == regions { HARNESS_WORKERS } else { WORKERS };
        let runtimes = wan.regions().iter().enumerate().map(|(place, region)| region.runtime(workers(place)));
        let runtimes = runtimes.collect::<Result<_, _>>()?;
        Ok(Arc::new(EmulatedNetwork { round_trips, runtimes, wan }))
    }

    /// Runs the harness to its end. Its thread and all threads of its runtime are in the harness's region.
    pub fn run<T: Send>(&self, act: impl AsyncFnOnce() -> T + Send) -> anyhow::Result<T> {
        let runtime = &self.runtimes[self.round_trips.regions()];
        let done = self.wan.regions()[self.round_trips.regions()].inside(|| runtime.block_on(act()));
        done.context("cannot enter the harness's region")
    }

    pub fn round_trips(&self) -> RoundTrips {
        self.round_trips
    }

    /// A task on this runtime is a client in that region.
    pub fn clients(&self, region: usize) -> &Handle {
        self.runtimes[region].handle()
    }

    pub fn region(&self, region: usize) -> &Region {
        &self.wan.regions()[region]
    }

    /// The network. The harness's region is its last.
    pub fn wan(&self) -> &Wan {
        &self.wan
    }

    pub(super) fn address(&self, region: usize) -> Ipv4Addr {
        self.region(region).address()
    }

    /// Returns when no packet passes these ways any more.
    pub fn cut(&self, ways: &Ways) -> Result<(), NoRegion> {
        self.wan.cut(&self.which(ways))
    }

    /// Undoes every cut of these ways.
    pub fn heal(&self, ways: &Ways) -> Result<(), NoRegion> {
        self.wan.heal(&self.which(ways))
    }

    pub(crate) fn change(&self, ways: &Ways, change: Change) -> Result<(), NoRegion> {
        self.wan.change(&self.which(ways), change)
    }

    /// Ways between the cluster's regions. Links of the harness are never among them.
    fn which(&self, ways: &Ways) -> Which {
        let name = |place: usize| REGIONS[place].to_owned();
        let ways = ways.among(self.round_trips.regions()).into_iter();
        Which::Each(ways.map(|(from, to)| (name(from), name(to))).collect())
    }
}

impl Drop for EmulatedNetwork {
    fn drop(&mut self) {
        // It may be dropped by a task, which may not wait for threads.
        self.runtimes.drain(..).for_each(Runtime::shutdown_background);
    }
}

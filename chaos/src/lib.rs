//! Tests Regent with real processes and real faults, and judges the results.
//!
//! - [`cluster`] runs the real programs on one machine, and [`wan`] puts distances between them.
//! - [`workload`] writes, [`readers`] read which instance is primary, and [`history`] records the writes.
//! - [`invariants`] judge the records, with one file for each theorem.
//! - [`timeline`] reads the audit files of nodes and agents, [`flushes`] measures the machine's disk, and
//!   [`pressure`] its processors.
//! - [`demo`] combines all of these.
//! - [`union`] has the processes, load and faults for several regions that write the same tables.
//! - [`migration`] moves a database to another group while clients write.
//! - [`recovery`] runs and interrupts the commands for disaster recovery at random.
//! - [`half_dead`] leaves a PostgreSQL half dead, and [`shim`] breaks what the processes rely on.
//! - [`pgbench`] puts load on a server, and [`wait`] waits for conditions.
//! - [`wrong_builds`] shows that the harness notices builds that are wrong.
//! - [`played_agents`] stands in for more agents than there can be PostgreSQL servers here.
//! - [`bench`] measures calm clusters and such faults, and [`race`] runs the same against other products.
//! - [`sim`] runs the simulated world, and [`model`] checks every order of events in small clusters.
//!
//! This crate deliberately does not know how Regent decides. Where possible, verdicts rest on what clients
//! saw and on PostgreSQL's own files, not on what a node or an agent reports of itself.

#[cfg(feature = "harness")]
pub mod bench;
#[cfg(feature = "harness")]
pub mod check;
pub mod clock;
pub mod cluster;
pub mod demo;
#[cfg(feature = "harness")]
pub mod durability;
#[cfg(feature = "harness")]
pub mod flushes;
#[cfg(feature = "harness")]
pub mod half_dead;
pub mod history;
#[cfg(feature = "harness")]
pub mod hostile;
pub mod invariants;
#[cfg(feature = "harness")]
pub mod live;
pub mod migration;
#[cfg(feature = "harness")]
pub mod model;
#[cfg(feature = "harness")]
pub mod page;
#[cfg(feature = "harness")]
pub mod pgbench;
#[cfg(feature = "harness")]
pub mod played_agents;
#[cfg(feature = "harness")]
pub mod pressure;
#[cfg(feature = "harness")]
pub mod race;
#[cfg(feature = "harness")]
pub mod readers;
#[cfg(feature = "harness")]
pub mod record;
#[cfg(feature = "harness")]
pub mod recovery;
#[cfg(feature = "harness")]
mod repeating;
#[cfg(feature = "harness")]
pub mod scenario;
pub mod shim;
#[cfg(feature = "harness")]
pub mod sim;
pub mod terminal;
pub mod timeline;
pub mod union;
pub mod wait;
pub mod wan;
pub mod workload;
pub mod wrong_builds;

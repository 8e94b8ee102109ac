//! `regent-chaos bench reads|watch|idle|modes` measures the cost and the latency of a calm cluster. `gray`
//! measures how long writes stop when a PostgreSQL is half dead. `clock` measures what is lost when a clock
//! stands still. `fleet` measures many groups, with played agents. `tls`, `http` and `haproxy` measure what
//! these cost.
//!
//! Except for `fleet`, the cluster is the demo's, with real PostgreSQL servers. It shares one machine with the harness. So
//! `reads` binds the measured node to one processor, and the harness to the others.

pub mod fleet;
mod half_dead;
mod haproxy;
mod http;
mod idle;
pub mod modes;
mod plain;
mod processor;
mod reads;
pub(crate) mod report;
pub mod stopped_clock;
pub mod tls;
mod watch;

use std::path::PathBuf;

use regent_core::log::replication::Mode;

use crate::cluster::topology::RoundTrips;
use crate::half_dead::Kind;

pub enum What {
    /// Calls of GetPrimary.
    Reads,
    /// The time from a decision until each watcher knows it.
    Watch {
        watchers: usize,
        /// Each trial is one decision.
        trials: usize,
    },
    /// Processor time and memory while nothing happens.
    Idle {
        /// The length of the idle period.
        seconds: u64,
    },
    /// The time from the fault of a PostgreSQL until writes continue.
    HalfDead {
        kinds: Vec<Kind>,
        /// For each kind of fault.
        trials: usize,
        /// The length of each measurement without a fault.
        seconds: u64,
    },
    /// Transactions a second in each mode.
    Modes(modes::Plan),
    /// Many groups, without agents and with played ones.
    Fleet(fleet::Plan),
    /// Clusters with TLS, compared with others.
    Tls(tls::Plan),
    /// Nodes that are scraped and watched, compared with others.
    Http {
        /// The number of clusters of each kind.
        rounds: usize,
        groups: fleet::Plan,
    },
    /// Writers behind HAProxy, compared with others.
    HaProxy {
        /// For each kind of loss.
        trials: usize,
    },
    /// The effects of a primary's clock that stands still.
    Clock {
        /// For each variant of the fault.
        trials: usize,
    },
}

pub struct Plan {
    pub what: What,
    /// Only `gray` and `clock` use it.
    pub mode: Mode,
    /// `watch` does not use them.
    pub round_trips: RoundTrips,
    /// The file for the figures.
    pub json: Option<PathBuf>,
}

/// Measures, prints a table, and writes the figures. Returns false if `clock` finds that a mode broke its
/// promise.
pub async fn run(plan: Plan) -> anyhow::Result<bool> {
    let json = plan.json.as_deref();
    match plan.what {
        What::Reads => report::tell("reads", &reads::measure(plan.round_trips).await?, json)?,
        What::Watch { watchers, trials } => {
            report::tell("watch", &watch::measure(watchers, trials).await?, json)?;
        }
        What::Idle { seconds } => {
            report::tell("idle", &idle::measure(plan.round_trips, seconds).await?, json)?
        }
        What::HalfDead { kinds, trials, seconds } => {
            let figures = half_dead::measure(plan.round_trips, plan.mode, &kinds, trials, seconds).await?;
            report::tell("gray", &figures, json)?;
        }
        What::Modes(modes) => {
            report::tell("modes", &modes::measure(plan.round_trips, &modes).await?, json)?;
        }
        What::Fleet(fleet) => {
            report::write("fleet", &fleet::measure(plan.round_trips, fleet).await?, json)?;
        }
        What::Tls(tls) => report::tell("tls", &tls::measure(plan.round_trips, &tls).await?, json)?,
        What::Http { rounds, groups } => {
            report::tell("http", &[http::measure(plan.round_trips, rounds, groups).await?], json)?;
        }
        What::HaProxy { trials } => {
            report::tell("haproxy", &haproxy::measure(plan.round_trips, trials).await?, json)?;
        }
        What::Clock { trials } => {
            let variants = &stopped_clock::Variant::ALL;
            let figures = stopped_clock::measure(plan.round_trips, plan.mode, variants, trials).await?;
            report::tell("clock", &figures, json)?;
            return Ok(figures.iter().all(stopped_clock::Figures::good));
        }
    }
    Ok(true)
}

//! `regent-chaos bench reads|watch|idle|modes` measures the cost and the latency of a calm cluster. `gray`
//! measures how long writes stop when a PostgreSQL is half dead. `clock` measures what is lost when a clock
//! stands still. `fleet` measures many groups, with played agents. `tls`, `http` and `haproxy` measure what
//! these cost. `proxy` compares `regent-proxy` with other ways to reach the primary. `busy` measures failovers
//! under load.
//!
//! Except for `fleet`, the cluster is the demo's, with real PostgreSQL servers. It shares one machine with the harness. So
//! `reads` binds the measured node to one processor, and the harness to the others.

pub mod busy;
pub mod fleet;
pub mod half_dead;
pub mod haproxy;
pub mod http;
pub mod idle;
pub mod modes;
mod plain;
mod processor;
pub mod proxy;
pub mod reads;
pub mod report;
pub mod stopped_clock;
pub mod tls;
pub mod watch;

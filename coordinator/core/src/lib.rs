//! The decisions of Regent, as pure functions of time and messages.
//!
//! # The idea
//!
//! A group is one replicated PostgreSQL database cluster: a primary and its standbys. Electing a Raft leader
//! over a wide area takes a second or two. That is too long to stand between the loss of a primary and a
//! promotion. So *Raft prepares, witnesses act*.
//!
//! In normal operation the Raft leader writes three things to the log: the primary, its epoch, and the
//! succession. The primary lives on promises from a majority of witnesses, one in each region.
//!
//! When the primary falls silent, each witness votes by itself. Its vote is durable, ends the old epoch at
//! this witness, and names the heir that the witness knows from its log. A majority of such votes *is* the
//! decision. This is a consensus with the witnesses as acceptors and the epochs as ballots. The heir collects
//! the votes itself and takes over. The log records the change when there is a leader again.
//!
//! # Where to read
//!
//! | to learn | read |
//! |---|---|
//! | what is decided, and by which messages | [`log::state`], [`log::command`], [`message`] |
//! | what a witness promises, and how it votes | [`witness`] |
//! | when votes decide | [`majority::vote`], [`majority::quorum`] |
//! | how promises become a lease with a deadline | [`majority::lease`], [`time`] |
//! | how an agent acts on all this | [`agent`] |
//! | what the Raft leader does | [`leader::plan`], [`leader::succession`], [`leader::view`] |
//! | which instance may take over | [`fitness`], [`postgres::setup`], [`leader::stall`] |
//! | whether an heir serves the clients of the primary | [`postgres::access`], [`postgres::service`] |
//! | the PostgreSQL parameters of a group | [`leader::parameters`] |
//! | planned changes | [`planned::switchover`], [`planned::restart`], [`planned::drain`], [`planned::removal`], [`planned::remark`] |
//! | what the stop of a primary waits for | [`postgres::archive`], [`postgres::subscriber`] |
//! | a change of the password that instances connect with | [`postgres::password`] |
//! | failovers by command, and two regions | [`forced`] |
//! | processes of different releases | [`log::level`] |
//! | an instance, and copies of it | [`leader::life`] |
//! | which of many groups have something to do | [`process::schedule`] |
//! | an operator's settings for one instance | [`log::tags`] |
//! | lost WAL after a change of primary | [`log::tail`] |
//! | when a commit is acknowledged, and which standbys must have it first | [`log::replication`] |
//! | the read API | [`leader::forecast`], [`majority::read`] |
//! | several regions that write the same tables | [`union`] |
//! | which group takes writes while a database moves | [`migration`] |
//! | how long a change of primary takes | [`budget`] |
//! | what is wrong now, and why a primary changed | [`status`], [`explanation`] |
//! | the proof that the checks can fail | [`mutant`] |
//! | how names and addresses are read | [`ids`], [`process::address`] |
//!
//! # Why it is safe
//!
//! 1. A witness has at most one running promise in a group, and a vote counts as a promise. The deadline of a
//!    lease is counted from when the request was sent, less the drift of two clocks. So it ends before each
//!    promise it rests on. Gates open only until such a deadline. So leases never overlap.
//! 2. Before an instance can hold epoch f, a majority has its floor at f. A floor is durable and never falls.
//!    So once epoch f is held, no lease of a lower epoch is extended or granted again. With 1, this follows:
//!    after a write of epoch f is acknowledged, no write of a lower epoch that begins later is acknowledged.
//! 3. A witness names one instance for one floor. So two certificates for one epoch name the same instance.
//! 4. A witness may name only instances that follow from its own last vote, from a certificate it has
//!    adopted, or else from the log. No request can change that. So the primary after a decision is always
//!    one that this decision allowed.
//!
//! This argument uses neither the clock nor the memory of a leader. The succession is advice: safety does not
//! depend on witnesses agreeing about it, only speed does.
//!
//! # What is not here, on purpose
//!
//! - No clock, chance, I/O, task or lock. The caller of these functions owns clock, network and disk. It
//!   passes time and messages in and carries out the returned effects *in order*: nothing after a `Persist`
//!   happens before that is durable.
//! - No wire format. It is in the `proto` crate.
//! - No configuration. What all processes must agree on is in the [`log::state`]; the rest belongs to `regentd`
//!   and the agent.

pub mod agent;
pub mod budget;
pub mod explanation;
pub mod fitness;
pub mod forced;
pub mod ids;
pub mod leader;
pub mod log;
pub mod majority;
pub mod message;
pub mod migration;
pub mod mutant;
pub mod planned;
pub mod postgres;
pub mod process;
pub mod status;
pub mod time;
pub mod union;
pub mod witness;

/// The release of this build. It is for people: processes go by [`log::level::Level`].
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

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
//! | what is decided, and by which messages | [`state`], [`command`], [`message`] |
//! | what a witness promises, and how it votes | [`witness`] |
//! | when votes decide | [`vote`], [`quorum`] |
//! | how promises become a lease with a deadline | [`lease`], [`time`] |
//! | how an agent acts on all this | [`agent`] |
//! | what the Raft leader does | [`plan`], [`succession`], [`view`] |
//! | which instance may take over | [`fitness`], [`setup`], [`stall`] |
//! | whether an heir serves the clients of the primary | [`access`], [`service`] |
//! | the PostgreSQL parameters of a group | [`parameters`] |
//! | planned changes | [`switchover`], [`restart`], [`drain`], [`removal`], [`remark`] |
//! | what the stop of a primary waits for | [`archive`], [`subscriber`] |
//! | a change of the password that instances connect with | [`password`] |
//! | processes of different releases | [`level`] |
//! | an instance, and copies of it | [`life`] |
//! | which of many groups have something to do | [`schedule`] |
//! | an operator's settings for one instance | [`tags`] |
//! | lost WAL after a change of primary | [`tail`] |
//! | when a commit is acknowledged, and which standbys must have it first | [`replication`] |
//! | the read API | [`forecast`], [`read`] |
//! | the proof that the checks can fail | [`mutant`] |
//! | how names and addresses are read | [`ids`], [`address`] |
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
//! - No configuration. What all processes must agree on is in the [`state`]; the rest belongs to `regentd`
//!   and the agent.

pub mod access;
pub mod address;
pub mod admission;
pub mod agent;
pub mod archive;
pub mod bound;
pub mod command;
pub mod drain;
pub mod fitness;
pub mod forecast;
pub mod ids;
pub mod lease;
pub mod level;
pub mod life;
pub mod message;
pub mod mutant;
pub mod parameters;
pub mod password;
pub mod plan;
pub mod quorum;
pub mod read;
pub mod remark;
pub mod removal;
pub mod replication;
pub mod restart;
pub mod schedule;
pub mod service;
pub mod setup;
pub mod shared_map;
pub mod stall;
pub mod state;
pub mod status;
pub mod subscriber;
pub mod succession;
pub mod switchover;
pub mod tags;
pub mod tail;
pub mod time;
pub mod view;
pub mod vote;
pub mod witness;

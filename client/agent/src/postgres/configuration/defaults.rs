//! The agent's defaults for PostgreSQL's parameters. Subscribers, subscriptions and backups use the same server, so
//! each default reaches no further than it has to. `parameters` and `ALTER SYSTEM` can change all of them.

/// The name of a parameter, and its value.
type Setting = (&'static str, &'static str);

/// For every server.
pub(crate) const OF_SERVER: [Setting; 10] = [
    ("wal_level", "replica"),
    ("max_wal_senders", "16"),
    // One for each other instance, at most 15, and as many for the operator.
    ("max_replication_slots", "32"),
    // Kept independently of slots: a new slot comes too late for WAL that is already removed.
    ("wal_keep_size", "512MB"),
    // The most WAL that absent standbys, all together, make each other instance keep. At 1 MiB/s it is enough
    // for an hour's absence. A disk without that much room beside its data would not survive a busy night
    // either.
    ("max_slot_wal_keep_size", "4GB"),
    // Also for subscriptions: the gate holds their reports back, and they repeat them in this interval.
    ("wal_receiver_status_interval", "1s"),
    // Otherwise the sessions of a lost region keep their locks for two hours. The kernel of a slow client answers.
    ("tcp_keepalives_idle", "5"),
    ("tcp_keepalives_interval", "2"),
    ("tcp_keepalives_count", "3"),
    ("log_line_prefix", "%m [%p] %q%u@%d %a "),
];

/// For a server while it is a standby. On a primary they would count for its subscriptions: one that fails would
/// start 14 times a second, and one with a quiet publisher would time out.
pub(crate) const OF_STANDBY: [Setting; 2] = [
    // A standby that has just lost its upstream sleeps this long between attempts, and a promotion may wait
    // for it. Measured for a promotion at the moment of the failure (`tests/postgres/measure.rs`, a busy
    // machine with 2 cores): 5 s at worst with 5s, 113 ms in the median with 50ms, 76 ms with 10ms. But each
    // attempt on an upstream that refuses costs a process and a line in the log.
    ("wal_retrieve_retry_interval", "50ms"),
    // This notices a cut link long after the witnesses have acted. It only limits how long a dead stream lingers.
    ("wal_receiver_timeout", "5s"),
];

/// For a primary that is prepared for a union. A state that fails or meets a lock ends its apply worker, and all other
/// states of that link wait for the next one.
pub(crate) const OF_UNION: [Setting; 1] = [("wal_retrieve_retry_interval", "250ms")];

/// For the process that sends to a standby, which asks for it when it connects. Commits may wait this long for a frozen
/// standby. A subscriber answers only when it has applied what it has received, which can take much longer.
pub(crate) const OF_STREAM: Setting = ("wal_sender_timeout", "5s");

/// Everything that counts for the stream between two instances.
pub fn all() -> impl Iterator<Item = Setting> {
    OF_SERVER.into_iter().chain(OF_STANDBY).chain([OF_STREAM])
}

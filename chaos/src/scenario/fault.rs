//! The faults by name, with their arguments and durations. `live::faults` makes them.

use std::time::Duration;

use super::Class;
pub use crate::cluster::faults::Kind;
use crate::wan::terms::Change;

/// The argument of a fault, beside its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wants {
    Nothing,
    /// `by`: a time.
    By,
    /// `count`: a number.
    Count,
    /// `link`: the terms of a link.
    Link,
}

/// What the cluster must have for a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// Every process runs under the shim of its region.
    Shim,
    /// Every region has a disk of its own.
    Disk,
    /// This user may make control groups.
    Groups,
}

/// The processes of a region that a fault silences. Their audit files end at the fault, whatever the
/// processes were doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silences {
    Nothing,
    Agent,
    Node,
    Both,
}

impl Silences {
    pub fn agent(self) -> bool {
        matches!(self, Silences::Agent | Silences::Both)
    }

    pub fn node(self) -> bool {
        matches!(self, Silences::Node | Silences::Both)
    }
}

pub struct Row {
    pub kind: Kind,
    /// The name in scenario files.
    pub name: &'static str,
    pub class: Class,
    /// In words, before or after its argument.
    pub words: &'static str,
    pub wants: Wants,
    /// Whether it continues until it is ended.
    pub lasts: bool,
    pub needs: Needs,
    pub silences: Silences,
}

const fn row(class: Class, kind: Kind, name: &'static str, words: &'static str) -> Row {
    let (wants, needs, silences) = (Wants::Nothing, Needs::Nothing, Silences::Nothing);
    Row { kind, name, class, words, wants, lasts: true, needs, silences }
}

impl Row {
    const fn at_once(self) -> Row {
        Row { lasts: false, ..self }
    }

    const fn wanting(self, wants: Wants) -> Row {
        Row { wants, ..self }
    }

    const fn silencing(self, silences: Silences) -> Row {
        Row { silences, ..self }
    }

    const fn needing(self, needs: Needs) -> Row {
        Row { needs, ..self }
    }
}

pub const TABLE: &[Row] = {
    use Class::{Clock, Coordinator, Disk, Interface, Network, Postgres, Process, Resources};
    &[
        row(Process, Kind::KillRegion, "kill-region", "region lost: links cut, all processes killed")
            .silencing(Silences::Both),
        row(Process, Kind::KillPostgres, "kill-postgres", "PostgreSQL killed").at_once(),
        row(Process, Kind::KillPostmaster, "kill-postmaster", "postmaster killed").at_once(),
        row(Process, Kind::KillBackend, "kill-backend", "one backend killed").at_once(),
        row(Process, Kind::KillAgent, "kill-agent", "agent killed").silencing(Silences::Agent),
        row(Process, Kind::KillNode, "kill-node", "node killed").silencing(Silences::Node),
        row(Process, Kind::KillNodeAtFlush, "kill-node-at-flush", "node killed after its next flush")
            .silencing(Silences::Node)
            .needing(Needs::Shim),
        row(Process, Kind::KillAgentAtFlush, "kill-agent-at-flush", "agent killed after its next flush")
            .silencing(Silences::Agent)
            .needing(Needs::Shim),
        row(Process, Kind::FreezeRegion, "freeze-region", "all processes stopped").silencing(Silences::Both),
        row(Process, Kind::FreezePostmaster, "freeze-postmaster", "postmaster stopped"),
        row(Process, Kind::FreezeBackend, "freeze-backend", "one backend stopped"),
        row(Process, Kind::FreezeBackends, "freeze-backends", "all backends stopped"),
        row(Process, Kind::FreezeAgent, "freeze-agent", "agent stopped").silencing(Silences::Agent),
        row(Process, Kind::FreezeNode, "freeze-node", "node stopped").silencing(Silences::Node),
        row(Process, Kind::Restart, "restart", "node and agent restarted").at_once(),
        row(Clock, Kind::ClockAhead, "clock-ahead", "wall clock ahead by")
            .wanting(Wants::By)
            .needing(Needs::Shim),
        row(Clock, Kind::ClockBehind, "clock-behind", "wall clock behind by")
            .wanting(Wants::By)
            .needing(Needs::Shim),
        row(Clock, Kind::ClocksStop, "clocks-stop", "all clocks stand still")
            .silencing(Silences::Both)
            .needing(Needs::Shim),
        row(Network, Kind::Cut, "cut", "links cut"),
        row(Network, Kind::Link, "link", "links").wanting(Wants::Link),
        row(Network, Kind::Flap, "flap", "links cut or healed every").wanting(Wants::By),
        row(Network, Kind::Reset, "reset", "all connections with other regions reset").at_once(),
        row(Network, Kind::NamesSilent, "names-silent", "names of nodes not resolved").needing(Needs::Shim),
        row(Network, Kind::NamesLie, "names-lie", "names of all nodes lead to the local node")
            .needing(Needs::Shim),
        row(Disk, Kind::PowerCut, "power-cut", "power lost, with all unflushed data")
            .silencing(Silences::Both)
            .needing(Needs::Disk),
        row(Disk, Kind::FreezeDisk, "freeze-disk", "disk accepts no write").needing(Needs::Disk),
        row(Disk, Kind::FillDisk, "fill-disk", "disk full").needing(Needs::Disk),
        row(Disk, Kind::FailDisk, "fail-disk", "flushes fail once for each file").needing(Needs::Disk),
        row(Disk, Kind::SlowDisk, "slow-disk", "flushes of PostgreSQL slower by")
            .wanting(Wants::By)
            .needing(Needs::Shim),
        row(Disk, Kind::WipeNode, "wipe-node", "node restarted without its files"),
        row(Disk, Kind::FlipBit, "flip-bit", "node restarted with a flipped bit in its files"),
        row(Disk, Kind::TearTail, "tear-tail", "node restarted without the last 4 KiB of its files"),
        row(
            Postgres,
            Kind::FreezePostgres,
            "freeze-postgres",
            "PostgreSQL accepts connections, but never answers",
        ),
        row(Postgres, Kind::CrashLoop, "crash-loop", "PostgreSQL killed whenever it starts"),
        row(Postgres, Kind::PauseReplay, "pause-replay", "replay paused"),
        row(Postgres, Kind::Report, "report", "replay held up by a report"),
        row(
            Postgres,
            Kind::FreezeStartup,
            "freeze-startup",
            "startup process stopped: replay and promotion never end",
        ),
        row(Postgres, Kind::FreezeReceiver, "freeze-receiver", "WAL receiver stopped"),
        row(Postgres, Kind::LoseWal, "lose-wal", "PostgreSQL restarted without its WAL").at_once(),
        row(
            Postgres,
            Kind::ExchangeDatabase,
            "exchange-database",
            "data replaced by those of another database",
        ),
        row(Coordinator, Kind::TransferLeader, "transfer-leader", "Raft leadership moved").at_once(),
        row(Coordinator, Kind::Switchover, "switchover", "switchover").at_once(),
        row(Coordinator, Kind::Electorate, "electorate", "electorate changed").at_once(),
        row(Resources, Kind::Starve, "starve", "% of one processor for all processes")
            .wanting(Wants::Count)
            .needing(Needs::Groups),
        row(Resources, Kind::LimitMemory, "limit-memory", "MiB more memory at most for all processes")
            .wanting(Wants::Count)
            .needing(Needs::Groups),
        row(Resources, Kind::NoDescriptors, "no-descriptors", "node and agent cannot open files"),
        row(Resources, Kind::BlockLogs, "block-logs", "logs of node and agent blocked"),
        row(Interface, Kind::Watchers, "watchers", "watchers reconnect at once, again and again")
            .wanting(Wants::Count),
        row(Interface, Kind::SilentWatchers, "silent-watchers", "watchers that never read")
            .wanting(Wants::Count),
        row(Interface, Kind::SlowSenders, "slow-senders", "callers that send one byte at a time")
            .wanting(Wants::Count),
        row(Interface, Kind::Garbage, "garbage", "bytes that belong to no protocol"),
        row(Interface, Kind::Malformed, "malformed", "messages with wrong fields"),
        row(Interface, Kind::Oversized, "oversized", "messages that are too large"),
        row(Interface, Kind::Replay, "replay", "votes of old epochs, sent again"),
    ]
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fault {
    pub kind: Kind,
    /// Used with [`Wants::By`].
    pub by: Duration,
    /// Used with [`Wants::Count`].
    pub count: u32,
    /// Used with [`Wants::Link`].
    pub link: Change,
}

impl Fault {
    /// A fault without an argument.
    pub fn plain(kind: Kind) -> Fault {
        Fault { kind, by: Duration::ZERO, count: 0, link: Change::default() }
    }

    pub fn row(&self) -> &'static Row {
        TABLE.iter().find(|row| row.kind == self.kind).expect("every kind has a row: a unit test looks")
    }

    pub fn words(&self) -> String {
        let Row { words, wants, .. } = self.row();
        match wants {
            Wants::Nothing => (*words).to_owned(),
            Wants::By => format!("{words} {}", humantime::format_duration(self.by)),
            Wants::Count => format!("{} {words}", self.count),
            Wants::Link => format!("{words}: {}", self.link),
        }
    }
}

pub fn named(name: &str) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_kind_has_one_row_and_one_name() {
        let kinds: BTreeSet<Kind> = TABLE.iter().map(|row| row.kind).collect();
        let names: BTreeSet<&str> = TABLE.iter().map(|row| row.name).collect();
        // `Replay` is the last kind of the enum, so the number of kinds is one more than its value.
        assert_eq!((kinds.len(), names.len()), (TABLE.len(), TABLE.len()));
        assert_eq!(TABLE.len(), Kind::Replay as usize + 1);
    }
}

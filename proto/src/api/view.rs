//! Frozen views of the records that nodes store. Applications build and match them by their fields, so a view never
//! gets another field. The record can: name its new field after `without`, and give applications a new type for it.

use regent_core::explanation::{self, Ballot, Candidate, Moments, Symptom};
use regent_core::ids::{Epoch, GroupName, InstanceName, Life, NodeId, Position, Revision, UnionName};
use regent_core::log::command::{Instance, Terms};
use regent_core::log::replication::{Configuration, Offer};
use regent_core::log::state::{self, Rejected};
use regent_core::log::tail::Tail;
use regent_core::majority::quorum::Electorate;
use regent_core::majority::vote::{Certificate, Reason, Vote};
use regent_core::message::{Role, Standing};
use regent_core::union::{self, Member, RegionNumber, TableNumber, TableTerms};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Declares the view of the record with the same name in a module of the core. Both have the same serialised form.
/// A function after `=>` converts a field that contains views.
macro_rules! view {
    (
        $(#[$attribute:meta])* $name:ident of $module:ident {
            $($(#[$doc:meta])* $field:ident: $kind:ty $(=> $convert:ident)?,)*
        } $(without $($later:ident),+)?
    ) => {
        $(#[$attribute])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct $name {
            $($(#[$doc])* pub $field: $kind,)*
        }

        impl From<$module::$name> for $name {
            fn from($module::$name { $($field,)* .. }: $module::$name) -> $name {
                $($(let $field = $convert($field);)?)*
                $name { $($field,)* }
            }
        }

        impl From<$name> for $module::$name {
            fn from($name { $($field,)* }: $name) -> $module::$name {
                $($(let $field = $convert($field);)?)*
                $module::$name { $($field,)* $($($later: Default::default(),)+)? }
            }
        }

        impl $name {
            /// A copy for the functions of the core. Fields that the view lacks have their defaults.
            #[doc(hidden)]
            pub fn to_record(&self) -> $module::$name {
                self.clone().into()
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                self.to_record().serialize(to)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<$name, D::Error> {
                $module::$name::deserialize(from).map($name::from)
            }
        }
    };
}

/// The released methods of a view, which its record answers.
macro_rules! methods {
    ($($method:ident($($argument:ident: $kind:ty),*) -> $answer:ty;)*) => {$(
        pub fn $method(&self, $($argument: $kind),*) -> $answer {
            self.to_record().$method($($argument),*)
        }
    )*};
}

fn optional<A: Into<B>, B>(value: Option<A>) -> Option<B> {
    value.map(Into::into)
}

fn each<A: Into<B>, B>(list: Vec<A>) -> Vec<B> {
    list.into_iter().map(Into::into).collect()
}

fn values<A: Into<B>, B>(map: BTreeMap<String, A>) -> BTreeMap<String, B> {
    map.into_iter().map(|(name, value)| (name, value.into())).collect()
}

view! {
    /// A group, as the log has it.
    #[derive(Hash)]
    Group of state {
        name: GroupName,
        /// Grows with every change of a field below.
        revision: Revision,
        /// Its witnesses promise nothing and cast no votes any more.
        deleted: bool,
        /// Epochs up to this one belong to deleted groups of this name; 0 if there was none.
        above: Epoch,
        /// The revision with which this group began, if a deleted group had the name before; else 0. Votes with a
        /// lower one were cast in a deleted group.
        first_revision: Revision,
        /// The last recorded epoch; 0 before the first primary.
        epoch: Epoch,
        primary: Option<InstanceName>,
        /// Since which epoch the primary has been so without interruption.
        since: Epoch,
        /// The heir comes first.
        succession: Vec<InstanceName>,
        /// The version of the offer that the succession was taken from in this epoch; 0 if there is none.
        offered: u64,
        /// The configuration of the last offer that was taken, in any epoch. The next heir gathers by it. `None`
        /// in `async`, and until the first offer after it.
        configuration: Option<Configuration>,
        /// The witnesses that govern the next epoch.
        electorate: Electorate,
        /// The electorate before its last change.
        former_electorate: Option<Electorate>,
        /// The electorate that the group shall have in the end.
        desired_electorate: Option<Electorate>,
        terms: Terms,
        /// The longest ttl before the last change of the terms; 0 if they never changed.
        former_ttl: Duration,
        /// The PostgreSQL parameters that all instances share. The names are in lower case.
        parameters: BTreeMap<String, String>,
        /// The revision of the last change of the parameters; 0 if they never changed.
        parameters_since: Revision,
        /// The revision of the last change to `async` or from it; 0 for never.
        mode_since: Revision,
        /// The revision at which the mode last began to allow less loss; 0 for never.
        tightened: Revision,
        /// The value of `tightened` under which the members of the last offer have confirmed.
        offered_under: Revision,
        /// The requested first primary.
        first: Option<InstanceName>,
        instances: BTreeMap<InstanceName, Instance>,
        /// The life of each instance that counts. Without one, each process with the name of the instance does.
        lives: BTreeMap<InstanceName, Life>,
        /// The names that shall not be instances any more. One that is still in `instances` is about to leave.
        removed: BTreeSet<InstanceName>,
        /// The instances whose PostgreSQL an operator has stopped. Their agents do not start it.
        stopped: BTreeSet<InstanceName>,
        paused: Option<Pause> => optional,
        /// The system identifier of the group's database, once known.
        system_id: Option<u64>,
        /// A promotion makes the timeline with the number of its epoch plus this. It is 0 if
        /// the group's first primary made the database. It becomes known together with `system_id`. Before that,
        /// it is the base of the deleted group with this name.
        timeline_base: u32,
        /// The last changes of epoch, oldest first.
        history: Vec<Change> => each,
    } without recovery, repairs, migration
}

view! {
    /// One change of a group's epoch, as the log recorded it.
    #[derive(Hash)]
    Change of state {
        /// The revision that it made.
        revision: Revision,
        epoch: Epoch,
        primary: InstanceName,
        /// Less than `epoch` if the primary stayed.
        since: Epoch,
        reason: Reason,
        /// The witnesses that voted for it.
        voters: Vec<NodeId>,
        /// Where each instance was, as far as known.
        positions: BTreeMap<InstanceName, Position>,
        /// Wall clock of the proposer, for display only.
        at_unix_ms: u64,
        /// The lost WAL of this change, as far as found.
        tails: Vec<Tail>,
    } without intervention
}

view! {
    /// While a group is paused, nothing is promoted, restarted or rewound. The primary keeps its lease.
    #[derive(Hash)]
    Pause of state {
        /// The revision at which it began.
        begun: Revision,
        /// After this time the Raft leader ends it, in whole milliseconds.
        lasts: Option<Duration>,
        /// When it began, by the wall clock of the node that was asked. For display only.
        at_unix_ms: u64,
    }
}

view! {
    /// A union, as the log has it.
    #[derive(Hash)]
    Union of union {
        name: UnionName,
        /// Tells it from the earlier unions of its groups, which have lower ones.
        id: u64,
        /// Grows with every change of a field below.
        revision: Revision,
        /// The database with the shared tables. It has this name in every region.
        database: String,
        members: BTreeMap<GroupName, Member>,
        /// By their names, with the schema and quoted as in SQL.
        tables: BTreeMap<String, SharedTable> => values,
        /// The highest number that a table has had.
        last_table: TableNumber,
        /// A deleted union stays in the log, so that an agent that was away still removes its links.
        is_deleted: bool,
    } without layout
}

view! {
    /// A table that all regions of a union write.
    #[derive(Hash)]
    SharedTable of union {
        number: TableNumber,
        terms: TableTerms,
    }
}

view! {
    /// One change of a group's epoch.
    Explanation of explanation {
        /// The decided epoch. Before the decision, the highest that has a vote.
        epoch: Epoch,
        /// The primary before the change.
        from: InstanceName,
        /// The decided primary; `None` before the decision.
        to: Option<InstanceName>,
        /// The reason of the release, or else of the first vote.
        reason: Reason,
        /// When this node first heard of the change. For display only.
        at_unix_ms: u64,
        symptom: Option<Symptom>,
        /// In the order in which this node heard them.
        ballots: Vec<Ballot>,
        /// The other instances at the beginning: the succession in its order, and then the rest.
        candidates: Vec<Candidate>,
        moments: Moments,
    }
}

impl Group {
    methods! {
        accepts(name: &InstanceName, place: &Instance) -> Result<(), Rejected>;
        admits(name: &InstanceName) -> Result<(), Rejected>;
        check_running() -> Result<(), Rejected>;
        counts(certificate: &Certificate) -> bool;
        counts_on(name: &InstanceName) -> bool;
        counts_vote(vote: &Vote) -> bool;
        has_taken(offer: &Offer) -> bool;
        highest_decided(told: &[Standing]) -> Option<Epoch>;
        holds_data(role: Role) -> bool;
        in_force() -> bool;
        is_itself(name: &InstanceName, life: Option<Life>) -> bool;
        knows_tail(tail: &Tail) -> bool;
        last_epoch() -> Epoch;
        lets_go_of(name: &InstanceName) -> bool;
        longest_ttl() -> Duration;
        shows_parameters() -> bool;
        timeline_of(epoch: Epoch) -> Option<u32>;
    }

    /// The registered instance, or a rejection that lists those there are.
    pub fn instance(&self, name: &InstanceName) -> Result<&Instance, Rejected> {
        self.to_record().instance(name).map(|_| &self.instances[name])
    }
}

impl Union {
    methods! { region(number: RegionNumber) -> String; }

    pub fn table(&self, number: TableNumber) -> Option<(&String, &SharedTable)> {
        self.tables.iter().find(|(_, table)| table.number == number)
    }

    /// The name under which it has a table. People leave out the schema `public`.
    pub fn full_name(&self, table: &str) -> Option<&String> {
        self.tables.get_key_value(self.to_record().full_name(table)?).map(|(name, _)| name)
    }
}

impl Explanation {
    methods! { was_witnessed_by(node: NodeId) -> bool; }
}

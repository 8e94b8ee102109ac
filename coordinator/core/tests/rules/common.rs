//! What the tests of the core share.

use regent_core::agent::{Effect, Event, Task};
use regent_core::ids::{GroupName, InstanceName, NodeId, RegionName};
use regent_core::log::command::Instance;
use regent_core::log::state::Group;
use regent_core::log::tags::Tags;
use regent_core::message::{Report, ToAgent, ToWitness};

pub fn instance(name: &str) -> InstanceName {
    InstanceName::new(name).expect("as it should be")
}

pub fn group() -> GroupName {
    GroupName::new("g").expect("as it should be")
}

pub fn region(name: &str) -> RegionName {
    RegionName::new(name).expect("as it should be")
}

/// Each instance is in a region with its own name.
pub fn place(name: &str) -> Instance {
    Instance { region: region(name), address: format!("{name}:5432"), tags: Tags::default() }
}

pub fn knows(known: &Group) -> Event {
    Event::Heard(NodeId(1), ToAgent::Known(Box::new(known.clone())))
}

pub fn starts(effects: &[Effect]) -> Option<Task> {
    effects.iter().find_map(|effect| match effect {
        Effect::Start(task) => Some(task.clone()),
        _ => None,
    })
}

pub fn reports(effects: &[Effect]) -> impl Iterator<Item = &Report> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Send(_, ToWitness::Report(report)) => Some(&**report),
        _ => None,
    })
}

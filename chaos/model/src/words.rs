//! How traces name things: instances in capitals, witnesses as `wa`. Also the names and numbers of the
//! processes.

use regent_core::ids::{GroupName, InstanceName, NodeId};
use regent_core::majority::quorum::Electorate;

/// The group of every configuration.
pub fn group() -> GroupName {
    GroupName::new("g").expect("a valid name")
}

/// The numbers 0, 1, 2 stand for the instances a, b, c.
pub fn instance(number: usize) -> InstanceName {
    InstanceName::new(letter(number).to_string()).expect("a letter is a valid name")
}

pub fn number_of(name: &InstanceName) -> usize {
    usize::from(name.as_str().as_bytes()[0] - b'a')
}

pub fn node(number: usize) -> NodeId {
    NodeId(number as u64 + 1)
}

pub fn place_of(id: NodeId) -> usize {
    usize::try_from(id.0 - 1).expect("few nodes")
}

/// An instance, as traces write it.
pub fn inst(name: &InstanceName) -> String {
    name.as_str().to_uppercase()
}

/// A witness, as traces write it.
pub fn witness(id: NodeId) -> String {
    format!("w{}", letter(place_of(id)))
}

pub fn witnesses<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(|id| witness(*id)).collect::<Vec<_>>().join(" ")
}

pub fn electorate(numbers: &[usize]) -> Electorate {
    numbers.iter().map(|number| node(*number)).collect()
}

fn letter(number: usize) -> char {
    char::from(b'a' + u8::try_from(number).expect("few processes"))
}

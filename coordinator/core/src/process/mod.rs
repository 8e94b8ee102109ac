//! Rules and structures of the programs that know nothing of groups.

pub mod address;
pub mod admission;
pub mod overload;
pub mod schedule;
pub mod shared_map;

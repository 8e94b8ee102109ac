//! The name server's decisions, without I/O or a clock.

pub mod cluster;
mod edns;
pub mod health;
pub mod latency;
pub mod limit;
pub mod message;
pub mod steering;
pub mod zone;

use std::net::IpAddr;

/// Monotonic, since any fixed moment.
pub type Time = std::time::Duration;

/// A /24 of IPv4 or a /48 of IPv6: the unit of measurements, answers and rate limits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network(u64);

impl Network {
    pub fn of(address: IpAddr) -> Network {
        match address.to_canonical() {
            IpAddr::V4(address) => Network(u64::from(address.to_bits() >> 8)),
            IpAddr::V6(address) => Network((1 << 48) | (address.to_bits() >> 80) as u64),
        }
    }

    pub fn prefix_length(address: IpAddr) -> u8 {
        if address.is_ipv4() { 24 } else { 48 }
    }
}

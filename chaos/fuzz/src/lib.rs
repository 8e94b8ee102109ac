//! Gives any bytes to everything that reads messages, files and texts. A target panics if a reader does, or if it
//! accepts what would do harm.
//!
//! `tests/seeded.rs` runs every target for a moment, with samples that it damages at random. `cargo fuzz` runs one
//! for as long as you like, and finds its way by the code that an input reaches (`libfuzzer/`).

mod lease_file;
mod plan;
mod wire;

/// Something that reads bytes.
#[derive(Clone, Copy)]
pub struct Target {
    /// Also the name of the directory with its samples in `corpus/`.
    pub name: &'static str,
    pub read: fn(&[u8]),
}

/// All targets. `libfuzzer/Cargo.toml` has the same names.
pub const TARGETS: [Target; 12] = [
    Target { name: "wire", read: wire::messages },
    Target { name: "certificates", read: regent_proto::transport::fuzz::certificates },
    Target { name: "store", read: regent_coordinator::fuzz::store },
    Target { name: "log", read: regent_coordinator::fuzz::log },
    Target { name: "snapshot", read: regent_coordinator::fuzz::snapshot },
    Target { name: "witness", read: regent_coordinator::fuzz::witness },
    Target { name: "node_configuration", read: regent_coordinator::fuzz::configuration },
    Target { name: "agent_configuration", read: regent_agent::fuzz::configuration },
    Target { name: "postgres", read: regent_agent::fuzz::postgres },
    Target { name: "lease_file", read: lease_file::open },
    Target { name: "plan", read: plan::files },
    Target { name: "proxy", read: regent_proxy_core::fuzz::session },
];

/// Runs the target of this name.
///
/// # Panics
/// There is no such target, or it has found a defect.
pub fn run(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    (target.unwrap_or_else(|| panic!("there is no target {name}")).read)(bytes);
}

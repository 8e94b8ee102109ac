//! The wire format of Regent. Wire types stay at the edges: only `convert` turns them into core types.

pub mod api;
pub mod convert;
pub mod http;
pub mod process;
pub mod rights;
pub mod scram;
pub mod transport;

pub use regent_runtime::lock;

/// The services Leadership, Witness and Admin, and their messages.
#[allow(clippy::all)] // generated; the .proto file has the comments
pub mod v1 {
    tonic::include_proto!("regent.v1");
}

#[allow(clippy::all)] // generated; the .proto file has the comments
pub mod raft {
    tonic::include_proto!("regent.raft.v1");
}

/// The descriptors of both packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

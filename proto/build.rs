//! Compiles the .proto files with protox, so that no protoc is needed.

use prost::Message;
use std::error::Error;
use std::path::PathBuf;

const FILES: [&str; 2] = ["proto/regent.proto", "proto/raft.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["proto"])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    // For gRPC reflection.
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    // An enum is as large as its largest variant, and messages without a report are many.
    tonic_prost_build::configure()
        .boxed(".regent.v1.Group.repairs")
        .boxed(".regent.v1.Group.migration")
        .boxed(".regent.v1.AgentMessage.message.report")
        .boxed(".regent.v1.AgentMessage.message.union")
        .boxed(".regent.v1.WitnessMessage.message.union")
        .boxed(".regent.v1.Union.layout")
        .compile_fds(descriptors)?;
    Ok(())
}

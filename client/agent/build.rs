//! Lists the files that `regent-agent build-gate` carries, by their paths in the repository.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let mut paths = vec!["deploy/build-gate".to_owned(), "client/gate/Makefile".to_owned()];
    for dir in ["client/gate", "client/gate/fence", "client/gate/session", "client/gate/union"] {
        for entry in fs::read_dir(Path::new("../..").join(dir))? {
            let path = format!("{dir}/{}", entry?.file_name().display());
            if [".c", ".h", ".sql", ".control"].iter().any(|end| path.ends_with(end)) {
                paths.push(path);
            }
        }
    }
    paths.sort();
    let entries: Vec<String> = paths.iter().map(|path| format!("source!({path:?})")).collect();
    fs::write(Path::new(&env::var("OUT_DIR")?).join("gate_sources.rs"), format!("[{}]", entries.join(",")))?;
    println!("cargo::rerun-if-changed=../gate");
    Ok(())
}

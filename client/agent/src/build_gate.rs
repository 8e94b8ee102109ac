//! `regent-agent build-gate`: compiles the gate from the source that this program carries, so a host needs no checkout.

use anyhow::{Context, Result, ensure};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

macro_rules! source {
    ($path:literal) => {
        ($path, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../", $path)))
    };
}

const SOURCES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/gate_sources.rs"));
const LIBRARY: &str = "regent_gate.so";

#[derive(clap::Args)]
pub struct Options {
    /// The directory of PostgreSQL's programs, such as /usr/lib/postgresql/15/bin.
    #[arg(value_name = "BIN_DIR")]
    bin_dir: PathBuf,
    /// Only write regent_gate.so into this directory, for postgres.gate_library. This needs no root.
    #[arg(long, value_name = "DIR")]
    into: Option<PathBuf>,
}

/// Both ways end with `install`, which never writes into a library that a server has loaded.
pub fn run(options: &Options) -> Result<()> {
    let pg_config = absolute(options.bin_dir.join("pg_config"))?;
    ensure!(
        pg_config.is_file(),
        "there is no {}: name the directory of PostgreSQL's programs, and install its server headers",
        pg_config.display()
    );
    let tree = unpack().context("cannot unpack the gate's source; set TMPDIR to a writable directory")?;
    let gate = tree.path().join("client/gate");
    let script = tree.path().join("deploy/build-gate");
    execute(Command::new("bash").arg(script).arg(&gate).env("PG_CONFIG", &pg_config))
        .context("cannot build the gate, so nothing was changed")?;
    if let Some(dir) = &options.into {
        let library = absolute(dir.join(LIBRARY))?;
        execute(Command::new("install").arg("-DT").arg(gate.join(LIBRARY)).arg(&library))
            .context("cannot write the gate; choose a writable directory")?;
        println!("built {}", library.display());
    } else {
        execute(Command::new("make").arg("install").current_dir(&gate).env("PG_CONFIG", &pg_config))
            .context("cannot install the gate; run this as root, or use --into")?;
        println!("installed the gate for {}", options.bin_dir.display());
    }
    Ok(())
}

fn unpack() -> Result<tempfile::TempDir> {
    let private = Permissions::from_mode(0o700);
    let tree = tempfile::Builder::new().prefix("regent-gate-").permissions(private).tempdir()?;
    for (name, text) in SOURCES {
        let path = tree.path().join(name);
        fs::create_dir_all(path.parent().unwrap_or(tree.path()))?;
        fs::write(path, text)?;
    }
    Ok(tree)
}

/// The program prints its own errors.
fn execute(command: &mut Command) -> Result<()> {
    let program = Path::new(command.get_program()).display().to_string();
    let status = command.stdout(Stdio::null()).status().with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "see the message above");
    Ok(())
}

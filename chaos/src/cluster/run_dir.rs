//! The directory of one run: the programs, and the files of each region. It is removed when the run is over,
//! however it ends.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail};

use super::cleanup::{self, Held};
use super::processes;
use super::topology::REGIONS;
use crate::wan;

/// An unprivileged account for the processes if the harness is root: PostgreSQL refuses to run as root.
#[derive(Clone, Debug)]
pub struct User {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Clone, Debug)]
pub struct Programs {
    /// Directory with `regentd`, `regent-agent`, `regent` and `regent-chaos`.
    pub bin_dir: PathBuf,
    /// The gate, as `deploy/build-gate` builds it.
    pub gate: PathBuf,
    /// Directory with `postgres`, `initdb`, `pg_waldump`.
    pub postgres_bin: PathBuf,
}

/// The gate's file beside the programs.
const GATE: &str = "regent_gate.so";

/// The directory, and a process that outlives the harness just long enough to clean up.
pub struct RunDir {
    path: PathBuf,
    leases: PathBuf,
    user: Option<User>,
    cleanup: Child,
    keep: bool,
    _held: Held,
}

/// The directory of this build's programs. Cargo puts test programs some levels below it.
pub fn build_dir() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe()?;
    let dir = own.ancestors().find(|dir| dir.join("regentd").exists()).or(own.parent());
    Ok(dir.context("a program lives in a directory")?.to_path_buf())
}

impl Programs {
    /// The programs beside the running one, and a PostgreSQL.
    pub fn find() -> anyhow::Result<Programs> {
        let programs = Programs::of_build(build_dir()?)?;
        for name in ["regentd", "regent-agent", "regent", "regent-chaos"] {
            programs.require(name)?;
        }
        if !programs.gate.exists() {
            bail!("{} is missing: run `./deploy/build-gate`", programs.gate.display());
        }
        Ok(programs)
    }

    /// The path of a program, which must have been built.
    pub fn require(&self, name: &str) -> anyhow::Result<PathBuf> {
        let program = self.bin_dir.join(name);
        if !program.exists() {
            let profile = match self.bin_dir.file_name().and_then(|name| name.to_str()) {
                Some("release") => " --release",
                Some("optimized") => " --profile optimized",
                _ => "",
            };
            bail!("{} is missing: run `cargo build --workspace --bins{profile}`", program.display());
        }
        Ok(program)
    }

    /// The programs in `bin_dir`, the gate that `deploy/build-gate` has built beside it, and a PostgreSQL.
    pub fn of_build(bin_dir: PathBuf) -> anyhow::Result<Programs> {
        let gate = bin_dir.join("../gate").join(GATE);
        Ok(Programs { bin_dir, gate, postgres_bin: postgres_bin()? })
    }

    /// Releases before 1.0.0 have none.
    pub fn has_proxy(&self) -> bool {
        self.bin_dir.join("regent-proxy").exists()
    }

    /// Copies the programs and the gate into `dir`. Existing files are replaced, not overwritten: running
    /// processes go on with the old ones.
    fn install(&self, dir: &Path, further: Option<&str>) -> anyhow::Result<()> {
        fs::create_dir_all(dir)?;
        let names = ["regentd", "regent-agent", "regent"].into_iter().chain(further);
        let programs = names.map(|name| (self.bin_dir.join(name), name));
        for (from, name) in programs.chain([(self.gate.clone(), GATE)]) {
            let new = dir.join(format!("{name}.new"));
            copy_program(&from, &new)?;
            fs::rename(new, dir.join(name))?;
        }
        Ok(())
    }
}

/// Copies a program in a process of its own. A child that another thread starts at this moment inherits what this
/// process has open, and no program can be run while it is open for writing.
fn copy_program(from: &Path, to: &Path) -> anyhow::Result<()> {
    processes::output(Command::new("cp").arg(from).arg(to), &format!("cannot copy {}", from.display()))
        .map(drop)
}

/// The directory of PostgreSQL's programs: `REGENT_PG_BIN`, else the newest installed version, else one on
/// `PATH`.
pub fn postgres_bin() -> anyhow::Result<PathBuf> {
    if let Some(chosen) = std::env::var_os("REGENT_PG_BIN").map(PathBuf::from) {
        if !chosen.join("postgres").exists() {
            bail!("REGENT_PG_BIN is {}: expected a directory with the program postgres", chosen.display());
        }
        return Ok(chosen);
    }
    let mut versions: Vec<(u32, PathBuf)> = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path().join("bin"))))
        .filter(|(_, bin)| bin.join("postgres").exists())
        .collect();
    versions.sort();
    let on_path = || {
        let path = std::env::var_os("PATH")?;
        std::env::split_paths(&path).find(|dir| dir.join("postgres").exists() && dir.join("initdb").exists())
    };
    let newest = versions.pop().map(|(_, bin)| bin);
    newest.or_else(on_path).context("no Postgres: looked for /usr/lib/postgresql/*/bin/postgres and on PATH")
}

impl RunDir {
    /// Makes the directory for `regions` regions, copies the programs into it, and starts the cleanup process.
    /// The unprivileged user may not be allowed to read the build directory, so the programs are copied.
    pub fn create(programs: &Programs, regions: usize) -> anyhow::Result<RunDir> {
        for left in cleanup::sweep() {
            eprintln!(
                "removed {}: a run left it behind, because it was killed with its cleanup process",
                left.display()
            );
        }
        let path = tempfile::Builder::new().prefix(cleanup::PREFIX).tempdir()?.keep().canonicalize()?;
        let held = cleanup::hold(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        let leases = cleanup::leases(&path);
        let mut command = Command::new(programs.bin_dir.join("regent-chaos"));
        command.args([Path::new("reap"), &path, &leases]).stdin(Stdio::piped()).stdout(Stdio::null());
        // Ctrl-C at the terminal must reach the harness, but not the cleanup process.
        command.process_group(0);
        if user()?.is_some() {
            // The cleanup process must outlive the harness's region, so it starts outside of it.
            wan::outside(&mut command)?;
        }
        let cleanup =
            command.spawn().context("cannot start regent-chaos reap, which cleans up after the run")?;
        let run = RunDir { path, leases, user: user()?, cleanup, keep: false, _held: held };
        programs.install(&run.path.join("bin"), None)?;
        for region in 0..regions {
            run.make(&run.region(region))?;
            run.make(&run.lease_dir(region))?;
            run.set_system_state(region, "running")?;
        }
        Ok(run)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a copied program.
    pub fn program(&self, name: &str) -> PathBuf {
        self.path.join("bin").join(name)
    }

    /// Copies a program that only some runs need, and returns its path.
    pub(super) fn add_program(&self, programs: &Programs, name: &str) -> anyhow::Result<PathBuf> {
        let copy = self.program(name);
        if !copy.exists() {
            copy_program(&programs.require(name)?, &copy)?;
        }
        Ok(copy)
    }

    pub fn gate(&self) -> PathBuf {
        self.program(GATE)
    }

    /// Gives a region programs and a gate of its own, or replaces them.
    pub fn install(&self, region: usize, programs: &Programs) -> anyhow::Result<()> {
        let proxy = programs.has_proxy().then_some("regent-proxy");
        programs.install(&self.region(region).join("bin"), proxy)
    }

    /// The path of a program for a region: its own one, if it has one.
    pub(crate) fn program_of(&self, region: usize, name: &str) -> PathBuf {
        let own = self.region(region).join("bin").join(name);
        if own.exists() { own } else { self.program(name) }
    }

    pub(super) fn gate_of(&self, region: usize) -> PathBuf {
        self.program_of(region, GATE)
    }

    /// Sets what `systemctl is-system-running` says to the processes of a region. The real one would tell
    /// them about this machine.
    pub fn set_system_state(&self, region: usize, state: &str) -> anyhow::Result<()> {
        let dir = self.systemd(region);
        fs::create_dir_all(&dir)?;
        let (new, systemctl) = (dir.join("systemctl.new"), dir.join("systemctl"));
        fs::write(&new, format!("#!/bin/sh\necho {state}\n"))?;
        fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
        copy_program(&new, &systemctl)
    }

    /// The directory of a region's own `systemctl`.
    pub(super) fn systemd(&self, region: usize) -> PathBuf {
        self.region(region).join("systemd")
    }

    /// The directory in which all processes of a region work and leave their files.
    pub fn region(&self, region: usize) -> PathBuf {
        self.path.join(REGIONS[region])
    }

    /// The directory of a region's lease files, on tmpfs.
    pub fn lease_dir(&self, region: usize) -> PathBuf {
        self.leases.join(REGIONS[region])
    }

    /// The directory of the run's certificates and keys, on tmpfs.
    pub(crate) fn secrets(&self) -> PathBuf {
        self.leases.join("pki")
    }

    /// The account for the processes, if it is not the present one.
    pub fn user(&self) -> Option<&User> {
        self.user.as_ref()
    }

    /// Keeps the files (logs, data) when the run is over.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    pub(super) fn keeps(&self) -> bool {
        self.keep
    }

    /// Creates a directory that belongs to the account of the processes.
    pub fn make(&self, dir: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(give(dir, self.user())?)
    }
}

impl Drop for RunDir {
    fn drop(&mut self) {
        if self.keep {
            let _ = fs::write(self.path.join(cleanup::KEEP), "");
        }
        // The cleanup begins when its input ends. `ALIVE` before that means that the harness lives on.
        if let Some(mut input) = self.cleanup.stdin.take() {
            let _ = input.write_all(cleanup::ALIVE);
        }
        let _ = self.cleanup.wait();
    }
}

/// Makes `owner` the owner of a file. Without one, the file stays with the present user.
pub fn give(path: &Path, owner: Option<&User>) -> std::io::Result<()> {
    owner.map_or(Ok(()), |user| chown(path, Some(user.uid), Some(user.gid)))
}

/// The account for the processes. `None` means the present one, unless this is root.
pub fn user() -> anyhow::Result<Option<User>> {
    if !nix::unistd::geteuid().is_root() {
        return Ok(None);
    }
    for name in ["postgres", "nobody"] {
        if let Some(found) = nix::unistd::User::from_name(name)? {
            let name = name.to_string();
            return Ok(Some(User { name, uid: found.uid.as_raw(), gid: found.gid.as_raw() }));
        }
    }
    bail!("Postgres does not run as root, and there is neither a user postgres nor nobody")
}

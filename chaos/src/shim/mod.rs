//! Breaks what Regent relies on, in one region. It stops clocks while processes run on, or sets the wall
//! clock wrong. It slows a disk, and leads names of hosts nowhere or to another host. It kills a process
//! after a flush, before any other process hears of the data.
//!
//! A library in the processes of each region does this (`shim.c`, compiled into the run's directory). One
//! file for each region controls it. Only clusters that are started under the shim have it, so it does not
//! affect other measurements.
//!
//! The shim changes what a process is *told* by `clock_gettime` and similar functions, for all clocks.
//! PostgreSQL, the gate, the agent and the node call these functions in the C library. A wait in the kernel
//! ends in time, but the process then sees that no time has passed. So timers of tokio do not fire. An agent
//! is silent, and its lease never ends by its own clock.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::time::{ClockId, clock_gettime};

use crate::clock::now_ns;

const SOURCE: &str = include_str!("shim.c");
/// Positions in the file, in this order: when the clocks stop, the extra time of a flush, the shift of the wall
/// clock, the target of all names, and the program to kill.
const STANDS_AT: u64 = 0;
const FLUSH_TAKES: u64 = 24;
const AHEAD_BY: u64 = 32;
const NAMES_LEAD_TO: u64 = 40;
const KILLED_AT_FLUSH: u64 = 48;
/// The length of a program's name.
const NAME: usize = 16;
const LENGTH: usize = 48 + NAME;
/// The clocks in the order of the file.
const CLOCKS: [ClockId; 3] = [ClockId::CLOCK_REALTIME, ClockId::CLOCK_MONOTONIC, ClockId::CLOCK_BOOTTIME];
/// The clocks stop this long after the order. Otherwise they could go back, which is another fault that no
/// kernel has.
const AHEAD: Duration = Duration::from_millis(100);

pub struct Library(PathBuf);

impl Library {
    pub fn compile(dir: &Path) -> anyhow::Result<Library> {
        compile(SOURCE, dir, "shim").map(Library)
    }
}

/// Compiles a library that processes load before all others. It is `NAME.so` in `dir`, beside its source.
pub fn compile(source: &str, dir: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let (file, library) = (dir.join(format!("{name}.c")), dir.join(format!("{name}.so")));
    fs::write(&file, source)?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o"]).arg(&library).arg(&file);
    let output = compiler.output().context("cannot run cc, the C compiler")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cc {}: {said}", file.display());
    Ok(library)
}

/// Where names of hosts lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    Right,
    /// Nowhere: the name server is silent.
    Silent,
    /// All to this address.
    To(Ipv4Addr),
}

/// The name of a host. The shim resolves it.
pub fn host(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("{a}-{b}-{c}-{d}.host.test")
}

/// Controls what the processes of one region are told.
pub struct Shim {
    library: PathBuf,
    path: PathBuf,
    file: File,
}

impl Shim {
    /// At first, the shim changes nothing.
    pub fn new(library: &Library, path: PathBuf) -> anyhow::Result<Shim> {
        let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        file.write_all_at(&[0; LENGTH], 0)?;
        Ok(Shim { library: library.0.clone(), path, file })
    }

    /// Makes a process load the library. Its children inherit this.
    pub fn environment(&self) -> [(&'static str, &Path); 2] {
        [("LD_PRELOAD", &self.library), ("CHAOS_SHIM", &self.path)]
    }

    /// Stops all clocks in a moment. Returns the time at which they stand still, in nanoseconds since boot.
    pub fn stop_clocks(&self) -> anyhow::Result<u64> {
        let mut stand_at = [0; CLOCKS.len()];
        for (place, clock) in stand_at.iter_mut().zip(CLOCKS) {
            *place = u64::try_from((Duration::from(clock_gettime(clock)?) + AHEAD).as_nanos())?;
        }
        self.tell(STANDS_AT, &stand_at)?;
        let [_, _, boot] = stand_at;
        ensure!(now_ns() < boot, "this machine is too busy: the clocks were told too late, and went back");
        Ok(boot)
    }

    /// Lets all clocks show the right time again.
    pub fn start_clocks(&self) -> anyhow::Result<()> {
        self.tell(STANDS_AT, &[0; CLOCKS.len()])
    }

    /// From now on, each flush of PostgreSQL's WAL takes longer by `by`.
    pub fn slow_flushes(&self, by: Duration) -> anyhow::Result<()> {
        self.tell(FLUSH_TAKES, &[u64::try_from(by.as_nanos())?])
    }

    /// From now on, the wall clock is ahead of the true time, or behind it if negative. Other clocks are
    /// unchanged.
    pub fn shift_wall_clock(&self, ahead_ms: i64) -> anyhow::Result<()> {
        let ahead_ns =
            ahead_ms.checked_mul(1_000_000).context("a wall clock within some centuries is wanted")?;
        self.tell(AHEAD_BY, &[ahead_ns.cast_unsigned()])
    }

    /// Changes where every name from [`host`] leads.
    pub fn mislead(&self, names: Names) -> anyhow::Result<()> {
        let to = match names {
            Names::Right => 0,
            Names::Silent => -1,
            Names::To(address) => i64::from(address.to_bits()),
        };
        self.tell(NAMES_LEAD_TO, &[to.cast_unsigned()])
    }

    /// Kills each process of this program when its next flush of a file's data or of a directory is done. Its
    /// data is on the disk, and no other process has heard of it. `None` ends this.
    pub fn kill_at_flush(&self, program: Option<&str>) -> anyhow::Result<()> {
        let mut name = [0; NAME];
        if let Some(program) = program {
            let place = name.get_mut(..program.len()).context("a shorter name of a program is wanted")?;
            place.copy_from_slice(program.as_bytes());
        }
        self.write(KILLED_AT_FLUSH, &name)
    }

    /// Writes each number in one piece: a mapping of the file shows all of it or nothing.
    fn tell(&self, place: u64, numbers: &[u64]) -> anyhow::Result<()> {
        self.write(place, &numbers.iter().flat_map(|number| number.to_ne_bytes()).collect::<Vec<u8>>())
    }

    fn write(&self, place: u64, bytes: &[u8]) -> anyhow::Result<()> {
        let told = self.file.write_all_at(bytes, place);
        told.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, ChildStdin, Stdio};

    use super::*;

    /// A program that uses the C library. When asked, it returns the time in seconds since 1970.
    struct Clock {
        child: Child,
        ask: ChildStdin,
        answers: std::io::Lines<BufReader<std::process::ChildStdout>>,
    }

    impl Clock {
        fn under(shim: &Shim) -> Clock {
            let mut bash = Command::new("bash");
            bash.args(["-c", "while read -r _; do echo $EPOCHREALTIME; done"]).envs(shim.environment());
            let mut child = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let (ask, answers) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
            Clock { child, ask, answers: BufReader::new(answers).lines() }
        }

        fn ask(&mut self) -> f64 {
            self.ask.write_all(b"?\n").unwrap();
            self.answers.next().unwrap().unwrap().parse().unwrap()
        }
    }

    impl Drop for Clock {
        fn drop(&mut self) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }

    #[test]
    fn a_clock_stands_still_and_then_shows_the_right_time() {
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::new(&Library::compile(dir.path()).unwrap(), dir.path().join("shim")).unwrap();
        let mut clock = Clock::under(&shim);
        let before = clock.ask();
        assert!(clock.ask() > before, "it goes");
        // On a busy machine an order can come too late, and is then given again.
        let stands_ns = (0..20).find_map(|_| shim.stop_clocks().ok()).expect("clocks that stop in time");
        while now_ns() <= stands_ns {
            std::thread::yield_now();
        }
        let stopped = clock.ask();
        // All answers show the same moment, whatever happens meanwhile.
        assert!((0..100).all(|_| clock.ask() == stopped), "it goes on after {stopped}");
        shim.start_clocks().unwrap();
        assert!(clock.ask() > stopped);
    }

    #[test]
    fn one_program_is_killed_when_its_flush_is_done_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::new(&Library::compile(dir.path()).unwrap(), dir.path().join("shim")).unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "kept").unwrap();
        let signal = |flush: &[&str], what: &Path| {
            let mut sync = Command::new("sync");
            sync.args(flush).arg(what).envs(shim.environment()).status().unwrap().signal()
        };
        for (killed, by) in [(Some("sync"), Some(9)), (Some("sync-2"), None), (None, None)] {
            shim.kill_at_flush(killed).unwrap();
            assert_eq!(signal(&["--data"], &file), by, "{killed:?} is to be killed");
            assert_eq!(signal(&[], dir.path()), by, "{killed:?} is to be killed");
            assert_eq!(signal(&[], &file), None, "it may still have to take another's place");
        }
    }

    #[test]
    fn a_name_leads_where_it_should_or_elsewhere() {
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::new(&Library::compile(dir.path()).unwrap(), dir.path().join("shim")).unwrap();
        let resolved = || {
            let mut getent = Command::new("getent");
            getent.args(["ahostsv4", &host(Ipv4Addr::new(10, 77, 1, 1))]).envs(shim.environment());
            let said = String::from_utf8(getent.output().unwrap().stdout).unwrap();
            said.split_whitespace().next().unwrap_or_default().to_owned()
        };
        assert_eq!(resolved(), "10.77.1.1");
        shim.mislead(Names::To(Ipv4Addr::new(127, 0, 0, 9))).unwrap();
        assert_eq!(resolved(), "127.0.0.9");
        shim.mislead(Names::Right).unwrap();
        assert_eq!(resolved(), "10.77.1.1");
    }

    #[test]
    fn a_wall_clock_is_ahead_or_behind_and_then_right_again() {
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::new(&Library::compile(dir.path()).unwrap(), dir.path().join("shim")).unwrap();
        let mut clock = Clock::under(&shim);
        let true_s = || Duration::from(clock_gettime(ClockId::CLOCK_REALTIME).unwrap()).as_secs_f64();
        for hours in [1, -1, 0] {
            shim.shift_wall_clock(hours * 3_600_000).unwrap();
            let ahead = clock.ask() - true_s();
            // The clock under the shim is asked before the true one, and its answer is rounded.
            let off = ahead - hours as f64 * 3600.0;
            assert!(off < 0.001 && off > -600.0, "{ahead} s ahead, expected {hours} h");
        }
    }
}

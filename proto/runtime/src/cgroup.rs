//! Notices when a CPU limit (`CPUQuota=` of systemd, `limits.cpu` of Kubernetes) pauses this process.
//!
//! The kernel counts throttling in the control group that has the limit, which may be an ancestor such as a pod or a
//! slice. Both versions of cgroups have the counters in `cpu.stat`. What cannot be read counts as unlimited.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Compares the counters of successive samples. Its methods read files of the kernel, and may block.
#[derive(Debug)]
pub struct Throttling {
    mounts: Vec<Mount>,
    last: BTreeMap<PathBuf, Periods>,
}

#[derive(Debug)]
struct Mount {
    /// As in `/proc/self/cgroup`: `cpu` in version 1, empty in version 2.
    controller: &'static str,
    /// The control group that appears at `point`. A container may see only its own.
    root: PathBuf,
    point: PathBuf,
}

/// Enforcement periods, of 100 ms by default.
#[derive(Clone, Copy, Debug)]
struct Periods {
    all: u64,
    throttled: u64,
}

/// Whether this process runs under a CPU limit.
pub fn is_limited() -> bool {
    let mut throttling = Throttling::of_this_process();
    throttling.sample();
    !throttling.last.is_empty()
}

impl Throttling {
    pub fn of_this_process() -> Throttling {
        Throttling::with_mounts(&read("/proc/self/mountinfo"))
    }

    /// Whether a limit was hit repeatedly, and in at least a quarter of the periods, since the last call. A single burst
    /// is normal under any limit.
    pub fn sample(&mut self) -> bool {
        self.sample_in(&read("/proc/self/cgroup"))
    }

    fn with_mounts(mountinfo: &str) -> Throttling {
        Throttling { mounts: mountinfo.lines().filter_map(Mount::parse).collect(), last: BTreeMap::new() }
    }

    fn sample_in(&mut self, membership: &str) -> bool {
        let previous = std::mem::take(&mut self.last);
        for mount in &self.mounts {
            let Some(group) = mount.own_group(membership) else { continue };
            for directory in group.ancestors().map(|group| mount.point.join(group)) {
                self.last.extend(Periods::of_limited(&directory).map(|periods| (directory, periods)));
            }
        }
        self.last.iter().any(|(directory, now)| {
            let before = previous.get(directory).unwrap_or(now);
            let throttled = now.throttled.saturating_sub(before.throttled);
            throttled >= 2 && throttled >= now.all.saturating_sub(before.all).div_ceil(4)
        })
    }
}

impl Mount {
    /// See proc_pid_mountinfo(5).
    fn parse(line: &str) -> Option<Mount> {
        let (place, file_system) = line.split_once(" - ")?;
        let controller = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => "",
            ["cgroup", _, options] if options.split(',').any(|option| option == "cpu") => "cpu",
            _ => return None,
        };
        // The names of systemd's units often have a backslash.
        let mut paths =
            place.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
        Some(Mount { controller, root: paths.next()?.into(), point: paths.next()?.into() })
    }

    /// Relative to the mount point.
    fn own_group<'a>(&self, membership: &'a str) -> Option<&'a Path> {
        let mut entries = membership.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, group) = entries.find(|(names, _)| names.split(',').any(|name| name == self.controller))?;
        Path::new(group).strip_prefix(&self.root).ok()
    }
}

impl Periods {
    /// `None` without a limit. To read `cpu.stat` near the root, the kernel would add up all groups of the machine.
    fn of_limited(directory: &Path) -> Option<Periods> {
        let quota = read(directory.join("cpu.max")) + &read(directory.join("cpu.cfs_quota_us"));
        if !quota.starts_with(|first: char| first.is_ascii_digit()) {
            return None;
        }
        let stat = read(directory.join("cpu.stat"));
        Some(Periods { all: counter(&stat, "nr_periods ")?, throttled: counter(&stat, "nr_throttled ")? })
    }
}

fn counter(stat: &str, prefix: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

fn read(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_throttling_of_the_group_or_an_ancestor_is_noticed() {
        let v1 = ("cgroup cgroup rw,cpu,cpuacct", "cpu.cfs_quota_us", "50000\n");
        let v2 = ("cgroup2 cgroup2 rw", "cpu.max", "50000 100000\n");
        for ((file_system, file, quota), root, membership, limited) in [
            (v1, "/", "3:cpuset:/\n2:cpu,cpuacct:/pod/db\n0::/\n", "pod/db"),
            (v1, "/a\\134x2db", "2:cpu,cpuacct:/a\\x2db\n", ""),
            (v2, "/", "1:name=systemd:/\n0::/pod/db\n", "pod"),
            (v2, "/", "0::/\n", ""),
        ] {
            let point = tempfile::tempdir().unwrap();
            let limited = point.path().join(limited);
            fs::create_dir_all(&limited).unwrap();
            fs::write(limited.join(file), quota).unwrap();
            let mountinfo =
                format!("37 36 0:33 {root} {} rw shared:9 - {file_system}\n", point.path().display());
            let mut throttling = Throttling::with_mounts(&mountinfo);
            for (all, throttled, expected) in
                [(90, 80, false), (92, 81, false), (97, 85, true), (197, 88, false)]
            {
                fs::write(limited.join("cpu.stat"), format!("nr_periods {all}\nnr_throttled {throttled}\n"))
                    .unwrap();
                assert_eq!(throttling.sample_in(membership), expected, "{membership:?} at {all}");
            }
        }
    }
}

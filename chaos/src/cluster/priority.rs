//! Starts daemons with the CPU priority of their systemd units. `CAP_SYS_NICE` stands in for `LimitNICE=`, which root
//! cannot grant in most containers.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use super::run_dir::User;

/// The programs whose units have `Nice=-10`.
const DAEMONS: [&str; 3] = ["regentd", "regent-agent", "regent-proxy"];
const ARGUMENTS: [&str; 6] =
    ["-n", "-10", "setpriv", "--clear-groups", "--inh-caps=+sys_nice", "--ambient-caps=+sys_nice"];

static IS_RAISED: AtomicBool = AtomicBool::new(false);

/// Applies to all clusters that this process starts afterwards, if it is permitted. Prints whether it is.
pub fn follow_units() {
    let probe = Command::new("nice").args(ARGUMENTS).arg("nice").output();
    let is_permitted = probe.is_ok_and(|output| output.stdout == b"-10\n");
    IS_RAISED.store(is_permitted, Ordering::Relaxed);
    if is_permitted {
        println!("CPU priority: nice -10 for nodes, agents and proxies, as in their systemd units");
    } else {
        println!("CPU priority: none; that of the systemd units needs root with CAP_SYS_NICE, and setpriv");
    }
}

pub(super) fn is_raised(program: &Path) -> bool {
    IS_RAISED.load(Ordering::Relaxed) && DAEMONS.iter().any(|name| program.ends_with(name))
}

/// Completes a command that runs `nice` as root. The program keeps its process id.
pub(super) fn launch(mut nice: Command, program: &Path, user: &User) -> Command {
    nice.args(ARGUMENTS)
        .arg(format!("--reuid={}", user.uid))
        .arg(format!("--regid={}", user.gid))
        .arg(program);
    nice
}

//! The systemd unit of a server that is to be adopted.

use std::fs;
use std::time::{Duration, Instant};

use super::tool::Tool;

/// Time limit for a unit to end after its server.
const PATIENCE: Duration = Duration::from_secs(30);
const NOTICED: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);

/// The systemd unit of a process, if it is one of PostgreSQL's.
pub(crate) fn of(pid: i32) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    let name = text.lines().find_map(|line| line.rsplit('/').find(|part| part.ends_with(".service")))?;
    Some(name.to_owned()).filter(|name| name.contains("postgres"))
}

/// Waits until the unit of a stopped server has ended. Returns false if it does not end.
///
/// systemd runs a unit's stop command even if its server has ended already. Debian's command finds the server
/// by the data directory. So it would stop the next server that is started there.
pub async fn has_ended(unit: &str) -> bool {
    ended("systemctl", unit, NOTICED).await
}

async fn ended(systemctl: &str, unit: &str, noticed: Duration) -> bool {
    let begun = Instant::now();
    loop {
        let ask = Tool::of_the_operator(systemctl, None)
            .args(["show", "--property=ActiveState", "--value"])
            .arg(unit)
            .timeout(PATIENCE);
        // If systemctl does not work, there is no systemd that could stop a server.
        let Ok(said) = ask.run().await else { return true };
        let patience = match said.stdout.trim() {
            "" | "inactive" | "failed" => return true,
            "deactivating" => PATIENCE,
            // The unit has not noticed the end yet, or has other processes, or starts the server again.
            _ => noticed,
        };
        if begun.elapsed() > patience {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::support::script;

    #[tokio::test]
    async fn a_unit_is_waited_for_while_it_ends() {
        let dir = tempfile::tempdir().unwrap();
        // A busy machine takes a while for each answer. So only a unit that does not end has little time.
        for (says, noticed, expected) in [
            (&["active", "deactivating", "inactive"][..], PATIENCE, true),
            (&["active", "activating"], POLL * 2, false),
            (&["failed"], PATIENCE, true),
        ] {
            // Each answer is used once, and the last one repeatedly.
            let (left, systemctl) = (dir.path().join("left"), dir.path().join("systemctl"));
            fs::write(&left, says.join("\n") + "\n").unwrap();
            let left = left.display();
            let lines = format!("head -n1 {left}\n[ $(wc -l < {left}) -gt 1 ] && sed -i 1d {left}; true");
            script(&systemctl, &lines);
            let asked = ended(systemctl.to_str().unwrap(), "postgresql@15-main.service", noticed);
            assert_eq!(asked.await, expected, "{says:?}");
        }
        assert!(ended("/no/systemctl", "postgresql@15-main.service", POLL).await);
    }
}

//! Why this agent is told to end: it alone restarts, or PostgreSQL ends as well. The core decides what has to
//! happen before.

use crate::postgres::{Mode, Server};
use crate::with_causes;
use regent_core::agent::{Event, Leaving};
use regent_runtime::signal::Signals;
use regent_runtime::task;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// How long systemd may take to say what it does.
const PATIENCE: Duration = Duration::from_secs(2);
/// For the shutdown checkpoint. With a switchover before it, this fits into a grace period of two minutes.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
/// Programs that are the first process of a container, and end with the one that they have started.
const CONTAINER_INITS: [&str; 5] = ["catatonit", "docker-init", "dumb-init", "podman-init", "tini"];

/// Waits for a signal to end, and tells the agent why it was sent.
///
/// The task ends when the agent must end at once: at the second signal, or if the reason is not known.
pub(super) fn watch(mut stop: Signals, events: mpsc::Sender<Event>) -> JoinHandle<()> {
    task::essential("stop signal", async move {
        stop.recv().await;
        let why = tokio::select! {
            () = stop.recv() => None,
            why = reason("systemctl", is_systemd_service()) => why,
        };
        if let Some(why) = why {
            let _ = events.send(Event::Leaving(why)).await; // this fails only when the agent has ended
            stop.recv().await;
        }
    })
}

/// Stops PostgreSQL cleanly. A primary has handed over by now, if it could.
pub(super) async fn stop_postgres(server: &Server) {
    let mut stop = Signals::stop();
    tokio::select! {
        () = stop.recv() => {}
        stopped = server.stop(Mode::Fast, STOP_TIMEOUT) => match stopped {
            Ok(_) => tracing::info!("PostgreSQL is stopped, because its machine or container ends"),
            Err(error) => tracing::error!("cannot stop PostgreSQL: {}", with_causes(&error)),
        },
    }
}

/// Unlike [`reason`], this never guesses.
pub(super) async fn is_machine_stopping() -> bool {
    is_systemd_service() && ask_systemd("systemctl").await == Some(Leaving::Shutdown)
}

/// Needs no D-Bus: see sd_booted(3) and systemd.exec(5).
fn is_systemd_service() -> bool {
    Path::new("/run/systemd/system").is_dir() && std::env::var_os("INVOCATION_ID").is_some()
}

/// `None` without systemd: then it is not known what becomes of PostgreSQL.
async fn reason(systemctl: &str, is_service: bool) -> Option<Leaving> {
    if is_main_process() {
        return Some(Leaving::Shutdown);
    }
    let answer = ask_systemd(systemctl).await;
    if answer.is_some() || !is_service {
        return answer;
    }
    // Only root can ask without D-Bus, which a shutdown stops early. A wrong guess costs a switchover, which loses
    // nothing. Any other choice would turn a shutdown into a failover.
    tracing::warn!(
        "systemd does not say whether the machine is shutting down, so the agent assumes that it is, and a primary \
         switches over: install D-Bus, and add After=dbus.service to the agent's unit"
    );
    Some(Leaving::Shutdown)
}

async fn ask_systemd(systemctl: &str) -> Option<Leaving> {
    let mut ask = Command::new(systemctl);
    ask.arg("is-system-running").stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let said = tokio::time::timeout(PATIENCE, ask.output()).await.ok()?.ok()?;
    match said.stdout.trim_ascii() {
        b"stopping" => Some(Leaving::Shutdown),
        b"" | b"offline" | b"unknown" => None,
        _ => Some(Leaving::Restart),
    }
}

/// Whether this agent is the main process of a container.
pub(super) fn is_main_process() -> bool {
    let init = std::fs::read_to_string("/proc/1/comm").unwrap_or_default();
    crate::container::has_own_init() || ends_container(std::process::id(), parent_id(), init.trim())
}

/// Whether a container ends with the process `own`, and PostgreSQL as well. `init` is the name of process 1.
fn ends_container(own: u32, parent: u32, init: &str) -> bool {
    own == 1 || (parent == 1 && CONTAINER_INITS.contains(&init))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::support::script;

    #[test]
    fn a_container_ends_with_its_first_process_and_with_the_one_that_an_init_has_started() {
        for (own, parent, init, expected) in [
            (1, 0, "regent-agent", true),
            (7, 1, "tini", true),
            (8, 7, "tini", false),
            (700, 1, "systemd", false),
        ] {
            assert_eq!(ends_container(own, parent, init), expected, "{own} {parent} {init}");
        }
    }

    #[tokio::test]
    async fn systemd_tells_a_restart_from_the_end_of_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let systemctl = dir.path().join("systemctl");
        for (says, code, expected) in [
            ("running", 0, Some(Leaving::Restart)),
            ("degraded", 1, Some(Leaving::Restart)),
            ("stopping", 1, Some(Leaving::Shutdown)),
            ("offline", 1, None),
            ("unknown", 1, None),
            ("", 1, None),
        ] {
            script(&systemctl, &format!("[ \"$1\" = is-system-running ] && echo {says}\nexit {code}"));
            let systemctl = systemctl.to_str().unwrap();
            assert_eq!(reason(systemctl, false).await, expected, "{says:?}");
            assert_eq!(
                reason(systemctl, true).await,
                expected.or(Some(Leaving::Shutdown)),
                "{says:?} to a service"
            );
        }
        assert_eq!(reason("/no/systemctl", false).await, None);
    }
}

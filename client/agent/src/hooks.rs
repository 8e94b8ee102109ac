//! The operator's own programs, which run when something happens to the instance: `[hooks]` in the
//! configuration. Each is a line for `sh`. Its environment tells it what happened, and its output goes to the
//! agent's log. It has a time limit, at which its whole process group is killed.
//!
//! No hook can delay the agent's loop, which writes the lease for the gate. `before_promote` is a part of the
//! task that promotes. The others run one after the other in a task of their own.

use crate::Config;
use crate::tasks::program::Running;
use regent_core::agent::{Event, Note, Task};
use regent_core::ids::Epoch;
use regent_core::message::Role;
use regent_runtime::task;
use serde::Deserialize;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Command;
use tokio::sync::mpsc;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HooksConfig {
    /// Runs before a promotion. Unless it exits with 0 in time, the next standby of the succession takes over
    /// instead.
    pub before_promote: Option<String>,
    /// The time limit of `before_promote`, in milliseconds. Writes wait for it.
    pub before_promote_ms: u64,
    /// Runs when PostgreSQL has become a primary or a standby.
    pub after_role_change: Option<String>,
    /// Runs when this instance has stepped down, or has lost its lease.
    pub on_fence: Option<String>,
    /// The time limit of each of the other hooks, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for HooksConfig {
    fn default() -> Self {
        HooksConfig {
            before_promote: None,
            before_promote_ms: 500,
            after_role_change: None,
            on_fence: None,
            timeout_ms: 30_000,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum HookError {
    #[error("the hook {name} could not be run: {source}")]
    Run { name: &'static str, source: io::Error },
    #[error("the hook {name} refused ({status}); its output is in the agent's log")]
    Failed {
        name: &'static str,
        /// Anything but exit code 0.
        status: String,
    },
    #[error("the hook {name} did not end within {ms} ms and was killed")]
    Late { name: &'static str, ms: u128 },
}

/// What a hook is told in addition to the instance's own data.
#[derive(Clone, Debug)]
pub(super) struct Occasion {
    /// The instance's role, or the role that it is about to have.
    pub role: Role,
    pub epoch: Epoch,
}

#[derive(Clone, Debug)]
pub(super) struct Hooks {
    config: HooksConfig,
    environment: Vec<(&'static str, String)>,
}

impl Hooks {
    pub fn new(config: &Config) -> Hooks {
        Hooks { config: config.hooks.clone(), environment: environment(config) }
    }

    /// Asks the operator's hook whether this instance may be promoted.
    pub async fn before_promote(&self, occasion: &Occasion) -> Result<(), HookError> {
        let limit = Duration::from_millis(self.config.before_promote_ms);
        match &self.config.before_promote {
            Some(line) => self.run("before_promote", line, limit, occasion).await,
            None => Ok(()),
        }
    }

    async fn run_notification(&self, name: &'static str, occasion: &Occasion) {
        let line = match name {
            "on_fence" => &self.config.on_fence,
            _ => &self.config.after_role_change,
        };
        let Some(line) = line else { return };
        let limit = Duration::from_millis(self.config.timeout_ms);
        if let Err(error) = self.run(name, line, limit, occasion).await {
            tracing::error!("{error}");
        }
    }

    async fn run(
        &self,
        name: &'static str,
        line: &str,
        limit: Duration,
        occasion: &Occasion,
    ) -> Result<(), HookError> {
        tracing::info!(role = %occasion.role, epoch = %occasion.epoch, "the hook {name} begins");
        let failed = |source| HookError::Run { name, source };
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]).current_dir("/").stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.envs(self.environment.iter().map(|(key, value)| (key, value)));
        command.env("REGENT_HOOK", name).env("REGENT_ROLE", occasion.role.to_string());
        command.env("REGENT_EPOCH", occasion.epoch.to_string());
        let mut running = Running::start(&mut command).map_err(failed)?;
        tokio::spawn(log(name, running.child.stdout.take()));
        tokio::spawn(log(name, running.child.stderr.take()));
        match running.within(limit).await.map_err(failed)? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(HookError::Failed { name, status: status.to_string() }),
            None => Err(HookError::Late { name, ms: limit.as_millis() }),
        }
    }
}

/// The variables that tell every program of the operator about the instance.
pub(super) fn environment(config: &Config) -> Vec<(&'static str, String)> {
    vec![
        ("REGENT_CLUSTER", config.cluster.clone()),
        ("REGENT_GROUP", config.group.to_string()),
        ("REGENT_INSTANCE", config.instance.to_string()),
        ("REGENT_REGION", config.region.to_string()),
        ("REGENT_ADDRESS", config.place().address),
        ("REGENT_DATA_DIR", config.postgres.data_dir.display().to_string()),
    ]
}

/// Copies the output of a hook to the agent's log, line by line.
async fn log<R: AsyncRead + Unpin>(name: &'static str, printed: Option<R>) {
    let Some(printed) = printed else { return };
    let mut lines = BufReader::new(printed).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        tracing::info!("hook {name}: {line}");
    }
}

/// Runs the hooks that are only told of a change: `after_role_change` and `on_fence`.
pub(super) struct Notifier {
    hooks: Hooks,
    queue: mpsc::UnboundedSender<(Hooks, &'static str, Occasion)>,
    role: Option<Role>,
    epoch: Epoch,
    fenced: Epoch,
}

impl Notifier {
    pub fn new(hooks: Hooks) -> Notifier {
        let (queue, mut told) = mpsc::unbounded_channel::<(Hooks, &'static str, Occasion)>();
        task::auxiliary("hooks", async move {
            while let Some((hooks, name, occasion)) = told.recv().await {
                hooks.run_notification(name, &occasion).await;
            }
        });
        Notifier { hooks, queue, role: None, epoch: Epoch(0), fenced: Epoch(0) }
    }

    /// Runs these hooks from the next change on.
    pub fn set_hooks(&mut self, hooks: Hooks) {
        self.hooks = hooks;
    }

    /// Runs `after_role_change` when PostgreSQL has become a primary or a standby. The first role that is
    /// observed is no change.
    pub fn observed(&mut self, event: &Event, seen: Epoch) {
        self.epoch = self.epoch.max(seen);
        let Event::Observed(observed) = event else { return };
        let role = observed.role;
        if !matches!(role, Role::Primary | Role::Standby) {
            return self.role = self.role.or(Some(role));
        }
        if self.role.replace(role).is_some_and(|before| before != role) {
            self.notify("after_role_change", Occasion { role, epoch: self.epoch });
        }
    }

    /// Runs `on_fence` when the instance is no longer primary, once per epoch.
    pub fn noted(&mut self, note: &Note) {
        let over = match note {
            Note::Closed(epoch, _) | Note::Released(epoch, _) => *epoch,
            Note::Begins(Task::StopImmediately, _) => self.epoch,
            _ => return,
        };
        if over > self.fenced {
            self.fenced = over;
            self.notify("on_fence", Occasion { role: Role::Primary, epoch: over });
        }
    }

    fn notify(&self, name: &'static str, occasion: Occasion) {
        // The receiver lives as long as this process.
        let _ = self.queue.send((self.hooks.clone(), name, occasion));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_core::agent::Observation;
    use regent_core::majority::vote::Reason;
    use std::path::Path;
    use std::time::Instant;

    fn hooks(config: HooksConfig) -> Hooks {
        Hooks { config, environment: vec![("REGENT_GROUP", "orders".to_owned())] }
    }

    async fn asked(line: &str, before_promote_ms: u64) -> Result<(), String> {
        let before_promote = Some(line.to_owned());
        let hooks = hooks(HooksConfig { before_promote, before_promote_ms, ..HooksConfig::default() });
        let occasion = Occasion { role: Role::Primary, epoch: Epoch(7) };
        hooks.before_promote(&occasion).await.map_err(|error| error.to_string())
    }

    /// Waits until the text of the file is the expected one.
    async fn text(path: &Path, done: impl Fn(&str) -> bool) -> String {
        let start = Instant::now();
        loop {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            if done(&text) {
                return text;
            }
            assert!(start.elapsed() < Duration::from_secs(60), "waited in vain, there is {text:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn anything_but_success_is_a_veto() {
        assert_eq!(hooks(HooksConfig::default()).config.before_promote, None);
        let told =
            "test $REGENT_HOOK.$REGENT_ROLE.$REGENT_EPOCH.$REGENT_GROUP = before_promote.primary.7.orders";
        assert_eq!(asked(told, 60_000).await, Ok(()));
        let no = asked("echo because; exit 3", 60_000).await.unwrap_err();
        assert!(no.starts_with("the hook before_promote refused (exit status: 3)"), "{no}");
    }

    #[tokio::test]
    async fn at_its_limit_a_hook_is_killed_with_what_it_started() {
        let dir = tempfile::tempdir().unwrap();
        let pid = dir.path().join("pid");
        let line = format!("sleep 1000 & echo $! > {}; wait", pid.display());
        let late = asked(&line, 2_000).await.unwrap_err();
        assert_eq!(late, "the hook before_promote did not end within 2000 ms and was killed");
        let pid = text(&pid, |text| text.ends_with('\n')).await;
        let state = Path::new("/proc").join(pid.trim()).join("stat");
        // The process is gone, or dead and not yet collected by its new parent.
        text(&state, |text| text.is_empty() || text.contains(") Z ")).await;
    }

    #[tokio::test]
    async fn changes_are_told_once_and_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("told");
        let line = Some(format!("echo $REGENT_HOOK $REGENT_ROLE $REGENT_EPOCH >> {}", file.display()));
        let config =
            HooksConfig { after_role_change: line.clone(), on_fence: line, ..HooksConfig::default() };
        let mut notifier = Notifier::new(hooks(config));
        let seen = |role| Event::Observed(Observation { role, ..Observation::default() });
        for role in [Role::Standby, Role::Standby, Role::Primary, Role::Stopped, Role::Primary] {
            notifier.observed(&seen(role), Epoch(2));
        }
        notifier.noted(&Note::Closed(Epoch(2), "not primary"));
        notifier.noted(&Note::Released(Epoch(2), Reason::Switchover));
        for role in [Role::Stopped, Role::Standby] {
            notifier.observed(&seen(role), Epoch(3));
        }
        let told = text(&file, |text| text.lines().count() == 3).await;
        let expected = "after_role_change primary 2\non_fence primary 2\nafter_role_change standby 3\n";
        assert_eq!(told, expected);
    }
}

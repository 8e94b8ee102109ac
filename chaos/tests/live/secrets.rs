//! No secret is where others can read it: not in a log, not in an answer, not on a command line.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::cluster::topology::GROUP;

use super::stage::{Stage, play};

const USUAL: &str = "demo";
const SECRET: &str = "xyzzy-7 it's";
const WRONG: &str = "plugh-9 it's";
/// Without the parts that are quoted in a different way in each place.
const NEEDLES: [&str; 2] = ["xyzzy-7", "plugh-9"];

fn password(text: &str) -> String {
    format!("replication_password = \"{text}\"")
}

/// Everything in which an instance or an operator uses a password: a change of it, streams, a switchover, a copy,
/// a rewind, and a login that is refused.
#[test]
fn no_log_no_answer_and_no_command_line_has_a_secret() {
    play(async |stage| {
        stage.whole().await?;
        let watch = CommandLines::watch(stage.cluster.run_dir().path().to_owned());
        for region in (0..stage.cluster.instances()).rev() {
            stage.reconfigure(region, |text| text.replace(&password(USUAL), &password(SECRET)))?;
            stage.whole().await?;
        }
        let standby = stage.cluster.instances() - 1;
        let filed = stage.cluster.data_dir(standby).join("regent.password");
        let has_it = || fs::read_to_string(&filed).ok()?.contains(NEEDLES[0]).then_some(());
        stage.seen("the standbys use the new password", has_it).await?;
        stage.is_well("the role has the new password").await?;
        let heir = stage.whole().await?.heir.context("a whole group has an heir")?;
        stage.there_and_back(heir).await?;
        let answers = refused_and_copied(stage, standby).await?;

        for region in (0..stage.cluster.instances()).rev() {
            stage.reconfigure(region, |text| text.replace(&password(SECRET), &password(USUAL)))?;
            stage.whole().await?;
        }
        stage.is_well("the role has its usual password").await?;

        let (seen, shown) = watch.end()?;
        ensure!(seen.iter().any(|line| line.contains("pg_basebackup")), "the copy was not watched");
        ensure!(shown.is_empty(), "command lines with a secret: {shown:?}");
        ensure!(!has_secret(stage, &answers)?, "an answer has a secret: {answers}");
        let mut logs = Vec::new();
        find_logs(stage.cluster.run_dir().path(), &mut logs)?;
        ensure!(logs.iter().any(|log| log.ends_with("postgres.log")), "no log was found: {logs:?}");
        for log in logs {
            let text = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
            ensure!(!has_secret(stage, &text)?, "{} has a secret", log.display());
        }
        Ok(())
    });
}

/// Gives a standby a wrong password and no data. Returns what `regent` and `--check` say meanwhile.
async fn refused_and_copied(stage: &mut Stage, standby: usize) -> anyhow::Result<String> {
    use regent_chaos::cluster::Process::Agent;
    stage.cluster.terminate_process(standby, Agent)?;
    let data = stage.cluster.data_dir(standby);
    stage.cluster.run_of_postgres("pg_ctl", &["stop", "-m", "fast", "-D", &data.display().to_string()])?;
    fs::remove_dir_all(&data)?;
    let right = stage.reconfigure(standby, |text| text.replace(&password(SECRET), &password(WRONG)))?;
    let log = stage.cluster.run_dir().region(standby).join("agent.log");
    // Each change of the password may have left the same words there.
    let earlier = fs::read_to_string(&log)?.len();
    stage.cluster.start_processes(standby)?;
    let refused = || {
        let text = fs::read_to_string(&log).ok()?;
        text.get(earlier..)?.contains("password authentication failed").then_some(())
    };
    stage.seen("the copy is refused", refused).await?;
    let mut answers = String::new();
    for args in [&["status", GROUP][..], &["status", "-o", "json"], &["history", GROUP, "-o", "json"]] {
        let said = stage.regent(args)?;
        answers += &String::from_utf8_lossy(&[said.stdout, said.stderr].concat());
    }
    let file = stage.cluster.run_dir().region(standby).join("agent.toml");
    let agent = stage.cluster.run_dir().program("regent-agent");
    let checked = std::process::Command::new(agent).arg("--check").arg("--config").arg(file).output()?;
    answers += &String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat());
    stage.reconfigure(standby, |_| right)?;
    stage.whole().await?;
    Ok(answers)
}

/// Whether a text has one of the passwords, or a line of a private key.
fn has_secret(stage: &Stage, text: &str) -> anyhow::Result<bool> {
    let mut keys = BTreeSet::new();
    for entry in fs::read_dir(stage.cluster.certificates().directory())? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "key") {
            let key = fs::read_to_string(path)?;
            keys.extend(key.lines().filter(|line| !line.starts_with("-----")).map(str::to_owned));
        }
    }
    ensure!(!keys.is_empty(), "the run has no private keys");
    Ok(NEEDLES.iter().any(|needle| text.contains(needle)) || keys.iter().any(|line| text.contains(line)))
}

fn find_logs(dir: &Path, found: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let ending = path.extension().and_then(|ending| ending.to_str());
        if path.is_dir() {
            // PostgreSQL removes files of its own at any time.
            let _ = find_logs(&path, found);
        } else if matches!(ending, Some("log" | "audit")) {
            found.push(path);
        }
    }
    Ok(())
}

/// Reads the command lines of all processes, again and again, until it is dropped. After a failure, the next tests
/// need the processor.
struct CommandLines {
    wanted: Arc<()>,
    /// Those about files of the run, and those with a secret.
    watching: JoinHandle<(BTreeSet<String>, BTreeSet<String>)>,
}

impl CommandLines {
    fn watch(run: PathBuf) -> CommandLines {
        let (wanted, run) = (Arc::new(()), run.display().to_string());
        let owner = Arc::downgrade(&wanted);
        let watching = std::thread::spawn(move || {
            let (mut seen, mut shown) = (BTreeSet::new(), BTreeSet::new());
            while owner.strong_count() > 0 {
                for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
                    let Ok(line) = fs::read(process.path().join("cmdline")) else { continue };
                    let line = String::from_utf8_lossy(&line).replace('\0', " ");
                    if NEEDLES.iter().any(|needle| line.contains(needle)) {
                        shown.insert(line);
                    } else if line.contains(&run) {
                        seen.insert(line);
                    }
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            (seen, shown)
        });
        CommandLines { wanted, watching }
    }

    fn end(self) -> anyhow::Result<(BTreeSet<String>, BTreeSet<String>)> {
        drop(self.wanted);
        self.watching.join().ok().context("the thread that reads command lines has failed")
    }
}

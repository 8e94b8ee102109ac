//! `regent backup list` and `regent backup now`. An agent answers both from its repository.

use super::args::span;
use super::exit::Exit;
use super::print::{Failure, Outcome, Session};
use regent_client::{Client, Error};
use regent_core::ids::GroupName;
use regent_core::postgres::backup::catalog::{Condition, Kind};
use regent_core::postgres::backup::request::{Listed, Progress, Request};
use regent_status::table::{Column, Table, Tone};
use regent_status::words::{bytes, clean, time};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep};

/// For the listing of a large repository.
pub const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Subcommand)]
pub enum BackupCommand {
    /// List the backups, and whether each restores up to now.
    List {
        /// The group.
        group: GroupName,
    },
    /// Take a backup in every repository, and wait for it.
    Now {
        /// The group.
        group: GroupName,
        /// Take a full backup. Default: a differential one, unless a full one is due.
        #[arg(long)]
        full: bool,
        /// Take the repository from another group, whose archiving and backups then stop.
        #[arg(long)]
        take_over: bool,
        /// How long to wait. The backup goes on afterwards. Default: until it is finished.
        #[arg(long, value_name = "SPAN", value_parser = span)]
        wait: Option<Duration>,
    },
}

#[derive(Serialize)]
struct BackupView<'a> {
    label: &'a str,
    repository: u32,
    kind: Kind,
    finished_unix_ms: u64,
    bytes: u64,
    condition: &'static str,
    missing_wal: Option<&'a str>,
    verified_unix_ms: Option<u64>,
}

pub async fn run(client: &Client, session: &mut Session<'_>, command: BackupCommand) -> Outcome {
    let (group, is_full, takes_over, wait) = match command {
        BackupCommand::List { group } => {
            let backups: Vec<Listed> = read(&client.backups(&group, Request::List).await?)?;
            return print(session, &backups);
        }
        BackupCommand::Now { group, full, take_over, wait } => (group, full, take_over, wait),
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let ticket = now.as_secs() << 30 | u64::from(now.subsec_nanos());
    let request = Request::Take { ticket, is_full, takes_over };
    let start = Instant::now();
    let mut progress = read(&client.backups(&group, request).await?)?;
    session.remark(&format!("the primary of {group} takes a backup"))?;
    loop {
        match progress {
            Progress::Running if wait.is_some_and(|wait| start.elapsed() >= wait) => {
                session.remark(&format!("regent: not finished yet; see `regent backup list {group}`"))?;
                return Ok(Exit::Open);
            }
            Progress::Running => sleep(POLL).await,
            Progress::Failed(why) => return Err(Failure::Refused(clean(&why).into_owned())),
            Progress::Done(backups) => {
                let is_sound = backups.iter().all(|backup| backup.condition == Condition::Sound);
                return print(session, &backups).map(|exit| if is_sound { exit } else { Exit::Unwell });
            }
        }
        match client.backups(&group, request).await {
            // The agent goes on without the nodes.
            Err(error @ Error::Unavailable { .. }) => {
                session.remark(&format!(
                    "regent: the backup may go on; see `regent backup list {group}`: {error}"
                ))?;
                return Ok(Exit::Open);
            }
            answer => progress = read(&answer?)?,
        }
    }
}

fn read<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|_| {
        Failure::Refused("the agent's answer is of a later release: upgrade `regent`".to_owned())
    })
}

fn view(backup: &Listed) -> BackupView<'_> {
    BackupView {
        label: &backup.label,
        repository: backup.repository,
        kind: backup.kind,
        finished_unix_ms: backup.finished_unix_ms,
        bytes: backup.bytes,
        condition: backup.condition.word(),
        missing_wal: if let Condition::BrokenWal(file) = &backup.condition { Some(file) } else { None },
        verified_unix_ms: backup.verified_unix_ms,
    }
}

fn print(session: &mut Session<'_>, backups: &[Listed]) -> Outcome {
    let mut table = Table::new(&[
        Column::left("BACKUP", 0),
        Column::right("REPO", 0),
        Column::left("KIND", 0),
        Column::left("FINISHED", 0),
        Column::right("SIZE", 0),
        Column::left("VERIFIED", 0),
        Column::left("CONDITION", 0),
    ]);
    for backup in backups {
        let tone = match backup.condition {
            Condition::Sound => Tone::Good,
            Condition::DamagedPages
            | Condition::DamagedFiles
            | Condition::BrokenWal(_)
            | Condition::BeforeTablespace => Tone::Bad,
            Condition::OtherHistory | Condition::OtherDatabase | Condition::Unchecked => Tone::Plain,
        };
        let cells = [
            backup.label.clone(),
            backup.repository.to_string(),
            backup.kind.to_string(),
            time(backup.finished_unix_ms),
            bytes(backup.bytes),
            backup.verified_unix_ms.map_or("not yet".to_owned(), time),
        ];
        table.row(
            cells.map(|text| (text, Tone::Plain)).into_iter().chain([(backup.condition.to_string(), tone)]),
        );
    }
    let colour = session.terminal.colour;
    let views: Vec<BackupView<'_>> = backups.iter().map(view).collect();
    session.answer(&views, || {
        if backups.is_empty() { "no backups\n".to_owned() } else { table.render(None, colour) }
    })
}

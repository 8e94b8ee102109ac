//! Recovers an unpacked backup beside the running instance.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::{AccessFlags, access};
use regent_core::ids::Revision;
use regent_core::log::review::{Difference, Review};
use regent_core::postgres::recovered::{self, Live, Origin, Wal};
use regent_core::postgres::setup::CAPACITY_PARAMETERS;

use super::archive::{self, Archive};
use super::choice::Provenance;
use super::journal::{self, Goal, Journal};
use super::{LiveGroup, Parameters, logins, unfit};
use crate::postgres::copy::room;
use crate::postgres::error::PostgresError;
use crate::postgres::files::{self, off_thread};
use crate::postgres::restore::RESTORE;
use crate::postgres::{
    Cluster, Directory, Server, conf, config, directory, lineage, lockfile, own, place, recovery,
};

/// Holds the target time of the recovery, for an attempt that finds it finished.
const TARGET_FILE: &str = "regent.target";
const TARGET_TIME: &str = "recovery_target_time";
pub(super) const TARGET_TIMELINE: &str = "recovery_target_timeline";
const MOST_PREPARED: &str = "max_prepared_transactions";
/// Logs the databases whose drop has begun, but is not committed.
const FIND_DROPPED: &str = "DO $$ DECLARE names text := (SELECT pg_catalog.string_agg(datname, ', ') FROM pg_catalog.pg_database \
    WHERE datconnlimit = -2 OR dattablespace = 1663 AND (pg_catalog.pg_stat_file('base/' || oid, true)).isdir IS NULL); \
    BEGIN IF names IS NOT NULL THEN RAISE LOG 'regent lacks %: %', 'databases', names; END IF; END $$\n";
/// Without an archive, recovery ends with the WAL in the backup.
const NO_ARCHIVE: &str = "false";

/// The usual ways to have `archive_mode` on without an archive.
const IDLE_COMMANDS: [&str; 5] = ["true", "/bin/true", "/usr/bin/true", ":", "cd ."];
const NOT_RECOVERED: &str = "the directory is a snapshot that asks for no recovery, and the archive has later WAL. To \
    replay that, create recovery.signal in a fresh copy";
const GROWN: &str = "the archive has grown since an earlier attempt recovered this directory. To get the rest, unpack \
    the backup again";

pub(super) struct Backup<'a> {
    pub dir: &'a Path,
    /// This instance, with the programs of the backup's version.
    pub server: Box<Server>,
    pub cluster: Cluster,
    /// The size of a WAL file, in bytes.
    pub segment: u64,
    checkpoint_time: String,
}

impl Server {
    pub(super) async fn review_backup(
        &self,
        dir: &Path,
        target_time: Option<&str>,
        ticket: Revision,
        group: &LiveGroup,
    ) -> Result<Review, PostgresError> {
        let mut backup = Box::pin(self.open_backup(dir)).await?;
        let system_id = backup.cluster.system_id;
        let mut origin = if group.system_id == Some(system_id) {
            Origin::Present(None)
        } else if self.has_had(group, system_id) {
            Origin::Former
        } else {
            Origin::Other { system_id }
        };
        // A recovery would change what may be somebody else's data directory.
        if matches!(origin, Origin::Other { .. }) && !group.allowed.contains(&Difference::OtherDatabase) {
            let Review { unexpected, .. } = recovered::review(&backup.wal(), None, &origin);
            return Ok(Review { unexpected, ..Review::default() });
        }
        // The backup may have been unpacked anew over a recovered one.
        if backup.needs_recovery() || !self.is_marked(dir, ticket) {
            Box::pin(self.recover_backup(&mut backup, target_time, ticket, group)).await?;
            self.mark_complete(dir, ticket).await?;
        }
        let wal = backup.wal();
        let mut is_behind = false;
        if let Origin::Present(live) = &mut origin {
            *live = Box::pin(self.live_instance(group, system_id, backup.segment)).await;
            if let Some(command) = self.own_restore_command() {
                let archive = self.own_archive(&backup, &command);
                archive.expect_no_twin(&wal, live.as_ref()).await?;
                // A recovery would have left the group's timeline.
                let of_group = live.as_ref().map_or(&wal, |live| &live.wal);
                is_behind = of_group.timelines.starts_with(&wal.timelines)
                    && archive::continues(of_group, &wal)
                    && archive.has(of_group, wal.end).await?;
            }
            // A control file does not tell how much WAL follows its checkpoint.
            live.take_if(|live| live.instance == self.settings.instance && self.running().is_none());
        }
        // Without a journal, the operator has finished the recovery, or there was none to do.
        let Some(journal) = Journal::read(dir)? else {
            let mut review = recovered::review(&wal, None, &origin);
            review.unexpected.extend(is_behind.then(|| (Difference::MissingWal, NOT_RECOVERED.to_owned())));
            return Ok(review);
        };
        let mut review = recovered::review(&backup.replayed(), journal.last_commit.as_deref(), &origin);
        review.unexpected.extend(journal.shortfall);
        let remarks = Provenance::read(dir).remarks;
        review.reached = review.reached.map(|point| [vec![point], remarks].concat().join(". "));
        let earlier_target = fs::read_to_string(dir.join(TARGET_FILE)).unwrap_or_default();
        if target_time.is_none() && !earlier_target.is_empty() {
            let why = format!(
                "an earlier attempt has ended the recovery at {earlier_target}. Unpack the backup again"
            );
            review.unexpected.insert(Difference::MissingWal, why);
        }
        Ok(review)
    }

    /// pgBackRest answers only in the directory that its configuration names.
    fn own_archive<'a>(&'a self, backup: &'a Backup<'_>, command: &'a str) -> Archive<'a> {
        let dir = if self.pg_wal().is_dir() { self.data_dir() } else { backup.dir };
        Archive { dir, ..backup.archive(command) }
    }

    /// The number up to which the restored database must archive no history.
    pub(super) async fn settled_after_restore(
        &self,
        dir: &Path,
        group: &LiveGroup,
    ) -> Result<u32, PostgresError> {
        let backup = Box::pin(self.open_backup(dir)).await?;
        if group.system_id == Some(backup.cluster.system_id) {
            // The gaps stay that were left since the backup.
            return Ok(archive::settled(self.data_dir()));
        }
        let wal = backup.wal();
        let needs_gap = match self.own_restore_command() {
            // The directory has the settings of this instance by now.
            None => backup.is_archived()?,
            Some(command) => {
                let own = self.own_archive(&backup, &command);
                let present = Archive { system_id: group.system_id.unwrap_or_default(), ..own };
                let may_have_present = match self.own_control_file(present.system_id, backup.segment).await {
                    Some(live) => present.has_before(&live.wal, live.wal.end).await?,
                    None => true,
                };
                match Journal::read(dir)? {
                    // A backup tool gives the files of a database only to that database.
                    Some(journal) if !may_have_present => {
                        !backup.archive(&journal.command).belongs_to(&wal, group).await?
                    }
                    _ => !own.belongs_to(&wal, group).await?,
                }
            }
        };
        Ok(if needs_gap {
            archive::gap_after(group).max(backup.cluster.timeline)
        } else {
            archive::settled(dir)
        })
    }

    pub(super) async fn open_backup<'a>(&self, dir: &'a Path) -> Result<Backup<'a>, PostgresError> {
        let server = Box::new(self.with_version(version_of(dir)?).await?);
        let cluster = inspect(&server, dir).await?;
        let control = server.tool("pg_controldata").env("TZ", "UTC").arg("-D").arg(dir).run().await?.stdout;
        let [segment, time] = ["Bytes per WAL segment:", "Time of latest checkpoint:"]
            .map(|name| control.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim());
        let Some(segment) = segment.parse().ok().filter(lineage::is_segment_size) else {
            return Err(unfit(format!(
                "the control file in {} is damaged: use another backup",
                dir.display()
            )));
        };
        Ok(Backup { dir, server, cluster, segment, checkpoint_time: format!("{time} UTC") })
    }

    async fn recover_backup(
        &self,
        backup: &mut Backup<'_>,
        target_time: Option<&str>,
        ticket: Revision,
        group: &LiveGroup,
    ) -> Result<(), PostgresError> {
        let dir = backup.dir;
        let owner = self.settings.run_as;
        expect_separate(dir, self.data_dir(), backup.needs_recovery())?;
        files::close_to_others(dir);
        let live = Box::pin(self.live_instance(group, backup.cluster.system_id, backup.segment)).await;
        let Provenance { writer, logins: mut verifiers, .. } = Provenance::read(dir);
        let live = live.or(writer);
        // The proxies have the present password. Without a running server, the repository knows the last one.
        verifiers.extend(self.logins().await.unwrap_or_default());
        let statements = logins::statements(&self.settings, &verifiers);
        let was_complete = !backup.needs_recovery() && dir.join(super::MARK).exists();
        let journal = if backup.needs_recovery() {
            let command = Box::pin(backup.restore_command(group)).await?;
            let goal = backup.goal(target_time, &command, live.as_ref())?;
            let mut journal = Journal { command, goal, ticket, live, last_commit: None, shortfall: None };
            journal.write(dir, owner).await?;
            let log =
                Box::pin(backup.replay(&journal, target_time, group, statements + FIND_DROPPED)).await?;
            journal.last_commit = logged(&log, "last completed transaction was at log time ");
            if let (Goal::Time { .. }, Some(names)) =
                (&journal.goal, logged(&log, "regent lacks databases: "))
            {
                let last = journal.last_commit.as_deref().unwrap_or("the last commit before this target");
                let why = format!(
                    "these databases are gone: {names}. DROP DATABASE removes the files before its commit, and a \
                     recovery stops only at a commit. Give a target before {last}"
                );
                journal.shortfall = Some((Difference::MissedTarget, why));
            }
            journal.write(dir, owner).await?;
            Some(journal)
        } else if target_time.is_some()
            && fs::read_to_string(dir.join(TARGET_FILE)).ok().as_deref() != target_time
        {
            return Err(unfit(format!(
                "{} has finished its recovery: leave out --target-time, or unpack the backup again",
                dir.display()
            )));
        } else {
            backup.server.run_single_user(dir, backup.parameters(), statements).await?;
            Journal::read(dir)?
                .map(|last| if last.ticket == ticket { last } else { Journal { ticket, live, ..last } })
        };
        backup.cluster = inspect(&backup.server, dir).await?;
        if let Some(mut journal) = journal {
            // A finished recovery gets no further, even if the evidence of its shortfall is gone.
            if journal.shortfall.is_none() {
                journal.shortfall = Box::pin(backup.shortfall(&journal, was_complete)).await?;
                if was_complete
                    && let (Goal::End { .. }, Some((_, why))) = (&journal.goal, &mut journal.shortfall)
                {
                    GROWN.clone_into(why);
                }
            }
            journal.write(dir, owner).await?;
        }

        let path = dir.to_owned();
        // The command of a backup tool names this directory.
        off_thread(move || recovery::end(&path).and_then(|()| own::take_out(&path, &[RESTORE]))).await?;
        backup.server.configure_replacement(dir, &self.own_libraries()?).await?;
        // Not every backup tool flushes its files.
        backup.server.tool("initdb").args(["--sync-only", "-D"]).arg(dir).run().await.map(drop)
    }

    fn own_restore_command(&self) -> Option<String> {
        let command = match self.settings.filed(self.data_dir()) {
            Ok(mut filed) => filed.remove(RESTORE),
            Err(_) => self.settings.parameter(RESTORE).map(str::to_owned),
        };
        command.filter(|command| !command.is_empty())
    }
}

impl Backup<'_> {
    fn needs_recovery(&self) -> bool {
        self.cluster.was_standby() || self.cluster.standby_signal || recovery::expect_ended(self.dir).is_err()
    }

    pub fn wal(&self) -> Wal {
        archive::wal_in(self.dir, &self.cluster)
    }

    pub fn archive<'a>(&'a self, command: &'a str) -> Archive<'a> {
        let run_as = self.server.settings.run_as;
        Archive { command, dir: self.dir, system_id: self.cluster.system_id, segment: self.segment, run_as }
    }

    /// The backup's own file may have a recovery target.
    fn main_file(&self) -> PathBuf {
        let own = self.dir.join("postgresql.conf");
        if own.exists() { own } else { self.server.settings.main_file(self.server.data_dir()) }
    }

    /// A parameter as the backup has it, unless it is empty.
    pub fn setting(&self, name: &str) -> Result<Option<String>, PostgresError> {
        let mut found = conf::read_if_there(&self.main_file())?;
        for file in [config::FIXED_FILE, own::AUTO_FILE] {
            found.extend(conf::read_if_there(&self.dir.join(file))?);
        }
        Ok(found.remove(name).map(|setting| setting.value).filter(|value| !value.is_empty()))
    }

    pub fn parameters(&self) -> Parameters {
        let mut parameters = self.server.isolated(self.dir, "");
        parameters.push(("config_file", self.main_file().display().to_string()));
        parameters.extend(CAPACITY_PARAMETERS.into_iter().zip(self.cluster.capacity.0).map(
            |(name, value)| {
                (
                    name,
                    if name == MOST_PREPARED { value.max(self.most_prepared()) } else { value }.to_string(),
                )
            },
        ));
        parameters
            .extend(["hot_standby", "default_transaction_read_only"].map(|name| (name, "off".to_owned())));
        parameters
    }

    /// That of the backup tool, or else of the instance. After an upgrade, the instance may have a new archive.
    async fn restore_command(&self, group: &LiveGroup) -> Result<String, PostgresError> {
        let is_of_tool = conf::read_if_there(&self.dir.join(own::AUTO_FILE))?.contains_key(RESTORE);
        let is_present = group.system_id == Some(self.cluster.system_id);
        let wal = self.wal();
        Ok(match (self.setting(RESTORE)?, self.server.own_restore_command()) {
            (Some(of_backup), Some(own)) => {
                let is_own_right =
                    !is_of_tool && (is_present || self.archive(&own).has(&wal, wal.end).await?);
                if is_own_right { own } else { of_backup }
            }
            (of_backup, own) => own.or(of_backup).unwrap_or_else(|| NO_ARCHIVE.to_owned()),
        })
    }

    fn is_archived(&self) -> Result<bool, PostgresError> {
        let means = self.setting("archive_library")?.or(self.setting("archive_command")?);
        Ok(self.setting("archive_mode")?.is_some_and(|mode| mode != "off")
            && means.is_some_and(|means| !IDLE_COMMANDS.contains(&means.as_str())))
    }

    fn is_own_timeline(&self) -> Result<bool, PostgresError> {
        Ok(self.setting(TARGET_TIMELINE)?.is_some_and(|timeline| timeline != "latest"))
    }

    fn goal(
        &self,
        target_time: Option<&str>,
        command: &str,
        live: Option<&Live>,
    ) -> Result<Goal, PostgresError> {
        if let Some(target) = target_time.map(str::to_owned).or(self.setting(TARGET_TIME)?) {
            let must_follow_group = !self.is_own_timeline()?
                && live.is_some_and(|live| archive::continues(&live.wal, &self.wal()));
            return Ok(Goal::Time { target, checkpoint: self.checkpoint_time.clone(), must_follow_group });
        }
        for name in recovery::TARGETS {
            if self.setting(name)?.is_some() {
                return Ok(Goal::Certain);
            }
        }
        if command == NO_ARCHIVE && !self.is_archived()? {
            return Ok(Goal::Certain);
        }
        Ok(Goal::End { is_own_timeline: self.is_own_timeline()? })
    }

    /// Returns PostgreSQL's log.
    async fn replay(
        &self,
        journal: &Journal,
        target_time: Option<&str>,
        group: &LiveGroup,
        statements: String,
    ) -> Result<String, PostgresError> {
        let mut parameters = self.parameters();
        if !self.is_own_timeline()? {
            let timeline = self
                .archive(&journal.command)
                .timeline_after(&self.wal(), journal.live.as_ref(), group)
                .await?;
            parameters
                .push((TARGET_TIMELINE, timeline.map_or("current".to_owned(), |number| number.to_string())));
        }
        // PostgreSQL reads a prepared transaction from the WAL once more.
        let may_prune = parameters.contains(&(MOST_PREPARED, "0".to_owned()));
        let dir = self.dir.to_owned();
        let owner = self.server.settings.run_as;
        let command = journal.command.clone();
        let target = target_time.unwrap_or_default().to_owned();
        let fetch = off_thread(move || {
            files::write_whole(&dir.join(TARGET_FILE), &target, owner)?;
            files::write_whole(&dir.join("recovery.signal"), "", owner)?;
            files::remove_if_there(&dir.join("standby.signal"))?;
            files::remove_if_there(&dir.join(super::MARK))?;
            journal::begin_lists(&dir, &command, may_prune, owner)
        });
        parameters.extend([
            (RESTORE, fetch.await?),
            ("recovery_target_action", "promote".to_owned()),
            ("recovery_min_apply_delay", "0".to_owned()),
        ]);
        parameters.extend(target_time.map(|time| (TARGET_TIME, time.to_owned())));
        let dir = self.dir.to_owned();
        let running = self.server.run_single_user(self.dir, parameters, statements);
        Ok(room::guard(move || room::places(&dir), &AtomicU64::new(0), Box::pin(running)).await?.stderr)
    }

    /// The limit may have been raised since the backup, and the recovery needs a place for each such transaction.
    fn most_prepared(&self) -> u32 {
        let settings = &self.server.settings;
        let filed =
            settings.filed(self.server.data_dir()).ok().and_then(|mut filed| filed.remove(MOST_PREPARED));
        let saved =
            Provenance::read(self.dir).settings.and_then(|mut saved| saved.parameters.remove(MOST_PREPARED));
        filed.into_iter().chain(saved).filter_map(|value| value.parse().ok()).max().unwrap_or(0)
    }
}

/// What follows these words in the last line that has them.
fn logged(log: &str, words: &str) -> Option<String> {
    log.lines().rev().find_map(|line| Some(line.split_once(words)?.1.trim().to_owned()))
}

fn version_of(dir: &Path) -> Result<u32, PostgresError> {
    directory::read_version(dir).ok_or_else(|| {
        unfit(format!(
            "{} is no data directory that the agent can read: unpack the backup there. A finished restore has moved it \
             to data_dir",
            dir.display()
        ))
    })
}

async fn inspect(server: &Server, dir: &Path) -> Result<Cluster, PostgresError> {
    match directory::inspect(dir, &server.binaries, server.settings.run_as).await? {
        Directory::Cluster(cluster) => Ok(cluster),
        Directory::Foreign { what } => Err(unfit(format!("{} holds {what}", dir.display()))),
        Directory::Missing | Directory::Empty => Err(unfit(format!("{} is empty", dir.display()))),
    }
}

/// The rename comes after writes have stopped, so it must be known to work before.
fn expect_movable(dir: &Path, data_dir: &Path) -> Result<(), PostgresError> {
    place::expect_replaceable(data_dir)?;
    place::expect_replaceable(dir)?;
    let backup = real(dir);
    let place = real(&place::behind_links(data_dir));
    let parent = place.parent().unwrap_or(Path::new("/"));
    let why = if overlap(&backup, &place) || overlap(&backup, &place::unfinished(&place)) {
        "overlaps with data_dir"
    } else if place::mount_of(&backup).ok() != place::mount_of(parent).ok() {
        "is on another file system than data_dir"
    } else if access(&backup, AccessFlags::W_OK).is_err() {
        "is not writable for the agent"
    } else {
        return Ok(());
    };
    Err(unfit(format!(
        "{} {why}: unpack the backup into a new directory in {}",
        dir.display(),
        parent.display()
    )))
}

/// Refuses the directory of a running server, and that of another agent.
pub(super) fn claim(dir: &Path, data_dir: &Path) -> Result<Option<Flock<File>>, PostgresError> {
    version_of(dir)?;
    expect_movable(dir, data_dir)?;
    lockfile::refuse_running(dir)?;
    let opened = File::open(dir).map_err(PostgresError::file("open", dir))?;
    let lock = match Flock::lock(opened, FlockArg::LockExclusiveNonblock) {
        Err((_, Errno::EWOULDBLOCK)) => return Err(PostgresError::OtherAgent(dir.to_owned())),
        locked => locked.ok(),
    };
    // A snapshot has the file of the running instance.
    files::remove_if_there(&lockfile::lock_path(dir))?;
    Ok(lock)
}

/// A backup names the tablespaces and the WAL directory of its server. Its recovery would overwrite them.
fn expect_separate(dir: &Path, data_dir: &Path, needs_recovery: bool) -> Result<(), PostgresError> {
    // Each major version has a directory of its own in a tablespace.
    let is_other_version =
        directory::read_version(data_dir).is_some_and(|live| Some(live) != directory::read_version(dir));
    let of_backup = outside(dir);
    for (name, path) in outside(data_dir) {
        let is_tablespace = name != "pg_wal";
        if is_tablespace && is_other_version {
            continue;
        }
        if of_backup.values().any(|other| *other == path) {
            return Err(unfit(format!(
                "the backup and this instance both use {}: unpack the backup with its tablespaces and WAL mapped to new directories",
                path.display()
            )));
        }
        if is_tablespace && needs_recovery && !of_backup.contains_key(&name) {
            return Err(unfit(format!(
                "the tablespace in {} is newer than the backup, whose recovery could overwrite it: use a later backup, or finish the recovery on another host",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Where the links of a data directory lead. A recovery makes those in `tablespace_map` anew.
fn outside(dir: &Path) -> BTreeMap<OsString, PathBuf> {
    let links =
        files::entries(dir.join("pg_tblspc")).chain([dir.join("pg_wal")]).filter(|path| path.is_symlink());
    let mut found: BTreeMap<_, _> =
        links.map(|link| (link.file_name().unwrap_or_default().to_owned(), real(&link))).collect();
    let map = fs::read_to_string(dir.join("tablespace_map")).unwrap_or_default();
    found.extend(
        map.lines()
            .filter_map(|line| line.split_once(' '))
            .map(|(oid, path)| (oid.into(), real(Path::new(path)))),
    );
    found
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn no_recovery_writes_into_the_files_of_the_instance() {
        let dir = tempfile::tempdir().unwrap();
        let [live, backup, space, mapped] =
            ["live", "backup", "space", "mapped"].map(|name| dir.path().join(name));
        for made in [live.join("pg_tblspc"), backup.join("pg_tblspc"), space.clone(), mapped.clone()] {
            fs::create_dir_all(made).unwrap();
        }
        expect_movable(&backup, &live).unwrap();
        for inside in [live.clone(), live.join("pg_tblspc"), backup.join("../live")] {
            assert!(expect_movable(&inside, &live).unwrap_err().to_string().contains("overlaps"));
        }
        symlink(&space, live.join("pg_tblspc/16400")).unwrap();
        expect_separate(&backup, &live, false).unwrap();
        assert!(
            expect_separate(&backup, &live, true).unwrap_err().to_string().contains("newer than the backup")
        );
        symlink(&mapped, backup.join("pg_tblspc/16400")).unwrap();
        expect_separate(&backup, &live, true).unwrap();
        fs::write(backup.join("tablespace_map"), format!("16400 {}\n", space.display())).unwrap();
        assert!(expect_separate(&backup, &live, true).unwrap_err().to_string().contains("both use"));
    }
}

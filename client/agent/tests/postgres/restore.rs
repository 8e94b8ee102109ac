//! A restore or an upgrade names what it would lose, and harms neither the archive nor a disk.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use regent_agent::postgres::*;
use regent_core::ids::Revision;
use regent_core::log::repair::Plan;
use regent_core::log::review::{Difference, Review};
use tokio_util::sync::CancellationToken;

use super::archive::{archive_in, archived, archives, backed_up, promoted, restored_rows};
use super::fixture::*;

/// A primary with an archive, and a backup of its empty table.
struct Site {
    bench: Bench,
    archive: PathBuf,
    server: Server,
    group: LiveGroup,
}

impl Site {
    async fn new() -> Site {
        let bench = Bench::new();
        let archive = archive_in(&bench);
        // Between two files in memory, `cp` is faster than any disk.
        let fetch = format!("cp {}/%f %p && sleep 0.05", archive.display());
        let parameters = [("restore_command", fetch.as_str()), ("wal_level", "logical")];
        let server = new_primary(with_parameters(archives(&bench, "a", &archive), &parameters)).await;
        let group = LiveGroup {
            system_id: Some(cluster(&server).await.system_id),
            timeline: 1,
            primary: Some(("a".into(), at(&server))),
            ..LiveGroup::default()
        };
        backed_up(&bench, &server);
        Site { bench, archive, server, group }
    }

    fn unpack(&self, name: &str, time: Option<&str>) -> Plan {
        let dir = self.bench.path(name);
        assert!(
            as_ordinary_user("cp")
                .arg("-a")
                .arg(self.bench.path("backup"))
                .arg(&dir)
                .status()
                .unwrap()
                .success()
        );
        restore_of(&dir, time)
    }

    async fn compare(&self, plan: &Plan, ticket: u64) -> Result<Review, PostgresError> {
        self.server.compare_replacement(plan, Revision(ticket), &self.group, &CancellationToken::new()).await
    }

    async fn unexpected(&self, plan: &Plan) -> Vec<Difference> {
        let review = self.compare(plan, 1).await.unwrap();
        println!("{plan:?}: {review:?}");
        review.unexpected.into_keys().collect()
    }

    async fn install(&mut self, plan: &Plan) {
        self.server
            .prepare_replacement(plan, Revision(1), &self.group, &CancellationToken::new())
            .await
            .unwrap();
        let database = self.server.install_replacement(plan, Revision(1), &self.group).await.unwrap();
        self.group.system_id = Some(database.system_id);
        self.group.timeline = self.group.timeline.max(database.timeline) + 1;
        self.server.close_archive().await.unwrap();
        self.server.start(&Role::Standby { upstream: None }).await.unwrap();
        accepts(&self.server).await;
        promoted(&self.server, self.group.timeline).await;
    }

    async fn now(&self) -> String {
        value(&self.server, "select now()::text").await
    }
}

fn restore_of(dir: &Path, time: Option<&str>) -> Plan {
    Plan::Restore {
        directory: Some(dir.display().to_string()),
        is_rehearsal: false,
        target_time: time.map(str::to_owned),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_that_stops_early_is_noticed_with_and_without_a_primary() {
    let site = Site::new().await;
    archived(&site.server, 1).await;
    let file: String = value(&site.server, "select last_archived_wal from pg_stat_archiver").await;
    archived(&site.server, 2).await;
    sql(&site.server, "insert into t values (3)").await;
    assert_eq!(site.unexpected(&site.unpack("whole", None)).await, []);

    let snapshot = site.unpack("snapshot", None);
    fs::remove_file(site.bench.path("snapshot/backup_label")).unwrap();
    assert_eq!(site.unexpected(&snapshot).await, [Difference::MissingWal]);

    set_mode(site.archive.join(&file), 0);
    // As after a failover, when the agent has found the gap.
    let status = site.bench.path("a/pg_wal/archive_status");
    fs::rename(status.join(format!("{file}.done")), status.join(format!("{file}.ready"))).unwrap();
    let short = site.unpack("short", None);
    for attempt in [1, 2] {
        let review = site.compare(&short, attempt).await.unwrap();
        assert!(review.unexpected[&Difference::MissingWal].contains(&file), "{review:?}");
    }
    site.server.stop(Mode::Immediate, PATIENCE).await.unwrap();
    assert_eq!(site.unexpected(&site.unpack("gap", None)).await, [Difference::MissingWal]);
    set_mode(site.archive.join(&file), 0o600);
    let review = site.compare(&site.unpack("alone", None), 1).await.unwrap();
    assert_eq!(review.unexpected, [].into());
    assert!(review.discarded.unwrap().contains("no instance tells"));
    set_mode(&site.archive, 0);
    assert_eq!(site.unexpected(&site.unpack("unmounted", None)).await, [Difference::MissingWal]);
    set_mode(&site.archive, 0o700);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_is_reached_or_named_as_missed() {
    let mut site = Site::new().await;
    let after_backup = site.now().await;
    sql(&site.server, "insert into t values (1)").await;
    let with_row = site.now().await;
    archived(&site.server, 2).await;
    let error = site.compare(&site.unpack("future", Some("2999-01-01")), 1).await.unwrap_err().to_string();
    assert!(error.contains("target was not reached") && error.contains("last completed"), "{error}");
    let early = site.unpack("early", Some("2001-02-03 04:05"));
    let first = site.unpack("first", Some(&after_backup));
    let discarded = site.unpack("discarded", Some(&with_row));
    fs::remove_dir_all(site.bench.path("backup")).unwrap();
    let later = backed_up(&site.bench, &site.server);
    let after_later = site.now().await;
    archived(&site.server, 3).await;

    assert_eq!(site.unexpected(&early).await, [Difference::MissedTarget]);
    assert_eq!(site.unexpected(&first).await, []);
    assert_eq!(site.unexpected(&restore_of(&site.bench.path("first"), None)).await, [Difference::MissingWal]);

    // A switchover takes the timeline number of both recoveries. That matters only for one that has filled a WAL file.
    fs::write(site.archive.join("00000002.history"), "1\t0/9000000\tno recovery target specified\n").unwrap();
    let mut inspection = as_ordinary_user("sh");
    inspection.args(["-c", "echo 'select pg_switch_wal()' | \"$0\" --single -D \"$1\" postgres"]);
    inspection.arg(program(&site.server, "postgres")).arg(site.bench.path("early"));
    assert!(inspection.output().unwrap().status.success());
    let error = site.compare(&early, 1).await.unwrap_err();
    assert!(error.to_string().contains("timeline 2 of its own"), "{error}");
    assert_eq!(site.unexpected(&first).await, []);
    site.install(&first).await;
    assert_eq!(count(&site.server).await, 0);
    archived(&site.server, 4).await;
    assert_eq!(site.unexpected(&discarded).await, [Difference::MissedTarget]);
    // The latest timeline does not continue this backup.
    assert_eq!(site.unexpected(&restore_of(&later, Some(&after_later))).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_is_missed_in_all_that_a_restore_has_discarded() {
    for has_target in [false, true] {
        let mut site = Site::new().await;
        let kept = site.now().await;
        archived(&site.server, 1).await;
        sql(&site.server, "insert into t values (2)").await;
        let before_recovery = site.now().await;
        let first = site.unpack("first", has_target.then_some(kept.as_str()));
        assert_eq!(site.unexpected(&first).await, []);
        sql(&site.server, "insert into t values (3)").await;
        let before_installation = site.now().await;
        site.install(&first).await;
        let afterwards = site.now().await;
        archived(&site.server, 4).await;
        for (name, time, is_missed) in [
            ("kept", kept, false),
            ("before-recovery", before_recovery, true),
            ("before-installation", before_installation, true),
            ("afterwards", afterwards, false),
        ] {
            let expected = Vec::from_iter(is_missed.then_some(Difference::MissedTarget));
            assert_eq!(
                site.unexpected(&site.unpack(name, Some(&time))).await,
                expected,
                "{name} {has_target}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_rewound_to_a_restore_that_the_agent_has_not_heard_of() {
    for is_snapshot in [false, true] {
        let mut site = Site::new().await;
        let target = site.now().await;
        archived(&site.server, 1).await;
        let absent = Server::new(site.bench.settings("b")).unwrap();
        absent.clone_from(&at(&site.server), &mut |_| ()).await.unwrap();
        start_copy(&absent, &site.server).await;
        shows_rows(&absent, 1).await;
        absent.stop(Mode::Fast, PATIENCE).await.unwrap();
        let plan = site.unpack("restored", (!is_snapshot).then_some(target.as_str()));
        if is_snapshot {
            fs::remove_file(site.bench.path("restored/backup_label")).unwrap();
        }
        site.compare(&plan, 1).await.unwrap();
        site.install(&plan).await;

        let primary = at(&site.server);
        let lost = site.bench.path("lost");
        for error in [
            absent.keep_lost_wal(&primary, &lost, 1, Some(1)).await.unwrap_err(),
            absent.rewind_from(&primary, Some(1)).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains("restored from a backup"), "{error}");
        }
        assert!(!lost.exists() && !absent.half_rewound());
        absent.keep_lost_wal(&primary, &lost, 1, Some(site.group.timeline)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_database_is_unexpected_and_leaves_older_backups_usable() {
    let mut site = Site::new().await;
    archived(&site.server, 1).await;
    site.bench.initialised("other").await;
    let other = restore_of(&site.bench.path("other"), None);
    assert_eq!(site.unexpected(&other).await, [Difference::OtherDatabase]);
    assert!(!site.bench.path("other/regent.prepared").exists(), "a refused directory is left alone");
    site.group.allowed.insert(Difference::OtherDatabase);
    assert_eq!(site.unexpected(&other).await, [Difference::OtherDatabase]);
    site.install(&other).await;

    assert_eq!(site.unexpected(&site.unpack("former", None)).await, []);
    let fetch = site.server.settings().parameters["restore_command"].clone();
    site.server.stop(Mode::Immediate, PATIENCE).await.unwrap();
    assert_eq!(restored_rows(&site.server, &site.bench.path("backup"), &fetch).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_names_the_state_that_it_would_drop() {
    let site = Site::new().await;
    let plan = Plan::Upgrade { major: 99, is_check: true };
    sql(&site.server, "create unlogged table cache (id serial)").await;
    sql(&site.server, "select pg_create_physical_replication_slot('regent_b')").await;
    assert_eq!(site.unexpected(&plan).await, []);
    for statement in [
        "select pg_create_physical_replication_slot('receiver')",
        "select pg_create_logical_replication_slot('cdc', 'pgoutput')",
        "create subscription feed connection 'host=/nowhere' publication p with (connect = false)",
        "insert into cache default values",
    ] {
        sql(&site.server, statement).await;
    }
    let why = site.compare(&plan, 1).await.unwrap().objection(&[].into()).unwrap();
    assert!(why.contains("receiver") && why.contains("postgres.public.cache"), "{why}");
    assert_eq!(
        ["cdc", "postgres.feed"].map(|name| why.contains(name)),
        [site.server.version() < 17; 2],
        "{why}"
    );
}

#[test]
fn no_copy_fills_its_disk() {
    // Only this thread and those of its runtime see the mount, which ends with them.
    let mounted = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(copy_onto_a_small_disk()));
        nix::Result::Ok(())
    });
    if let Err(error) = mounted.join().unwrap() {
        regent_test_support::skip(&format!("no file system can be mounted: {error}"));
    }
}

async fn copy_onto_a_small_disk() {
    let mut site = Site::new().await;
    for row in 0..12 {
        archived(&site.server, row).await;
    }
    let disk = directory(&site.bench, "disk");
    // A quarter is the reserve.
    mount(Some("test"), &disk, Some("tmpfs"), MsFlags::empty(), Some("size=240M")).unwrap();
    let small = Server::new(Settings { data_dir: disk.join("b"), ..site.bench.settings("b") }).unwrap();
    let primary = std::mem::replace(&mut site.server, small);
    let plan = site.unpack("disk/restored", None);
    let filler = fs::File::create(disk.join("filler")).unwrap();
    nix::fcntl::posix_fallocate(&filler, 0, 100 << 20).unwrap();
    let free = nix::sys::statvfs::statvfs(&disk).unwrap().blocks_available();

    let error = site.compare(&plan, 1).await.unwrap_err();
    assert!(matches!(error, PostgresError::AtReserve { .. }), "{error}");
    nix::fcntl::posix_fallocate(&filler, 0, 130 << 20).unwrap();
    let error = site.server.clone_from(&at(&primary), &mut |_| ()).await.unwrap_err();
    assert!(error.to_string().contains("no room"), "{error}");
    filler.set_len(100 << 20).unwrap();
    until("what they made is removed", || async {
        nix::sys::statvfs::statvfs(&disk).unwrap().blocks_available() > free * 9 / 10
    })
    .await;

    // The WAL since the backup is still more than the disk can take at once.
    filler.set_len(0).unwrap();
    assert_eq!(site.unexpected(&plan).await, []);
    nix::mount::umount2(&disk, nix::mount::MntFlags::MNT_DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_copy_is_removed_with_its_tablespaces() {
    let bench = Bench::new();
    let made = ["a", "a.unfinished", "space"].map(|name| directory(&bench, name));
    fs::write(bench.path("a.unfinished.elsewhere"), format!("{}\n", made[2].display())).unwrap();
    bench.server("a").remove_abandoned_copy().await.unwrap();
    let left: Vec<PathBuf> =
        fs::read_dir(bench.path("")).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(left, made[..1]);
}

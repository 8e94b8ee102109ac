//! An archive that a group has written can be restored with PostgreSQL's own defaults, across promotions.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use regent_agent::postgres::*;

use super::fixture::*;

/// A common way to archive: an existing file is never overwritten.
pub fn archives(bench: &Bench, name: &str, archive: &Path) -> Settings {
    let command = format!("test ! -f {0}/%f && cp %p {0}/%f", archive.display());
    bench.settings_with(name, &[("archive_mode", "on"), ("archive_command", &command)])
}

/// The history that another instance archived before it was lost.
const LOST: &str = "1\t0/3000000\tlost\n";

/// A directory that PostgreSQL can write to.
pub fn archive_in(bench: &Bench) -> PathBuf {
    let archive = directory(bench, "archive");
    give_to_postgres(&bench.path(""));
    archive
}

pub async fn promoted(server: &Server, timeline: u32) {
    server.promote_onto(timeline).await.unwrap();
    becomes_primary(server).await;
    server.checkpoint().await.unwrap();
    let mut seen = ArchiveSeen::default();
    until_some("the archive has all histories", async || {
        let histories = server.archive_histories(&mut seen).await.unwrap();
        // A refusal shows that the archive has a history only if the archive takes other files.
        sql(server, "select pg_logical_emit_message(true, 'test', '')").await;
        sql(server, "select pg_switch_wal()").await;
        (histories == Histories::Archived).then_some(())
    })
    .await;
}

/// Promotes the server onto timeline 5, and waits until its agent has found this in the archive.
async fn promoted_with(server: &Server, expected: Histories) {
    server.promote_onto(5).await.unwrap();
    becomes_primary(server).await;
    let mut seen = ArchiveSeen::default();
    until_some("the agent has seen what the archive has", async || {
        (server.archive_histories(&mut seen).await.unwrap() == expected).then_some(())
    })
    .await;
}

/// Writes a row and waits until the archive has it.
pub async fn archived(server: &Server, row: u32) {
    sql(server, &format!("insert into t values ({row})")).await;
    let client = connect(server).await;
    // The file with the row. PostgreSQL may begin the next one by itself, and does not archive that yet.
    let ended = client.query_one("select pg_walfile_name(pg_switch_wal())", &[]).await.unwrap();
    let ended: String = ended.get(0);
    until("it is archived", || async {
        server.free_stuck_archiver().await.unwrap(); // an agent does so all the time
        let newer = "select coalesce(last_archived_wal >= $1, false) from pg_stat_archiver \
                     where last_archived_wal !~ 'history'";
        client.query_opt(newer, &[&ended]).await.unwrap().is_some_and(|row| row.get(0))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_with_the_defaults_has_every_archived_row() {
    let bench = Bench::new();
    let archive = archive_in(&bench);
    let settings = |name| archives(&bench, name, &archive);
    let a = new_primary(settings("a")).await;
    let backup = backed_up(&bench, &a);
    let (b, c) = (new_standby(settings("b"), &a).await, new_standby(settings("c"), &a).await);
    archived(&a, 1).await;

    // Another instance was promoted onto timeline 3, archived its history, and was lost with this timeline.
    let dead = archive.join("00000003.history");
    std::fs::write(&dead, LOST).unwrap();
    shows_rows(&b, 1).await;
    shows_rows(&c, 1).await;
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    promoted(&b, 5).await;
    archived(&b, 2).await;
    c.follow(&at(&b)).await.unwrap();
    shows_rows(&c, 2).await;
    // The next primary was lost before it archived its own history.
    std::fs::remove_file(archive.join("00000005.history")).unwrap();
    b.stop(Mode::Immediate, PATIENCE).await.unwrap();
    promoted(&c, 9).await;
    archived(&c, 3).await;
    assert_eq!(std::fs::read_to_string(&dead).unwrap(), LOST);
    c.stop(Mode::Fast, PATIENCE).await.unwrap();

    assert_eq!(restored_rows(&a, &backup, &format!("cp {}/%f %p", archive.display())).await, 3);
}

/// A backup of the running server.
pub fn backed_up(bench: &Bench, server: &Server) -> PathBuf {
    let backup = bench.path("backup");
    let copied = as_ordinary_user(program(server, "pg_basebackup"))
        .env("PGPASSWORD", "it's \\ secret")
        .args(["-h", "127.0.0.1", "-U", "regent_replication", "-c", "fast", "-D"])
        .arg(&backup)
        .args(["-p", &server.settings().port.to_string()])
        .output()
        .unwrap();
    assert!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
    backup
}

/// The rows in a backup of the stopped server `of` after a restore with PostgreSQL's defaults.
pub async fn restored_rows(of: &Server, backup: &Path, restore_command: &str) -> i64 {
    std::fs::write(backup.join("recovery.signal"), "").unwrap();
    let mut restored = as_ordinary_user(program(of, "postgres"))
        .arg("-D")
        .arg(backup)
        .arg("-c")
        .arg(format!("restore_command={restore_command}"))
        .args(["-c", "archive_mode=off"])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // The restored server has the address and the socket of the instance that was copied.
    until("it is restored", || async {
        let Ok(client) = connect_to(of, "postgres").await else { return false };
        let question = "select case when pg_is_in_recovery() then -1 else count(*) end from t";
        client.query_one(question, &[]).await.is_ok_and(|row| row.get::<_, i64>(0) >= 0)
    })
    .await;
    let rows = count(of).await;
    kill_now(restored.id() as i32);
    restored.wait().unwrap();
    rows
}

/// The last WAL of the lost primary is not in the archive, and the failover skips timelines.
async fn nothing_is_missing_after_a_failover(bench: &Bench, commands: impl Fn(&Settings) -> [String; 2]) {
    let [a, b] = ["a", "b"].map(|name| {
        let settings = bench.settings_with(name, &[("archive_mode", "on")]);
        let [store, fetch] = commands(&settings);
        with_parameters(settings, &[("archive_command", &store), ("restore_command", &fetch)])
    });
    let a = new_primary(a).await;
    let backup = backed_up(bench, &a);
    let b = new_standby(b, &a).await;
    archived(&a, 1).await;
    reconfigure(&a, "archive_command = 'false'").await;
    for row in 2..5 {
        sql(&a, &format!("insert into t values ({row})")).await;
        sql(&a, "select pg_switch_wal()").await;
    }
    shows_rows(&b, 4).await;
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    promoted_with(&b, Histories::Archived).await;
    archived(&b, 5).await;
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    let [_, fetch] = commands(&Settings::new("backup", &backup));
    assert_eq!(restored_rows(&a, &backup, &fetch).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_what_the_lost_primary_had_not_archived() {
    let bench = Bench::new();
    let to = archive_in(&bench);
    let to = to.display();
    let commands = |_: &Settings| [format!("test ! -f {to}/%f && cp %p {to}/%f"), format!("cp {to}/%f %p")];
    nothing_is_missing_after_a_failover(&bench, commands).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_everything_from_an_archive_that_goes_by_the_marks_of_the_archiver() {
    if Command::new("pgbackrest").arg("version").output().is_err() {
        regent_test_support::skip("`apt-get install pgbackrest` gets the program");
        return;
    }
    let bench = Bench::new();
    let to = archive_in(&bench);
    let to = to.display();
    let commands = |settings: &Settings| {
        let (name, data_dir) = (&settings.instance, settings.data_dir.display());
        let text = format!(
            "[global]\narchive-async=y\nrepo1-path={to}/repo\nlock-path={to}/lock-{name}\n\
             spool-path={to}/spool-{name}\nlog-level-file=off\n[main]\npg1-path={data_dir}\n"
        );
        let config = bench.path("archive").join(format!("{name}.conf"));
        std::fs::write(&config, text).unwrap();
        let program = format!("pgbackrest --config={} --stanza=main", config.display());
        let created = format!("test -d {to}/repo/archive || {program} --no-online stanza-create");
        [format!("{{ {created}; }} && {program} archive-push %p"), format!("{program} archive-get %f %p")]
    };
    nothing_is_missing_after_a_failover(&bench, commands).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_archived_file_is_reported_and_replaced_after_its_removal() {
    let bench = Bench::new();
    let archive = archive_in(&bench);
    let fetch = format!("cp {}/%f %p", archive.display());
    let a = new_primary(archives(&bench, "a", &archive)).await;
    let backup = backed_up(&bench, &a);
    let b = new_standby(with_parameters(archives(&bench, "b", &archive), &[("restore_command", &fetch)]), &a)
        .await;
    archived(&a, 1).await;
    let name: String = value(&a, "select last_archived_wal from pg_stat_archiver").await;
    sql(&a, "insert into t values (2)").await;
    shows_rows(&b, 2).await;
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    std::fs::File::options().write(true).open(archive.join(&name)).unwrap().set_len(5 << 20).unwrap();

    promote(&b).await;
    let mut seen = ArchiveSeen::default();
    until_some("the file is reported", async || {
        assert_eq!(b.archive_histories(&mut seen).await.unwrap(), Histories::Missing);
        seen.damaged.iter().any(|copy| copy.ends_with(&name)).then_some(())
    })
    .await;
    archived(&b, 3).await;

    // Neither a checkpoint that recycles the file nor a restart of the agent ends the repair.
    std::fs::remove_file(bench.path("b/pg_wal").join(&name)).unwrap();
    let mut seen = ArchiveSeen::default();
    assert_eq!(b.archive_histories(&mut seen).await.unwrap(), Histories::Missing);
    std::fs::remove_file(archive.join(&name)).unwrap();
    assert_eq!(b.archive_histories(&mut seen).await.unwrap(), Histories::Archived);
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    assert_eq!(restored_rows(&a, &backup, &fetch).await, 3);
}

/// The archive refuses a file that it has, and `restore_command` cannot fetch it.
#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_hides_a_file_does_not_keep_the_archiver_from_others() {
    let bench = Bench::new();
    let to = archive_in(&bench);
    let mut settings = archives(&bench, "a", &to);
    let fetch = format!("test %f != 00000003.history && cp {}/%f %p", to.display());
    settings.parameters.insert("restore_command".into(), fetch);
    let primary = bench.primary("primary").await;
    let a = new_standby(settings, &primary).await;
    std::fs::write(to.join("00000003.history"), LOST).unwrap();
    promoted(&a, 5).await;
    archived(&a, 1).await;
    assert_eq!(std::fs::read_to_string(to.join("00000003.history")).unwrap(), LOST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_placeholder_is_never_stored_over_a_real_history() {
    for (fetches, expected) in [(false, Histories::NotSafe), (true, Histories::Archived)] {
        let bench = Bench::new();
        let archive = archive_in(&bench);
        let mut settings = archives(&bench, "a", &archive);
        let to = archive.display();
        settings.parameters.insert("archive_command".into(), format!("cp %p {to}/%f"));
        if fetches {
            settings.parameters.insert("restore_command".into(), format!("cp {to}/%f %p"));
        }
        let primary = bench.primary("primary").await;
        let a = new_standby(settings, &primary).await;
        let real = archive.join("00000003.history");
        std::fs::write(&real, LOST).unwrap();
        promoted_with(&a, expected).await;
        assert_eq!(std::fs::read_to_string(&real).unwrap(), LOST);
        assert_eq!(archive.join("00000004.history").exists(), fetches);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_waits_for_the_archive_is_seen() {
    let bench = Bench::new();
    let a = new_primary(archives(&bench, "a", &bench.path("archive"))).await;
    let seen = async || a.archiver(None).await.unwrap();
    sql(&a, "select pg_switch_wal()").await;
    until("it fails without a directory", || async {
        seen().await.is_some_and(|archive| archive.fails && archive.waiting > 0)
    })
    .await;
    archive_in(&bench);
    sql(&a, "insert into t values (1)").await;
    sql(&a, "select pg_switch_wal()").await;
    until("nothing waits", || async {
        seen().await.is_some_and(|archive| archive.waiting == 0 && !archive.fails && archive.takes.is_some())
    })
    .await;
    reconfigure(&a, "archive_command = ''").await;
    until("nothing is archived", || async { seen().await.is_none() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gate_is_told_how_much_wal_clients_write() {
    let bench = Bench::new();
    // The agent's sessions switch `log_statement` off.
    let a = start_new(bench.settings_with("a", &[("log_transaction_sample_rate", "1")])).await;
    until("more than 10 kB are expected", || async {
        sql(&a, "select pg_logical_emit_message(true, 'import', repeat('x', 100000))").await;
        a.observe().await;
        a.fill_last_wal_file().await.unwrap();
        let log = std::fs::read_to_string(&a.settings().log_file).unwrap();
        let parameter = log.rsplit_once("$1 = '").and_then(|(_, rest)| rest.split_once('\''));
        parameter.is_some_and(|(bytes, _)| bytes.parse().is_ok_and(|bytes: u32| bytes > 10_000))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_wal_joins_the_timeline_of_another_server_in_the_archive() {
    let bench = Bench::new();
    let archive = archive_in(&bench);
    let fetch = format!("cp {}/%f %p", archive.display());
    let a = new_primary(archives(&bench, "a", &archive)).await;
    let b = new_standby(with_parameters(archives(&bench, "b", &archive), &[("restore_command", &fetch)]), &a)
        .await;
    std::fs::write(archive.join("00000005.history"), "1\t0/F000000\tthe other side\n").unwrap();
    promoted_with(&b, Histories::Foreign).await;

    sql(&b, "insert into t values (1)").await;
    let name: String = value(&b, "select pg_walfile_name(pg_switch_wal())").await;
    // The archiver tries a file three times, and then chooses again.
    until("the archiver has chosen again", || async {
        b.free_stuck_archiver().await.unwrap();
        sql(&b, "select pg_reload_conf()").await;
        value(&b, "select failed_count > 4 and last_failed_wal = '00000005.history' from pg_stat_archiver")
            .await
    })
    .await;
    assert!(!archive.join(name).exists());
}

/// The lost side of a forced failover goes on. It stores the history of timeline 4 just before the new primary does, and
/// has left timeline 1 in the same segment.
#[tokio::test(flavor = "multi_thread")]
async fn an_older_backup_stays_usable_while_both_sides_archive() {
    let bench = Bench::new();
    let archive = archive_in(&bench);
    let to = archive.display();
    let store = format!(
        "case %f in 00000004.history|*.partial) echo 1 0/F000000 > {to}/%f;; esac; \
         test ! -f {to}/%f && echo %f >> {to}/order && cp %p {to}/%f"
    );
    let fetch = format!("cp {to}/%f %p");
    let a = new_primary(archives(&bench, "a", &archive)).await;
    let backup = backed_up(&bench, &a);
    let commands = [("archive_command", store.as_str()), ("restore_command", &fetch)];
    let b = new_standby(with_parameters(archives(&bench, "b", &archive), &commands), &a).await;
    sql(&a, "insert into t values (1)").await;
    shows_rows(&b, 1).await;
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    promoted_with(&b, Histories::Archived).await;
    archived(&b, 2).await;

    // Until the lowest one is there, a restore sees none of them.
    let order = std::fs::read_to_string(archive.join("order")).unwrap();
    let histories: Vec<&str> = order.lines().filter_map(|name| name.strip_suffix(".history")).collect();
    assert_eq!(histories, ["00000005", "00000003", "00000002"]);
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    assert_eq!(restored_rows(&a, &backup, &fetch).await, 2);
}

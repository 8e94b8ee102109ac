//! The fence of a source without a gate: its databases are read-only by default, its sessions are ended, and the triggers
//! of `sql/fence.sql` refuse writes. An owner can get around that, so its slots are read afterwards.

use super::site::{Sql, block};
use anyhow::{Result, ensure};
use regent_union::{identifier, literal};
use std::time::Duration;
use tokio::time::sleep;

/// The sessions of others in these databases. A role may not see their type, but a background worker has no client.
fn sessions(databases: &[String]) -> String {
    let names: Vec<String> = databases.iter().map(|name| literal(name)).collect();
    format!(
        "from pg_stat_activity as a join pg_roles as r on r.oid = usesysid where datname in ({})
           and (usename, application_name) <> (session_user, '{}') and pid not in (select pid from pg_stat_replication)
           and pid not in (select pid from pg_stat_subscription where pid is not null)",
        names.join(", "),
        super::site::APPLICATION
    )
}

const MAY_END: &str = "(not r.rolsuper or current_setting('is_superuser')::bool)";

/// `since` orders the changes: an agent that was replaced cannot undo what its successor has done. Returns whether the fence
/// was another before.
async fn set(sql: &mut Sql, databases: &[String], since: u64, is_closed: bool) -> Result<bool> {
    let change = if is_closed {
        "set default_transaction_read_only = on"
    } else {
        "reset default_transaction_read_only"
    };
    let changes: String =
        databases.iter().map(|name| format!("alter database {} {change};", identifier(name))).collect();
    let body = block(&format!(
        "perform set_config('regent_migration.result', 'false', false);
         if to_regclass('regent_migration.fence') is null and not {is_closed} then return; end if;
         perform from regent_migration.fence for update;
         if (select since > {since} from regent_migration.fence) then raise 'another agent has taken the migration over'; end if;
         if (select is_closed <> {is_closed} from regent_migration.fence) then
           {changes} perform set_config('regent_migration.result', 'true', false);
         end if;
         update regent_migration.fence set since = {since}, is_closed = {is_closed}"
    ));
    sql.json(&format!("{body} \\; select current_setting('regent_migration.result')")).await
}

/// Returns once no session is left that was writable by default, but for superusers without a write.
pub(super) async fn close(sql: &mut Sql, databases: &[String], since: u64) -> Result<()> {
    set(sql, databases, since, true).await?;
    // A login may have read the old setting, and not be listed yet.
    for _ in 0..2 {
        let ended = end_sessions(sql, databases).await?;
        let query = format!("exists (select from pg_stat_activity where pid = any(array{ended:?}::int[]))");
        while sql.value(&query).await? {
            sleep(Duration::from_millis(5)).await;
        }
    }
    let writers: Vec<i32> =
        sql.rows(&format!("select pid {} and backend_xid is not null", sessions(databases))).await?;
    ensure!(
        writers.is_empty(),
        "the source's sessions {writers:?} are writing, and the role cannot end them"
    );
    Ok(())
}

/// Sessions from the time of the fence would stay read-only.
pub(super) async fn open(sql: &mut Sql, databases: &[String], since: u64) -> Result<()> {
    if set(sql, databases, since, false).await? {
        end_sessions(sql, databases).await?;
    }
    Ok(())
}

async fn end_sessions(sql: &mut Sql, databases: &[String]) -> Result<Vec<i32>> {
    let listed = format!("select pid {} and {MAY_END} offset 0", sessions(databases));
    sql.rows(&format!("select pid from ({listed}) as listed where pg_terminate_backend(pid)")).await
}

/// Counts the transactions after the last mark that did not come from the target. Returns them, and up to where it has read.
pub(super) async fn count_late_writes(
    sql: &mut Sql,
    slot: &str,
    (position, xid): &(String, u64),
) -> Result<Option<(u64, String)>> {
    sql.json(&format!(
        "select json_build_array((select count(*) from (
           select from pg_logical_slot_peek_binary_changes(slot_name, upto, null, 'proto_version', '1', 'publication_names', 'regent_migration')
           where xid::text <> '{xid}' group by xid::text
           having bool_or(lsn > {}) and bool_or(chr(get_byte(data, 0)) in ('I', 'U', 'D', 'T')) and not bool_or(chr(get_byte(data, 0)) = 'O')
         ) as late), upto)
         from pg_replication_slots, pg_current_wal_flush_lsn() as upto
         where slot_name = '{slot}' and not active and upto > confirmed_flush_lsn",
        literal(position)
    ))
    .await
}

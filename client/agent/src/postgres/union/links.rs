//! The slots from which other regions receive, and the subscriptions by which this region receives from them.

use std::collections::BTreeMap;

use regent_core::union::RegionNumber;
use regent_core::union::orders::SLOT_PREFIX;
use regent_union::{Database, Error, identifier, literal};

use super::LINK_USER;
use crate::postgres::columns::Columns;

const SUBSCRIPTION_PREFIX: &str = "regent_from_";
/// Owns the subscriptions in a database that is read-only by default. It has no password.
pub(super) const APPLY_USER: &str = "regent_apply";

/// The subscriptions of another owner than `$2` whose workers may begin with read-only transactions.
const READ_ONLY: &str = "
select subname::text from pg_subscription
where subdbid = (select oid from pg_database where datname = current_database()) and starts_with(subname, $1)
  and pg_get_userbyid(subowner) <> $2::text and true in (
    select reset_val::bool from pg_settings where name = 'default_transaction_read_only'
    union all
    select case when option_name = 'default_transaction_read_only' then option_value::bool end
    from pg_db_role_setting, pg_options_to_table(setconfig) where setdatabase in (0, subdbid) and setrole in (0, subowner))";
const SLOTS: &str = "
select slot_name::text, confirmed_flush_lsn is not null, coalesce(wal_status = 'lost', false), active from pg_replication_slots
where slot_type = 'logical' and database = current_database() and starts_with(slot_name, $1)";
const SUBSCRIPTIONS: &str = "
select subname::text, coalesce(subslotname::text, ''), subconninfo, subenabled from pg_subscription
where subdbid = (select oid from pg_database where datname = current_database()) and starts_with(subname, $1)";
const END_SENDER: &str =
    "select pg_terminate_backend(active_pid) from pg_replication_slots where slot_name = $1::text and active";
/// A worker that still connects to a frozen server does not notice that its subscription is disabled.
const END_WORKER: &str =
    "select pg_terminate_backend(pid) from pg_stat_subscription where subname = $1::text and pid is not null";
/// A sender begins where its slot is, unless the subscriber asks for a later position.
const FORGET_POSITION: &str = "select pg_replication_origin_advance('pg_' || oid, '0/0') from pg_subscription
where subname = $1::text and subdbid = (select oid from pg_database where datname = current_database())";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Slot {
    /// It waits for the transactions that were open when it was made.
    Starting,
    Ready,
    /// It is ready, and its region is connected to it.
    InUse,
    /// It needed more WAL than the server keeps.
    Lost,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Subscription {
    pub slot: String,
    pub conninfo: String,
    pub is_enabled: bool,
}

pub(crate) struct Links<'a>(pub &'a Database);

impl Links<'_> {
    pub async fn slots(&self) -> Result<BTreeMap<String, Slot>, Error> {
        let rows = self.0.client().query(SLOTS, &[&SLOT_PREFIX]).await?;
        let slots = rows.iter().map(|row| match (row.column(1), row.column(2)) {
            (_, true) => (row.column(0), Slot::Lost),
            (true, false) if row.column(3) => (row.column(0), Slot::InUse),
            (true, false) => (row.column(0), Slot::Ready),
            (false, false) => (row.column(0), Slot::Starting),
        });
        Ok(slots.collect())
    }

    /// The most bytes of WAL that a connected region has not applied. `None` if none is connected.
    pub async fn backlog(&self) -> Result<Option<u64>, Error> {
        let query = "select max(greatest(pg_current_wal_lsn() - coalesce(write_lsn, confirmed_flush_lsn), 0))::int8
            from pg_replication_slots join pg_stat_replication on pid = active_pid where starts_with(slot_name, $1)";
        Ok(self
            .0
            .client()
            .query_one(query, &[&SLOT_PREFIX])
            .await?
            .column::<Option<i64>>(0)
            .map(i64::unsigned_abs))
    }

    pub async fn has_publication(&self, to: RegionNumber) -> Result<bool, Error> {
        let query = "select from pg_publication where pubname = $1::text";
        Ok(self.0.client().execute(query, &[&Database::publication(to)]).await? > 0)
    }

    /// Returns when all transactions have ended that have written so far.
    pub async fn create_slot(&self, name: &str) -> Result<(), Error> {
        self.0.client().batch_execute("set lock_timeout = 0").await?;
        self.0
            .client()
            .execute("select pg_create_logical_replication_slot($1::text, 'pgoutput')", &[&name])
            .await?;
        Ok(())
    }

    /// Fails while its sender has not ended yet. The next call then succeeds.
    pub async fn drop_slot(&self, name: &str) -> Result<(), Error> {
        if self.0.client().execute(END_SENDER, &[&name]).await? > 0 {
            return Err(Error::Refused(vec!["its sender does not end".to_owned()]));
        }
        let drop =
            "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1::text";
        self.0.client().execute(drop, &[&name]).await?;
        Ok(())
    }

    /// By the region from which each receives.
    pub async fn subscriptions(&self) -> Result<BTreeMap<RegionNumber, Subscription>, Error> {
        let rows = self.0.client().query(SUBSCRIPTIONS, &[&SUBSCRIPTION_PREFIX]).await?;
        let subscriptions = rows.iter().filter_map(|row| {
            let region = row.column::<String>(0).strip_prefix(SUBSCRIPTION_PREFIX)?.parse().ok()?;
            Some((
                region,
                Subscription { slot: row.column(1), conninfo: row.column(2), is_enabled: row.column(3) },
            ))
        });
        Ok(subscriptions.collect())
    }

    /// This connects to the other region, to learn what its publication has.
    pub async fn subscribe(
        &self,
        from: RegionNumber,
        to: RegionNumber,
        slot: &str,
        conninfo: &str,
    ) -> Result<(), Error> {
        let name = subscription(from);
        // An earlier gate would let the worker convert texts twice.
        let is_binary = self.0.membership().await?.is_some_and(|membership| membership.format >= 4);
        // Without its publication, PostgreSQL only warns, and the subscription would ignore all rows.
        let statements = format!(
            "begin; set local statement_timeout = '10s';
             create subscription {name} connection {} publication {}
               with (create_slot = false, slot_name = {}, copy_data = false, streaming = off, binary = {is_binary})",
            literal(conninfo),
            Database::publication(to),
            literal(slot),
        );
        let client = self.0.client();
        client.batch_execute(&statements).await?;
        let tables = "select from pg_subscription_rel join pg_subscription s on s.oid = srsubid where subname = $1::text";
        if client.execute(tables, &[&name]).await? == 0 {
            client.batch_execute("rollback").await?;
            return Err(Error::Refused(vec!["its agent has not prepared its database yet".to_owned()]));
        }
        Ok(client.batch_execute("commit").await?)
    }

    /// Lets a subscription receive from this slot. Returns false while its former worker still runs.
    pub async fn redirect(
        &self,
        from: RegionNumber,
        present: &Subscription,
        slot: &str,
        conninfo: &str,
    ) -> Result<bool, Error> {
        let (client, name) = (self.0.client(), subscription(from));
        if present.is_enabled {
            client.batch_execute(&format!("alter subscription {name} disable")).await?;
        }
        if client.execute(END_WORKER, &[&name]).await? > 0 {
            return Ok(false);
        }
        // Its position belongs to another server. The new one would skip everything up to there.
        if present.slot != slot {
            client.execute(FORGET_POSITION, &[&name]).await?;
        }
        let alter = format!("alter subscription {name}");
        let statements = format!(
            "{alter} connection {}; {alter} set (slot_name = {}); {alter} enable",
            literal(conninfo),
            literal(slot)
        );
        client.batch_execute(&statements).await?;
        Ok(true)
    }

    /// A worker undoes the other settings of its database itself, but it cannot leave a read-only transaction. Only a
    /// setting of its role prevents that. PostgreSQL starts no worker for a role without `LOGIN`.
    pub async fn keep_writable(&self) -> Result<(), Error> {
        let client = self.0.client();
        for row in client.query(READ_ONLY, &[&SUBSCRIPTION_PREFIX, &APPLY_USER]).await? {
            // Whoever has made another role of this name must not become superuser, so then CREATE fails.
            let role = "select from pg_roles where rolname = $1::text and rolsuper";
            if client.execute(role, &[&APPLY_USER]).await? == 0 {
                client.batch_execute(&format!("create role {APPLY_USER} superuser login")).await?;
            }
            let name = identifier(&row.column::<String>(0));
            let statements = format!(
                "alter role {APPLY_USER} set default_transaction_read_only = off; alter subscription {name} owner to {APPLY_USER}"
            );
            client.batch_execute(&statements).await?;
        }
        Ok(())
    }

    /// It needs no other region.
    pub async fn unsubscribe(&self, from: RegionNumber) -> Result<(), Error> {
        let name = identifier(&subscription(from));
        let statements = format!(
            "alter subscription {name} disable; alter subscription {name} set (slot_name = none); drop subscription {name}"
        );
        Ok(self.0.client().batch_execute(&statements).await?)
    }

    /// Lets other regions dump this database and its roles, or ends that. As a replication role, their login could read
    /// all files of the server anyway.
    pub async fn allow_copies(&self, is_allowed: bool) -> Result<(), Error> {
        let differs = "select from pg_roles where rolname = $1::text and to_regproc('regent.begin_copy') is not null
            and (rolbypassrls, has_function_privilege(oid, to_regproc('regent.begin_copy'), 'execute') and $2) <> ($2, $2)";
        if self.0.client().execute(differs, &[&LINK_USER, &is_allowed]).await? == 0 {
            return Ok(());
        }
        let (verb, to, rows) =
            if is_allowed { ("grant", "to", "bypassrls") } else { ("revoke", "from", "nobypassrls") };
        let statements = format!(
            "alter role {LINK_USER} {rows}; {verb} pg_read_all_data {to} {LINK_USER};
             {verb} execute on function regent.begin_copy, regent.request_dump, regent.read_dump {to} {LINK_USER}"
        );
        Ok(self.0.client().batch_execute(&statements).await?)
    }

    /// Lets home read what this removed region has not sent.
    pub async fn allow_salvage(&self) -> Result<(), Error> {
        let grant = format!("grant execute on function regent.unsent_writes to {LINK_USER}");
        Ok(self.0.client().batch_execute(&grant).await?)
    }

    /// Removes all slots and subscriptions. It needs no other region.
    pub async fn remove_all(&self) -> Result<(), Error> {
        self.allow_copies(false).await?;
        for from in self.subscriptions().await?.into_keys() {
            self.unsubscribe(from).await?;
        }
        for name in self.slots().await?.keys() {
            self.drop_slot(name).await?;
        }
        Ok(self.0.client().batch_execute(&format!("drop role if exists {APPLY_USER}")).await?)
    }
}

fn subscription(from: RegionNumber) -> String {
    format!("{SUBSCRIPTION_PREFIX}{from}")
}

//! What the primary has, and would lack after an upgrade.

use regent_core::log::review::{Difference, Review};

use super::unfit;
use crate::postgres::columns::Columns;
use crate::postgres::error::PostgresError;
use crate::postgres::unlogged::{self, ask};
use crate::postgres::{Server, slots};

/// From version 17 on, `pg_upgrade` takes over logical slots and the state of subscriptions.
const SLOTS: &str = "select slot_name::text, slot_type = 'physical' from pg_replication_slots
where not temporary and (slot_type = 'physical' or current_setting('server_version_num')::int < 170000) order by 1";
const SUBSCRIPTIONS: &str = "select format('%I.%I', datname, subname) from pg_subscription
join pg_database d on d.oid = subdbid where current_setting('server_version_num')::int < 170000 order by 1";
/// The upgraded server starts as a standby, which resets these.
const UNLOGGED: &str =
    "select format('%I.%s.%I', current_database(), relnamespace::regnamespace, relname) from pg_class
where case when relpersistence <> 'u' or relnamespace::regnamespace::text = 'regent' then false
  when relkind = 'r' then pg_relation_size(oid) > 0
  when relkind = 'S' then pg_sequence_last_value(oid) is not null end order by 1";
/// From this version on, a publication must have the generated columns of a replica identity. `pg_upgrade` leaves them out.
const CHECKS_GENERATED: u32 = 18;
const PURGED_WITH_GENERATED: &str = "select distinct format('%I.%s.%I', current_database(), relnamespace::regnamespace, relname)
from pg_publication p join pg_publication_rel on prpubid = p.oid,
  lateral (select prrelid union select relid from pg_partition_tree(prrelid)) as part (oid)
  join pg_class c on c.oid = part.oid join pg_attribute on attrelid = c.oid
where pubname = 'regent_purge' and relkind = 'r' and attgenerated <> '' and (relreplident = 'f' or exists (
  select from pg_index where indexrelid = pg_get_replica_identity_index(c.oid) and attnum = any (indkey))) order by 1";
const MOST_NAMES: usize = 5;

impl Server {
    pub(super) async fn review_upgrade(&self) -> Result<Review, PostgresError> {
        let mut lost_slots = Vec::new();
        for row in ask(&self.settings, &self.settings.database, SLOTS).await? {
            let name: String = row.column(0);
            let is_of_agent = name.starts_with(slots::PREFIX) || self.settings.slots.contains(&name);
            if !(is_of_agent && row.column::<bool>(1)) {
                lost_slots.push(name);
            }
        }
        let subscriptions = self.names_in(&self.settings.database, SUBSCRIPTIONS).await?;
        let mut tables = Vec::new();
        for database in self.names_in(&self.settings.database, unlogged::DATABASES).await? {
            tables.extend(self.names_in(&database, UNLOGGED).await?);
        }
        let found = [
            (Difference::LostSlots, "drops replication slots", lost_slots),
            (
                Difference::StoppedSubscriptions,
                "disables subscriptions, and forgets their tables and positions",
                subscriptions,
            ),
            (Difference::EmptyUnlogged, "resets unlogged tables and sequences", tables),
        ];
        let mut review = Review::default();
        for (kind, effect, mut names) in found {
            if names.len() > MOST_NAMES {
                let more = names.split_off(MOST_NAMES).len();
                names.push(format!("and {more} more"));
            }
            if !names.is_empty() {
                review.unexpected.insert(kind, format!("the upgrade {effect} ({})", names.join(", ")));
            }
        }
        Ok(review)
    }

    pub(super) async fn expect_purged_tables_writable(&self, major: u32) -> Result<(), PostgresError> {
        if major < CHECKS_GENERATED || self.version() >= CHECKS_GENERATED || self.running().is_none() {
            return Ok(());
        }
        for database in self.names_in(&self.settings.database, unlogged::DATABASES).await? {
            if let Some(table) = self.names_in(&database, PURGED_WITH_GENERATED).await?.first() {
                return Err(unfit(format!(
                    "updates of {table} would fail on PostgreSQL {major}, because its replica identity has a generated column. \
                     Drop the publication regent_purge, and run the SQL from `regent-purge --print-sql` again after the upgrade"
                )));
            }
        }
        Ok(())
    }

    async fn names_in(&self, database: &str, question: &str) -> Result<Vec<String>, PostgresError> {
        Ok(ask(&self.settings, database, question).await?.iter().map(|row| row.column(0)).collect())
    }
}

-- Format 3. docs/internals/protocol/union.md says what it changes.

-- At home: the numbers whose late writes it carries over to a new number. ddl/former.sql explains both tables.
create table regent.former_table (
    number int primary key,
    key_columns text[] not null,
    is_keyless boolean not null,
    -- {column outside the key: {"place" of its stamp or record, from 0}}
    places jsonb not null,
    stamp_count int not null,
    has_old_texts boolean not null,
    -- The batches that have the schema change.
    needed jsonb
);

create table regent.former_row (
    table_number int,
    hash bytea,
    state jsonb not null,
    -- How many of the later schema changes its values have passed.
    change_count int not null default 0,
    -- That of the row under the new number. 0 if its key belongs to another row there.
    generation int not null default 1,
    primary key (table_number, hash)
);
alter table regent.former_row alter hash set statistics 0, alter state set statistics 0;

-- What is unusual about a shared table: see regent.note_traits.
create table regent.table_trait (table_number int, trait text, primary key (table_number, trait));

-- The materialized views that home has filled, and this region could not.
create table regent.unfilled_view (relation regclass primary key, error text not null);

-- home/held.sql needs a check that always passes, in the stored form that only PostgreSQL can write.
create domain regent.anything as boolean check (true);

-- The tables without a policy whose rows are applied as their owner. Those from before format 3 need regent.convert.
create table regent.owner_applied (number int primary key);
drop function if exists regent.child_query(regclass), regent.run_actions(regclass, regclass, text, text, boolean),
regent.release_children(int, regclass, jsonb, jsonb);

-- A change of a schema makes every session plan its statements again, so that the gate can replace nextval and setval.
grant usage on schema regent to current_user;

-- From regent.spelling. Both are null where plain casts are used.
alter type regent.field add attribute needs_output boolean, add attribute read_as text;

-- check/census.sql explains these three tables. After a crash or a failover, each census begins again.
create unlogged table regent.census (
    table_number int primary key,
    -- All earlier transactions had ended at its beginning.
    began xid8 not null,
    -- The table or its partitions, with their file nodes and sizes at that time.
    relations oid[] not null,
    files oid[] not null,
    pages bigint[],
    -- Where counting continues, and then judging.
    place int not null,
    page bigint not null,
    last_hash bytea not null
);
create unlogged table regent.tally (
    table_number int, hash bytea, copies bigint not null, had_shadow boolean not null, primary key (table_number, hash)
);
-- `written_by` is the xmin of the shadow.
create table regent.surplus (table_number int, hash bytea, copies bigint not null, written_by xid, primary key (table_number, hash));
alter table regent.tally alter hash set statistics 0;
alter table regent.surplus alter hash set statistics 0;
drop function if exists regent.texts_of_columns;

-- regent.lock has other keys, so no migration, copy, batch or retry may be under way with the former ones.
select pg_advisory_xact_lock(unnest('{regent.shared, regent.applied, regent.waiting}'::regclass[])::int, 0);

-- The objects that a schema change has left otherwise here than at home. ddl/hashes.sql explains addresses and hashes.
create table regent.schema_difference (
    address jsonb not null,
    -- Home's hashes, its major version of PostgreSQL, and the change.
    expected jsonb not null,
    major int not null,
    version int not null,
    -- The object that this region had there at the last look. Only a confirmed difference is reported.
    catalog oid,
    id oid,
    confirmed_at timestamptz
);
create unique index on regent.schema_difference (jsonb_hash_extended(address, 0));
alter table regent.schema_difference replica identity full;

-- The first transactions of the concurrent index builds that have begun at home and not succeeded.
create table regent.unfinished_build (transaction xid8 primary key, relation oid not null);

-- Since when the build only waits for old snapshots, and whether later changes have gone ahead of it.
alter table regent.pending_index add completed_at timestamptz, add is_postponed boolean not null default false;

-- {version: the settings that `regent union resume` has given its statement}
alter table regent.schema_state add extra_settings jsonb not null default '{}';

drop function if exists regent.usage_warnings;

-- For a partial state: the writer that has asked for its whole row, and that writer's last beat before.
alter table regent.waiting add asked_by text, add asked_after bigint;

-- What regent.count_missing_rights gave before a transaction took its first privilege away. No row is ever committed.
create table regent.former_rights (transaction xid8 primary key default pg_current_xact_id(), missing jsonb not null);

-- Numbers that another region has announced, and that a locked sequence has yet to pass.
create table regent.pending_number (sequence regclass not null, used numeric not null);
alter table regent.pending_number replica identity full;
drop function if exists regent.finish_index();

-- The tables whose rows may name an object that this transaction has dropped. It is empty after each commit.
create table regent.unchecked_names (relation oid not null);
alter table regent.unchecked_names replica identity full;

-- check/probes.sql: the last step, the salts of the last samples, and the beginning of a pass that has not ended.
alter table regent.audit add probed_at timestamptz, add sampled int[] not null default '{}';
alter table regent.audit_progress add began_at timestamptz;
drop function if exists regent.next_sample(), regent.buckets(jsonb, int), regent.database_report();

drop function if exists regent.link_table, regent.lock_all;
create index on regent.shared (name);
drop function if exists regent.acknowledge(regent.told, regent.neighbor, jsonb);

drop function if exists regent.replace_template, regent.replace_states;

-- The gate reads it by this name.
alter index regent.waiting_id_idx1 rename to waiting_misfits;

-- After each batch, the applier looks for its misfits among all that wait for home.
create index on regent.waiting (writer, batch) where reason = 'misfit';

-- After each rejection, home asks whether any row was merged into another.
create index on regent.rejection (id) where successor is not null;

-- The cache of regent.net_changes.
create table regent.shortcut (
    table_number int,
    from_version int,
    to_version int,
    changes jsonb[] not null,
    primary key (table_number, from_version, to_version)
);

-- Numbered batches, which are format 2. docs/internals/protocol/batches.md explains them.

-- The highest format that every instance of this group reads.
alter table regent.membership add readable_format smallint not null default 1;

-- A copy is a state that is sent again. Unlike a write, it need not cover the earlier states of its row.
alter table regent.journal add is_copy boolean not null default false;
alter table regent.journal alter is_copy set statistics 1;

-- What is committed here and not yet in a batch.
create table regent.outbox (
    transaction xid8 not null default pg_current_xact_id(),
    -- Each row writes WAL, so this is above all earlier places of its transaction and of its key.
    place bigint not null default (pg_current_wal_insert_lsn() - '0/0')::bigint,
    -- As in the journal.
    sender smallint not null,
    recipient smallint not null default 0,
    kind text not null,
    writer text not null,
    table_number int,
    content jsonb not null,
    is_copy boolean not null default false,
    primary key (transaction, place)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_insert_scale_factor = 0, vacuum_truncate = false);

-- Everything that is sent goes through this view. regent.switch_format points it at the outbox.
create view regent.outgoing as select sender, recipient, kind, writer, table_number, content, is_copy from regent.journal;

-- One row for each part of a batch that was sealed here or has arrived. All parts of a batch appear in one transaction.
create table regent.batch (
    writer text collate "C",
    number bigint,
    -- The region from which it has arrived. Two links that bring the same batch must not wait for each other.
    via smallint,
    part int,
    format smallint not null,
    -- The batches that must be applied first, beside the writer's previous one and what that has needed.
    seen jsonb not null,
    table_number int,
    is_copy boolean not null,
    -- As it is sent.
    content jsonb not null,
    stored_at timestamptz not null default clock_timestamp(),
    primary key (writer, number, via, part)
) with (autovacuum_vacuum_scale_factor = 0.02, vacuum_truncate = false);
-- Home looks for copies with each misfit, and must not read a whole backlog for that.
create index on regent.batch (writer, number) where is_copy;

-- The highest number of each writer is applied here, and so are all lower ones. Rows are never updated: beside a long
-- transaction, each read would visit all their versions.
create table regent.applied (
    writer text collate "C",
    number bigint,
    applied_at timestamptz not null default clock_timestamp(),
    -- For a batch that was sealed here: all that this snapshot shows has left the outbox.
    sealed pg_snapshot,
    primary key (writer, number)
) with (vacuum_truncate = false);

-- Counts the stored parts. The applier can watch it without a query.
create sequence regent.arrivals;

-- The last acknowledgement of each other region. Only its apply worker writes it.
create table regent.neighbor (
    region smallint primary key,
    writer text not null,
    arrived_at timestamptz not null,
    acknowledgement jsonb not null,
    -- {writer: number} up to which it could not send what was asked for.
    pruned jsonb
);

-- The regions that owe this one all their rows, in place of batches that it has skipped. Only the applier writes it.
create table regent.owed_copy (region smallint primary key, writer text, id uuid not null default gen_random_uuid());
-- The last such request of that region for which this one has begun to send.
alter table regent.sent add copy_id uuid;

-- What all regions had applied at these times.
create table regent.common_progress (noted_at timestamptz primary key, progress jsonb not null);

-- What this region has last told each other one. Only regent.exchange writes it.
create table regent.told (
    region smallint primary key,
    told_at timestamptz,
    -- This region's open request, and the id of the last one that it has served.
    request jsonb,
    requested_at timestamptz,
    served text,
    routes jsonb
);

-- Whether the link is outside the topology, the regions whose batches it carries unasked, and whether single states may be missing on it.
alter table regent.sent add is_standby boolean not null default false, add origins smallint[] not null default '{}',
    add had_format_1 boolean not null default true;

-- 'joining', 'member', 'leaving' or 'removed', and the batches that a joining region needs, or that the others need of a leaving one.
alter table regent.membership add state text not null default 'member', add awaited jsonb;

create table regent.removed (region smallint primary key, has_left boolean not null default false);

-- What a new region has asked this one to dump, and the output of pg_dump.
create unlogged table regent.dump (snapshot text primary key, region smallint not null, options text[] not null, has_ended boolean not null default false, error text);
create unlogged table regent.dump_text (snapshot text, part int, place int, content text not null, primary key (snapshot, part, place));

-- One row. An operator may change the three intervals.
create table regent.retention (
    id boolean primary key default true check (id),
    batches interval not null default '10 min',
    tombstones interval not null default '1 day',
    conflicts interval not null default '30 days',
    keep_bytes bigint not null default 10737418240,
    is_over_limit boolean not null default false,
    -- {writer: number}. Copies of all rows cannot stand in for the batches up to there.
    gone jsonb not null default '{}',
    -- {writer: number} of this region's batches that the limit has taken, until all members have joined their rows.
    pruned_early jsonb
);
insert into regent.retention default values;

-- At most one row: the present search for tombstones that can go. storage/tombstones.sql fills it in this order.
create table regent.sweep (
    writer text primary key,
    -- It concerns the tombstones of earlier transactions, below {table: generation}.
    transaction xid8 not null,
    generations jsonb not null,
    -- The batches that have their deletes.
    needed jsonb,
    -- When all regions had joined those, and the progress and the last beat here at that time.
    stable_at timestamptz,
    arrived jsonb,
    beat bigint,
    -- Where it continues, and the highest generation of a tombstone in that table.
    table_number int not null default 0,
    page bigint not null default 0,
    highest int
);

-- Whether regent.conflict_count has it.
alter table regent.conflict add is_counted boolean not null default false;
create index on regent.conflict (id) where not is_counted;

-- The batch with which a state has arrived.
alter table regent.waiting add writer text, add batch bigint;
-- An earlier revision has taken batches for states. They are fetched again.
delete from regent.waiting where format > 1;

do $$
declare
    queue record;
begin
    -- For the same reason as in the journal.
    for queue in select attrelid::regclass, attname from pg_attribute where attrelid in ('regent.outbox'::regclass, 'regent.batch'::regclass) and attnum > 0 loop
        execute format('alter table %s alter %I set statistics %s', queue.attrelid, queue.attname, (queue.attname <> 'content')::int);
    end loop;
    if (select 'lz4' = any (enumvals) from pg_settings where name = 'default_toast_compression') then
        alter table regent.batch alter content set compression lz4;
    end if;
end $$;

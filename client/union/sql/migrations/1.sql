-- What a database has in a union, whatever it shares. docs/internals/protocol/union.md explains it.
create schema regent;
comment on schema regent is 'Belongs to regent-agent. In a copy of the database, DROP SCHEMA regent CASCADE makes all tables ordinary ones.';

-- One row.
create table regent.membership (
    union_name text not null,
    union_id bigint not null,
    -- Of this schema, and of the rows of the journal.
    format smallint not null,
    -- That of the newest orders that an agent has followed here.
    version bigint not null default 0,
    -- Whether the journal has lost its first rows.
    is_pruned boolean not null default false
);

create table regent.shared (
    number int primary key,
    name text not null,
    key_columns text[] not null,
    -- {sequence: the highest number that fits its column}
    sequences jsonb not null,
    -- No statement may change it (guard.sql).
    outline jsonb not null,
    -- Whether all its rows have to be sent, and how many keys of it regent.unsent has.
    must_send boolean not null,
    unsent_rows bigint not null default 0,
    -- The names of the table and its partitions.
    relations text[] not null default '{}',
    -- The values of its enums. None may be renamed.
    labels text[] not null default '{}',
    -- The last beat before the last of its rows was sent.
    sent_after bigint
);

-- Only this table is replicated, and only its inserts.
create table regent.journal (
    -- The region in whose publications the row is.
    sender smallint not null,
    -- 0 for all regions. A row that is sent again is for one.
    recipient smallint not null default 0,
    format smallint not null default {{format}},
    -- 'state', 'beat', or 'keys': the highest serial keys of a table when it became shared.
    kind text not null,
    writer text not null,
    written_at timestamptz not null default clock_timestamp(),
    table_number int,
    content jsonb not null,
    -- These are not sent: the order in this region, and the transaction that brought the row here.
    place bigserial,
    transaction xid8 not null default pg_current_xact_id()
) with (
    -- A queue needs its vacuum soon, however long it is. To truncate it would hold up every writer.
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_insert_scale_factor = 0, vacuum_truncate = false
);
create index on regent.journal (transaction);
-- For the usual statistics ANALYZE reads 30,000 pages. A new primary lacks their hint bits, and would write them all
-- into its WAL.
alter table regent.journal alter transaction set statistics 1, alter place set statistics 1, alter sender set statistics 1,
    alter recipient set statistics 1, alter format set statistics 1, alter kind set statistics 1, alter writer set statistics 1,
    alter written_at set statistics 1, alter table_number set statistics 1, alter content set statistics 0;

-- States that have arrived and are not applied yet.
create table regent.waiting (
    id bigserial primary key,
    table_number int not null,
    format smallint not null,
    state jsonb not null,
    -- 'lock', 'row', 'claim', 'error' or 'unknown'
    reason text not null,
    error text,
    since timestamptz not null default clock_timestamp(),
    tried_at timestamptz not null default clock_timestamp()
);
-- A state may arrive several times.
create unique index on regent.waiting (table_number, md5(state::text));
create index on regent.waiting (tried_at);
create index on regent.waiting (id) where reason = 'lock';

-- What merging has cost this region. The newest rows are kept, and the others only counted.
create table regent.conflict (
    id bigserial primary key,
    noted_at timestamptz not null default clock_timestamp(),
    table_number int not null,
    -- 'value_replaced', 'unique_given_up', 'row_replaced' or 'row_returned'
    kind text not null,
    key jsonb not null,
    lost jsonb,
    -- The number of the region whose write has won.
    winner smallint
);
create table regent.conflict_count (table_number int, kind text, count bigint not null, primary key (table_number, kind));

-- Rows that may have been deleted although a child refers to them, with this region's last beat at that time.
create table regent.missing_parent (id bigserial primary key, table_number int not null, key jsonb not null, beat bigint not null);

-- The keys of the rows that still have to be sent.
create table regent.unsent (id bigserial primary key, table_number int not null, key jsonb not null);

create table regent.highest_keys (table_number int primary key, keys jsonb not null);

-- The timeline for which the serial keys were moved on. No rollback takes a change of a sequence back.
create sequence regent.timeline_of_keys;

-- The beats of this region.
create table regent.beat (
    id bigserial primary key,
    writer text not null,
    number bigint not null,
    snapshot pg_snapshot not null,
    written_at timestamptz not null default clock_timestamp(),
    unique (writer, number)
);

-- One row for each other region. Only the agent writes it.
create table regent.sent (
    region smallint primary key,
    -- Rises before each new slot for that region. Within one run, PostgreSQL leaves nothing out.
    run bigint not null default 0,
    -- A transaction that began after that slot was ready. Earlier ones may have committed before it, and not show yet.
    horizon xid8,
    -- The run, the writer and the reader for which the journal was last sent again, and the beat that followed it.
    answered jsonb,
    answer bigint not null default 0
);

-- One row for each other region, from its first beat on. Only its apply worker writes it.
create table regent.heard (
    region smallint primary key,
    -- The last beat that has arrived.
    writer text not null,
    number bigint not null,
    arrived_at timestamptz not null,
    lag interval not null,
    -- What that beat says of this region's beats.
    view jsonb not null,
    -- The last beat before which nothing is missing, as [writer, number]. Its run, and the writer here that accepted it.
    accepted jsonb,
    accepted_run bigint,
    accepted_by text,
    gap_since timestamptz
);

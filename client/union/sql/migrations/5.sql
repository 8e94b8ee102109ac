-- Schema changes. docs/internals/protocol/schema.md explains them.

-- One history in all regions. It is never pruned.
create table regent.schema_change (
    version int primary key,
    writer text not null,
    applied_at timestamptz not null default clock_timestamp(),
    content jsonb not null
);

-- Each form that a shared table has had.
create table regent.table_version (
    table_number int,
    version int,
    -- From regent.definition. Null once the number has ended.
    definition jsonb,
    -- What leads here from the version before: see regent.table_change and regent.ending.
    change jsonb,
    primary key (table_number, version)
);

-- States that were written before a schema change that had not seen them, and that home has to answer. The other regions
-- keep them as long as their batches, because any of them may become home.
create table regent.late_write (
    id uuid primary key default gen_random_uuid(),
    table_number int not null,
    writer text not null,
    batch bigint not null,
    is_copy boolean not null,
    state jsonb not null,
    -- The stamps of its row here, before it arrived.
    known_stamps jsonb
);
create index on regent.late_write (batch);

-- The index that home has built concurrently, and this region has not yet. The next schema change waits for it.
create table regent.pending_index (name text primary key, change jsonb not null, error text, failed_at timestamptz);

-- One row. It is written under the lock of the applier, or under regent.lock_schema.
create table regent.schema_state (
    id boolean primary key default true check (id),
    -- The writer that has made this table, and so has lost nothing of it.
    first_writer text not null,
    -- {region: its newest timeline that is known here}. The word of an earlier primary no longer counts.
    timelines jsonb not null default '{}',
    -- The writer that has passed the barrier here, and acts as home.
    home_writer text,
    -- Whether rows were applied here that home's checks have not covered.
    may_have_orphans boolean not null default false,
    -- {"version", "statement", "error", "since", "retry_at"} of a batch whose schema changes fail here.
    failure jsonb,
    -- The versions whose statements this region does not run.
    skipped int[] not null default '{}'
);

-- The triggers of shared tables keep pointing to it.
do $$
begin
    if to_regproc('regent.refuse_truncate') is not null then alter function regent.refuse_truncate rename to capture_truncate; end if;
end $$;

-- Tables whose constraints the home region decides. docs/internals/protocol/home.md explains them.

alter table regent.membership add home smallint not null default 1,
    -- The policy of new tables. Null until regent.share_all.
    add default_policy jsonb,
    add local_tables text[] not null default '{}';

-- The policy is null unless home checks the table.
alter table regent.shared add policy jsonb,
    -- {"columns": {column: rule}, "first_claims": [index], "merges": [index]}. Null until the table is upgraded.
    add rules jsonb,
    -- Then all stored columns are in key_columns.
    add is_keyless boolean not null default false,
    -- The stored columns outside the key, the columns of each stamp, and the column of each record.
    add merged_columns text[],
    add stamped_columns jsonb not null default '[]',
    add recorded_columns text[] not null default '{}',
    -- The schema change that its states name in `s`.
    add version int not null default 0,
    -- A hash of all that its functions were made from.
    add generated bigint;

create type regent.field as (name text, full_type text, base_type text, collate_clause text, rule text, place int, equals text, is_identity boolean);

-- The writes that home has undone. Every region has all of them, and an open one is never pruned.
create table regent.rejection (
    id uuid primary key,
    -- That of the rejected parent, or its own.
    case_id uuid not null,
    rejected_at timestamptz not null,
    table_number int not null,
    table_name text not null,
    key jsonb not null,
    -- 'insert', 'update', 'delete', or 'write' for either of the first two
    operation text not null,
    -- The whole row as it would have become, and the columns that an update has lost.
    rejected_row jsonb not null,
    columns text[],
    -- The row that home had instead. Null unless the two differ by this update alone.
    kept_row jsonb,
    region smallint,
    reason text not null,
    constraint_name text,
    -- Those of the row and of its table at that time.
    generation int,
    version int,
    -- 'restored', 'merged' or 'dismissed'
    resolution text,
    -- The row to which its children belong instead.
    successor jsonb
);
create index on regent.rejection (case_id);
create index on regent.rejection using gin (rejected_row jsonb_path_ops) where resolution is null or successor is not null;

-- One row, which a migration may lock for long. The Raft log gives out the lower numbers.
create table regent.numbering (last_table int primary key);
insert into regent.numbering values (100000);

create table regent.unshared (number int primary key, name text, key_columns text[]);

-- The interleaved sequences that belong to no column, and their highest numbers.
create table regent.free_sequence (name text primary key, most bigint not null);

create index on regent.waiting (id) where reason = 'misfit';

drop function if exists regent.hide(int);

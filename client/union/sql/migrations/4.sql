-- Tables whose constraints the home region decides. docs/internals/protocol/home.md explains them.

alter table regent.membership add home smallint not null default 1;

-- All three are null unless home checks the table.
alter table regent.shared add policy jsonb,
    -- The stored columns outside the key, and the columns of each stamp as an array of arrays.
    add merged_columns text[],
    add stamped_columns jsonb;

-- The writes that home has undone. Every region has all of them, and none is ever pruned.
create table regent.rejection (
    id uuid primary key,
    -- That of the rejected parent, or its own.
    case_id uuid not null,
    rejected_at timestamptz not null,
    table_number int not null,
    table_name text not null,
    key jsonb not null,
    -- 'insert', 'update' or 'delete'
    operation text not null,
    -- The whole row as it would have become, and the columns that an update has lost.
    rejected_row jsonb not null,
    columns text[],
    region smallint,
    reason text not null,
    -- 'restored' or 'dismissed'
    resolution text
);
create index on regent.rejection (case_id);
create index on regent.rejection using gin (rejected_row jsonb_path_ops) where resolution is null;

create index on regent.waiting (id) where reason = 'misfit';

drop function if exists regent.hide(int);

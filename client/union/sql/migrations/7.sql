-- {table: its foreign keys to local tables} before a transaction added its first. No row is ever committed.
create table regent.former_links (transaction xid8 primary key default pg_current_xact_id(), counts jsonb not null);

-- What regent.expression_settings has last given in each other region.
create table regent.region_settings (region smallint primary key, settings jsonb not null);

-- Each rejected child looks for its parent here, and would read all pending entries.
alter index regent.rejection_rejected_row_idx set (fastupdate = false);

drop function if exists regent.make_change(jsonb);

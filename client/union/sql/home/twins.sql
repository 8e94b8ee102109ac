-- Two inserts of one key merge. But a number from a sequence means that they were different rows, so the loser is recorded.

-- An application may fill any integer key from a sequence that belongs to no column, unless the key refers to a parent.
create or replace function regent.has_numbered_key(shared regent.shared) returns boolean language sql stable as $$
    select exists (select from regent.serials(shared.name::regclass) where column_name = any (shared.key_columns))
        or cardinality(shared.key_columns) = 1 and exists (select from regent.free_sequence)
            and regent.column_in(shared.outline, shared.key_columns[1]) ->> 'base_type' in ('integer', 'bigint', 'numeric')
            and not jsonb_path_query_array(shared.outline, '$.foreign_keys[*].parts[*].column') ? shared.key_columns[1]
$$;

-- Whether a join takes a value or the life of the first state.
create or replace function regent.gives_way(shared regent.shared, own jsonb, other jsonb) returns boolean language sql stable as $$
    select not regent.is_tombstone(own, shared.policy) and (
        regent.is_tombstone(other, shared.policy) and shared.policy -> 'deletes_win' = 'true' or exists (
            select from unnest(shared.merged_columns) as name, regent.stamp_place(shared, name) as place
            where own -> 't' -> place < other -> 't' -> place and own -> 'row' -> name <> other -> 'row' -> name))
$$;

-- The region that has inserted the oldest value of a state. Unlike the state, it is the same wherever the row is seen.
create or replace function regent.origin_of(state jsonb) returns smallint language sql stable as $$
    select coalesce(
        (select regent.region_of_stamp(min(stamp::bigint)) from jsonb_path_query(state, '$.t[*] ? (@ > 1)') as stamp),
        (select min(regent.region_of(writer)) from jsonb_object_keys(state -> 'v') as writer))
$$;

-- `twins` are two states of one key and generation that have no event in common. Home sees every such pair, unless a region
-- updates the merged row before its own twin is sealed. So that region records the loser too, under the same id.
create or replace function regent.note_twins(table_number int, twins jsonb) returns void language plpgsql as $$
declare
    key jsonb := regent.key_of(table_number, twins -> 0 -> 'row');
begin
    perform regent.record_case(jsonb_build_array('twin', number, key, twins -> 0 -> 'g', origin), jsonb_build_object('table_number', number,
        'table_name', name, 'key', key, 'operation', 'insert', 'rejected_row', own -> 'row', 'region', origin,
        'reason', 'another row got the same number as its key: restore it with a new one, and check which children are its own'))
    from regent.shared s, lateral (values (twins -> 0, twins -> 1), (twins -> 1, twins -> 0)) as pair (own, other), regent.origin_of(own) as origin
    where case when number = $1 and regent.gives_way(s, own, other) and regent.has_numbered_key(s) then regent.is_home()
        or exists (
            select from regent.unsealed() u, regent.entries_in(u.place, u.content) as entry
            where u.table_number = $1 and kind = 'state' and entry.content -> 'row' @> key) end;
end $$;

-- [table, key, [state, present state]] for each misfit that is the twin of a present row.
create or replace function regent.waiting_twins() returns setof jsonb language sql as $$
    select jsonb_build_array(table_number, key, jsonb_build_array(state, present))
    from regent.misfits() join regent.shared on number = table_number and not is_keyless, regent.row_state(table_number, key) as own (present), unnest(states) as state
    where present -> 'g' = state -> 'g' and not present -> 'v' ?| array(select jsonb_object_keys(state -> 'v'))
$$;

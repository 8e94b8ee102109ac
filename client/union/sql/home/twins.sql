-- Two inserts of one key merge. But a number from a sequence means that they were different rows, so home records the loser.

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

-- `twins` are two states of one key and generation that have no event in common.
create or replace function regent.note_twins(table_number int, twins jsonb) returns void language plpgsql as $$
begin
    perform regent.record_case(jsonb_build_array('twin', number, own), jsonb_build_object('table_number', number, 'table_name', name,
        'key', regent.key_of(number, own -> 'row'), 'operation', 'insert', 'rejected_row', own -> 'row',
        'region', (select min(regent.region_of(writer)) from jsonb_object_keys(own -> 'v') as writer),
        'reason', 'another row got the same number as its key: restore it with a new one, and check which children are its own'))
    from regent.shared s, lateral (values (twins -> 0, twins -> 1), (twins -> 1, twins -> 0)) as pair (own, other)
    where case when number = $1 and regent.is_home() and regent.gives_way(s, own, other) then regent.has_numbered_key(s) end;
end $$;

-- [table, key, [state, present state]] for each misfit that is the twin of a present row.
create or replace function regent.waiting_twins() returns setof jsonb language sql as $$
    select jsonb_build_array(table_number, key, jsonb_build_array(state, present))
    from regent.misfits() join regent.shared on number = table_number and not is_keyless, regent.row_state(table_number, key) as own (present), unnest(states) as state
    where present -> 'g' = state -> 'g' and not present -> 'v' ?| array(select jsonb_object_keys(state -> 'v'))
$$;

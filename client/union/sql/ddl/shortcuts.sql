-- A late write skips the columns that were added after it and are dropped again. So its cost depends on what the
-- migrations have left behind, and not on their number.

-- Whether an expression may read a column, by name or as the whole row.
create or replace function regent.may_read(expression text, name text) returns boolean language sql immutable as $$
    select strpos(expression, replace(name, '"', '""')) > 0 or expression ~ '[[:<:]]t[[:>:]]'
$$;

-- The changes without a column that one of them adds. They stay as they are if it remains, or if another column may read it.
create or replace function regent.without_column(changes jsonb[], added_at int, name text) returns jsonb[]
language plpgsql immutable as $$
declare
    shorter jsonb[] := changes;
    change jsonb;
begin
    shorter[added_at] := changes[added_at] #- array['missing', name] #- array['computed', name];
    for place in added_at + 1 .. cardinality(changes) loop
        change := changes[place];
        exit when exists (
            select from jsonb_each(change -> 'computed')
            where (key <> name or change -> 'dropped' ? name) and regent.may_read(value ->> 'expression', name));
        if change -> 'dropped' ? name then
            shorter[place] := change #- array['dropped', name];
            return shorter;
        end if;
        shorter[place] := change #- array['missing', name] #- array['computed', name] #- array['renamed', name];
        name := coalesce(change -> 'renamed' ->> name, name);
    end loop;
    return changes;
end $$;

-- The last change always stays, for its definition. It also tells what any of the original ones has done.
create or replace function regent.shortened(changes jsonb[]) returns jsonb[] language plpgsql stable as $$
declare
    summary jsonb := (
        select jsonb_build_object('has_computed', bool_or(original -> 'computed' <> '{}'),
            'has_lost_partition', bool_or(original -> 'has_lost_partition' = 'true'))
        from unnest(changes) as original);
    change jsonb;
    name text;
begin
    if changes = '{}' then return changes; end if;
    -- Backwards, so that a column goes before those that it reads.
    for place in reverse cardinality(changes) - 1 .. 1 loop
        change := changes[place];
        for name in select jsonb_object_keys((change -> 'missing') || (change -> 'computed')) loop
            continue when change -> 'former' ? name and not change -> 'dropped' ? name;
            changes := regent.without_column(changes, place, name);
        end loop;
    end loop;
    return array(
        select case when kept -> 'computed' = '{}' then kept - '{former, definition}'::text[] else kept end
        from unnest(trim_array(changes, 1)) as kept
        where (kept -> 'missing') || (kept -> 'computed') || (kept -> 'renamed') || (kept -> 'dropped') <> '{}'
    ) || (changes[cardinality(changes)] || summary);
end $$;

-- regent.changes_since of a shared table, shortened once for all states of a version. The caller has the applier's lock.
create or replace function regent.net_changes(wanted int, state jsonb) returns jsonb[] language plpgsql as $$
declare
    written int := coalesce((state -> 's')::int, 0);
    present int := (select version from regent.shared where number = wanted);
    net jsonb[] := (
        select changes from regent.shortcut where (table_number, from_version, to_version) = (wanted, written, present));
begin
    if net is not null then return net; end if;
    net := regent.shortened(regent.changes_since(wanted, state));
    delete from regent.shortcut where (table_number, to_version) not in (select number, version from regent.shared);
    insert into regent.shortcut values (wanted, written, present, net) on conflict do nothing;
    return net;
end $$;

-- Parents that have to return, rows that have to be sent, and serial keys.

create or replace function regent.note_missing_parent(table_number int, key jsonb, deletion jsonb default null) returns void language plpgsql as $$
begin
    insert into regent.missing_parent (table_number, key, deletion, beat)
    values (table_number, key, deletion, coalesce((select max(id) from regent.beat), 0));
end $$;

-- For rows of this table that were deleted, {"key", "deletion"}, and for parents that it may lack, {"number", "key"}.
create or replace function regent.note_missing_rows(child int, entries jsonb) returns void language plpgsql as $$
declare
    entry record;
    is_missing boolean;
begin
    for entry in select * from jsonb_to_recordset(entries) as listed (number int, key jsonb, deletion jsonb) loop
        if entry.deletion is not null then
            perform regent.note_missing_parent(child, regent.key_of(child, entry.key), entry.deletion);
        elsif exists (
            select from regent.shared c, regent.shared p where (c.number, p.number) = (child, entry.number)
                and c.outline -> 'foreign_keys' @> jsonb_build_array(jsonb_build_object('parent', p.name)))
        then
            execute format('select regent.locker_%s($1) is null', entry.number) into is_missing using entry.key;
            if is_missing then perform regent.note_missing_parent(entry.number, entry.key); end if;
        end if;
    end loop;
end $$;

-- A deleted row returns with its last values if a child still refers to it after the actions of local tables. That is a write of this region.
-- It waits until every region has answered a later beat: the delete of the child may be on its way.
create or replace function regent.return_parents() returns void language plpgsql as $$
declare
    settled bigint := regent.settled_beat();
    parent record;
    key jsonb;
    state jsonb;
    deletion jsonb;
    obstacle text;
begin
    for parent in
        select number, name, array(select regent.referrers(to_regclass(name)) where policy is null) as referrers from regent.shared
        where number in (select table_number from regent.missing_parent)
    loop
        delete from regent.missing_parent where table_number = parent.number and cardinality(parent.referrers) = 0;
        continue when exists (select from regent.heard where gap_since is not null) or exists (select from regent.waiting where reason = 'lock');
        for key, deletion in
            delete from regent.missing_parent
            where id in (select id from regent.missing_parent where table_number = parent.number and beat < settled order by id limit 1000)
            returning missing_parent.key, missing_parent.deletion
        loop
            execute format('select regent.state_%s($1)', parent.number) into state using key;
            continue when state is null or regent.is_alive(state -> 'v', nullif(state -> 'x', 'null'));
            continue when (deletion -> 'g', deletion -> 'x') <> (state -> 'g', state -> 'x'); -- a later delete has its own entry
            continue when not exists (select from unnest(parent.referrers) as r where regent.has_child(r, state -> 'row'));
            obstacle := regent.release_children(parent.name::regclass, state -> 'row', deletion -> 'to');
            continue when obstacle is null;
            state := jsonb_set(state, array['v', regent.writer()], to_jsonb(coalesce((state -> 'v' ->> regent.writer())::bigint, 0) + 1));
            if regent.join_state(parent.number, state) = 'claim' then
                insert into regent.waiting (table_number, format, state, reason) values (parent.number, {{format}}, state, 'claim') on conflict do nothing;
            end if;
            insert into regent.outgoing (sender, kind, writer, table_number, content, is_copy)
            values (regent.region(), 'state', regent.writer(), parent.number, state, true);
            insert into regent.conflict (table_number, kind, key, lost)
            values (parent.number, 'row_returned', key, jsonb_build_object('reason', obstacle));
        end loop;
    end loop;
end $$;

-- Sends some rows and tombstones of the tables that have to be sent as a whole. Returns whether it has sent any.
create or replace function regent.send_rows(most int) returns boolean language plpgsql as $$
declare
    source int;
    rows bigint;
    batch regent.unsent[];
begin
    for source in select number from regent.shared where must_send order by number loop
        delete from regent.unsent where table_number = source;
        execute format('insert into regent.unsent (table_number, key) select %1$s, regent.keys_%1$s()', source);
        get diagnostics rows = row_count;
        update regent.shared set must_send = false, unsent_rows = rows where number = source;
    end loop;
    if regent.has_backlog() then return false; end if;
    with taken as (delete from regent.unsent where id = any (array(select id from regent.unsent order by id limit most)) returning unsent)
    select array_agg(unsent) into batch from taken;
    for source, rows in select table_number, count(*) from unnest(batch) group by 1 order by 1 loop
        perform regent.with_stored_values(format($sql$
            insert into regent.outgoing (sender, kind, writer, table_number, content, is_copy)
            select regent.region(), 'state', regent.writer(), %1$s, state, true
            from (select key from unnest(%2$L::regent.unsent[]) where table_number = %1$s offset 0) as unsent, regent.state_%1$s(key) as state
            where state is not null returning kind$sql$, source, batch));
        update regent.shared set unsent_rows = unsent_rows - rows, sent_after = coalesce((select max(id) from regent.beat), 0) where number = source;
    end loop;
    return batch is not null;
end $$;

select setval('regent.timeline_of_keys', regent.timeline()) where pg_sequence_last_value('regent.timeline_of_keys') is null;

create or replace function regent.check_numbers(sequences text[]) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    is_right boolean := pg_sequence_last_value('regent.timeline_of_keys') = regent.timeline();
    sequence regclass;
begin
    foreach sequence in array coalesce(sequences, '{}')::regclass[] loop
        is_right := is_right
            and coalesce(pg_sequence_last_value(sequence), (regent.position_of(sequence)).latest) % {{key_step}} = regent.region();
    end loop;
    if is_right is not true then perform regent.move_keys_on(); end if;
end $$;

-- A statement trigger fires before any default is evaluated. Therefore no insert has to wait for the agent.
-- The gate usually stands in for it, and would still pay for a search path. So it uses no type and no operator.
create or replace function regent.before_insert() returns trigger language plpgsql security definer as $$
begin
    perform regent.check_numbers(tg_argv);
    return null;
end $$;

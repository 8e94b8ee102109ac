-- The functions of a table without a key, with the same names as in table.sql and home/table.sql.
--
-- A row is its own key, and the number of its copies is a counter. So an update is a delete and an insert, and equal
-- concurrent inserts all count. Every row has a shadow, which an insert finds by a hash. Its `events[1]` is the number
-- of copies here. That differs from the counter if two regions have deleted the same copy, until the next write.
create or replace function regent.keyless_template() returns text language sql immutable as $function$ select $template$

create or replace function regent.hash_{{n}}(texts jsonb) returns bytea language sql stable as {{quote}}
    select sha256(convert_to(array[{{listed_texts}}]::text[]::text, 'UTF8'))
{{quote}};

-- Makes the shadows of the rows that are there when the table becomes shared.
create or replace function regent.count_{{n}}() returns void language plpgsql {{as_owner}}{{settings}} as {{quote}}
begin
    insert into regent.shadow_{{n}}
    select regent.hash_{{n}}(texts), 1, '{"0.0": 1}', null, null, '{}', array[count(*)], array[regent.write_counter('{}', count(*), '0.0', 1)], '{}'
    from (select {{key_of_row}} as texts from {{table}} t offset 0) as listed group by 1;
end {{quote}};

-- Locks a shadow, and makes an empty one first if there is none.
create or replace function regent.lock_shadow_{{n}}(texts jsonb, out shadow regent.shadow_{{n}}) language plpgsql as {{quote}}
begin
    loop
        insert into regent.shadow_{{n}} values (regent.hash_{{n}}(texts), 1, '{}', null, null, '{}', '{0}', '{"{}"}', '{}')
        on conflict do nothing returning * into shadow;
        if not found then select * into shadow from regent.shadow_{{n}} where k1 = regent.hash_{{n}}(texts) for update; end if;
        exit when found;
    end loop;
end {{quote}};

-- Stores a locked shadow, and returns its state.
create or replace function regent.store_{{n}}(texts jsonb, shadow regent.shadow_{{n}}) returns jsonb language plpgsql as {{quote}}
begin
    shadow.deleted := case when regent.total(shadow.records[1]) <= 0 then shadow.vector end;
    shadow.last := case when shadow.deleted is not null then texts end;
    insert into regent.shadow_{{n}} values (shadow.*) on conflict (k1) do update set {{set_shadow}};
    return regent.to_state_{{n}}(texts, shadow);
end {{quote}};

create or replace function regent.to_state_{{n}}(texts jsonb, shadow regent.shadow_{{n}}) returns jsonb language sql stable as {{quote}}
    select jsonb_build_object('row', texts, 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', shadow.stamps, 'r', shadow.records,
        'o', shadow.overwrites{{version_field}})
{{quote}};

-- Records that this region has added or removed copies. With 0, it sets the counter to the copies that are here.
create or replace function regent.write_{{n}}(texts jsonb, added bigint, generation int default null) returns void language plpgsql {{as_owner}} as {{quote}}
declare
    shadow regent.shadow_{{n}} := regent.lock_shadow_{{n}}(texts);
    writer text := regent.writer();
    event bigint;
begin
    if shadow.events[1] = 0 and added <> 0 then generation := greatest(generation, pg_sequence_last_value('regent.generation_{{n}}')); end if;
    if generation > shadow.generation then
        shadow.generation := generation;
        shadow.vector := '{}';
        shadow.records[1] := '{}';
    end if;
    event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
    shadow.vector := shadow.vector || jsonb_build_object(writer, event);
    shadow.events[1] := shadow.events[1] + added;
    shadow.records[1] := regent.write_counter(shadow.records[1], shadow.events[1] - regent.total(shadow.records[1]), writer, event);
    -- `d` marks a delete, for its record if the table is gone when it arrives.
    perform regent.send_{{n}}(regent.store_{{n}}(texts, shadow) || case when added < 0 then jsonb '{"d": true}' else '{}' end, writer);
end {{quote}};

create or replace function regent.handle_{{n}}(operation text, old {{table}}, new {{table}}, written_by xid, place tid) returns void language plpgsql {{as_owner}}
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as {{quote}}
begin
    if operation = 'UPDATE' and record_image_eq(old, new) then
        -- The row has moved, so a running census must not judge it.
        update regent.shadow_{{n}} s set events = s.events where s.k1 = regent.hash_{{n}}(regent.to_texts_{{n}}(new));
        return;
    end if;
    if operation <> 'INSERT' then perform regent.write_{{n}}(regent.to_texts_{{n}}(old), -1); end if;
    if operation <> 'DELETE' then perform regent.write_{{n}}(regent.to_texts_{{n}}(new), 1); end if;
end {{quote}};

-- Locks some copies of a row. Without an index on one of its plain columns, this reads the table.
create or replace function regent.copies_{{n}}(texts jsonb, most bigint) returns table (relation oid, place tid, whole text) language plpgsql
set plan_cache_mode = force_custom_plan{{settings}} as {{quote}}
#variable_conflict use_variable
declare
    incoming {{table}} := regent.to_row_{{n}}(texts);
begin
    texts := regent.to_texts_{{n}}(incoming);
    return query select t.tableoid, t.ctid, concat(t.*) from {{table}} t where {{is_like_incoming}} {{key_of_row}} = texts limit most for no key update;
end {{quote}};

-- With `is_lifted`, it changes only the counter, and the next join adjusts the table.
create or replace function regent.join_{{n}}(state jsonb, is_lifted boolean default false) returns text language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    texts jsonb := state -> 'row';
    earlier regent.shadow_{{n}} := regent.lock_shadow_{{n}}(texts);
    shadow regent.shadow_{{n}} := earlier;
    merged {{table}};
    surplus record;
begin
    {{immediate}}
    shadow.generation := state ->> 'g';
    if shadow.generation < earlier.generation then return 'known'; end if;
    if shadow.generation > earlier.generation then
        if earlier.events[1] > 0 and regent.has_unseen_write(earlier.vector, null) then
            perform regent.note_{{n}}('losses', texts, jsonb_build_array(jsonb_build_object('kind', 'row_replaced', 'lost', texts)));
        end if;
        shadow.vector := '{}';
        shadow.records[1] := '{}';
    end if;
    shadow.vector := regent.join_vectors(shadow.vector, state -> 'v');
    shadow.records[1] := (regent.join_counters(shadow.records[1], state -> 'r' -> 0)).joined;
    if not is_lifted then shadow.events[1] := greatest(regent.total(shadow.records[1]), 0); end if;
    if record_image_eq(shadow, earlier) then return 'known'; end if;
    perform regent.store_{{n}}(texts, shadow);
    if shadow.events[1] > earlier.events[1] then
        merged := regent.to_row_{{n}}(texts);
        insert into {{table}} {{column_list}} overriding system value select {{merged_values}} from generate_series(earlier.events[1] + 1, shadow.events[1]);
    elsif shadow.events[1] < earlier.events[1] then
        for surplus in select * from regent.copies_{{n}}(texts, earlier.events[1] - shadow.events[1]) loop
            delete from {{table}} t where t.ctid = surplus.place and t.tableoid = surplus.relation;
        end loop;
    end if;
    perform nextval('regent.joined_{{n}}');
    return 'joined';
end {{quote}};

-- Many deletes share one scan of the table.
create or replace function regent.replace_{{n}}(states jsonb, writer text, are_copies boolean) returns jsonb language plpgsql {{as_owner}}
set lock_timeout = '5ms'{{settings}} as {{quote}}
#variable_conflict use_variable
declare
    deletes jsonb := jsonb_path_query_array(states, '$[*] ? (@.x != null)');
    emptied jsonb;
begin
    if jsonb_array_length(deletes) < 200 then return states; end if;
    perform regent.join_{{n}}(state, is_lifted => true) from jsonb_array_elements(deletes) as state;
    with changed as (
        update regent.shadow_{{n}} set events = '{0}' where last is not null and events[1] > 0
            and k1 = any (array(select regent.hash_{{n}}(state -> 'row') from jsonb_array_elements(deletes) as state)) returning k1
    ) select jsonb_object_agg(encode(k1, 'hex'), true) into emptied from changed;
    delete from {{table}} t where emptied is not null and emptied ? encode(regent.hash_{{n}}({{key_of_row}}), 'hex');
    return states;
end {{quote}};

create or replace function regent.state_{{n}}(key jsonb) returns jsonb language plpgsql stable as {{quote}}
begin
    return (select regent.to_state_{{n}}(key, s) from regent.shadow_{{n}} s where k1 = regent.hash_{{n}}(key));
end {{quote}};

create or replace function regent.keys_{{n}}() returns setof jsonb language plpgsql stable {{as_owner}}{{settings}} as {{quote}}
begin
    return query select {{key_of_row}} from {{table}} t union select last from regent.shadow_{{n}} where last is not null;
end {{quote}};

create or replace function regent.forget_{{n}}() returns void language plpgsql {{as_owner}}{{settings}} as {{quote}}
begin
    delete from regent.shadow_{{n}} where k1 in (
        select k1 from regent.shadow_{{n}} where last is null except select regent.hash_{{n}}({{key_of_row}}) from {{table}} t);
end {{quote}};

create or replace function regent.locker_{{n}}(key jsonb) returns xid language sql stable as {{quote}}
    select xmax from regent.shadow_{{n}} where k1 = regent.hash_{{n}}(key)
{{quote}};

create or replace function regent.fingerprint_{{n}}(key jsonb) returns jsonb language plpgsql {{as_owner}} as {{quote}}
begin
    return jsonb_build_array(
        coalesce((select regent.version(generation, vector, deleted, stamps) from regent.shadow_{{n}} where k1 = regent.hash_{{n}}(key)), 0),
        (select nullif(count(*), 0) from regent.copies_{{n}}(key, null)));
end {{quote}};

create or replace function regent.scan_{{n}}(after jsonb, upto jsonb, most int)
returns table (key jsonb, version bigint, content bigint, is_cut boolean) language plpgsql stable as {{quote}}
begin
    return query select * from regent.scan_counted({{n}}, after, upto, most);
end {{quote}};

-- No two rows exchange a value: the deletes make room for the inserts.
create or replace function regent.lift_{{n}}(key jsonb) returns void language plpgsql as 'begin end';

-- For a schema change. The next join puts them back.
create or replace function regent.lift_copies_{{n}}(key jsonb) returns void language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
begin
    delete from {{table}} t using regent.copies_{{n}}(key, null) as c where t.ctid = c.place and t.tableoid = c.relation;
    update regent.shadow_{{n}} set events = '{0}' where k1 = regent.hash_{{n}}(key);
end {{quote}};

create or replace function regent.lock_row_{{n}}(key jsonb) returns text language plpgsql {{as_owner}} as {{quote}}
begin
    return (select whole from regent.copies_{{n}}(key, 1));
end {{quote}};

create or replace function regent.renew_{{n}}(key jsonb, replaced int) returns void language plpgsql {{as_owner}} as {{quote}}
declare
    shadow regent.shadow_{{n}} := regent.lock_shadow_{{n}}(key);
begin
    perform regent.write_{{n}}(key, count(*) - shadow.events[1], replaced + 1) from regent.copies_{{n}}(key, null);
end {{quote}};

create or replace function regent.rewrite_{{n}}(texts jsonb, is_insert boolean) returns void language plpgsql {{as_owner}}{{settings}} as {{quote}}
declare
    merged {{table}} := regent.to_row_{{n}}(texts);
begin
    {{immediate}}
    insert into {{table}} {{column_list}} overriding system value select {{merged_values}};
    perform regent.write_{{n}}(regent.to_texts_{{n}}(merged), 1);
end {{quote}};
$template$ $function$;

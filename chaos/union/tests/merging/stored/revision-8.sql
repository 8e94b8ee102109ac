-- The common functions: bd239edc4b99c75d736f92bdb3fd9885

CREATE OR REPLACE FUNCTION regent.adjust_1()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
begin
    new."high" := greatest(old."high", new."high");
    new."low" := least(old."low", new."low");
    if jsonb_typeof(new."options") <> 'object' then raise check_violation using message = 'column options of the shared table public.item is a map, so it must be a JSON object'; end if;
    if new."stock" in ('NaN', 'Infinity', '-Infinity') then raise check_violation using message = 'column stock of the shared table public.item is a counter, so it must be a finite number'; end if;
    if new."tags" is distinct from old."tags" and new."tags" is not null then
        new."tags" := array(select distinct element collate "C" from unnest(new."tags") as element order by 1);
        if array_position(new."tags", null) is not null then raise check_violation using message = 'column tags of the shared table public.item is a set, so no element may be null'; end if;
    end if;
    return new;
end $function$

CREATE OR REPLACE FUNCTION regent.capture_1()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET "DateStyle" TO 'iso'
 SET "IntervalStyle" TO 'postgres'
 SET extra_float_digits TO '3'
 SET lc_monetary TO 'C'
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    if false or tg_relid operator(pg_catalog.<>) 'public.item'::pg_catalog.regclass then
        perform regent.admit_write(tg_relid, 'public.item', false);
    end if;
    perform regent.handle_1(tg_op, old, new, old.xmin, new.ctid);
    return null;
end $function$

CREATE OR REPLACE FUNCTION regent.empty_shadow_1(present item, generation integer)
 RETURNS regent.shadow_1
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
begin
    return row(present."id", generation, '{}', null, null, '{0,0,0}', '{0,0,0}', array['{}', '{}', '{}', '{}']::jsonb[], '{}', null)::regent.shadow_1;
end $function$

CREATE OR REPLACE FUNCTION regent.find_parents_1(merged item, present item, has_row boolean)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    is_alive constant boolean := true;
begin
    
        if is_alive and (not has_row or merged."parent" is distinct from present."parent") and num_nulls(merged."parent") = 0 then
            found := false;
            if has_table_privilege(to_regclass('regent.shadow_1'), 'update') then perform from public.item t where t."id" operator(pg_catalog.=) merged."parent"; end if;
            if not found then
                perform regent.note_1('missing', null,
                    jsonb_build_array(jsonb_build_object('number', 1, 'key', jsonb_object(array['id'], array[merged."parent"::text collate "default"]))));
            end if;
        end if;
end $function$

CREATE OR REPLACE FUNCTION regent.fingerprint_1(key jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
AS $function$
#variable_conflict use_variable
begin
    return jsonb_build_array(
        coalesce((select regent.version(s.generation, s.vector, s.deleted, array[coalesce(s.stamps[1], 1), coalesce(s.stamps[2], 1), coalesce(s.stamps[3], 1)]::bigint[]) from regent.shadow_1 s where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer), 0),
        (select hashtextextended(row(t."a", t."b", t."high", t."is_open", t."low", t."name", t."options", t."parent", trim_scale(t."stock"::numeric), case when cardinality(t."tags") < 2 then t."tags"
                else array(select distinct element collate "C" from unnest(t."tags") as element order by 1) end collate "C")::text collate "C", 0) from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer));
end $function$

CREATE OR REPLACE FUNCTION regent.first_shadow_1(present item)
 RETURNS regent.shadow_1
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    return row(present."id", 1, '{"0.0": 1}', null, null, '{1,1,1}', '{0,0,0}', array[regent.write_set('{}', case when present."is_open" then array['on'] end, '0.0', 1), regent.write_map('{}', present."options", '0.0', 1, 0, 0), regent.write_counter('{}', present."stock"::numeric - regent.total('{}'), '0.0', 1), regent.write_set('{}', present."tags", '0.0', 1)]::jsonb[], '{}', null)::regent.shadow_1;
end $function$

CREATE OR REPLACE FUNCTION regent.forget_1()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    delete from regent.shadow_1 s where s.last is null and not exists (select from public.item t where s.k1 operator(pg_catalog.=) t."id");
end $function$

CREATE OR REPLACE FUNCTION regent.handle_1(operation text, old item, new item, written_by xid, place tid)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    if operation = 'INSERT' then
        perform regent.record_1('insert', new, null, place, null);
    elsif operation = 'DELETE' then
        -- A row that moves to another partition fires this too.
        perform regent.record_1('delete', old, written_by, null, case when pg_partition_root('public.item') is null then jsonb 'false' end);
    elsif new."id" is distinct from old."id" then
        perform regent.record_1('delete', old, null, null, regent.to_texts_1(new));
        perform regent.record_1('insert', new, null, place, null);
    else
        perform regent.record_1('update', old, written_by, place, null);
    end if;
end $function$

CREATE OR REPLACE FUNCTION regent.join_1(state jsonb, is_lifted boolean DEFAULT false)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    incoming public.item;
    known jsonb;
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps bigint[];
    records jsonb[] := array[state -> 'r' -> 0, state -> 'r' -> 1, state -> 'r' -> 2, state -> 'r' -> 3]::jsonb[];
    overwrites jsonb := coalesce(state -> 'o', regent.unknown_overwrites(state -> 't'));
    present public.item;
    merged public.item;
    shadow regent.shadow_1;
    earlier regent.shadow_1;
    has_row boolean;
    has_shadow boolean;
    was_alive boolean;
    is_alive boolean;
    is_concurrent boolean;
    is_changed boolean;
    counter record;
    verdict record;
    losses jsonb[];
    -- For unique values: the row with the same value, and this row before it gave one up.
    rival public.item;
    claimed public.item;
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    if state ? 'u' then
        known := regent.state_1(state -> 'row');
        if known -> 'g' > state -> 'g' then return 'known'; end if;
        state := regent.filled(state, known);
    end if;
    incoming := regent.to_row_1(state -> 'row');
    stamps := array[coalesce(state -> 't' -> 0, '1') ->> 0, coalesce(state -> 't' -> 1, '1') ->> 0, coalesce(state -> 't' -> 2, '1') ->> 0]::bigint[];
    
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from public.item t where t."id" operator(pg_catalog.=) incoming."id" for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_1 s where s.k1 operator(pg_catalog.=) incoming."id" for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_1(present); end if;
        if generation < shadow.generation then
            if state -> 'x' <> 'null' then perform regent.note_1('old delete', null, state); end if;
            return 'known';
        end if;
        shadow.overwrites := case when has_row or has_shadow then coalesce(shadow.overwrites, regent.unknown_overwrites(to_jsonb(shadow.stamps))) end;
        shadow.stamps := regent.padded(shadow.stamps, '{1,1,1}');
        earlier := shadow;
        losses := null;
        was_alive := has_row or has_shadow and regent.is_alive(shadow.vector, shadow.deleted) and not (false and shadow.deleted is not null);
        if was_alive and not has_row then present := regent.to_row_1(shadow.last); end if;

        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_1(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            if not shadow.overwrites @> overwrites then shadow.overwrites := regent.join_vectors(shadow.overwrites, overwrites); end if;
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            if false and is_concurrent then
                if not earlier.vector ?| array(select jsonb_object_keys(vector)) then
                    perform regent.note_1('twins', null, jsonb_build_array(state || jsonb_build_object('row', regent.to_texts_1(incoming)),
                        jsonb_build_object('row', regent.to_texts_1(merged), 'v', earlier.vector, 'x', earlier.deleted, 't', earlier.stamps)));
                end if;
            end if;
            
            if stamps[1] <> shadow.stamps[1] then
                if regent.region_of_stamp(least(shadow.stamps[1], stamps[1])) = regent.region() then
                    verdict := regent.judge_values(1, shadow.stamps[1], stamps[1], jsonb_object(array['a', 'b']::text[], array[merged."a"::text collate "default", merged."b"::text collate "default"]::text[]), jsonb_object(array['a', 'b']::text[], array[incoming."a"::text collate "default", incoming."b"::text collate "default"]::text[]), shadow.overwrites,
                        is_concurrent and regent.is_unseen(shadow.stamps[1], shadow.events[1], vector), shadow.counted, losses);
                    shadow.counted := verdict.counted; losses := verdict.losses;
                end if;
                if stamps[1] > shadow.stamps[1] then shadow.stamps[1] := stamps[1]; merged."a" := incoming."a"; merged."b" := incoming."b"; end if;
            end if;
            if stamps[2] <> shadow.stamps[2] then
                if regent.region_of_stamp(least(shadow.stamps[2], stamps[2])) = regent.region() then
                    verdict := regent.judge_values(2, shadow.stamps[2], stamps[2], jsonb_object(array['name']::text[], array[merged."name"::text collate "default"]::text[]), jsonb_object(array['name']::text[], array[incoming."name"::text collate "default"]::text[]), shadow.overwrites,
                        is_concurrent and regent.is_unseen(shadow.stamps[2], shadow.events[2], vector), shadow.counted, losses);
                    shadow.counted := verdict.counted; losses := verdict.losses;
                end if;
                if stamps[2] > shadow.stamps[2] then shadow.stamps[2] := stamps[2]; merged."name" := incoming."name"; end if;
            end if;
            if stamps[3] <> shadow.stamps[3] then
                if regent.region_of_stamp(least(shadow.stamps[3], stamps[3])) = regent.region() then
                    verdict := regent.judge_values(3, shadow.stamps[3], stamps[3], jsonb_object(array['parent']::text[], array[merged."parent"::text collate "default"]::text[]), jsonb_object(array['parent']::text[], array[incoming."parent"::text collate "default"]::text[]), shadow.overwrites,
                        is_concurrent and regent.is_unseen(shadow.stamps[3], shadow.events[3], vector), shadow.counted, losses);
                    shadow.counted := verdict.counted; losses := verdict.losses;
                end if;
                if stamps[3] > shadow.stamps[3] then shadow.stamps[3] := stamps[3]; merged."parent" := incoming."parent"; end if;
            end if;
            merged."high" := case when record_image_lt(row(merged."high"), row(incoming."high"))
                then greatest(merged."high", incoming."high") else greatest(incoming."high", merged."high") end;
            if records[1] <> shadow.records[1] then
                shadow.records[1] := regent.join_sets(shadow.records[1], earlier.vector, records[1], vector);
                merged."is_open" := shadow.records[1] <> '{}';
            end if;
            merged."low" := case when record_image_lt(row(merged."low"), row(incoming."low"))
                then least(merged."low", incoming."low") else least(incoming."low", merged."low") end;
            if records[2] <> shadow.records[2] then
                shadow.records[2] := regent.join_sets(shadow.records[2], earlier.vector, records[2], vector);
                merged."options" := regent.object(shadow.records[2]);
                losses := losses || regent.hidden_entries('options', earlier.records[2], shadow.records[2]);
            end if;
            if records[3] <> shadow.records[3] then
                counter := regent.join_counters(shadow.records[3], records[3]);
                shadow.records[3] := counter.joined; merged."stock" := counter.total;
            end if;
            if records[4] <> shadow.records[4] then
                shadow.records[4] := regent.join_sets(shadow.records[4], earlier.vector, records[4], vector);
                merged."tags" := regent.elements(shadow.records[4]);
            end if;
        elsif state -> 't' @> 'null' then
            return 'row';
        else
            if was_alive and earlier.deleted is not null and regent.has_unseen_write(earlier.vector, earlier.deleted) then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_1(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_1(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            shadow.overwrites := overwrites;
            shadow.stamps := stamps;
            shadow.records := records;
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted) and not (false and shadow.deleted is not null);
        if false and was_alive and not is_alive and generation = earlier.generation and regent.has_unseen_write(earlier.vector, shadow.deleted) then
            losses := array[jsonb_build_object('kind', 'row_deleted', 'lost', regent.last_texts_1(present, is_own => false))];
        end if;
        shadow.last := case when not is_alive then regent.last_texts_1(merged, is_own => false) when is_lifted then regent.to_texts_1(merged) end;
        is_changed := not has_row or record_image_ne(row(merged."a", merged."b", merged."high", merged."is_open", merged."low", merged."name", merged."options", merged."parent", merged."stock", merged."tags"), row(present."a", present."b", present."high", present."is_open", present."low", present."name", present."options", present."parent", present."stock", present."tags"));
        if has_row = is_alive and record_image_eq(shadow, earlier) and not (is_alive and is_changed) then return 'known'; end if;

        claimed := merged;
        has_yielded := false;
        
        if is_alive and is_changed and not is_lifted then
            select t.* into rival from public.item t where t."name" operator(pg_catalog.=) merged."name" and not (t."id" operator(pg_catalog.=) incoming."id") for no key update;
            if found then
                claim := greatest(shadow.stamps[2]);
                rival_claim := coalesce((select greatest(s.stamps[2]) from regent.shadow_1 s where s.k1 operator(pg_catalog.=) rival."id"), 1);
                if current_setting('regent_union.wins_claims', true) = 'on' then claim := 0; rival_claim := 1; end if;
                -- With a policy, a batch has only the last state of each row, so the rival may be about to free the value.
                -- Misfits are written together. That also comes first for the writes of an earlier primary of this region.
                if false and (regent.region_of_stamp(greatest(claim, rival_claim)) not in (0, regent.region())
                    or claim > rival_claim and current_setting('regent_union.is_retry', true) is distinct from 'on')
                then
                    raise sqlstate '23R01' using detail = regent.to_texts_1(rival),
                        message = format('the later of two rows has to give up its unique value in column %s', 'name');
                end if;
                -- Only the region of the later claim knows all that the claim rests on.
                if regent.region_of_stamp(greatest(claim, rival_claim)) not in (0, regent.region()) then return 'claim'; end if;
                if claim > rival_claim or claim = rival_claim and row(merged."id")::text collate "C" > row(rival."id")::text then
                    losses := losses || regent.loss('unique_given_up', jsonb_build_object('name', merged."name"::text), rival_claim);
                    merged."name" := null;
                    has_yielded := true;
                else
                    perform regent.note_1('losses', regent.to_texts_1(rival),
                        jsonb_build_array(regent.loss('unique_given_up', jsonb_build_object('name', rival."name"::text), claim)));
                    declare
                        yielded public.item;
                    begin
                        update public.item t set "name" = null where t."id" operator(pg_catalog.=) rival."id" returning t.* into yielded;
                        perform regent.write_1(yielded, rival, 'repair');
                    end;
                end if;
            end if;
        end if;

        if has_shadow then
            update regent.shadow_1 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records, overwrites = shadow.overwrites, counted = shadow.counted where s.k1 operator(pg_catalog.=) incoming."id";
        else
            insert into regent.shadow_1 values (shadow.*) on conflict do nothing;
            continue when not found;
        end if;
        if is_lifted then return 'joined'; end if;
        if not is_alive then
            if has_row then delete from public.item t where t."id" operator(pg_catalog.=) incoming."id"; end if;
            if not false then
                perform regent.note_1('missing', null, jsonb_build_array(jsonb_build_object('key', state -> 'row',
                    'deletion', jsonb_build_object('g', shadow.generation, 'x', shadow.deleted, 'to', state -> 'to'))));
            elsif not was_alive and shadow.last <> earlier.last then
                perform regent.note_1('late write', shadow.last, state);
            end if;
        elsif not has_row then
            insert into public.item ("id", "a", "b", "high", "is_open", "low", "name", "options", "parent", "stock", "tags") overriding system value values (merged."id", merged."a", merged."b", merged."high", merged."is_open", merged."low", merged."name", merged."options", merged."parent", merged."stock", merged."tags");
        elsif is_changed then
            update public.item t set "a" = merged."a", "b" = merged."b", "high" = merged."high", "is_open" = merged."is_open", "low" = merged."low", "name" = merged."name", "options" = merged."options", "parent" = merged."parent", "stock" = merged."stock", "tags" = merged."tags" where t."id" operator(pg_catalog.=) incoming."id";
        end if;
        
        if is_alive and (not has_row or merged."parent" is distinct from present."parent") and num_nulls(merged."parent") = 0 then
            found := false;
            if has_table_privilege(to_regclass('regent.shadow_1'), 'update') then perform from public.item t where t."id" operator(pg_catalog.=) merged."parent"; end if;
            if not found then
                perform regent.note_1('missing', null,
                    jsonb_build_array(jsonb_build_object('number', 1, 'key', jsonb_object(array['id'], array[merged."parent"::text collate "default"]))));
            end if;
        end if;
        if has_yielded then perform regent.write_1(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_1('losses', state -> 'row', to_jsonb(losses)); end if;
        if was_alive and generation > earlier.generation and earlier.deleted is null and regent.has_unseen_write(earlier.vector, null) then
            perform regent.note_1('replaced', regent.to_texts_1(present), jsonb_build_object('g', earlier.generation, 'v', earlier.vector));
        end if;
        if is_concurrent then perform nextval('regent.conflicts_1'); end if;
        perform nextval('regent.joined_1');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end $function$

CREATE OR REPLACE FUNCTION regent.keys_1()
 RETURNS SETOF jsonb
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    return query select jsonb_object(array['id']::text[], array[t."id"::text collate "default"]::text[]) from public.item t
        union all select jsonb_object(array['id'], array[s.k1::text collate "default"]) from regent.shadow_1 s where s.last is not null;
end $function$

CREATE OR REPLACE FUNCTION regent.last_texts_1(present item, is_own boolean)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    texts jsonb;
begin
    -- No smaller row expands that much.
    if pg_column_size(present) < 400000 then return regent.to_texts_1(present); end if;
    begin
        return regent.to_texts_1(present);
    exception when program_limit_exceeded or internal_error then
        texts := jsonb_strip_nulls(jsonb_object(array['id', 'a', 'b', 'high', 'is_open', 'low', 'name', 'options', 'parent', 'stock', 'tags'], array[present."id"::text collate "default", case when pg_column_size(present."a") <= 2000 then present."a"::text collate "default" end, case when pg_column_size(present."b") <= 2000 then present."b"::text collate "default" end, present."high"::text collate "default", present."is_open"::text collate "default", present."low"::text collate "default", case when pg_column_size(present."name") <= 2000 then present."name"::text collate "default" end, present."options"::text collate "default", case when pg_column_size(present."parent") <= 2000 then present."parent"::text collate "default" end, present."stock"::text collate "default", present."tags"::text collate "default"]));
        -- A domain may refuse the null in place of its value.
        if not false or is_own and (exists (select from pg_constraint where confrelid = 'public.item'::regclass) or exists (
            select from pg_attribute a join pg_type t on t.oid = a.atttypid
            where a.attrelid = 'public.item'::regclass and a.attlen = -1 and t.typtype = 'd' and not texts ? a.attname))
        then
            raise program_limit_exceeded using message = 'this row is too large for a shared table: its text exceeds 256 MB',
                hint = 'Give its large columns a null or an empty value, and delete it then.';
        end if;
        return texts;
    end;
end $function$

CREATE OR REPLACE FUNCTION regent.layout_1()
 RETURNS jsonb
 LANGUAGE sql
 IMMUTABLE
AS $function$
    select $layout${"fields": [{"name": "id", "rule": "key", "place": 1}, {"name": "a", "rule": "lww:pair", "place": 1}, {"name": "b", "rule": "lww:pair", "place": 1}, {"name": "high", "rule": "max"}, {"name": "is_open", "rule": "flag", "place": 1}, {"name": "low", "rule": "min"}, {"name": "name", "rule": "lww", "place": 2}, {"name": "options", "rule": "map", "place": 2}, {"name": "parent", "rule": "lww", "place": 3}, {"name": "stock", "rule": "counter", "place": 3}, {"name": "tags", "rule": "set", "place": 4}], "version": 0, "is_owned": false, "has_claims": true, "has_policy": false, "is_keyless": false, "deletes_win": false, "has_parents": true, "stamp_count": 3, "record_count": 4}$layout$::jsonb
$function$

CREATE OR REPLACE FUNCTION regent.lift_1(key jsonb)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    present public.item;
begin
    delete from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer returning t.* into present;
    if not found then return; end if;
    insert into regent.shadow_1 select * from regent.first_shadow_1(present) on conflict do nothing;
    update regent.shadow_1 s set last = regent.to_texts_1(present) where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer;
end $function$

CREATE OR REPLACE FUNCTION regent.lock_row_1(key jsonb)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
begin
    return (select concat(t.*) from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer for no key update);
end $function$

CREATE OR REPLACE FUNCTION regent.locker_1(key jsonb)
 RETURNS xid
 LANGUAGE plpgsql
 STABLE
AS $function$
#variable_conflict use_variable
begin
    return (select t.xmax from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer);
end $function$

CREATE OR REPLACE FUNCTION regent.note_1(what text, texts jsonb, detail jsonb)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    perform regent.note(1, what, texts, detail);
end $function$

CREATE OR REPLACE FUNCTION regent.record_1(kind text, written item, written_by xid, place tid, successor jsonb)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    present public.item;
    has_row boolean;
    -- Both are null without a shadow.
    is_tombstone boolean;
    is_recorded boolean;
begin
    if place is not null then select t.* into present from public.item t where t.ctid = place and t."id" operator(pg_catalog.=) written."id"; end if;
    if not found then select t.* into present from public.item t where t."id" operator(pg_catalog.=) written."id"; end if;
    has_row := found;
    if has_row and (kind = 'insert' or kind = 'update' and record_image_ne(present, written) and not regent.is_own(written_by)) then
        perform regent.write_1(present, written, case kind when 'insert' then 'put' else kind end);
        return;
    end if;

    select s.last is not null, regent.is_own(s.xmin) into is_tombstone, is_recorded from regent.shadow_1 s where s.k1 operator(pg_catalog.=) written."id";
    if has_row and kind = 'update' then
        if is_tombstone is not false and regent.is_own(written_by) then
            null; -- an earlier write has not fired yet, and only its event knows how the row began
        elsif is_tombstone or record_image_ne(present, written) then
            perform regent.write_1(present, written, kind);
        elsif is_tombstone is null then
            -- Nothing has changed, but later events must see that this one has fired.
            insert into regent.shadow_1 select * from regent.first_shadow_1(written) on conflict do nothing;
        end if;
        return;
    end if;

    -- A row can return only if all earlier writes to it are recorded. In a nested statement, their events may still be to come.
    perform regent.write_1(written, written, case when kind = 'delete' and is_tombstone is not true and not has_row
        and (is_recorded or not regent.is_own(written_by)) then 'remove' else 'delete' end, successor);
    if kind = 'delete' and is_tombstone is not true and (has_row and is_recorded) is not true then return; end if;
    if not has_row then present := written; end if;
    perform regent.write_1(present, present, 'insert');
    if not has_row then perform regent.write_1(present, present, 'delete', successor); end if;
end $function$

CREATE OR REPLACE FUNCTION regent.renew_1(key jsonb, replaced integer)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    present public.item;
begin
    select t.* into strict present from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer;
    perform regent.write_1(present, present, 'delete');
    update regent.shadow_1 s set generation = replaced where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer;
    perform regent.write_1(present, present, 'insert');
end $function$

CREATE OR REPLACE FUNCTION regent.rewrite_1(texts jsonb, is_insert boolean)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    key jsonb := texts;
    present public.item;
    merged public.item;
    incoming alias for merged;
    new alias for merged;
    old alias for present;
begin
    
    if is_insert then
        merged := regent.to_row_1(texts);
        new."high" := greatest(old."high", new."high");
    new."low" := least(old."low", new."low");
    if jsonb_typeof(new."options") <> 'object' then raise check_violation using message = 'column options of the shared table public.item is a map, so it must be a JSON object'; end if;
    if new."stock" in ('NaN', 'Infinity', '-Infinity') then raise check_violation using message = 'column stock of the shared table public.item is a counter, so it must be a finite number'; end if;
    if new."tags" is distinct from old."tags" and new."tags" is not null then
        new."tags" := array(select distinct element collate "C" from unnest(new."tags") as element order by 1);
        if array_position(new."tags", null) is not null then raise check_violation using message = 'column tags of the shared table public.item is a set, so no element may be null'; end if;
    end if;
        insert into public.item ("id", "a", "b", "high", "is_open", "low", "name", "options", "parent", "stock", "tags") overriding system value values (merged."id", merged."a", merged."b", merged."high", merged."is_open", merged."low", merged."name", merged."options", merged."parent", merged."stock", merged."tags");
        perform regent.write_1(merged, merged, 'insert');
        return;
    end if;
    select t.* into present from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer for no key update;
    if not found then raise exception 'the updated row of % was deleted since', 'public.item' using hint = 'Dismiss the case.'; end if;
    merged := regent.to_row_1(regent.to_texts_1(present) || texts);
    new."high" := greatest(old."high", new."high");
    new."low" := least(old."low", new."low");
    if jsonb_typeof(new."options") <> 'object' then raise check_violation using message = 'column options of the shared table public.item is a map, so it must be a JSON object'; end if;
    if new."stock" in ('NaN', 'Infinity', '-Infinity') then raise check_violation using message = 'column stock of the shared table public.item is a counter, so it must be a finite number'; end if;
    if new."tags" is distinct from old."tags" and new."tags" is not null then
        new."tags" := array(select distinct element collate "C" from unnest(new."tags") as element order by 1);
        if array_position(new."tags", null) is not null then raise check_violation using message = 'column tags of the shared table public.item is a set, so no element may be null'; end if;
    end if;
    update public.item t set "a" = merged."a", "b" = merged."b", "high" = merged."high", "is_open" = merged."is_open", "low" = merged."low", "name" = merged."name", "options" = merged."options", "parent" = merged."parent", "stock" = merged."stock", "tags" = merged."tags" where t."id" operator(pg_catalog.=) incoming."id";
    perform regent.write_1(merged, present, 'update');
end $function$

CREATE OR REPLACE FUNCTION regent.scan_1(after jsonb, upto jsonb, most integer)
 RETURNS TABLE(key jsonb, version bigint, content bigint, is_cut boolean)
 LANGUAGE plpgsql
 STABLE
AS $function$
#variable_conflict use_variable
declare
    reader refcursor;
    entry record;
    bytes_left bigint := most * 4096;
begin
    if after is null then
        open reader no scroll for select jsonb_object(array['id']::text[], array[t."id"::text collate "default"]::text[]) as key, row(t."a", t."b", t."high", t."is_open", t."low", t."name", t."options", t."parent", trim_scale(t."stock"::numeric), case when cardinality(t."tags") < 2 then t."tags"
                else array(select distinct element collate "C" from unnest(t."tags") as element order by 1) end collate "C")::text collate "C" as content,
            (select regent.version(s.generation, s.vector, s.deleted, array[coalesce(s.stamps[1], 1), coalesce(s.stamps[2], 1), coalesce(s.stamps[3], 1)]::bigint[]) from regent.shadow_1 s where s.k1 operator(pg_catalog.=) t."id") as version,
            case when upto is not null then record_gt(row(t."id"), row((upto ->> 'id')::integer)) end as is_beyond from public.item t order by t."id" limit most;
    else
        open reader no scroll for select jsonb_object(array['id']::text[], array[t."id"::text collate "default"]::text[]) as key, row(t."a", t."b", t."high", t."is_open", t."low", t."name", t."options", t."parent", trim_scale(t."stock"::numeric), case when cardinality(t."tags") < 2 then t."tags"
                else array(select distinct element collate "C" from unnest(t."tags") as element order by 1) end collate "C")::text collate "C" as content,
            (select regent.version(s.generation, s.vector, s.deleted, array[coalesce(s.stamps[1], 1), coalesce(s.stamps[2], 1), coalesce(s.stamps[3], 1)]::bigint[]) from regent.shadow_1 s where s.k1 operator(pg_catalog.=) t."id") as version,
            case when upto is not null then record_gt(row(t."id"), row((upto ->> 'id')::integer)) end as is_beyond from public.item t where row(t."id") > row((after ->> 'id')::integer) order by t."id" limit most;
    end if;
    for place in 1 .. most loop
        fetch reader into entry;
        exit when not found or entry.is_beyond;
        bytes_left := bytes_left - octet_length(entry.content);
        key := entry.key;
        version := coalesce(entry.version, 0);
        content := hashtextextended(entry.content, 0);
        is_cut := place = most or bytes_left < 0;
        return next;
        exit when is_cut;
    end loop;
    close reader;
end $function$

CREATE OR REPLACE FUNCTION regent.send_1(state jsonb, writer text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    if jsonb_typeof(state -> 'row') is distinct from 'object' or (state -> 'g')::int is null or coalesce((state -> 's')::int, 0) <> 0 then
        raise invalid_parameter_value using message = 'this is no state of a row';
    end if;
    if state ? 'u' then state := regent.with_markers(state); end if;
    insert into regent.outgoing (sender, kind, writer, table_number, content) values (regent.region(), 'state', writer, 1, state);
end $function$

CREATE OR REPLACE FUNCTION regent.state_1(key jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
AS $function$
#variable_conflict use_variable
declare
    present public.item;
    shadow regent.shadow_1;
    texts jsonb;
begin
    select t.* into present from public.item t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer;
    if found then texts := regent.to_texts_1(present); end if;
    select s.* into shadow from regent.shadow_1 s where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer;
    if texts is null and shadow.last is null then return null; end if;
    if not found then shadow := regent.first_shadow_1(present); end if;
    return jsonb_build_object('row', coalesce(texts, shadow.last), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted,
        't', regent.padded(shadow.stamps, '{1,1,1}'), 'r', shadow.records,
        'o', coalesce(shadow.overwrites, regent.unknown_overwrites(to_jsonb(shadow.stamps))));
end $function$

CREATE OR REPLACE FUNCTION regent.to_row_1(texts jsonb)
 RETURNS item
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    result public.item;
begin
    -- No marker of a partial state is ever read as a value.
    if texts @? '$.*.unchanged' then raise sqlstate 'RG003' using message = 'a large value of this row has not arrived'; end if;
    result."id" := (texts ->> 'id')::integer;
    result."a" := (texts ->> 'a')::integer;
    result."b" := (texts ->> 'b')::integer;
    result."high" := (texts ->> 'high')::date;
    result."is_open" := (texts ->> 'is_open')::boolean;
    result."low" := (texts ->> 'low')::double precision;
    result."name" := (texts ->> 'name')::text;
    result."options" := (texts ->> 'options')::jsonb;
    result."parent" := (texts ->> 'parent')::integer;
    result."stock" := (texts ->> 'stock')::numeric;
    result."tags" := (texts ->> 'tags')::text[];
    return result;
end $function$

CREATE OR REPLACE FUNCTION regent.to_texts_1(present item)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    return jsonb_object(array['id', 'a', 'b', 'high', 'is_open', 'low', 'name', 'options', 'parent', 'stock', 'tags']::text[], array[present."id"::text collate "default", present."a"::text collate "default", present."b"::text collate "default", present."high"::text collate "default", present."is_open"::text collate "default", present."low"::text collate "default", present."name"::text collate "default", present."options"::text collate "default", present."parent"::text collate "default", present."stock"::text collate "default", present."tags"::text collate "default"]::text[]);
end $function$

CREATE OR REPLACE FUNCTION regent.write_1(changed item, former item, kind text, successor jsonb DEFAULT NULL::jsonb)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := regent.region()::text || '.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean;
    -- A new key is tried without a look at the index, on which serializable transactions would conflict.
    may_have_shadow boolean := kind not in ('insert', 'put');
    shadow regent.shadow_1;
    has_shadow boolean;
    event bigint;
    stamps bigint[];
    former_stamps bigint[];
    texts jsonb;
    markers jsonb := '{}';
begin
    loop
        if may_have_shadow then select s.* into shadow from regent.shadow_1 s where s.k1 operator(pg_catalog.=) changed."id" for update; end if;
        has_shadow := may_have_shadow and found;
        may_have_shadow := true;
        if kind = 'put' and shadow.counted ? 'removed' and shadow.counted -> 'removed' = regent.write_span() then
            former := regent.to_row_1(shadow.last);
            if not (changed."id" is distinct from former."id" or record_image_ne(row(changed."high"), row(greatest(former."high", changed."high"))) or record_image_ne(row(changed."low"), row(least(former."low", changed."low")))) then
                perform regent.note_1('retract', null, shadow.counted -> 'place');
                kind := 'update';
                shadow.deleted := nullif(shadow.counted -> 'deleted', 'null');
                shadow.last := null;
            end if;
        end if;
        shadow.counted := shadow.counted - '{removed, deleted, place}'::text[];
        is_new := kind in ('insert', 'put') or kind = 'update' and shadow.last is not null;
        if is_new then
            -- Each generation ends with a delete, which tells other regions whether their writes were seen.
            if has_shadow and shadow.last is null then perform regent.write_1(changed, changed, 'delete'); end if;
            shadow := regent.empty_shadow_1(changed, greatest(1, shadow.generation + 1, pg_sequence_last_value('regent.generation_1')::int));
        elsif not has_shadow then
            shadow := regent.first_shadow_1(former);
        elsif shadow.overwrites is null then
            shadow.overwrites := regent.unknown_overwrites(to_jsonb(shadow.stamps));
        end if;
        shadow.stamps := regent.padded(shadow.stamps, '{1,1,1}');
        former_stamps := shadow.stamps;
        if kind in ('delete', 'remove') then texts := regent.last_texts_1(changed, is_own => true); end if;
        if kind = 'remove' and false and texts ?& array['id', 'a', 'b', 'high', 'is_open', 'low', 'name', 'options', 'parent', 'stock', 'tags'] then
            shadow.counted := coalesce(shadow.counted, '{}')
                || jsonb_build_object('removed', regent.write_span(), 'deleted', shadow.deleted, 'place', pg_current_wal_insert_lsn() - '0/0');
        end if;
        if kind in ('delete', 'remove') then
            shadow.deleted := shadow.vector;
            shadow.last := texts;
        else
            event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
            shadow.vector := shadow.vector || jsonb_build_object(writer, event);
            
            if is_new or record_image_ne(row(changed."a", changed."b"), row(former."a", former."b")) then
                shadow.overwrites := regent.overwrite(shadow.overwrites, 1, shadow.stamps[1], mark);
                shadow.stamps[1] := regent.stamp(shadow.stamps[1], clock, mark);
                shadow.events[1] := event;
            end if;
            if is_new or record_image_ne(row(changed."name"), row(former."name")) then
                shadow.overwrites := regent.overwrite(shadow.overwrites, 2, shadow.stamps[2], mark);
                shadow.stamps[2] := regent.stamp(shadow.stamps[2], clock, mark);
                shadow.events[2] := event;
            end if;
            if is_new or changed."parent" is distinct from former."parent" then
                shadow.overwrites := regent.overwrite(shadow.overwrites, 3, shadow.stamps[3], mark);
                shadow.stamps[3] := regent.stamp(shadow.stamps[3], clock, mark);
                shadow.events[3] := event;
            end if;
            if is_new or changed."is_open" is distinct from former."is_open" then shadow.records[1] := regent.write_set(shadow.records[1], case when changed."is_open" then array['on'] end, writer, event); end if;
            if is_new or record_image_ne(row(changed."options"), row(former."options")) then shadow.records[2] := regent.write_map(shadow.records[2], changed."options", writer, event, clock, mark); end if;
            if is_new or record_image_ne(row(changed."stock"), row(former."stock")) then shadow.records[3] := regent.write_counter(shadow.records[3], changed."stock"::numeric - regent.total(shadow.records[3]), writer, event); end if;
            if is_new or record_image_ne(row(changed."tags"), row(former."tags")) then shadow.records[4] := regent.write_set(shadow.records[4], changed."tags", writer, event); end if;
        end if;
        if has_shadow then
            update regent.shadow_1 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records, overwrites = shadow.overwrites, counted = shadow.counted where s.k1 operator(pg_catalog.=) changed."id";
            exit;
        end if;
        -- The tombstone of another region may have arrived meanwhile.
        insert into regent.shadow_1 values (shadow.*) on conflict do nothing;
        exit when found;
    end loop;
    stamps := shadow.stamps;
    
    if pg_column_size(changed."name") > 2000 and kind = 'update' and not is_new and not (record_image_ne(row(changed."name"), row(former."name"))) then changed."name" := null; stamps[2] := null; end if;
    texts := coalesce(texts, regent.to_texts_1(changed));
    perform regent.send_1(jsonb_build_object(
        'row', texts, 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records,
        'o', shadow.overwrites) || case when successor is null then '{}' else jsonb_build_object('to', successor) end
        || case when markers = '{}' then '{}' else jsonb_build_object('u', markers) end, writer);
end $function$

-- The functions and triggers of one shared table. tables/values.sql fills it in.
create or replace function regent.table_template() returns text language sql immutable as $function$ select $template$

create or replace function regent.empty_shadow_{{n}}(present {{table}}, generation int) returns regent.shadow_{{n}}
language plpgsql immutable as {{quote}}
begin
    return row({{present_key}}, generation, '{}', null, null, {{zeros}}, {{zeros}}, {{empty_records}}, '{}', null)::regent.shadow_{{n}};
end {{quote}};

-- A row without a shadow is as it was when the table became shared: it has one event of the writer 0.0.
create or replace function regent.first_shadow_{{n}}(present {{table}}) returns regent.shadow_{{n}} language plpgsql stable as {{quote}}
begin
    return row({{present_key}}, 1, '{"0.0": 1}', null, null, {{ones}}, {{zeros}}, {{first_records}}, '{}', null)::regent.shadow_{{n}};
end {{quote}};

-- The texts for a tombstone. A row that is too large for them leaves its large values out, unless it may have to come back.
create or replace function regent.last_texts_{{n}}(present {{table}}, is_own boolean) returns jsonb language plpgsql stable as {{quote}}
declare
    texts jsonb;
begin
    -- No smaller row expands that much.
    if pg_column_size(present) < 400000 then return regent.to_texts_{{n}}(present); end if;
    begin
        return regent.to_texts_{{n}}(present);
    exception when program_limit_exceeded or internal_error then
        texts := jsonb_strip_nulls({{small_texts}});
        -- A domain may refuse the null in place of its value.
        if not {{deletes_win}} or is_own and (exists (select from pg_constraint where confrelid = {{table_name}}::regclass) or exists (
            select from pg_attribute a join pg_type t on t.oid = a.atttypid
            where a.attrelid = {{table_name}}::regclass and a.attlen = -1 and t.typtype = 'd' and not texts ? a.attname))
        then
            raise program_limit_exceeded using message = 'this row is too large for a shared table: its text exceeds 256 MB',
                hint = 'Give its large columns a null or an empty value, and delete it then.';
        end if;
        return texts;
    end;
end {{quote}};

-- Records a write of this region, and appends its state to the journal. `kind` is 'insert', 'update', 'delete', or
-- 'repair' for a value that is given up: its stamp loses against each write that was made without knowing of it.
-- `successor` has the new values of a row that is deleted because its key has changed, or false if it surely has not.
--
-- With a policy, a 'remove' and a 'put' of one key in a transaction make an update: the delete leaves the outbox again.
-- Otherwise they are a 'delete' and an 'insert'.
create or replace function regent.write_{{n}}(changed {{table}}, former {{table}}, kind text, successor jsonb default null)
returns void language plpgsql as {{quote}}
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := regent.region()::text || '.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean;
    -- A new key is tried without a look at the index, on which serializable transactions would conflict.
    may_have_shadow boolean := kind not in ('insert', 'put');
    shadow regent.shadow_{{n}};
    has_shadow boolean;
    event bigint;
    stamps bigint[];
    former_stamps bigint[];
    texts jsonb;
    markers jsonb := '{}';
begin
    loop
        if may_have_shadow then select s.* into shadow from regent.shadow_{{n}} s where {{shadow_of_changed}} for update; end if;
        has_shadow := may_have_shadow and found;
        may_have_shadow := true;
        if kind = 'put' and shadow.counted ? 'removed' and shadow.counted -> 'removed' = regent.write_span() then
            former := regent.to_row_{{n}}(shadow.last);
            if not ({{key_is_respelled}} or {{reverses_extreme}}) then
                perform regent.note_{{n}}('retract', null, shadow.counted -> 'place');
                kind := 'update';
                shadow.deleted := nullif(shadow.counted -> 'deleted', 'null');
                shadow.last := null;
            end if;
        end if;
        shadow.counted := shadow.counted - '{removed, deleted, place}'::text[];
        is_new := kind in ('insert', 'put') or kind = 'update' and shadow.last is not null;
        if is_new then
            -- Each generation ends with a delete, which tells other regions whether their writes were seen.
            if has_shadow and shadow.last is null then perform regent.write_{{n}}(changed, changed, 'delete'); end if;
            shadow := regent.empty_shadow_{{n}}(changed, greatest(1, shadow.generation + 1, pg_sequence_last_value('regent.generation_{{n}}')::int));
        elsif not has_shadow then
            shadow := regent.first_shadow_{{n}}(former);
        elsif shadow.overwrites is null then
            shadow.overwrites := regent.unknown_overwrites(to_jsonb(shadow.stamps));
        end if;
        shadow.stamps := regent.padded(shadow.stamps, {{ones}});
        former_stamps := shadow.stamps;
        if kind in ('delete', 'remove') then texts := regent.last_texts_{{n}}(changed, is_own => true); end if;
        if kind = 'remove' and {{has_policy}} and texts ?& array[{{names}}] then
            shadow.counted := coalesce(shadow.counted, '{}')
                || jsonb_build_object('removed', regent.write_span(), 'deleted', shadow.deleted, 'place', pg_current_wal_insert_lsn() - '0/0');
        end if;
        if kind in ('delete', 'remove') then
            shadow.deleted := shadow.vector;
            shadow.last := texts;
        else
            event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
            shadow.vector := shadow.vector || jsonb_build_object(writer, event);
            {{writes}}
        end if;
        if has_shadow then
            update regent.shadow_{{n}} s set {{set_shadow}} where {{shadow_of_changed}};
            exit;
        end if;
        -- The tombstone of another region may have arrived meanwhile.
        insert into regent.shadow_{{n}} values (shadow.*) on conflict do nothing;
        exit when found;
    end loop;
    stamps := shadow.stamps;
    {{omissions}}
    texts := coalesce(texts, regent.to_texts_{{n}}(changed));{{markers}}
    perform regent.send_{{n}}(jsonb_build_object(
        'row', texts, 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records,
        'o', shadow.overwrites{{version_field}}) || case when successor is null then '{}' else jsonb_build_object('to', successor) end
        || case when markers = '{}' then '{}' else jsonb_build_object('u', markers) end, writer);
end {{quote}};

-- Handles one trigger event. `written` is its NEW for an insert, and otherwise its OLD, which `written_by` had written.
-- `place` is where NEW was stored.
--
-- The events of a nested statement fire before those of the statement around it, so they are not in the order of the
-- writes. Therefore the values come from the row as it is now, and the last event of a key sends what is committed.
-- If the event does not fit the row's existence, the row gets a new generation, which replaces all earlier states.
create or replace function regent.record_{{n}}(kind text, written {{table}}, written_by xid, place tid, successor jsonb)
returns void language plpgsql as {{quote}}
#variable_conflict use_variable
declare
    present {{table}};
    has_row boolean;
    -- Both are null without a shadow.
    is_tombstone boolean;
    is_recorded boolean;
begin
    if place is not null then select t.* into present from {{table}} t where t.ctid = place and {{row_of_written}}; end if;
    if not found then select t.* into present from {{table}} t where {{row_of_written}}; end if;
    has_row := found;
    if has_row and (kind = 'insert' or kind = 'update' and record_image_ne(present, written) and not regent.is_own(written_by)) then
        perform regent.write_{{n}}(present, written, case kind when 'insert' then 'put' else kind end);
        return;
    end if;

    select s.last is not null, regent.is_own(s.xmin) into is_tombstone, is_recorded from regent.shadow_{{n}} s where {{shadow_of_written}};
    if has_row and kind = 'update' then
        if is_tombstone is not false and regent.is_own(written_by) then
            null; -- an earlier write has not fired yet, and only its event knows how the row began
        elsif is_tombstone or record_image_ne(present, written) then
            perform regent.write_{{n}}(present, written, kind);
        elsif is_tombstone is null then
            -- Nothing has changed, but later events must see that this one has fired.
            insert into regent.shadow_{{n}} select * from regent.first_shadow_{{n}}(written) on conflict do nothing;
        end if;
        return;
    end if;

    -- A row can return only if all earlier writes to it are recorded. In a nested statement, their events may still be to come.
    perform regent.write_{{n}}(written, written, case when kind = 'delete' and is_tombstone is not true and not has_row
        and (is_recorded or not regent.is_own(written_by)) then 'remove' else 'delete' end, successor);
    if kind = 'delete' and is_tombstone is not true and (has_row and is_recorded) is not true then return; end if;
    if not has_row then present := written; end if;
    perform regent.write_{{n}}(present, present, 'insert');
    if not has_row then perform regent.write_{{n}}(present, present, 'delete', successor); end if;
end {{quote}};

create or replace function regent.handle_{{n}}(operation text, old {{table}}, new {{table}}, written_by xid, place tid) returns void language plpgsql {{as_owner}}
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as {{quote}}
begin
    if operation = 'INSERT' then
        perform regent.record_{{n}}('insert', new, null, place, null);
    elsif operation = 'DELETE' then
        -- A row that moves to another partition fires this too.
        perform regent.record_{{n}}('delete', old, written_by, null, case when pg_partition_root({{table_name}}) is null then jsonb 'false' end);
    elsif {{key_has_changed}} then
        perform regent.record_{{n}}('delete', old, null, null, regent.to_texts_{{n}}(new));
        perform regent.record_{{n}}('insert', new, null, place, null);
    else
        perform regent.record_{{n}}('update', old, written_by, place, null);
    end if;
end {{quote}};

-- Makes a local write look as it will in the other regions.
create or replace function regent.adjust_{{n}}() returns trigger language plpgsql as {{quote}}
begin
    {{adjustments}}
    return new;
end {{quote}};

-- Joins a state into its row. Returns 'joined', 'known' if the state teaches nothing, or why it has to wait.
-- With `is_lifted`, the row is in its shadow and stays there.
create or replace function regent.join_{{n}}(state jsonb, is_lifted boolean default false) returns text language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    incoming {{table}};
    known jsonb;
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps bigint[];
    records jsonb[] := array[{{records}}]::jsonb[];
    overwrites jsonb := coalesce(state -> 'o', regent.unknown_overwrites(state -> 't'));
    present {{table}};
    merged {{table}};
    shadow regent.shadow_{{n}};
    earlier regent.shadow_{{n}};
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
    rival {{table}};
    claimed {{table}};
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    if state ? 'u' then
        known := regent.state_{{n}}(state -> 'row');
        if known -> 'g' > state -> 'g' then return 'known'; end if;
        state := regent.filled(state, known);
    end if;
    incoming := regent.to_row_{{n}}(state -> 'row');
    stamps := array[{{stamps}}]::bigint[];
    {{immediate}}
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from {{table}} t where {{row_of_incoming}} for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_{{n}} s where {{shadow_of_incoming}} for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_{{n}}(present); end if;
        if generation < shadow.generation then
            if state -> 'x' <> 'null' then perform regent.note_{{n}}('old delete', null, state); end if;
            return 'known';
        end if;
        shadow.overwrites := case when has_row or has_shadow then coalesce(shadow.overwrites, regent.unknown_overwrites(to_jsonb(shadow.stamps))) end;
        shadow.stamps := regent.padded(shadow.stamps, {{ones}});
        earlier := shadow;
        losses := null;
        was_alive := has_row or has_shadow and regent.is_alive(shadow.vector, shadow.deleted) and not ({{deletes_win}} and shadow.deleted is not null);
        if was_alive and not has_row then present := regent.to_row_{{n}}(shadow.last); end if;

        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_{{n}}(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            if not shadow.overwrites @> overwrites then shadow.overwrites := regent.join_vectors(shadow.overwrites, overwrites); end if;
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            if {{has_policy}} and is_concurrent then
                if not earlier.vector ?| array(select jsonb_object_keys(vector)) then
                    perform regent.note_{{n}}('twins', null, jsonb_build_array(state || jsonb_build_object('row', regent.to_texts_{{n}}(incoming)),
                        jsonb_build_object('row', regent.to_texts_{{n}}(merged), 'v', earlier.vector, 'x', earlier.deleted, 't', earlier.stamps)));
                end if;
            end if;{{spelling}}
            {{joins}}
        elsif state -> 't' @> 'null' then
            return 'row';
        else
            if was_alive and earlier.deleted is not null and regent.has_unseen_write(earlier.vector, earlier.deleted) then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_{{n}}(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_{{n}}(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            shadow.overwrites := overwrites;
            shadow.stamps := stamps;
            shadow.records := records;
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted) and not ({{deletes_win}} and shadow.deleted is not null);
        if {{deletes_win}} and was_alive and not is_alive and generation = earlier.generation and regent.has_unseen_write(earlier.vector, shadow.deleted) then
            losses := array[jsonb_build_object('kind', 'row_deleted', 'lost', regent.last_texts_{{n}}(present, is_own => false))];
        end if;
        shadow.last := case when not is_alive then regent.last_texts_{{n}}(merged, is_own => false) when is_lifted then regent.to_texts_{{n}}(merged) end;
        is_changed := not has_row or {{values_differ}};
        if has_row = is_alive and record_image_eq(shadow, earlier) and not (is_alive and is_changed) then return 'known'; end if;

        claimed := merged;
        has_yielded := false;
        {{claims}}
        if has_shadow then
            update regent.shadow_{{n}} s set {{set_shadow}} where {{shadow_of_incoming}};
        else
            insert into regent.shadow_{{n}} values (shadow.*) on conflict do nothing;
            continue when not found;
        end if;
        if is_lifted then return 'joined'; end if;
        if not is_alive then
            if has_row then delete from {{table}} t where {{row_of_incoming}}; end if;
            if not {{has_policy}} then
                perform regent.note_{{n}}('missing', null, jsonb_build_array(jsonb_build_object('key', state -> 'row',
                    'deletion', jsonb_build_object('g', shadow.generation, 'x', shadow.deleted, 'to', state -> 'to'))));
            elsif not was_alive and shadow.last <> earlier.last then
                perform regent.note_{{n}}('late write', shadow.last, state);
            end if;
        elsif not has_row then
            insert into {{table}} ({{columns}}) overriding system value values ({{merged_values}});
        elsif is_changed then{{respelling}}
            {{update}}
        end if;
        {{parents}}
        if has_yielded then perform regent.write_{{n}}(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_{{n}}('losses', state -> 'row', to_jsonb(losses)); end if;
        if was_alive and generation > earlier.generation and earlier.deleted is null and regent.has_unseen_write(earlier.vector, null) then
            perform regent.note_{{n}}('replaced', regent.to_texts_{{n}}(present), jsonb_build_object('g', earlier.generation, 'v', earlier.vector));
        end if;
        if is_concurrent then perform nextval('regent.conflicts_{{n}}'); end if;
        perform nextval('regent.joined_{{n}}');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end {{quote}};

-- The whole state of a row or a tombstone. Both reads have one snapshot, because the function is stable.
create or replace function regent.state_{{n}}(key jsonb) returns jsonb language plpgsql stable {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    present {{table}};
    shadow regent.shadow_{{n}};
    texts jsonb;
begin
    select t.* into present from {{table}} t where {{row_of_key}};
    if found then texts := regent.to_texts_{{n}}(present); end if;
    select s.* into shadow from regent.shadow_{{n}} s where {{shadow_of_key}};
    if texts is null and shadow.last is null then return null; end if;
    if not found then shadow := regent.first_shadow_{{n}}(present); end if;
    return jsonb_build_object('row', coalesce(texts, shadow.last), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted,
        't', regent.padded(shadow.stamps, {{ones}}), 'r', shadow.records,
        'o', coalesce(shadow.overwrites, regent.unknown_overwrites(to_jsonb(shadow.stamps))){{version_field}});
end {{quote}};

create or replace function regent.keys_{{n}}() returns setof jsonb language plpgsql stable {{as_owner}} as {{quote}}
begin
    return query select {{key_of_row}} from {{table}} t
        union all select {{key_of_shadow}} from regent.shadow_{{n}} s where s.last is not null;
end {{quote}};

-- For rows that have gone with their partition.
create or replace function regent.forget_{{n}}() returns void language plpgsql {{as_owner}} as {{quote}}
begin
    delete from regent.shadow_{{n}} s where s.last is null and not exists (select from {{table}} t where {{shadow_of_row}});
end {{quote}};

-- The transaction that has locked a row, if it is the only one.
create or replace function regent.locker_{{n}}(key jsonb) returns xid language plpgsql stable {{as_owner}} as {{quote}}
#variable_conflict use_variable
begin
    return (select t.xmax from {{table}} t where {{row_of_key}});
end {{quote}};

-- For the audit: [the hash of a row's version, the hash of its values]. The second is null if there is no row.
create or replace function regent.fingerprint_{{n}}(key jsonb) returns jsonb language plpgsql stable {{as_owner}} as {{quote}}
#variable_conflict use_variable
begin
    return jsonb_build_array(
        coalesce((select regent.version(s.generation, s.vector, s.deleted, {{live_stamps}}) from regent.shadow_{{n}} s where {{shadow_of_key}}), 0),
        (select hashtextextended({{content}}, 0) from {{table}} t where {{row_of_key}}));
end {{quote}};

-- The same for the rows behind the key `after`, up to the key `upto`. Null is no bound. It ends early, with `is_cut`,
-- after `most` rows or 4 kB for each of them.
create or replace function regent.scan_{{n}}(after jsonb, upto jsonb, most int)
returns table (key jsonb, version bigint, content bigint, is_cut boolean) language plpgsql stable {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    reader refcursor;
    entry record;
    bytes_left bigint := most * 4096;
begin
    if after is null then
        open reader no scroll for {{scan}} order by {{row_key}} limit most;
    else
        open reader no scroll for {{scan}} where {{row_is_after}} order by {{row_key}} limit most;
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
end {{quote}};
$template$ $function$;

-- What one shared table gets. src/template.rs fills it in.

-- The shadow of a deleted row stays as its tombstone: `deleted` has the vector that deletes have seen, and `last` the values.
create table regent.shadow_{{n}} (
    {{key_definitions}},
    generation int not null,
    vector jsonb not null,
    deleted jsonb,
    last jsonb,
    -- One for each column with the rule lww, or for several together.
    stamps bigint[] not null,
    -- The event of each stamp that this region has written. It is not sent: it only shows which values were lost.
    events bigint[] not null,
    -- One for each counter, set, flag and map.
    records jsonb[] not null,
    primary key ({{shadow_key}})
) with (fillfactor = 85);

create sequence regent.joined_{{n}};
create sequence regent.conflicts_{{n}};

create function regent.to_row_{{n}}(texts jsonb) returns {{table}} language plpgsql stable as {{quote}}
declare
    result {{table}};
begin
    {{assignments}}
    return result;
end {{quote}};

create function regent.to_texts_{{n}}(present {{table}}) returns jsonb language plpgsql stable as {{quote}}
begin
    return jsonb_object({{names}}, {{texts}});
end {{quote}};

create function regent.empty_shadow_{{n}}(present {{table}}, generation int) returns regent.shadow_{{n}}
language plpgsql immutable as {{quote}}
begin
    return row({{present_key}}, generation, '{}', null, null, {{zeros}}, {{zeros}}, {{empty_records}})::regent.shadow_{{n}};
end {{quote}};

-- A row without a shadow is as it was when the table became shared: it has one event of the writer 0.0.
create function regent.first_shadow_{{n}}(present {{table}}) returns regent.shadow_{{n}} language plpgsql stable as {{quote}}
begin
    return row({{present_key}}, 1, '{"0.0": 1}', null, null, {{ones}}, {{zeros}}, {{first_records}})::regent.shadow_{{n}};
end {{quote}};

-- Records a write of this region, and appends its state to the journal. `kind` is 'insert', 'update', 'delete', or
-- 'repair' for a value that is given up: its stamp loses against each write that was made without knowing of it.
create function regent.write_{{n}}(changed {{table}}, former {{table}}, kind text) returns void language plpgsql as {{quote}}
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := '{{region}}.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean := kind = 'insert';
    shadow regent.shadow_{{n}};
    has_shadow boolean;
    event bigint;
    stamps bigint[];
begin
    loop
        select s.* into shadow from regent.shadow_{{n}} s where {{shadow_of_changed}} for update;
        has_shadow := found;
        if is_new then
            shadow := regent.empty_shadow_{{n}}(changed, coalesce(shadow.generation, 0) + 1);
        elsif not has_shadow then
            shadow := regent.first_shadow_{{n}}(former);
        end if;
        if kind = 'delete' then
            shadow.deleted := shadow.vector;
            shadow.last := regent.to_texts_{{n}}(changed);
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
    insert into regent.journal (sender, kind, writer, table_number, content) values ({{region}}, 'state', writer, {{n}}, jsonb_build_object(
        'row', regent.to_texts_{{n}}(changed), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records));
end {{quote}};

create function regent.capture_{{n}}() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off{{settings}} as {{quote}}
begin
    if tg_op = 'INSERT' then
        perform regent.write_{{n}}(new, null, 'insert');
    elsif tg_op = 'DELETE' then
        perform regent.write_{{n}}(old, old, 'delete');
    elsif {{key_has_changed}} then
        perform regent.write_{{n}}(old, old, 'delete');
        perform regent.write_{{n}}(new, null, 'insert');
    elsif record_image_ne(new, old) then
        perform regent.write_{{n}}(new, old, 'update');
    end if;
    return null;
end {{quote}};

-- Makes a local write look as it will in the other regions.
create function regent.adjust_{{n}}() returns trigger language plpgsql as {{quote}}
begin
    {{adjustments}}
    return new;
end {{quote}};

-- Joins a state into its row. Returns 'joined', 'known' if the state teaches nothing, or why it has to wait.
create function regent.join_{{n}}(state jsonb) returns text language plpgsql as {{quote}}
#variable_conflict use_variable
declare
    incoming {{table}} := regent.to_row_{{n}}(state -> 'row');
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps jsonb := state -> 't';
    records jsonb := state -> 'r';
    present {{table}};
    merged {{table}};
    shadow regent.shadow_{{n}};
    earlier regent.shadow_{{n}};
    has_row boolean;
    has_shadow boolean;
    is_alive boolean;
    is_concurrent boolean;
    is_changed boolean;
    counter record;
    losses jsonb[];
    -- For unique values: the row with the same value, and this row before it gave one up.
    rival {{table}};
    claimed {{table}};
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from {{table}} t where {{row_of_incoming}} for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_{{n}} s where {{shadow_of_incoming}} for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_{{n}}(present); end if;
        if generation < shadow.generation then return 'known'; end if;
        earlier := shadow;
        losses := null;

        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_{{n}}(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            {{joins}}
        elsif stamps @> 'null' then
            return 'row';
        else
            if has_row and earlier.deleted is not null and earlier.vector -> regent.writer() > coalesce(earlier.deleted -> regent.writer(), '0') then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_{{n}}(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_{{n}}(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            {{replacements}}
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted);
        shadow.last := case when not is_alive then regent.to_texts_{{n}}(merged) end;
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
        if not is_alive then
            if has_row then delete from {{table}} t where {{row_of_incoming}}; end if;
            perform regent.note_missing_parent({{n}}, regent.key_of({{n}}, state -> 'row'));
        elsif not has_row then
            insert into {{table}} ({{columns}}) overriding system value values ({{merged_values}});
        elsif is_changed then
            {{update}}
        end if;
        {{parents}}
        if has_yielded then perform regent.write_{{n}}(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_losses({{n}}, state -> 'row', losses); end if;
        if is_concurrent then perform nextval('regent.conflicts_{{n}}'); end if;
        perform nextval('regent.joined_{{n}}');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end {{quote}};

-- The whole state of a row or a tombstone. Both reads have one snapshot, because the function is stable.
create function regent.state_{{n}}(key jsonb) returns jsonb language plpgsql stable as {{quote}}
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
        't', shadow.stamps, 'r', shadow.records);
end {{quote}};

create function regent.keys_{{n}}() returns setof jsonb language plpgsql stable as {{quote}}
begin
    return query select {{key_of_row}} from {{table}} t
        union all select {{key_of_shadow}} from regent.shadow_{{n}} s where s.last is not null;
end {{quote}};

-- For rows that have gone with their partition.
create function regent.forget_{{n}}() returns void language plpgsql as {{quote}}
begin
    delete from regent.shadow_{{n}} s where s.last is null and not exists (select from {{table}} t where {{shadow_of_row}});
end {{quote}};

-- The transaction that has locked a row, if it is the only one.
create function regent.locker_{{n}}(key jsonb) returns xid language plpgsql stable as {{quote}}
#variable_conflict use_variable
begin
    return (select t.xmax from {{table}} t where {{row_of_key}});
end {{quote}};

-- It fires at the commit, in the order of the writes. At the end of each statement, it would fire for the writes of
-- another trigger before the rest of the statement that has caused them.
create constraint trigger "!regent" after insert or update or delete on {{table}} deferrable initially deferred
for each row execute function regent.capture_{{n}}();
{{adjust_trigger}}

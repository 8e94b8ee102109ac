-- What each region does for `regent union check`. compare.sql asks the questions, and explains their steps.

-- A query for the rows whose key hash has one of `buckets` in its lowest `bits`. $1 is the question.
create or replace function regent.bucket_query(shared regent.shared, columns text) returns text language sql stable as $$
    select regent.fill(replace('select ' || columns || $sql$ from {{table}} t
        where @hash & ((1::bigint << ($1 -> 'bits')::int) - 1) in (select jsonb_array_elements($1 -> 'buckets')::bigint)$sql$,
        '@hash', 'hashtextextended(row({{row_key}})::text collate "C", 0)'), regent.template_values(shared))
$$;

create or replace function regent.generated_columns(shared regent.shared) returns text[] language sql stable as $$
    select array(select attname from pg_attribute where attrelid = shared.name::regclass and attgenerated = 's' and not attisdropped order by 1)
$$;

-- What a row stores beside its merged values: its spelling of the key, and its generated columns.
create or replace function regent.unmerged_columns(shared regent.shared) returns text[] language sql stable as $$
    select case when shared.is_keyless then '{}' else shared.key_columns || regent.generated_columns(shared) end
$$;

create or replace function regent.unmerged_texts(shared regent.shared) returns text language sql stable as $$
    select format('array[%s]::text[]', string_agg(format('row(t.%I)::text collate "C"', name), ', ')) from unnest(regent.unmerged_columns(shared)) as name
$$;

-- The condition that the row `t` has the key $1.
create or replace function regent.has_given_key(shared regent.shared) returns text language sql stable as $$
    select regent.list(regent.with_rule(regent.fields_of(shared), 'key'), 't.@column @equals ($1 ->> @name)::@type', ' and ')
$$;

-- {bucket of `finer_bits`: [rows, hash]}. Equal rows of a table without a key would cancel in an exclusive or.
create or replace function regent.hash_buckets(shared regent.shared, question jsonb) returns jsonb language sql set enable_seqscan = on as $$
    select regent.as_owner(shared.name::regclass, format($sql$
        select coalesce(jsonb_object_agg(bucket, summary), '{}') from (
            select key & ((1::bigint << ($1 -> 'finer_bits')::int) - 1) as bucket, jsonb_build_array(count(*), sum(hashtextextended(content || unmerged::text, key)) %% 1e15) as summary
            from (%s offset 0) as chosen group by 1) as buckets$sql$,
        replace(regent.bucket_query(shared, '@unmerged, @hash as key, {{content}} as content'), 'select @unmerged', 'select ' || regent.unmerged_texts(shared) || ' as unmerged')), question)
$$;

create or replace function regent.keys_in_buckets(shared regent.shared, question jsonb) returns jsonb language sql set enable_seqscan = on as $$
    select coalesce(jsonb_agg(key), '[]') from (
        select key, sum(length(key::text)) over (order by key) - length(key::text) as bytes_before
        from regent.as_owner(shared.name::regclass, regent.bucket_query(shared, 'distinct {{key_of_row}}'), question) as key
    ) as sized where bytes_before < 50000
$$;

-- `content` is null without a row. `columns` has a hash for each of the merged and the unmerged columns.
create or replace function regent.look_at(shared regent.shared, key jsonb) returns jsonb language plpgsql as $$
declare
    fingerprint jsonb;
    state jsonb;
    unmerged jsonb;
begin
    execute format('select regent.fingerprint_%1$s($1), regent.state_%1$s($1)', shared.number) into fingerprint, state using key;
    if not shared.is_keyless then
        select * into unmerged from regent.as_owner(shared.name::regclass,
            format('select to_jsonb(%s) from %s t where %s', regent.unmerged_texts(shared), shared.name, regent.has_given_key(shared)), key);
    end if;
    return jsonb_build_object('version', fingerprint -> 0, 'content', (fingerprint ->> 1)::bigint # coalesce(jsonb_hash_extended(unmerged, 0), 0), 'generation', state -> 'g',
        'waits', exists (select from regent.waiting w where w.table_number = shared.number and w.state -> 'row' @> key),
        'columns', array(
            select hashtext(case regent.rule_of(shared.rules, name)
                when 'counter' then trim_scale(value::numeric)::text
                when 'set' then array(select distinct unnest(value::text[]) collate "C" order by 1)::text
                else value end collate "C") & 16777215
            from unnest(shared.merged_columns) as name, jsonb_extract_path_text(state, 'row', name) as value)
            || array(select hashtext(value collate "C") & 16777215 from jsonb_array_elements_text(unmerged) as value));
end $$;

create or replace function regent.look_at_all(shared regent.shared, question jsonb) returns jsonb language plpgsql as $$
declare
    is_current boolean;
begin
    for attempt in 0 .. coalesce((question -> 'wait_ms')::int, 5000) / 50 loop
        is_current := regent.covers(regent.progress(), question -> 'awaited');
        exit when is_current;
        perform pg_sleep(0.05);
    end loop;
    return jsonb_build_object('is_current', is_current and not regent.is_busy(),
        'rows', array(select regent.look_at(shared, key) from jsonb_array_elements(question -> 'keys') as key));
end $$;

-- Tells the shadow of a row without a key how many copies are really here, so that the next join corrects them. Returns
-- whether that will remove some. A row that no shadow knows becomes a write of this region.
create or replace function regent.recount(table_number int, key jsonb) returns boolean language plpgsql as $$
declare
    counter jsonb;
    copies bigint;
begin
    execute format('select (regent.lock_shadow_%s($1)).records[1]', table_number) into counter using key;
    copies := coalesce(regent.fingerprint(table_number, key) ->> 1, '0');
    execute format('update regent.shadow_%1$s set events = array[$2] where k1 = regent.hash_%1$s($1)', table_number) using key, copies;
    if counter = '{}' then execute format('select regent.write_%s($1, 0)', table_number) using key; end if;
    return counter <> '{}' and copies > regent.total(counter);
end $$;

-- One step of the repair of a row.
create or replace function regent.repair_row(shared regent.shared, step text, difference jsonb) returns void language plpgsql as $$
declare
    key jsonb := difference -> 'key';
    has_row boolean := regent.lock_row(shared.number, key) is not null;
    state jsonb := regent.present_state(shared.number, key);
    is_replaced boolean := step = 'record' and difference -> 'unlike_home' @> to_jsonb(regent.region());
begin
    if step = 'prepare' and has_row then
        is_replaced := case when shared.is_keyless then regent.recount(shared.number, key) else regent.is_tombstone(state, shared.policy) end;
        -- No state has these, so each region computes them again.
        perform regent.as_application(shared.name::regclass, format('update %s t set %s where %s returning null::jsonb',
            shared.name, string_agg(format('%I = default', name), ', '), regent.has_given_key(shared)), key)
        from unnest(regent.generated_columns(shared)) as name having count(*) > 0 and not shared.is_keyless;
    end if;
    if step = 'resend' and state is not null then
        perform regent.send_copy(shared.number, state);
    elsif step = 'overrule' and has_row and regent.is_home() then
        execute format('select regent.renew_%s($1, $2)', shared.number) using key, greatest((difference -> 'generation')::int, (state -> 'g')::int);
    elsif has_row and is_replaced then
        perform regent.record_case(jsonb_build_array(shared.number, state), jsonb_build_object('table_number', shared.number, 'table_name', shared.name,
            'key', key, 'rejected_row', state -> 'row', 'region', regent.region(), 'reason', 'it differed from the other regions, and a repair has replaced it')
            || case step when 'record' then jsonb_build_object('operation', 'update', 'columns', difference -> 'columns') else '{"operation": "insert"}' end);
    end if;
end $$;

create or replace function regent.inspect(question jsonb) returns jsonb language plpgsql strict
set session_replication_role = replica set search_path = pg_catalog, pg_temp set jit = off set timezone = 'UTC' set bytea_output = hex
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' as $$
declare
    shared regent.shared := (select s from regent.shared s where name = question ->> 'table');
    answer jsonb := '{}';
begin
    perform regent.require_fresh_snapshots('the comparison of single rows');
    if shared.rules is null then raise exception 'table % is not shared here', question ->> 'table' using errcode = 'undefined_table'; end if;
    question := regent.first_question() || question;
    case question ->> 'step'
        when 'hash' then answer := jsonb_build_object('buckets', regent.hash_buckets(shared, question));
        when 'keys' then answer := jsonb_build_object('keys', regent.keys_in_buckets(shared, question));
        when 'look' then answer := regent.look_at_all(shared, question);
        when 'prepare', 'resend', 'record', 'overrule' then
            -- No state can be joined into the shadow of a row that was removed without its trigger.
            if question ->> 'step' = 'prepare' then execute format('select regent.forget_%s()', shared.number); end if;
            perform regent.repair_row(shared, question ->> 'step', difference) from jsonb_array_elements(question -> 'differences') as difference;
    end case;
    -- The last number of the shape keeps these hashes from being compared with those of revision 6.
    return answer || jsonb_build_object('horizon', regent.horizon(), 'columns', shared.merged_columns || regent.unmerged_columns(shared),
        'shape', array[shared.number, shared.version, 7]);
end $$;

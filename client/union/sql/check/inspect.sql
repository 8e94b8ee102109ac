-- What each region does for `regent union check`. compare.sql asks the questions, and explains their steps.

-- A query for the rows whose key hash has one of `buckets` in its lowest `bits`. $1 is the question.
create or replace function regent.bucket_query(shared regent.shared, columns text) returns text language sql stable as $$
    select regent.fill(replace('select ' || columns || $sql$ from {{table}} t
        where @hash & ((1::bigint << ($1 -> 'bits')::int) - 1) in (select jsonb_array_elements($1 -> 'buckets')::bigint)$sql$,
        '@hash', 'hashtextextended(row({{row_key}})::text collate "C", 0)'), regent.template_values(shared))
$$;

-- {bucket of `finer_bits`: [rows, hash]}. Equal rows of a table without a key would cancel in an exclusive or.
create or replace function regent.hash_buckets(shared regent.shared, question jsonb) returns jsonb language sql set enable_seqscan = on as $$
    select regent.as_owner(shared.name::regclass, format($sql$
        select coalesce(jsonb_object_agg(bucket, summary), '{}') from (
            select key & ((1::bigint << ($1 -> 'finer_bits')::int) - 1) as bucket, jsonb_build_array(count(*), sum(hashtextextended(content, key)) %% 1e15) as summary
            from (%s offset 0) as chosen group by 1) as buckets$sql$, regent.bucket_query(shared, '@hash as key, {{content}} as content')), question)
$$;

create or replace function regent.keys_in_buckets(shared regent.shared, question jsonb) returns jsonb language sql set enable_seqscan = on as $$
    select coalesce(jsonb_agg(key), '[]') from (
        select key, sum(length(key::text)) over (order by key) - length(key::text) as bytes_before
        from regent.as_owner(shared.name::regclass, regent.bucket_query(shared, 'distinct {{key_of_row}}'), question) as key
    ) as sized where bytes_before < 50000
$$;

-- `content` is null without a row. `columns` has a hash for each of merged_columns.
create or replace function regent.look_at(shared regent.shared, key jsonb) returns jsonb language plpgsql as $$
declare
    fingerprint jsonb;
    state jsonb;
begin
    execute format('select regent.fingerprint_%1$s($1), regent.state_%1$s($1)', shared.number) into fingerprint, state using key;
    return jsonb_build_object('version', fingerprint -> 0, 'content', fingerprint -> 1, 'generation', state -> 'g',
        'waits', exists (select from regent.waiting w where w.table_number = shared.number and w.state -> 'row' @> key),
        'columns', array(
            select hashtext(case regent.rule_of(shared.rules, name)
                when 'counter' then trim_scale(value::numeric)::text
                when 'set' then array(select distinct unnest(value::text[]) collate "C" order by 1)::text
                else value end collate "C") & 16777215
            from unnest(shared.merged_columns) as name, jsonb_extract_path_text(state, 'row', name) as value));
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
    return answer || jsonb_build_object('horizon', regent.horizon(), 'columns', shared.merged_columns, 'shape', array[shared.number, shared.version]);
end $$;

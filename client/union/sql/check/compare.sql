-- Turns the answers of all regions into the next question for regent.inspect, or into the result. The question carries
-- the whole state of a check, so one that is interrupted leaves nothing behind.
--
--   hash               splits the buckets that differ, until each is one key. Each level reads the table once
--   keys               finds those keys
--   look, look         tells a difference from a write on its way: between them, all regions get what any had at the first
--   prepare, resend    all regions send their state of each row, and two looks follow
--   record, overrule   home's row replaces those that still differ, which become rejected writes. Two looks follow

create or replace function regent.first_question() returns jsonb language sql immutable as $$
    select jsonb '{"step": "hash", "bits": 0, "buckets": [0], "finer_bits": 12, "is_complete": true, "unsettled": 0, "repairs": 0, "differences": []}'
$$;

-- An answer has at most 4,096 buckets. With 52 bits, a bucket is one key.
create or replace function regent.after_hashes(question jsonb, answers jsonb) returns jsonb language plpgsql as $$
declare
    bits int := question -> 'finer_bits';
    most int := case when bits = 52 then 100 else 512 end;
begin
    return (
        with buckets as (
            select bucket::bigint, max((summary -> 0)::bigint) as rows, count(distinct summary) > 1 or count(*) < (select count(*) from jsonb_each(answers)) as differs
            from jsonb_each(answers), jsonb_each(value -> 'buckets') as b (bucket, summary) group by 1
        )
        select jsonb_build_object('rows', (select coalesce(sum(rows), 0) from buckets)) || question || jsonb_build_object(
            'step', case when count(*) = 0 then 'end' when bits = 52 then 'keys' else 'hash' end, 'bits', bits, 'buckets', array_agg(bucket),
            'finer_bits', case when sum(rows) <= 4096 then 52 else least(52, bits + 12 - ceil(log(2, greatest(count(*), 1)))::int) end,
            'is_complete', question -> 'is_complete' = 'true' and (select count(*) <= most from buckets where differs))
        -- By chance, so that the next check looks at others.
        from (select * from buckets where differs order by random() limit most) as chosen);
end $$;

create or replace function regent.after_keys(question jsonb, answers jsonb) returns jsonb language sql as $$
    select question - 'buckets' || jsonb_build_object('step', 'look', 'keys', coalesce(jsonb_agg(key order by key), '[]'),
        'is_complete', question -> 'is_complete' = 'true' and coalesce(sum(length(key::text)), 0) < 50000)
    from (select distinct jsonb_array_elements(value -> 'keys') from jsonb_each(answers)) as listed (key)
$$;

-- The rows that differ in these answers. One is settled if no write on its way can explain that.
create or replace function regent.differing_rows(question jsonb, answers jsonb) returns table (difference jsonb, evidence bigint, is_settled boolean) language sql as $$
    with looks as (
        select region::int, place::int - 1 as place, look, answer -> 'columns' as names, answer -> 'is_current' = 'true' and look -> 'waits' = 'false' as is_current,
            look -> 'content' <> answers -> (select home::text from regent.membership) -> 'rows' -> place::int - 1 -> 'content' as is_unlike_home
        from jsonb_each(answers) as a (region, answer), jsonb_array_elements(answer -> 'rows') with ordinality as l (look, place)
    ), columns as (
        select place, name from looks, rows from (jsonb_array_elements_text(names), jsonb_array_elements(look -> 'columns')) as c (name, hash)
        where look -> 'content' <> 'null' group by 1, 2 having count(distinct hash) > 1
    )
    select difference, evidence, has_same_writes or is_current and question -> 'evidence' @> to_jsonb(evidence) from (
        select jsonb_build_object('key', question -> 'keys' -> place, 'columns', array(select name from columns c where c.place = l.place order by 1),
                'missing_in', coalesce(array_agg(region order by region) filter (where look -> 'content' = 'null'), '{}'),
                'unlike_home', array_agg(region) filter (where is_unlike_home), 'generation', max((look ->> 'generation')::int)) as difference,
            jsonb_hash_extended(jsonb_object_agg(region, look), place) as evidence, bool_and(is_current) as is_current,
            count(distinct look -> 'version') = 1 and bool_and(look -> 'version' <> '0') as has_same_writes
        from looks l group by place having count(distinct look -> 'content') > 1 order by place
    ) as compared
$$;

create or replace function regent.after_look(question jsonb, answers jsonb) returns jsonb language plpgsql as $$
declare
    repairs int := question -> 'repairs';
    settled jsonb;
    unequal jsonb;
    hashes jsonb;
begin
    select coalesce(jsonb_agg(difference) filter (where is_settled), '[]'), coalesce(jsonb_agg(difference), '[]'), jsonb_agg(evidence)
    into settled, unequal, hashes from regent.differing_rows(question, answers);
    if unequal <> '[]' and not question ? 'evidence' then return question || jsonb_build_object('evidence', hashes); end if;
    return question - 'evidence' || jsonb_build_object(
        'step', case when settled = '[]' or question -> 'repair' is distinct from 'true' then 'end' else (array['prepare', 'record', 'end'])[repairs + 1] end,
        'repairs', repairs + 1, 'differences', settled, 'keys', jsonb_path_query_array(settled, '$[*].key'),
        'unsettled', (question -> 'unsettled')::int + jsonb_array_length(unequal) - jsonb_array_length(settled),
        'repaired', coalesce(question -> 'repaired', '[]') || to_jsonb(array(
            select former from jsonb_array_elements(question -> 'differences') as former
            where not unequal @> jsonb_build_array(jsonb_build_object('key', former -> 'key')))));
end $$;

create or replace function regent.shown_rows(differences jsonb) returns jsonb[] language sql immutable as $$
    select array(select jsonb_array_elements(differences) - 'unlike_home' - 'generation')
$$;

-- Takes {question, answers: {region: answer}}. The first question is {table, repair}.
create or replace function regent.compare(round jsonb) returns jsonb language plpgsql strict set jit = off as $$
declare
    answers jsonb := round -> 'answers';
    question jsonb := regent.first_question() || jsonb_build_object('shape', jsonb_path_query_first(answers, '$.*.shape')) || (round -> 'question');
begin
    if exists (select from jsonb_each(answers) where value -> 'shape' <> question -> 'shape') then
        raise exception 'a schema change of table % is under way, or an upgrade of the agents', question ->> 'table'
            using errcode = 'object_not_in_prerequisite_state', hint = 'Check again after `regent union status --wait`.';
    end if;
    question := case question ->> 'step'
        when 'hash' then regent.after_hashes(question, answers)
        when 'keys' then regent.after_keys(question, answers)
        when 'look' then regent.after_look(question, answers)
        when 'prepare' then question || '{"step": "resend"}'
        when 'record' then question || '{"step": "overrule"}'
        else question || '{"step": "look"}' end;
    if question ->> 'step' = 'end' then
        return jsonb_build_object('rows', question -> 'rows', 'unsettled', question -> 'unsettled', 'is_complete', question -> 'is_complete',
            'differences', regent.shown_rows(question -> 'differences'), 'repaired', regent.shown_rows(question -> 'repaired'));
    end if;
    return jsonb_build_object('next', question || jsonb_build_object('awaited', (
        select jsonb_object_agg(writer, number order by number) from jsonb_each(answers), jsonb_each(value -> 'horizon') as h (writer, number))));
end $$;

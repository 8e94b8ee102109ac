-- The audit compares the rows of all regions in the background. Its messages travel in beats, and any of them may be lost.
--
-- 1. A region sends a *sample*: hashes of a range of keys of one table, in 64 buckets. check/probes.sql says when.
-- 2. A region whose own hashes differ makes *suspects* of its rows in those buckets. A row that it lacks is found by the
--    other region. A sample is only a hint: writes may be on their way, and regions may sort keys differently.
-- 3. It asks for the fingerprint of each suspect, and confirms a difference in two cases:
--    - Both regions have joined the same writes, and have different values.
--    - Neither row has changed during a whole *round* here, and then during one there. At the end of a round, a region
--      has applied all that any region had written before its beginning. So no write can be on its way.

-- Equal for two shadows that have joined the same writes. 0 for a row that is as it was when its table became shared.
create or replace function regent.version(generation int, vector jsonb, deleted jsonb, stamps bigint[]) returns bigint language sql immutable as $$
    select case when vector = '{"0.0": 1}' and deleted is null then 0
        else jsonb_hash_extended(vector, generation) # jsonb_hash_extended(coalesce(deleted, '{}'), -1) # hash_array_extended(stamps, 1) end
$$;

-- Whether this region may have to send or receive states that its beats do not cover: whole tables, or its own lost writes.
create or replace function regent.is_busy() returns boolean language plpgsql stable as $$
begin
    return exists (select from regent.shared where must_send or unsent_rows > 0) or exists (select from regent.owed_copy) or exists (
        select from regent.sent left join regent.heard using (region) where gap_since is not null or accepted_by is distinct from regent.writer());
end $$;

-- Each other region has answered a beat of this round, and nothing before that answer is missing or waits.
create or replace function regent.end_round() returns void language sql as $$
    update regent.audit set round = round + 1, round_beat = (select max(id) from regent.beat)
    where regent.settled_beat() > round_beat and not regent.is_busy()
        and not exists (select from regent.heard where view -> 'is_busy' is distinct from 'false')
        and not exists (select from regent.waiting)
$$;

-- The buckets of a range. `hashes` is [versions, values]. The salt keeps a busy row from always hiding the same others.
-- The session keeps the last few results, because a range is sampled here and compared with each other region.
create or replace function regent.buckets(sample jsonb) returns table (bucket text, hashes jsonb, keys jsonb[]) language plpgsql as $$
declare
    range jsonb := sample - '{hash,buckets}'::text[];
    topic text := 'buckets_' || (sample ->> 'salt')::bigint % 8;
    memo jsonb := regent.recall(topic);
begin
    if memo -> 'range' is distinct from range then
        execute format($sql$
            select jsonb_build_object('range', $4, 'buckets', coalesce(jsonb_agg(b), '[]')) from (
                select jsonb_hash_extended(key, $3) & 63 as bucket, array_agg(key) as keys,
                    jsonb_build_array(bit_xor(version) & 65535, bit_xor(jsonb_hash_extended(key, content)) & 16777215) as hashes
                from regent.scan_%s($1, $2, 2000) group by 1) as b$sql$, (sample ->> 'table')::int)
        into memo using nullif(sample -> 'after', 'null'), nullif(sample -> 'upto', 'null'), (sample ->> 'salt')::bigint, range;
        perform regent.remember(topic, memo);
    end if;
    return query select * from jsonb_to_recordset(memo -> 'buckets') as b (bucket text, hashes jsonb, keys jsonb[]);
end $$;

create or replace function regent.sample_of(range jsonb) returns jsonb language plpgsql strict as $$
begin
    return (select range - 'hash' || jsonb_build_object('buckets', jsonb_object_agg(bucket, hashes)) from regent.buckets(range));
end $$;

create or replace function regent.is_audited(table_number int) returns boolean language plpgsql stable as $$
begin
    return exists (select from regent.shared where number = table_number and revision > 1);
end $$;

-- Under load, buckets with other versions are usual, so only one of them is followed up. The limits bound the work.
create or replace function regent.compare_sample(peer smallint, sample jsonb) returns void language plpgsql as $$
declare
    number int := sample ->> 'table';
begin
    if not regent.is_audited(number) or (
        select count(*) filter (where found_at is null) >= 200 or count(*) filter (where table_number = number) >= 1000
        from regent.suspect where region = peer)
    then
        return;
    end if;
    with different as (
        select keys, hashes -> 0 = coalesce(sample -> 'buckets' -> bucket -> 0, '0') as has_same_versions
        from regent.buckets(sample) where hashes -> 1 is distinct from sample -> 'buckets' -> bucket -> 1
    )
    insert into regent.suspect (table_number, key, region)
    select number, unnest(keys), peer from (
        select keys from different where has_same_versions
        union all (select keys from different where not has_same_versions order by random() limit 1)
    ) as chosen limit 200 on conflict do nothing;
end $$;

create or replace function regent.fingerprint(table_number int, key jsonb) returns jsonb language plpgsql as $$
declare
    fingerprint jsonb;
begin
    if jsonb_typeof(key) = 'string' then return regent.counted_fingerprint(table_number, key); end if;
    execute format('select regent.fingerprint_%s($1)', table_number) into fingerprint using key;
    return fingerprint;
end $$;

-- `theirs` is the fingerprint of a suspect that the writer `peer` had in its round `peer_round`.
create or replace function regent.judge(known regent.suspect, peer text, peer_round bigint, theirs jsonb) returns void language plpgsql as $$
declare
    ours jsonb := regent.fingerprint(known.table_number, known.key);
    seen jsonb := jsonb_build_array(regent.writer(), ours, peer, theirs);
    own_round bigint := (select round from regent.audit);
    is_proven boolean := ours -> 0 = theirs -> 0 and ours -> 0 <> '0';
begin
    -- A row that is being written makes room for others, unless it was confirmed before.
    if ours -> 1 = theirs -> 1 or seen <> known.evidence and not is_proven and known.found_at is null then
        delete from regent.suspect where (table_number, key, region) = (known.table_number, known.key, known.region);
        return;
    end if;
    if seen is distinct from known.evidence then
        known.our_round := own_round;
        known.their_round := null;
    elsif own_round >= known.our_round + 2 then
        known.their_round := coalesce(known.their_round, peer_round);
    end if;
    is_proven := is_proven or (peer_round >= known.their_round + 2) is true;
    update regent.suspect set evidence = seen, our_round = known.our_round, their_round = known.their_round, is_confirmed = is_proven,
        found_at = coalesce(found_at, case when is_proven then now() end), due_at = now() + case when is_proven then interval '10 s' else '0' end
    where (table_number, key, region) = (known.table_number, known.key, known.region);
end $$;

-- Reads the messages that have arrived, and prepares the one for the next beat. `asks` and `answers` are lists of
-- [region, table, key], and an answer has the fingerprint as well.
create or replace function regent.exchange_audit() returns void language plpgsql set lock_timeout = '20ms' as $$
declare
    inbox record;
    peer smallint;
    deadline timestamptz;
    asks jsonb;
    answers jsonb := '[]';
    samples jsonb[];
    probes jsonb[];
    sample jsonb;
begin
    if regent.lacks_gate() then return; end if;
    -- Before the inbox is read, which then has the beats that have ended the round. Only suspects need rounds.
    if exists (select from regent.suspect) or exists (select from regent.audit_inbox where message -> 'asks' <> '[]') then
        perform regent.end_round();
    end if;
    for inbox in
        with taken as (delete from regent.audit_inbox returning *)
        select *, (select number from regent.heard where heard.writer = ranked.writer) = (message -> 'beat')::bigint as is_in_last_beat
        from (select *, rank() over (partition by regent.region_of(writer) order by id desc) from taken) as ranked where rank <= 2 order by id
    loop
        peer := regent.region_of(inbox.writer);
        perform regent.judge(s, inbox.writer, (inbox.message ->> 'round')::bigint, answer -> 3)
        from jsonb_array_elements(inbox.message -> 'answers') as answer
        join regent.suspect s on (table_number, key, region) = ((answer ->> 1)::int, answer -> 2, peer)
        where inbox.is_in_last_beat and (answer ->> 0)::int = regent.region();
        -- Rows can be large, and the next beat waits. What is left out is asked again.
        deadline := clock_timestamp() + interval '100 ms';
        answers := answers || to_jsonb(array(
            select jsonb_build_array(peer, ask -> 1, ask -> 2, regent.fingerprint((ask ->> 1)::int, ask -> 2))
            from jsonb_array_elements(inbox.message -> 'asks') as ask
            where inbox.rank = 1 and (ask ->> 0)::int = regent.region() and regent.is_audited((ask ->> 1)::int)
                and clock_timestamp() < deadline));
        perform regent.compare_sample(peer, value)
        from jsonb_array_elements(coalesce(inbox.message -> 'samples', jsonb_build_array(inbox.message -> 'sample')));
        samples := samples || regent.answer_probes(inbox.message);
    end loop;
    with asked as (
        update regent.suspect set due_at = clock_timestamp() where ctid = any (array(
            select s.ctid from regent.suspect s join regent.heard using (region)
            where due_at <= now() and arrived_at > now() - interval '10 s' order by due_at limit 100))
        returning jsonb_build_array(region, table_number, key) as ask
    )
    select coalesce(jsonb_agg(ask order by random()), '[]') into asks from asked;
    -- A region that cannot listen would miss its part of the pass.
    if regent.is_probe_due() and not exists (
        select from regent.sent left join regent.heard using (region)
        where (view -> 'is_busy' = 'false' and arrived_at > now() - interval '10 s') is not true)
    then
        if regent.has_format(3) then
            probes := regent.next_probes();
        else
            sample := regent.sample_of(regent.next_probe(regent.next_audited(null)));
        end if;
    end if;
    update regent.audit set outgoing = news || jsonb_build_object('round', round) from (
        select jsonb_object_agg(key, value)
        from jsonb_each(jsonb_build_object('asks', asks, 'answers', answers, 'sample', sample, 'samples', samples, 'probes', probes))
        where value not in ('null', '[]')
    ) as filled (news) where news is not null;
exception when lock_not_available or deadlock_detected then
    null; -- VACUUM FULL or the like has a table
end $$;

create or replace function regent.run_audit() returns void language plpgsql set plan_cache_mode = force_generic_plan as $$
begin
    perform regent.with_stored_values('select regent.exchange_audit()');
end $$;

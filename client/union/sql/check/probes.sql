-- Which rows the audit reads, and when. audit.sql compares them.
--
-- A *range* is {"table", "after", "upto", "salt"}. From format 3 on, the member with the lowest number sends *probes*: ranges
-- with one hash each. A region whose hash differs sends its sample of that range, and then all others send theirs.
-- So equal rows are read once in each region. Every region probes the tables without a key, after its own census.
--
-- The budget is one step in three beats. A step continues one table by 1,000 rows or 4 MB, which makes over a million rows an
-- hour. It also begins one table, or several if that takes under 5 ms.

create or replace function regent.is_probe_due() returns boolean language plpgsql stable as $$
begin
    return not exists (select from regent.audit where probed_at between now() - interval '2.5 s' and now())
        and regent.next_audited(null) is not null;
end $$;

-- The table whose turn it is: among those whose pass has begun, among the others, or with null among all.
create or replace function regent.next_audited(has_begun boolean) returns int language plpgsql stable as $$
declare
    is_leader boolean := not exists (select from regent.sent where region < regent.region()) or not regent.has_format(3);
begin
    return (
        select number from regent.shared left join regent.audit_progress on table_number = number
        where revision > 1 and (is_leader or is_keyless) and (due_at > now()) is not true
            and ((began_at is not null) = has_begun) is not false
        order by due_at nulls first, number limit 1);
end $$;

-- A pass begins ten times its duration after the last one began: at least 30 s, and at most an hour.
create or replace function regent.note_audited(number int, upto jsonb, has_ended boolean) returns void language plpgsql as $$
declare
    began timestamptz := least((select began_at from regent.audit_progress where table_number = number), now());
begin
    insert into regent.audit_progress as p (table_number, last_key, due_at, passed_at, began_at)
    values (number, upto, case when has_ended then began + least(greatest(10 * (now() - began), '30 s'), '1 h') else now() end,
        case when has_ended then now() end, case when not has_ended then began end)
    on conflict (table_number) do update set (last_key, due_at, passed_at, began_at)
        = (excluded.last_key, excluded.due_at, coalesce(excluded.passed_at, p.passed_at), excluded.began_at);
end $$;

-- `last_key` is null unless a limit has ended the scan.
create or replace function regent.hash_range(range jsonb, most int, out hash bigint, out last_key jsonb) language plpgsql as $$
begin
    execute format('select coalesce(bit_xor(jsonb_hash_extended(key, content)), 0), (array_agg(key) filter (where is_cut))[1]
        from regent.scan_%s($1, $2, $3)', (range ->> 'table')::int)
    into hash, last_key using nullif(range -> 'after', 'null'), nullif(range -> 'upto', 'null'), most;
end $$;

-- Null while the census of that table continues.
create or replace function regent.next_probe(wanted int) returns jsonb language plpgsql strict as $$
declare
    after jsonb := (select last_key from regent.audit_progress where table_number = wanted);
    range jsonb := jsonb_build_object('table', wanted, 'after', after, 'salt', (random() * 2e9)::int);
    scan record;
begin
    if after is null
        and (select not regent.continue_census(s) from regent.shared s where number = wanted and is_keyless and regent.has_format(3))
    then
        perform regent.note_audited(wanted, null, false);
        return null;
    end if;
    scan := regent.hash_range(range, 1000);
    perform regent.note_audited(wanted, scan.last_key, scan.last_key is null);
    return range || jsonb_build_object('upto', scan.last_key, 'hash', scan.hash);
end $$;

create or replace function regent.next_probes() returns jsonb[] language plpgsql as $$
declare
    deadline timestamptz := clock_timestamp() + interval '5 ms';
    probes jsonb[] := array[regent.next_probe(regent.next_audited(true))];
    wanted int;
begin
    update regent.audit set probed_at = now();
    for turn in 1 .. 8 loop
        wanted := regent.next_audited(false);
        probes := probes || regent.next_probe(wanted);
        exit when wanted is null or clock_timestamp() > deadline;
    end loop;
    return array_remove(probes, null);
end $$;

-- Takes the probes and samples in a message. Returns the samples that this region sends in turn, each only once.
create or replace function regent.answer_probes(message jsonb) returns jsonb[] language plpgsql as $$
declare
    range jsonb;
    samples jsonb[];
begin
    for range in select jsonb_array_elements(coalesce(message -> 'probes', '[]') || coalesce(message -> 'samples', '[]')) loop
        continue when not regent.is_audited((range ->> 'table')::int);
        if range ? 'hash' then
            perform regent.note_audited(number, nullif(range -> 'upto', 'null'), range -> 'upto' = 'null')
            from regent.shared where number = (range ->> 'table')::int and not is_keyless;
            continue when (regent.hash_range(range, 2000)).hash = (range ->> 'hash')::bigint;
        end if;
        update regent.audit set sampled = (range ->> 'salt')::int || sampled[:19] where (range ->> 'salt')::int <> all (sampled);
        if found then samples := samples || regent.sample_of(range); end if;
    end loop;
    return samples;
end $$;

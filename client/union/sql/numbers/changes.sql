-- What a schema change does to sequences, and which ones the regions cannot divide among them.

-- Those that belong to no column and give the same numbers in all regions. Like a table, an unlogged one may be local.
create or replace function regent.colliding_sequences() returns table (name text, cure text) language sql as $$
    select f.name, case
        when abs(f.increment::numeric) > regent.largest_increment()
            then format('ALTER SEQUENCE %s INCREMENT BY %s', f.name, sign(f.increment) * regent.largest_increment())
        when f.increment > 0 then format('ALTER SEQUENCE %s AS bigint NO MAXVALUE', f.name)
        else format('ALTER SEQUENCE %s AS bigint NO MINVALUE', f.name) end
    from regent.free_sequences() as f inner join pg_class as c on c.oid = to_regclass(f.name)
    where not f.can_interleave and c.relpersistence = 'p'
$$;

create or replace function regent.collision_advice(name text, cure text) returns text language sql stable as $$
    select format('sequence %s gives the same numbers in all regions: run `%s` at home. '
        'If that is intended, make it OWNED BY a column of a local table', name, cure)
$$;

create or replace function regent.number_problems() returns setof text language plpgsql as $$
begin
    -- Usually every sequence is divided, and this is all.
    if not regent.shares_all() or not exists (
        select from pg_sequence as s inner join pg_class as c on s.seqrelid = c.oid
        where s.seqincrement <> {{key_step}} and c.relnamespace <> 'regent'::regnamespace and c.relpersistence = 'p'
            and not exists (select from pg_depend where (classid, objid) = (c.tableoid, c.oid) and deptype in ('a', 'i', 'e'))
            and c.oid <> all (array(
                select to_regclass(f.name) from regent.free_sequence as f
                where regent.has_format(3) and to_regclass(f.name) is not null)))
    then
        return;
    end if;
    return query select regent.collision_advice(c.name, c.cure) from regent.colliding_sequences() as c;
    if regent.has_format(3) then return; end if;
    return query select format('sequences that do not count by 1 give the same numbers in all regions (%s, such as %s): '
            'upgrade and restart every instance of the union, which corrects them', count(*), min(f.name))
        from regent.free_sequences() as f where f.can_interleave and regent.is_striped(f.increment) having count(*) > 0;
end $$;

-- Release 1.0 has left striped sequences alone, and has not replicated setval.
create or replace function regent.separate_numbers() returns void language plpgsql as $$
begin
    if not regent.shares_all() then return; end if;
    perform regent.announce_number(s.sequence, p.latest)
    from regent.shared_sequences() as s, regent.position_of(s.sequence) as p where s.is_free;
    perform regent.share_sequences();
end $$;

-- The shared sequences that a statement on these relations may alter, as they are before it.
create or replace function regent.alterable_sequences(targets oid[]) returns jsonb language plpgsql as $$
begin
    return (
        select jsonb_agg(to_jsonb(regent.position_of(s.seqrelid))
            || jsonb_build_object('sequence', s.seqrelid, 'file', pg_relation_filenode(s.seqrelid)))
        from (
            select seqrelid from pg_sequence where seqrelid = any (targets || array(
                select objid from pg_depend where refobjid = any (targets)
                    and (classid, refclassid, deptype) = ('pg_class'::regclass, 'pg_class'::regclass, 'i')))
            offset 0
        ) as s where regent.is_shared_sequence(s.seqrelid));
end $$;

create or replace function regent.refuse_sequence(sequence regclass, reason text, advice text) returns void
language plpgsql as $$
begin
    raise exception 'the regions could not take different numbers from sequence %: %', sequence, reason
        using errcode = 'feature_not_supported', hint = advice;
end $$;

create or replace function regent.require_upgraded_union_for(sequence regclass) returns void language sql as $$
    select regent.refuse_sequence(sequence, 'an instance still runs Regent 1.0',
        'Finish the upgrade: upgrade and restart every instance of the union.') where not regent.has_format(3)
$$;

-- For the sequences without a column that this transaction has made. regent.refusals covers those of columns.
create or replace function regent.check_new_sequences(statement jsonb) returns void language plpgsql as $$
declare
    made pg_sequence;
begin
    for made in
        select * from pg_sequence where seqrelid = (statement ->> 'created')::oid
            or statement ->> 'tag' = 'CREATE SCHEMA' and regent.is_own(xmin)
    loop
        perform regent.refuse_sequence(made.seqrelid, 'its range is too small, or its increment too large',
            format('Give it room for %s numbers and an increment up to %s, or make it OWNED BY a column of a local table.',
                {{key_room}} * {{key_step}}, regent.largest_increment()))
        from regent.colliding_sequences() as c where c.name::regclass = made.seqrelid;
        if regent.is_striped(made.seqincrement) then perform regent.require_upgraded_union_for(made.seqrelid); end if;
    end loop;
end $$;

-- {"before": home's value before the statement, "used": the number that all regions pass}
create or replace function regent.sequence_change(sequence regclass, former jsonb, is_restart boolean) returns jsonb
language plpgsql as $$
declare
    present record := regent.position_of(sequence);
    is_redivided boolean := regent.is_striped(present.increment) <> regent.is_striped((former -> 'increment')::bigint);
    used numeric := present.latest;
begin
    if present.direction <> (former -> 'direction')::int then
        perform regent.refuse_sequence(sequence, 'it would change its direction', 'Create another sequence.');
    elsif abs(present.increment::numeric) > regent.largest_increment() then
        perform regent.refuse_sequence(sequence, 'its increment is too large',
            format('Use at most %s.', regent.largest_increment()));
    elsif present.most < (former -> 'most')::bigint and present.most - greatest(used, 0) < {{key_room}} * {{key_step}} then
        perform regent.refuse_sequence(sequence, 'its range is too small',
            format('Leave room for %s numbers.', {{key_room}} * {{key_step}}));
    end if;
    if is_redivided or is_restart then perform regent.require_upgraded_union_for(sequence); end if;
    if is_redivided then
        -- The other regions divide its numbers in the former way until they have replayed this.
        select greatest(used, max(regent.highest_number(s.name::regclass, serial.name, serial.column_name, serial.is_integer)))
        into used from regent.shared as s, regent.serials(s.name::regclass) as serial
        where s.sequences ? regent.full_name(sequence) and serial.name::regclass = sequence;
        used := least(used + {{key_step}} * regent.stripe_width(), present.most);
    end if;
    return jsonb_build_object('before', (former -> 'latest')::numeric * present.direction, 'used', used,
        'is_redivided', is_redivided);
end $$;

-- The field "numbers" of a schema change, by sequence. PostgreSQL gives a sequence a new file whenever a statement affects
-- its future numbers.
create or replace function regent.number_effects(statement jsonb) returns jsonb language plpgsql as $$
begin
    -- pg_dump empties the path, and a dump of a union has this increment for every interleaved sequence.
    if statement ->> 'tag' ~ 'SEQUENCE|TABLE|SCHEMA' and statement ->> 'text' ~* '\mincrement\s+(by\s+)?{{key_step}}\M'
        and statement -> 'settings' ->> 'search_path' <> ''
    then
        raise exception 'the increment {{key_step}} is reserved in a union, where other regions give out the numbers between'
            using errcode = 'feature_not_supported', hint = 'Use 1 for single numbers, or another size for blocks.';
    end if;
    if statement ->> 'tag' in ('CREATE SEQUENCE', 'CREATE SCHEMA') then perform regent.check_new_sequences(statement); end if;
    return (
        select jsonb_strip_nulls(jsonb_build_object('numbers', jsonb_object_agg(regent.full_name(sequence),
            regent.sequence_change(sequence, former, statement ->> 'text' ~* '\mrestart\M'))))
        from jsonb_array_elements(nullif(statement -> 'sequences', 'null')) as former,
            cast(former ->> 'sequence' as oid) as sequence
        where pg_relation_filenode(sequence) <> (former ->> 'file')::oid);
end $$;

-- Before a replay: adds to the change how far this region has counted, which home did not know. The statement then finds
-- home's position, because this region's may lie outside its new bounds.
create or replace function regent.with_own_numbers(change jsonb) returns jsonb language plpgsql as $$
declare
    name text;
    entry jsonb;
    used bigint;
begin
    for name, entry in select key, value from jsonb_each(change -> 'numbers') where to_regclass(key) is not null loop
        perform regent.skip_lost_numbers();
        used := regent.interleave(name, (entry -> 'used')::bigint);
        if entry -> 'is_redivided' = 'true' then perform regent.announce_number(name::regclass, used); end if;
        perform regent.run_locally(format('alter sequence %s restart with %s', name, (entry -> 'before')::bigint));
        change := jsonb_set(change, array['numbers', name, 'used'], to_jsonb(used));
    end loop;
    return change;
end $$;

create or replace function regent.follow_numbers(change jsonb) returns void language plpgsql as $$
begin
    if not change ? 'numbers' then return; end if;
    perform regent.interleave(key, (value -> 'used')::bigint) from jsonb_each(change -> 'numbers')
    where to_regclass(key) is not null;
    -- Without relations, regent.protect makes their triggers again.
    update regent.shared set relations = '{}' where change -> 'changed' ? number::text
        and sequences ?| array(select key from jsonb_each(change -> 'numbers') where value -> 'is_redivided' = 'true');
end $$;

-- {striped sequence: its increment}, for the dry run.
create or replace function regent.increments() returns jsonb language sql stable as $$
    select coalesce(jsonb_object_agg(regent.full_name(s.seqrelid), s.seqincrement), '{}')
    from pg_sequence as s inner join pg_class as c on s.seqrelid = c.oid
    where regent.is_striped(s.seqincrement) and c.relpersistence <> 't'
$$;

-- The stripes of one region would have the interleaved numbers of another.
create or replace function regent.increment_differences(others jsonb) returns setof text language sql stable as $$
    select format('sequence %s counts by %s at home and by %s in %s: give it one increment',
        name, coalesce(own ->> name, '1'), coalesce(other.value -> 'increments' ->> name, '1'), other.key)
    from regent.increments() as own, jsonb_each(others) as other, jsonb_object_keys(own || (other.value -> 'increments')) as name
    where own -> name is distinct from other.value -> 'increments' -> name
        and other.value -> 'sequences' ? name and to_regclass(name) is not null
$$;

-- Which numbers belong to a region, and how a sequence gets there. docs/internals/protocol/numbers.md has the argument.
--
-- A sequence that counts by 1 is interleaved: it gets the increment {{key_step}}. Any other one keeps its increment, and
-- regions take its numbers in alternating stripes. All numbers here are negated for a descending sequence.
-- With regent_union.moves_sequences, the gate leaves a superuser's nextval and setval as PostgreSQL has them.

create or replace function regent.stripe_width() returns bigint language sql immutable as 'select 65536::bigint';

create or replace function regent.is_striped(increment bigint) returns boolean language sql immutable as $$
    select increment not in (1, {{key_step}})
$$;

create or replace function regent.largest_increment() returns bigint language sql immutable as $$
    select regent.stripe_width() / 4
$$;

create or replace function regent.last_number(increment bigint, minimum bigint, maximum bigint) returns bigint
language sql immutable as $$
    select case when increment > 0 then maximum else -greatest(minimum, -9223372036854775807) end
$$;

-- The first number from `wanted` on that this region may give out. An application may use the block below or above a
-- number, so both lie within the stripe.
create or replace function regent.own_number(wanted numeric, increment bigint) returns numeric language plpgsql stable as $$
declare
    width bigint := case when regent.is_striped(increment) then regent.stripe_width() else 1 end;
    period bigint := width * {{key_step}};
    place numeric := ((wanted - regent.region() * width) % period + period) % period;
    step bigint := abs(increment);
begin
    if width = 1 then return wanted + (period - place) % period; end if;
    if place between step and width - step then return wanted; end if;
    return wanted + ceil((period + step - place) % period / step) * step;
end $$;

-- It depends on no snapshot.
create or replace function regent.position_of(
    sequence regclass, out latest numeric, out is_called boolean, out increment bigint, out direction int, out most bigint
) language plpgsql as $$
begin
    execute format('select last_value, is_called from %s', sequence) into latest, is_called;
    select p.increment, sign(p.increment), regent.last_number(p.increment, p.minimum_value, p.maximum_value)
    into increment, direction, most from pg_sequence_parameters(sequence) as p;
    latest := latest * direction;
end $$;

create or replace function regent.is_shared_sequence(sequence regclass) returns boolean language plpgsql stable as $$
declare
    wanted text := regent.full_name(sequence);
begin
    -- One that is newer than the snapshot has no name.
    return wanted is null or exists (select from regent.free_sequence where name = wanted)
        or exists (select from regent.shared where sequences ? wanted);
end $$;

-- `most` fits the sequence and its columns.
create or replace function regent.shared_sequences() returns table (sequence regclass, most bigint, is_free boolean)
language sql stable as $$
    select to_regclass(listed.name), min(listed.most), bool_and(listed.is_free) from (
        select entry.key, entry.value::bigint, false from regent.shared as s, jsonb_each(s.sequences) as entry
        union all
        select f.name, f.most, true from regent.free_sequence as f
    ) as listed (name, most, is_free)
    where to_regclass(listed.name) is not null group by listed.name
$$;

-- Like setval, with the next number of this region. If there is none, the sequence is used up.
create or replace function regent.place_sequence(sequence regclass, wanted numeric, is_called boolean) returns void
language plpgsql set "regent_union.moves_sequences" = 'on' as $$
declare
    present record := regent.position_of(sequence);
    own numeric := regent.own_number(wanted, present.increment);
begin
    perform setval(sequence, (least(own, present.most) * present.direction)::bigint, is_called or own > present.most);
end $$;

-- Callers release it by rolling a subtransaction back, which leaves sequences as they are.
create or replace function regent.lock_position(sequence regclass) returns void language plpgsql as $$
begin
    -- This waits for an open ALTER SEQUENCE, whose transaction may need the other lock.
    perform pg_sequence_last_value(sequence);
    perform regent.lock('regent.free_sequence', 'wait', sequence::oid::int);
end $$;

-- Moves a sequence forward to the numbers of this region, and past `used`, while clients use it.
create or replace function regent.advance_sequence(sequence regclass, used numeric default null) returns void
language plpgsql set "regent_union.moves_sequences" = 'on' as $$
declare
    present record;
    step bigint;
    calls numeric;
begin
    perform regent.lock_position(sequence);
    present := regent.position_of(sequence);
    if present.latest <> regent.own_number(present.latest, present.increment) then
        perform regent.place_sequence(sequence, present.latest, present.is_called);
        present := regent.position_of(sequence);
    end if;
    step := abs(present.increment);
    if not present.is_called then present.latest := present.latest - step; end if;
    calls := div(used - present.latest + case when regent.is_striped(present.increment) then step - 1 else 0 end, step);
    if calls > 0 and (regent.is_striped(present.increment) or calls > 100000 or used + step > present.most) then
        perform regent.place_sequence(sequence, present.latest + calls * step, true);
    elsif calls > 0 then
        -- Clients of an interleaved sequence take no lock. They could overtake setval, which would then move it backwards.
        while present.latest + step <= used loop present.latest := nextval(sequence); end loop;
    end if;
    raise sqlstate 'RG000';
exception when sqlstate 'RG000' then
    null;
end $$;

-- Lets a sequence give out only the numbers of this region, above `in_use`. Returns the highest number in use.
-- A rollback takes it back. As a replica it does not fire the guard.
create or replace function regent.interleave(sequence text, in_use bigint) returns bigint language plpgsql
set session_replication_role = replica as $$
declare
    present record := regent.position_of(sequence::regclass);
    step bigint := case when regent.is_striped(present.increment) then abs(present.increment) else 1 end;
    own numeric;
begin
    -- From this statement on, no client gets a number until the commit.
    execute format('alter sequence %s increment by %s', sequence, coalesce(nullif(present.increment, 1), {{key_step}}));
    present := regent.position_of(sequence::regclass);
    in_use := greatest(present.latest, in_use);
    own := regent.own_number(case when regent.is_striped(present.increment)
        then present.latest + (div(in_use - present.latest + step - 1, step) + 1) * step
        else (div(in_use, {{key_step}}) + 1) * {{key_step}} end, present.increment);
    execute format('alter sequence %s restart with %s', sequence, least(own, present.most) * present.direction);
    if own > present.most then perform regent.place_sequence(sequence::regclass, own, true); end if;
    return in_use;
end $$;

-- How far a sequence skips when it cannot know which numbers were given out last. Hibernate fills integer columns from
-- bigint sequences that belong to no column, so such a sequence is spared for as long as its numbers fit them.
create or replace function regent.leap(sequence regclass, most bigint, is_free boolean) returns numeric language sql as $$
    select {{key_step}} * regent.stripe_width() * case
        when leap.most <= 2147483648 or is_free and regent.is_striped(p.increment) and p.latest <= 2147483647
            then ceil(abs(p.increment) / 64.0)
        else 256 end
    from regent.position_of(sequence) as p
$$;

-- A new primary may lack the last numbers that the old one gave out, and their rows may come back from other regions.
create or replace function regent.skip_lost_numbers() returns void language plpgsql as $$
declare
    promotions int;
begin
    if pg_sequence_last_value('regent.timeline_of_keys') >= regent.timeline() then return; end if;
    perform regent.lock('regent.timeline_of_keys');
    -- Each timeline that this server has not seen may have made its own jump.
    promotions := regent.timeline() - pg_sequence_last_value('regent.timeline_of_keys');
    if promotions > 0 then
        perform regent.place_sequence(s.sequence, p.latest + distance - distance % p.increment, p.is_called)
        from regent.shared_sequences() as s, regent.position_of(s.sequence) as p,
            least(promotions * regent.leap(s.sequence, s.most, s.is_free), s.most - p.latest) as distance
        where distance > 0;
        perform setval('regent.timeline_of_keys', regent.timeline());
    end if;
    raise sqlstate 'RG000';
exception when sqlstate 'RG000' then
    null;
end $$;

-- The relations for which this session would have to wait, as behind an open migration.
create or replace function regent.locked_relations() returns oid[] language sql as $$
    select array(
        select l.relation from pg_locks as l inner join pg_database as d on l.database = d.oid
        where l.locktype = 'relation' and d.datname = current_database() group by l.relation
        having bool_or(l.mode in ('ShareRowExclusiveLock', 'AccessExclusiveLock'))
            and bool_and(l.pid is distinct from pg_backend_pid()))
$$;

-- Also corrects the sequences of a copy, and those that a client has set on a server with the gate of 1.0.
create or replace function regent.move_keys_on() returns void language plpgsql as $$
declare
    locked oid[] := regent.locked_relations();
begin
    perform regent.skip_lost_numbers();
    perform regent.advance_sequence(s.sequence)
    from (select * from regent.shared_sequences() where sequence <> all (locked) offset 0) as s,
        regent.position_of(s.sequence) as p
    where p.latest <> regent.own_number(p.latest, p.increment) and not (p.latest = p.most and p.is_called);
end $$;

-- The other regions move their sequence past this number.
create or replace function regent.announce_number(sequence regclass, used numeric) returns void language sql as $$
    insert into regent.outgoing (sender, kind, writer, content)
    select regent.region(), 'numbers', regent.writer(), jsonb_build_object('sequence', regent.full_name(sequence), 'used', used)
    where regent.has_format(3)
$$;

-- One that is locked waits for the agent's next beat, so that it holds no batch up.
create or replace function regent.pass_pending_numbers() returns void language sql as $$
    with taken as (
        delete from regent.pending_number where sequence <> all ((select regent.locked_relations())::oid[]) returning *
    )
    select count(regent.advance_sequence(t.sequence, t.used))
    from taken as t inner join pg_sequence as s on t.sequence = s.seqrelid
$$;

-- A region that has not switched to format 3 yet does not list its striped sequences.
create or replace function regent.pass_announced(entries jsonb) returns void language sql as $$
    insert into regent.pending_number select s.seqrelid, (entry -> 'used')::numeric
    from jsonb_array_elements(entries) as entry inner join pg_sequence as s on s.seqrelid = to_regclass(entry ->> 'sequence')
    where regent.is_shared_sequence(s.seqrelid) or regent.is_striped(s.seqincrement) and not regent.has_format(3);
    select regent.pass_pending_numbers();
$$;

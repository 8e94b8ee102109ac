-- What clients do to sequences without a schema change. client/gate/union/numbers.c leads their calls here.

create or replace function regent.next_number(sequence regclass, out number bigint) language plpgsql
set "regent_union.moves_sequences" = 'on' as $$
declare
    bounds record;
    counted numeric;
begin
    perform regent.lock_position(sequence);
    bounds := pg_sequence_parameters(sequence);
    loop
        number := nextval(sequence);
        counted := number * sign(bounds.increment::numeric);
        exit when counted = regent.own_number(counted, bounds.increment) or not regent.is_shared_sequence(sequence);
        if bounds.cycle_option and bounds.maximum_value::numeric - bounds.minimum_value
            < {{key_step}} * (case when regent.is_striped(bounds.increment) then regent.stripe_width() else 1 end)
        then
            perform regent.refuse_sequence(sequence, 'its cycle is too short', 'Change its MINVALUE or MAXVALUE.');
        end if;
        perform regent.advance_sequence(sequence);
    end loop;
    raise sqlstate 'RG000';
exception when sqlstate 'RG000' then
    null;
end $$;

-- Until every region has answered a new primary, rows with the numbers that it has skipped may still come back.
create or replace function regent.may_lack_own_rows() returns boolean language sql stable as $$
    select exists (
        select from regent.schema_state as state, regent.sent left join regent.heard as h using (region)
        where state.first_writer <> regent.writer() and h.accepted_by is distinct from regent.writer())
$$;

create or replace function regent.set_number(sequence regclass, wanted bigint, is_called boolean) returns bigint
language plpgsql set "regent_union.moves_sequences" = 'on' as $$
declare
    bounds record := pg_sequence_parameters(sequence);
    counted numeric := wanted * sign(bounds.increment::numeric);
begin
    if wanted not between bounds.minimum_value and bounds.maximum_value or not regent.is_shared_sequence(sequence) then
        return setval(sequence, wanted, is_called);
    end if;
    perform regent.announce_number(sequence, counted - (not is_called)::int);
    begin
        perform regent.lock_position(sequence);
        if counted > (regent.position_of(sequence)).latest or not regent.may_lack_own_rows() then
            perform regent.place_sequence(sequence, counted, is_called);
        end if;
        raise sqlstate 'RG000';
    exception when sqlstate 'RG000' then
        return wanted;
    end;
end $$;

-- The gate checks the caller's privileges on the sequence, and then runs these two as a superuser.
create or replace function regent.nextval(regclass) returns bigint language sql strict
set search_path = pg_catalog, pg_temp as 'select regent.next_number($1)';

create or replace function regent.setval(regclass, bigint, boolean) returns bigint language sql strict
set search_path = pg_catalog, pg_temp as 'select regent.set_number($1, $2, $3)';

-- After TRUNCATE ... RESTART IDENTITY, or a RESTART that is not replicated. Their lock keeps other clients away.
create or replace function regent.after_restart() returns void language plpgsql as $$
declare
    restarted regclass;
begin
    for restarted in select oid from pg_class where relkind = 'S' and regent.is_own(xmin) loop
        continue when not regent.is_shared_sequence(restarted);
        perform regent.interleave(regent.full_name(restarted), null) from regent.position_of(restarted) as p
        where p.latest <> regent.own_number(p.latest, p.increment);
    end loop;
end $$;

create or replace function regent.after_truncate() returns void language plpgsql as $$
begin
    if regent.may_lack_own_rows() and exists (
        select from regent.shared_sequences() as s inner join pg_class as c on s.sequence = c.oid where regent.is_own(c.xmin))
    then
        raise exception 'this primary is new, and cannot restart a sequence until all regions have answered it'
            using errcode = 'object_not_in_prerequisite_state',
            hint = 'Try again in a few seconds, or leave out RESTART IDENTITY.';
    end if;
    perform regent.after_restart();
end $$;

-- COPY and ALTER TABLE evaluate defaults without the planner, so nothing would stop them at the end of a stripe.
create or replace function regent.refuse_bulk_numbers(sequence regclass) returns void language plpgsql as $$
begin
    if regent.is_shared_sequence(sequence) then
        raise exception 'this statement would take numbers of other regions from sequence %', sequence
            using errcode = 'feature_not_supported', detail = 'Its increment is not 1.',
            hint = 'Fill the column with INSERT or UPDATE, or give COPY its values.';
    end if;
end $$;

create or replace function regent.refuse_computed_sequence() returns void language plpgsql as $$
begin
    if exists (select from pg_sequence where regent.is_striped(seqincrement) and regent.is_shared_sequence(seqrelid)) then
        raise exception 'this statement computes the name of a sequence, and could take numbers of other regions'
            using errcode = 'feature_not_supported', detail = 'The union has a sequence whose increment is not 1.',
            hint = 'Give nextval a constant name, fill the column with INSERT or UPDATE, or give COPY its values.';
    end if;
end $$;

-- For setval(s, nextval(s) + n). Only the block of a striped number is sure to belong to this region.
create or replace function regent.refuse_block(sequence regclass, wanted bigint, is_called boolean) returns void
language plpgsql as $$
declare
    step bigint := (pg_sequence_parameters(sequence)).increment;
    distance numeric := (wanted::numeric - currval(sequence)) * sign(step::numeric) - (not is_called)::int;
begin
    if distance >= (case when regent.is_striped(step) then abs(step) else 1 end) and regent.is_shared_sequence(sequence) then
        raise exception 'setval cannot reserve a block of sequence %, because other regions give out numbers in it', sequence
            using errcode = 'feature_not_supported',
            hint = 'Call nextval for each number, or make the increment the size of a block. To skip ahead, add to last_value.';
    end if;
end $$;

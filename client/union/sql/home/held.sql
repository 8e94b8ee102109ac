-- What home holds is valid everywhere. PostgreSQL checks a row only when it is written, so home may hold rows that a
-- constraint would not admit today: it is NOT VALID, reads the clock, or calls a function that was replaced since.

-- PostgreSQL before 18 has no column for it.
create or replace function regent.is_enforced(entry pg_constraint) returns boolean language sql stable as $$
    select entry.convalidated or to_jsonb(entry) -> 'conenforced' is distinct from 'false'
$$;

-- Turns checks and NOT NULL constraints off, or back on as they were. ALTER would lock out all clients, and read the table.
create or replace function regent.switch_constraints(constraints pg_constraint[], are_on boolean) returns void
language plpgsql as $$
begin
    if cardinality(constraints) = 0 then return; end if;
    update pg_constraint k set conbin = case when are_on then saved.conbin else anything.conbin end
    from unnest(constraints) as saved, pg_constraint anything
    where k.oid = saved.oid and saved.contype = 'c' and anything.contypid = 'regent.anything'::regtype;
    update pg_attribute set attnotnull = are_on from unnest(constraints)
    where contype = 'n' and (attrelid, attnum) = (conrelid, conkey[1]);
    update pg_type t set typnotnull = are_on from unnest(constraints) where contype = 'n' and t.oid = contypid;
    -- A session reads a table's checks again after a change of any column, and a domain's when it plans again.
    update pg_attribute set attnum = attnum from unnest(constraints)
    where contype = 'c' and (attrelid, attname) = (conrelid, 'ctid');
    if exists (select from unnest(constraints) where contypid <> 0) then discard plans; end if;
end $$;

-- Runs a query for one value. Only a call that has put the constraints back can commit, so no other session sees them off.
create or replace function regent.run_without(constraints pg_constraint[], query text, argument jsonb[], out result text)
language plpgsql as $$
begin
    perform regent.switch_constraints(constraints, false);
    execute query into result using argument;
    perform regent.switch_constraints(constraints, true);
end $$;

-- By the names that errors give them. NOT NULL has the empty name, and before PostgreSQL 17 no row of its own.
create or replace function regent.domain_constraints(names name[]) returns pg_constraint[] language plpgsql stable as $$
begin
    if names = '{}' then return '{}'; end if;
    return array(
        select k from pg_constraint k where conname = any (names) and contypid <> 0
        union all
        select jsonb_populate_record(null::pg_constraint, jsonb_build_object('contype', 'n', 'contypid', oid))
        from pg_type where typnotnull and '' = any (names));
end $$;

-- Runs a query that reads stored values from their texts. Their domains have checked them when they were written, and
-- merging makes no new ones. The query must catch the errors of whatever it wants to have checked.
create or replace function regent.with_stored_values(query text) returns text language plpgsql as $$
declare
    names name[] := '{}';
    violated name;
    domain_name text;
begin
    loop
        begin
            return regent.run_without(regent.domain_constraints(names), query, null);
        exception when check_violation or not_null_violation then
            get stacked diagnostics violated = constraint_name, domain_name = pg_datatype_name;
            if domain_name = '' or violated = any (names) then raise; end if;
            names := names || violated;
        end;
    end loop;
end $$;

-- The copy of a region loads its rows between these two calls, in one transaction.
create or replace function regent.begin_loading() returns void language plpgsql as $$
begin
    create temp table regent_checks on commit drop as
    select k as saved from pg_constraint k where contype = 'c' and contypid <> 'regent.anything'::regtype;
    perform regent.switch_constraints(array(select saved from pg_temp.regent_checks), false);
end $$;

create or replace function regent.end_loading() returns void language plpgsql as $$
begin
    perform regent.switch_constraints(array(select saved from pg_temp.regent_checks), true);
end $$;

-- The constraints of a table that its rows at home may violate. A new home keeps the validated ones, as nobody corrects it.
create or replace function regent.waivable_constraints(table_number int) returns setof pg_constraint language plpgsql stable as $$
declare
    family oid[] := (select regent.relations(to_regclass(name)) from regent.shared where number = table_number);
begin
    return query select * from pg_constraint
        where conrelid = any (family) and (not convalidated or contype = 'c' and not regent.is_home());
end $$;

-- The batches that home has accepted or answered, by its last beat. The answers were applied before that beat.
-- Null while so many others are left that reading them would hold the applier up.
create or replace function regent.judged_progress() returns jsonb language plpgsql stable as $$
begin
    return (
        select judged from regent.heard, jsonb_concat(view -> 'joined', jsonb_build_object(writer, 1::bigint << 62)) as judged
        where region = regent.home_region() and view -> 'joined' <> 'null'
            and (select sum(greatest(value::bigint - regent.number_in(judged, key), 0)) < 2000
                from jsonb_each(regent.progress())));
end $$;

-- The misfits of a table that merge into a row which home holds, as entries for regent.try_together.
create or replace function regent.held_rows(wanted int, judged jsonb) returns setof jsonb language plpgsql as $$
declare
    present_version int := (select version from regent.shared where number = wanted);
begin
    return query
        with sent_by_home as (
            select regent.key_of(wanted, state -> 'row'), state -> 'g', state -> 'v', state -> 't' from regent.waiting
            where table_number = wanted and regent.region_of(writer) = regent.home_region()
        ), unjudged as (
            select regent.key_of(wanted, case when coalesce((state -> 's')::int, 0) = present_version then state
                else (regent.translate_state(wanted, state)).state end -> 'row')
            from regent.unseen_states(wanted, judged)
            union all
            select regent.key_of(wanted, state -> 'row') from regent.waiting where table_number = wanted and reason <> 'misfit'
        )
        select jsonb_build_array(wanted, key, merged, former)
        from (select key, states, regent.lock_row(wanted, key) from regent.misfits() where table_number = wanted offset 0)
            as locked (key, states, former), regent.merged_state(wanted, key, states) as merged
        where case
            -- A new primary of home cannot ask what the old one held.
            when regent.is_home() or (key, merged -> 'g', merged -> 'v', merged -> 't') in (table sent_by_home) then true
            when judged is not null then key not in (table unjudged) end;
end $$;

create or replace function regent.fit_with_orphans(entries jsonb[]) returns void language plpgsql
set "regent_union.admits_orphans" = 'on' as $$
begin
    perform regent.fit_rows(entries);
end $$;

-- Writes the misfits that home holds, without the constraints that they violate there too. Returns whether there were any.
create or replace function regent.admit_held_rows() returns boolean language plpgsql as $$
declare
    -- Reading batches takes too long to do it for each one that arrives.
    judged jsonb := case when current_setting('regent_union.is_retry', true) = 'on' then regent.judged_progress() end;
    entries jsonb[];
    waived pg_constraint[];
begin
    if regent.acts_as_home() then return false; end if;
    entries := array(
        select regent.held_rows(table_number, judged)
        from (select distinct table_number from regent.waiting where reason = 'misfit' offset 0) as tables
        where exists (select from regent.waivable_constraints(table_number)));
    -- Most misfits only wait for a unique value or a parent, and are not worth a write to the catalog.
    waived := array(
        select k from (
            select distinct (entry -> 0)::int, parent is not null, violated
            from unnest(entries) as entry, regent.try_to_fit((entry -> 0)::int, entry -> 2)
        ) as failure (number, is_orphan, violated), regent.waivable_constraints(number) as k
        where is_orphan = (k.contype = 'f')
            and (violated = '' or violated in (select conname from regent.waivable_constraints(number))));
    if cardinality(waived) = 0 then return false; end if;
    perform regent.run_without(waived, 'select regent.fit_with_orphans($1)', entries);
    return true;
end $$;

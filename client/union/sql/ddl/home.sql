-- One home at a time. chaos/union/src/schema_history.rs is the model of these rules.

create or replace function regent.timeline_of(writer text) returns int language sql immutable as $$
    select split_part(writer, '.', 2)::int
$$;

-- Part of each acknowledgement.
create or replace function regent.home_report() returns jsonb language plpgsql stable as $$
begin
    return (select jsonb_build_object('region', home, 'version', regent.schema_version(), 'timelines', timelines) from regent.membership, regent.schema_state);
end $$;

-- The acknowledgements of the newest primaries that were written in the knowledge of this one.
create or replace function regent.answers() returns table (region smallint, report jsonb, applied jsonb) language plpgsql stable as $$
begin
    return query select a.region, acknowledgement -> 'home', acknowledgement -> 'applied' from regent.acknowledgements a, regent.schema_state
        where regent.timeline_of(writer) = regent.number_in(timelines, a.region::text)
            and regent.number_in(acknowledgement -> 'home' -> 'timelines', regent.region()::text) = regent.timeline();
end $$;

-- The barrier: these regions may still follow an earlier home, or have decisions of it that this one lacks.
create or replace function regent.awaited_regions() returns smallint[] language sql stable as $$
    select array(
        select region from regent.sent left join regent.answers() using (region), regent.progress() as progress
        where ((report -> 'region')::int = regent.region() and (report -> 'version')::int <= regent.schema_version()) is not true or exists (
            select from jsonb_each(applied) where regent.region_of(key) not in (select region from regent.sent) and value::bigint > regent.number_in(progress, key))
        order by region)
$$;

create or replace function regent.require_home() returns void language plpgsql as $$
begin
    perform regent.refuse_if_removed();
    if not regent.is_home() then
        raise exception 'only the home region of a union changes the schema' using errcode = 'read_only_sql_transaction',
            hint = (select format('Run the migration at home, which is region %s. `regent union status %s` shows its name.', home, union_name) from regent.membership);
    elsif not regent.acts_as_home() then
        raise exception 'this primary has just become home, and cannot change the schema until all regions have confirmed that'
            using errcode = 'object_not_in_prerequisite_state', hint = 'Try again in a few seconds. `regent union status` shows which regions it waits for.';
    elsif current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
        raise exception 'the schema of a union cannot be changed at this isolation level, which hides concurrent writes'
            using errcode = 'feature_not_supported', hint = 'Run the migration with default_transaction_isolation = ''read committed''.';
    end if;
end $$;

-- Whether a batch with schema changes belongs to the history of the present home.
create or replace function regent.is_vouched_for(writer text, number bigint) returns boolean language sql stable as $$
    select case
        when home = regent.region() then
            not regent.acts_as_home() and exists (select from regent.answers() where regent.number_in(applied, writer) >= number)
        when regent.region_of(writer) = home and regent.timeline_of(writer) >= regent.number_in(timelines, home::text) then
            -- A promoted standby may have forgotten a newer primary of home.
            first_writer = regent.writer() or answer.region is not null
        else regent.number_in(answer.applied, writer) >= number end
    from regent.schema_state, regent.membership left join regent.answers() as answer on answer.region = home
$$;

-- The keys of the rows that may break a foreign key. An owner who cannot read the parents gives all.
create or replace function regent.suspected_orphans(shared regent.shared, reference pg_constraint) returns setof jsonb language plpgsql set enable_seqscan = on as $$
begin
    return query select * from regent.as_owner(reference.conrelid, format('select %s from %s c where num_nulls(%s) = 0 %s',
        regent.texts_of('c', regent.with_rule(regent.fields_of(shared), 'key')), regent.rows_of(reference.conrelid), regent.fields('c', reference.conrelid, reference.conkey),
        (select format('and not exists (select from %s p where %s)', regent.rows_of(reference.confrelid), regent.refers(reference, 'c', 'p'))
            from pg_class where oid = reference.conrelid and has_table_privilege(relowner, reference.confrelid, 'select'))));
end $$;

create or replace function regent.lift_if_orphan(table_number int, key jsonb) returns boolean language plpgsql
set regent_union.admits_orphans = 'on' as $$
begin
    perform regent.check_keys(table_number, key, null);
    return false;
exception when foreign_key_violation then
    perform regent.lift_row(table_number, key);
    return true;
end $$;

-- Outside home, a parent can go although it has children, and a new foreign key is not validated.
create or replace function regent.take_over() returns void language plpgsql as $$
begin
    if not regent.has_required_indexes() then return; end if;
    while (select may_have_orphans from regent.schema_state) loop
        exit when (
            select bool_or(regent.lift_if_orphan(number, key)) from (
                select number, regent.suspected_orphans(s, k) as key from pg_constraint k join regent.shared s on to_regclass(name) = regent.root(conrelid)
                where contype = 'f' and conparentid = 0 and convalidated and policy is not null
            ) as suspects) is not true;
    end loop;
    update regent.schema_state set home_writer = regent.writer(), may_have_orphans = false, failure = null;
    perform regent.settle_misfits();
exception when lock_not_available or deadlock_detected then
    null;
end $$;

-- The applier calls it between batches, so an acknowledgement that names a new primary covers all that its predecessor
-- has vouched for here.
create or replace function regent.follow_home() returns void language plpgsql as $$
begin
    update regent.schema_state set timelines = regent.join_vectors(timelines, heard), failure = null
    from (select jsonb_object_agg(region, regent.timeline_of(writer)) from regent.acknowledgements where writer is not null) as newest (heard)
    where regent.join_vectors(timelines, heard) <> timelines;
    if regent.acts_as_home() then
        perform regent.answer_late_writes();
    elsif regent.is_home() then
        if regent.awaited_regions() = '{}' and not regent.is_building() then perform regent.take_over(); end if;
    end if;
end $$;

-- The former home has answered the late writes in the batches up to `answered`.
create or replace function regent.set_home(argument jsonb) returns void language sql as $$
    update regent.membership set home = (argument -> 'region')::smallint;
    update regent.schema_state set home_writer = null, may_have_orphans = true, failure = null;
    delete from regent.late_write where batch <= regent.number_in(argument -> 'answered', writer);
$$;

-- The agent calls it each second with {"home": the wanted region, "removed": [{"number", "successor"}]}.
create or replace function regent.keep_home(orders jsonb) returns jsonb language plpgsql as $$
declare
    present smallint := (select home from regent.membership);
    successor jsonb := jsonb_path_query_first(orders, '$.removed[*] ? (@.number == $home).successor ? (@ != null)', jsonb_build_object('home', present));
    -- The new home needs an answer from every region, so the old one stays while one is away.
    hands_over boolean := (orders ->> 'home')::smallint in (select region from regent.sent) and regent.has_batches() and regent.acts_as_home()
        and not exists (select from regent.acknowledgements where regent.is_recent(arrived_at) is not true);
begin
    if successor is not null then
        perform regent.lock_schema();
        perform regent.set_home(jsonb_build_object('region', successor)) from regent.membership where home = present;
    elsif hands_over then
        perform regent.broadcast('set_home', jsonb_build_object('region', orders -> 'home', 'answered', regent.settled_progress()));
    end if;
    return (select jsonb_build_object('home', home) from regent.membership);
exception when lock_not_available or deadlock_detected then
    return jsonb_build_object('home', present);
end $$;

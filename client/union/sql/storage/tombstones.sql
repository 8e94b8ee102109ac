-- How tombstones go. One can when no state of its generation will arrive any more, and when a new row with its key begins
-- above that generation anyway. Each region decides that for itself. docs/internals/protocol/storage.md has the argument.

-- The generation with which new keys of a table begin. It is a sequence, so that no snapshot sees an older one.
create or replace function regent.first_generation(table_number int) returns int language sql as $$
    select coalesce(pg_sequence_last_value(to_regclass('regent.generation_' || table_number)), 1)::int
$$;

create or replace function regent.raise_generation(table_number int, generation int) returns void language plpgsql as $$
begin
    perform regent.lock('regent.sweep', 'wait', table_number);
    perform setval(to_regclass('regent.generation_' || table_number), generation) where generation > regent.first_generation(table_number);
end $$;

-- Two inserts of one key, before and after such a rise, do not merge. No delete will come to account for the lower one.
create or replace function regent.record_replaced() returns void language sql as $$
    with judged as (
        delete from regent.replaced r where generation < regent.first_generation(table_number)
            and not exists (select from regent.waiting w where w.table_number = r.table_number and state -> 'row' @> key) returning *
    )
    insert into regent.conflict (table_number, kind, key, lost) select table_number, 'row_replaced', key, lost from judged
$$;

-- The progress up to which no state waits here. Beats carry it. Null while states travel that have no batch number yet.
create or replace function regent.joined() returns jsonb language plpgsql stable as $$
begin
    if regent.is_busy() or exists (select from regent.waiting where batch is null) then return null; end if;
    return regent.progress() || (
        select coalesce(jsonb_object_agg(writer, first - 1), '{}') from (select writer, min(batch) as first from regent.waiting group by 1) as oldest);
end $$;

-- Whether all regions have joined these batches, and all that they had written until then has arrived here.
create or replace function regent.is_stable(needed jsonb) returns boolean language plpgsql stable as $$
begin
    return regent.knows_all_members() and not exists (select from regent.removed where not has_left) and not exists (
        select from regent.sent left join regent.heard using (region) where regent.covers(nullif(view -> 'joined', 'null'), needed) is not true);
end $$;

-- Removes the tombstones of some pages that are unchanged since the sweep began, and notes the highest generation of all.
create or replace function regent.sweep_pages(inout sweep regent.sweep) language plpgsql as $$
declare
    pages constant int := 256;
begin
    execute format($sql$
        with tombstones as materialized (
            select ctid as place, generation from regent.shadow_%1$s where ctid >= $1 and ctid < $2 and last is not null
        ), removed as (
            delete from regent.shadow_%1$s where ctid = any (array(
                select ctid from regent.shadow_%1$s
                where ctid = any (array(select place from tombstones)) and generation < $3 and (deleted = vector or $4 and deleted is not null)
                    -- A frozen row keeps its number, which can look like one of the far future.
                    and age(xmin) not between -100000000 and age($5)
                for update skip locked))
        )
        select greatest(max(generation), $6) from tombstones$sql$, sweep.table_number)
    into sweep.highest using format('(%s,0)', sweep.page)::tid, format('(%s,0)', sweep.page + pages)::tid, (sweep.generations -> sweep.table_number::text)::int,
        (select policy -> 'deletes_win' = 'true' from regent.shared where number = sweep.table_number), sweep.transaction::xid, sweep.highest;
    sweep.page := sweep.page + pages;
    if sweep.page * current_setting('block_size')::int < pg_relation_size('regent.shadow_' || sweep.table_number) then return; end if;
    -- For the next sweep. A region that is cut off would keep inserting in the lower generation.
    if sweep.highest >= regent.first_generation(sweep.table_number) and not exists (select from regent.acknowledgements where not regent.is_recent(arrived_at)) then
        perform regent.raise_generation(sweep.table_number, sweep.highest + 1);
        insert into regent.outbox (sender, kind, writer, table_number, content)
        values (regent.region(), 'generation', regent.writer(), sweep.table_number, jsonb_build_object('first', sweep.highest + 1));
    end if;
    sweep.table_number := sweep.table_number + 1;
    sweep.page := 0;
    sweep.highest := null;
end $$;

create or replace function regent.continue_sweep(sweep regent.sweep) returns void language plpgsql as $$
declare
    deadline timestamptz := clock_timestamp() + interval '100 ms';
begin
    -- A copy of all rows would no longer bring these deletes.
    update regent.retention set gone = regent.join_vectors(gone, sweep.needed) where not regent.covers(gone, sweep.needed) and sweep.generations <> '{}';
    loop
        sweep.table_number := (select min(number) from regent.shared where number >= sweep.table_number);
        if sweep.table_number is null then
            delete from regent.sweep;
            return;
        end if;
        sweep := regent.sweep_pages(sweep);
        exit when clock_timestamp() > deadline;
    end loop;
    update regent.sweep as stored set (table_number, page, highest) = (sweep.table_number, sweep.page, sweep.highest);
end $$;

-- False while the sweep only waits: for the retention period, or for a silent region.
create or replace function regent.is_sweep_due() returns boolean language plpgsql stable as $$
begin
    return not exists (select from regent.sweep, regent.retention where stable_at > now() - tombstones)
        and not exists (select from regent.heard where arrived_at < now() - interval '10 s');
end $$;

-- Takes the next step of the sweep. It must be the first write of its transaction.
create or replace function regent.prune_tombstones(kept interval) returns void language plpgsql as $$
declare
    sweep regent.sweep := (select s from regent.sweep s where writer = regent.writer());
begin
    if sweep.writer is null then
        -- Read before this transaction has its id, so that all later ones use these generations.
        select coalesce(jsonb_object_agg(number, generation), '{}') into sweep.generations
        from regent.shared, regent.first_generation(number) as generation where generation > 1;
        delete from regent.sweep;
        insert into regent.sweep (writer, transaction, generations) values (regent.writer(), pg_current_xact_id(), sweep.generations);
    elsif sweep.needed is null then
        update regent.sweep set needed = regent.horizon() where pg_snapshot_xmin(pg_current_snapshot()) > transaction;
    elsif sweep.stable_at is null then
        update regent.sweep set stable_at = now(), arrived = regent.progress(), beat = (select max(id) from regent.beat) where regent.is_stable(needed);
    elsif sweep.stable_at > now() - kept then
        null;
    elsif not regent.is_stable(sweep.needed) then
        -- A promoted standby may have written without knowing of a delete.
        update regent.sweep set stable_at = null;
    elsif regent.covers(regent.joined(), sweep.arrived) and not exists (select from regent.missing_parent where beat <= sweep.beat) then
        perform regent.continue_sweep(sweep);
    end if;
end $$;

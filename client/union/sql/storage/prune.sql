-- What keeps the schema small. docs/internals/protocol/storage.md lists the bound of each table.

-- An estimate from about 1,000 pages. The size of the files would also count the room that pruning has freed.
create or replace function regent.batch_bytes() returns bigint language plpgsql as $$
declare
    percent float4 := least(100, 100 * 1000 * 8192.0 / greatest(pg_relation_size('regent.batch'), 1));
begin
    return (select coalesce(sum(pg_column_size(content) + pg_column_size(seen) + 64), 0) * 100 / percent from regent.batch tablesample system (percent));
end $$;

-- Removes a writer's batches up to `last`. Copies of all rows can stand in for them, unless one has changed the schema.
create or replace function regent.drop_batches(origin text, last bigint) returns void language plpgsql strict as $$
begin
    with dropped as (
        delete from regent.batch where writer = origin and number <= last
        returning number, table_number is null and content ->> 'kind' not in ('beat', 'rejection') as is_essential
    )
    update regent.retention set gone = regent.join_vectors(gone, jsonb_build_object(origin, essential))
    from (select max(number) from dropped where is_essential) as newest (essential) where essential is not null;
    delete from regent.applied where writer = origin and number < last;
    update regent.retention set pruned_early = regent.join_vectors(pruned_early, jsonb_build_object(origin, last))
    where is_over_limit and regent.region_of(origin) = regent.region();
end $$;

-- The highest batch of a writer that all other regions have. Over the limit, a silent region counts only if no other one
-- answers: then the batch may exist nowhere else. One that is being copied has acknowledged nothing, and always counts.
create or replace function regent.acknowledged(origin text, is_over_limit boolean) returns bigint language plpgsql stable as $$
begin
    return (
        select coalesce(min(number) filter (where is_over_limit and regent.is_recent(arrived_at) is not false), min(number), regent.number_in(regent.progress(), origin))
        from regent.acknowledgements, regent.number_in(acknowledgement -> 'applied', origin) as number);
end $$;

-- Removes the batches that all regions have applied. A standby that is behind may need them, so that takes a while.
create or replace function regent.prune_batches(kept interval) returns void language plpgsql as $$
declare
    is_over boolean := (select case when pg_table_size('regent.batch') > keep_bytes then regent.batch_bytes() > keep_bytes else false end from regent.retention);
    origin text;
    newest bigint;
    last bigint;
begin
    update regent.retention set is_over_limit = is_over where is_over_limit <> is_over;
    if not regent.knows_all_members() then return; end if;
    update regent.retention set pruned_early = null where pruned_early is not null and regent.is_stable(pruned_early);
    insert into regent.common_progress
    select now(), coalesce(jsonb_object_agg(writer, regent.acknowledged(writer, false)), '{}') from jsonb_object_keys(regent.progress()) as writer
    on conflict do nothing;
    delete from regent.common_progress where noted_at < (select max(noted_at) from regent.common_progress where noted_at <= now() - kept);
    for origin, newest in select * from jsonb_each_text(regent.progress()) loop
        last := case when is_over then regent.acknowledged(origin, true)
            else (select min(regent.number_in(progress, origin)) from regent.common_progress having min(noted_at) <= now() - kept) end;
        -- Over the limit, the oldest tenth goes, whatever its age.
        perform regent.drop_batches(origin, max(number))
        from (select *, min(number) over () as first from (select * from regent.applied where writer = origin and number <= last order by number limit 5000) as oldest) as ranked
        where case when is_over then number <= first + (newest - first) / 10 + 1 else applied_at <= now() - kept end;
    end loop;
end $$;

-- The report counts only the newest conflicts one by one.
create or replace function regent.prune_conflicts(kept interval) returns void language plpgsql as $$
declare
    newest bigint := (select max(id) from regent.conflict);
begin
    with counted as (
        update regent.conflict set is_counted = true where not is_counted and (id <= newest - 1000 or noted_at <= now() - kept) returning table_number, kind
    )
    insert into regent.conflict_count select table_number, kind, count(*) from counted group by 1, 2
    on conflict (table_number, kind) do update set count = conflict_count.count + excluded.count;
    delete from regent.conflict where is_counted and id < greatest(newest - 999999,
        coalesce((select id from regent.conflict where noted_at > now() - kept order by id limit 1), newest + 1));
    delete from regent.rejection where resolution is not null and rejected_at <= now() - kept;
end $$;

-- A publication of the application that has the journal forbids deletes without a replica identity. It gets one only on
-- demand, because each pruned row is then written to the WAL again. Returns whether this call has done that.
create or replace function regent.identify_journal() returns boolean language plpgsql as $$
begin
    if (select relreplident = 'f' from pg_class where oid = 'regent.journal'::regclass) or not exists (
        select from pg_publication p where pubdelete and (puballtables
            or exists (select from pg_publication_namespace where pnpubid = p.oid and pnnspid = 'regent'::regnamespace)
            or exists (select from pg_publication_rel where prpubid = p.oid and prrelid = 'regent.journal'::regclass)))
    then
        return false;
    end if;
    perform regent.lock_briefly('regent.journal');
    alter table regent.journal replica identity full;
    return true;
end $$;

-- Single states stay until all regions have accepted a later beat.
create or replace function regent.prune_beats(kept interval) returns void language plpgsql as $$
declare
    settled bigint := regent.settled_beat();
    oldest regent.beat;
begin
    select * into oldest from regent.beat where id <= settled and written_at <= now() - kept order by id desc limit 1;
    if not found then return; end if;
    delete from regent.replaced where since < oldest.written_at and not (regent.has_batches() and generation < regent.first_generation(table_number));
    update regent.membership set is_pruned = true where not is_pruned;
    delete from regent.beat where id < oldest.id;
    delete from regent.journal
    where ctid = any (array(select ctid from regent.journal where transaction < pg_snapshot_xmin(oldest.snapshot) limit 20000));
end $$;

-- Links read batches from the WAL. The file may be large and empty, so both statements use the index.
create or replace function regent.prune_journal() returns void language plpgsql as $$
begin
    delete from regent.journal where transaction > '0' and format > 1 and written_at < now() - interval '5 s';
    -- From now on, a standby from before the switch lacks pruned batches too, and gets all rows for that reason.
    update regent.sent set had_format_1 = false
    where had_format_1 and region in (select region from regent.heard where accepted_run = -1 and view -> 'is_whole' = 'true')
        and (select min(number) > 1 from regent.applied where writer = regent.writer())
        and not exists (select from regent.journal where transaction > '0' and format = 1);
end $$;

-- Lets autovacuum truncate the queues whose files are larger than `most`. That holds writers up for a moment, so it is
-- not worth it for the room that ordinary work needs again. Their TOAST tables are always truncated.
create or replace function regent.shrink_queues(most bigint) returns void language plpgsql as $$
declare
    queue regclass;
    is_large boolean;
begin
    for queue, is_large in
        select oid, pg_relation_size(oid) > most from pg_class where oid = any ('{regent.outbox,regent.journal,regent.batch}'::regclass[])
            and ('vacuum_truncate=false' = any (reloptions)) = (pg_relation_size(oid) > most)
    loop
        begin
            execute format('lock table %1$s in share update exclusive mode nowait; alter table %1$s set (vacuum_truncate = %2$s)', queue, is_large::text);
        exception when lock_not_available then
            -- A vacuum is at work.
            null;
        end;
    end loop;
end $$;

-- Beside a long transaction, each pruning passes all rows that it has deleted before. So it is rare unless little is kept.
create or replace function regent.is_pruning_due(kept interval) returns boolean language plpgsql stable as $$
begin
    return (select least(kept, batches) < '20 s' or is_over_limit or (select max(id) % 10 = 0 from regent.beat) from regent.retention);
end $$;

-- The agent calls this at most once after each beat.
create or replace function regent.prune(kept interval) returns void language plpgsql as $$
declare
    retention regent.retention := (select r from regent.retention r);
begin
    kept := least(kept, retention.batches);
    if regent.identify_journal() then return; end if; -- writers wait for the end of this transaction
    if regent.has_batches() then
        perform regent.prune_tombstones(retention.tombstones);
        perform regent.reject_orphans(kept);
        if not regent.is_pruning_due(kept) then return; end if;
        perform regent.record_replaced();
        perform regent.prune_batches(kept), regent.prune_late_writes(), regent.prune_former_rows();
        perform regent.prune_journal(), regent.prune_dumps(), regent.shrink_queues(128 << 20);
    end if;
    perform regent.prune_beats(kept);
    perform regent.prune_conflicts(retention.conflicts);
    -- An agent of revision 1 does not read them.
    delete from regent.audit_inbox where id <= (select max(id) from regent.audit_inbox) - 100;
end $$;

-- How the outbox becomes batches.

-- Sends stored batches of one writer. The journal only carries them, and no function reads them from there.
create or replace function regent.publish(recipient int, origin text, first bigint, last bigint) returns void language plpgsql as $$
declare
    packs boolean := not exists (select from regent.sent where recipient in (0, region) and not unpacks);
begin
    insert into regent.journal (sender, recipient, format, kind, writer, table_number, content, packed)
    select regent.region(), publish.recipient, format, 'batch', writer, table_number, case when bytes is null then content else '{}' end, bytes
    from (
        select distinct on (number, part) * from regent.batch where writer = origin and number between first and last order by number, part
    ) as parts, regent.packed(case when packs then content end) as bytes;
end $$;

-- Moves all committed entries into the next batch. Returns whether there were any.
--
-- The session remembers its last seal, which only saves work: the snapshot lets it skip the dead rows of the outbox, and
-- the progress keeps `seen` short. A rollback takes both back.
create or replace function regent.seal() returns boolean language plpgsql set enable_hashagg = off as $$
declare
    sealed pg_snapshot := coalesce(nullif(current_setting('regent_union.sealed_snapshot', true), ''), '1:1:');
    former_progress jsonb := coalesce(nullif(current_setting('regent_union.sealed_progress', true), ''), '{}');
    open_then xid8[] := array(select pg_snapshot_xip(sealed));
    own text;
    next bigint;
begin
    if not exists (select from regent.outbox where transaction >= pg_snapshot_xmax(sealed) or transaction = any (open_then)) then return false; end if;
    perform regent.lock('regent.outbox');
    perform set_config('regent_union.sealed_snapshot', pg_current_snapshot()::text, false);
    own := regent.writer();
    -- One statement has one snapshot. So a batch has whole transactions, and all that they have read is in it or before it.
    with removed as (
        delete from regent.outbox where transaction >= pg_snapshot_xmax(sealed) or transaction = any (open_then) returning *
    ), taken as not materialized (
        select kind, table_number, is_copy, entry.* from removed, regent.entries_in(place, content) as entry
    ), header as materialized (
        select progress, regent.number_in(progress, own) + 1 as number,
            (select coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(progress - own) where value is distinct from former_progress -> key) as seen
        from regent.progress() as progress
    ), checked as materialized (
        select number, version, merged_columns, is_keyless from regent.shared where policy is not null
    ), segmented as (
        -- Each schema change begins a segment. The key of a state is known only in the present version of its table.
        select taken.*, merged_columns, is_keyless, width_bucket(place, array(select place from removed where kind = 'schema' order by place)) as segment
        from taken left join checked on number = table_number and kind = 'state' and not is_copy and version = coalesce((content -> 's')::int, 0)
    ), final as (
        -- Home must not accept a row as it was in the middle of a transaction.
        (select distinct on (segment, table_number, ((content -> 'row') - merged_columns)::text collate "C", (content -> 'g')::int) *,
            regent.last_state(content) over same_row as entry, null::bigint as added
        from segmented where not is_keyless
        window same_row as (
            partition by segment, table_number, ((content -> 'row') - merged_columns)::text collate "C", (content -> 'g')::int order by place)
        order by segment, table_number, ((content -> 'row') - merged_columns)::text collate "C", (content -> 'g')::int, place desc)
        union all
        -- Without a key, the last state tells how many copies these writes have added, for regent.single_writes.
        (select distinct on (segment, table_number, (content ->> 'row') collate "C", (content -> 'g')::int) *, content,
            case when count(*) over same_row > 1 then sum(case when content ? 'd' then -1 else 1 end) over same_row end
        from segmented where is_keyless
        window same_row as (partition by segment, table_number, (content ->> 'row') collate "C", (content -> 'g')::int)
        order by segment, table_number, (content ->> 'row') collate "C", (content -> 'g')::int, place desc)
        union all
        select *, content, null from segmented where is_keyless is null
    ), sized as (
        -- The concatenation decompresses.
        select *, sum(pg_column_size(entry || '{}')) over (partition by table_number, kind, is_copy order by place rows unbounded preceding) >> 20 as chunk
        from final
    ), parts as (
        -- Beats have no table, so they come last.
        select row_number() over (order by segment, kind <> 'schema', table_number, kind, is_copy, chunk rows unbounded preceding) as part, table_number, kind, is_copy,
            jsonb_agg(case when added is null then entry else entry || jsonb_build_object('added', added) end
                order by place) as entries
        from sized group by segment, table_number, kind, is_copy, chunk
    ), stored as (
        insert into regent.batch (writer, number, via, part, format, seen, table_number, is_copy, content)
        select own, number, regent.region(), part, 2, seen, table_number, is_copy,
            jsonb_build_object('number', number, 'part', part, 'seen', seen, 'kind', kind, 'is_copy', is_copy, 'entries', entries)
        from parts, header returning part
    )
    select number, progress into next, former_progress from header where exists (select from stored);
    if not found then return false; end if;
    perform set_config('regent_union.sealed_progress', former_progress::text, false);
    insert into regent.applied (writer, number, sealed) values (own, next, current_setting('regent_union.sealed_snapshot')::pg_snapshot);
    perform regent.forward(own, next);
    return true;
end $$;

create or replace function regent.switch_to_batches() returns boolean language plpgsql as $$
begin
    if regent.has_batches() then return false; end if;
    -- This waits for every transaction that has written to the journal through it.
    perform regent.lock_briefly('regent.outgoing');
    create or replace view regent.outgoing as select sender, recipient, kind, writer, table_number, content, is_copy from regent.outbox;
    update regent.membership set format = 2, readable_format = greatest(readable_format, 2);
    -- For regent.token and regent.await. Default privileges may have granted what the schema has hidden so far.
    execute (
        select concat('revoke all on all tables in schema regent from public', roles, '; revoke all on all sequences in schema regent from public', roles)
        from (
            select string_agg(distinct ', ' || grantee::regrole, '') from pg_class, aclexplode(relacl)
            where relnamespace = 'regent'::regnamespace and grantee <> 0 and case when grantee <> 0 then not has_schema_privilege(grantee, 'regent', 'usage') end
        ) as hidden (roles));
    grant usage on schema regent to public;
    return true;
end $$;

-- Takes back what default privileges have granted on the relations that this transaction has made.
create or replace function regent.hide() returns void language plpgsql as $$
declare
    statement text;
begin
    for statement in
        select distinct format('revoke all on %s from %s', oid::regclass, coalesce(nullif(grantee, 0)::regrole::text, 'public'))
        from pg_class, aclexplode(relacl) where relnamespace = 'regent'::regnamespace and grantee <> relowner and regent.has_batches()
            and exists (select from pg_depend d where (classid, objid, refclassid) = ('pg_class'::regclass, pg_class.oid, 'pg_namespace'::regclass) and regent.is_own(d.xmin))
    loop
        execute statement;
    end loop;
end $$;

-- TRUNCATE and ATTACH PARTITION fire no row trigger, so their rows are recorded here.

-- Records an 'insert' or a 'delete' of each row in a table, or in one of its partitions.
create or replace function regent.write_rows(table_number int, relation regclass, kind text) returns void language plpgsql
set enable_seqscan = off set jit = off set timezone = 'UTC' set bytea_output = hex as $$
declare
    arguments text := (
        select case when is_keyless then format('regent.to_texts_%s((t.*)::%s), %s', number, name, case kind when 'insert' then 1 else -1 end)
            else format('(t.*)::%1$s, (t.*)::%1$s, %2$L', name, kind) end
        from regent.shared where number = table_number);
    root regclass := regent.root(relation);
    -- The owner of the table may be able to read a partition only through it.
    source text := (
        select case when has_table_privilege(regent.owner_of(root), oid, 'select') and has_schema_privilege(regent.owner_of(root), relnamespace, 'usage')
            then format('%s t', relation)
            else format('%s t where t.tableoid = any (%L::oid[]) and %s', root, regent.relations(relation)::oid[], coalesce((
                -- It only spares the other partitions. An expression might depend on a setting.
                select pg_get_partition_constraintdef(relation) where not exists (
                    select from pg_partitioned_table where partrelid = any (regent.relations(root)) and partexprs is not null)), 'true')) end
        from pg_class where oid = relation);
begin
    perform regent.as_owner(root, format('select to_jsonb(count(regent.write_%s(%s))) from %s', table_number, arguments, source));
end $$;

-- It fires for a partitioned table and for each partition. Rows that other regions insert meanwhile stay.
create or replace function regent.capture_truncate() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' set jit = off as $$
declare
    shared regent.shared := (select s from regent.shared s where name = (select regent.full_name(regent.root(tg_relid))));
begin
    if shared.number is null then
        return null;
    elsif not regent.tracks_schema() or current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
        raise exception 'table % is shared with other regions, and TRUNCATE does not name the rows that it removes', tg_relid::regclass
            using errcode = 'feature_not_supported', hint = 'Use DELETE. After `regent union share --all`, TRUNCATE works at READ COMMITTED.';
    end if;
    perform regent.admit_write(tg_relid, shared.name, shared.policy -> 'is_owned' = 'true');
    perform regent.write_rows(shared.number, oid, 'delete') from pg_class where oid = tg_relid and relkind = 'r';
    return null;
end $$;
revoke all on function regent.capture_truncate from public;

-- What the dry run of regent.share_all warns of. Only names can suggest how an application uses a table.

-- Whether the text of some row is too large for a state. It reads the table, but few large values.
create or replace function regent.has_oversized_row(relation regclass) returns boolean language plpgsql as $$
begin
    if not regent.owner_can_read(relation) or not exists (
        select from pg_class where oid = any (regent.relations(relation)) and pg_relation_size(nullif(reltoastrelid, 0)) > 400000)
    then
        return false;
    end if;
    return regent.has_rows(relation, (
        select concat(string_agg(format('coalesce(%s, 0)::bigint + ', format(case regent.base_type_of(atttypid)
                when 'bytea' then '2::bigint * octet_length(t.%I)' when 'text' then 'octet_length(t.%I)'
                else 'case when pg_column_size(t.%1$I) > 400000 then octet_length(concat(t.%1$I)) end' end, attname)), ''), '0 > 268000000')
        from pg_attribute where attrelid = relation and attlen = -1 and not attisdropped and attgenerated = ''));
end $$;

-- `kind` completes a sentence that begins with the number of such findings.
create or replace function regent.table_warnings(relation regclass, rules jsonb)
returns table (kind text, subject text, warning text) language sql stable as $$
    select 'columns may be counters, and concurrent increments would overwrite each other: '
            'for each one that is, add --column TABLE.COLUMN=counter',
        format('%s.%I', relation, attname),
        format('column %1$I may be a counter, and concurrent increments would overwrite each other: '
            'if so, %3$sadd --column %2$s.%1$s=counter',
            attname, relation, concat(case when not attnotnull then 'make it NOT NULL and ' end, (
                select string_agg(format('drop its check %I and ', conname), '' order by conname)
                from pg_constraint where conrelid = relation and contype = 'c' and conkey && array[attnum, 0]::smallint[])))
    from pg_attribute, regent.key_columns(relation) as key
    where attrelid = relation and atttypid = any ('{int2, int4, int8, numeric}'::regtype[]) and attgenerated = ''
        and attname <> all (key) and rules -> 'columns' -> attname::text is null and attname !~* '(^[fp]k_|_id$)'
        and attname ~* '(^|_)(count|counter|total|views|likes|hits|votes|visits|clicks|downloads|stock|score|points|credits'
            '|attempts)(_|$)|balance$|^num_'
    union all
    select 'tables ' || of_many || advice, relation::text, 'it ' || of_one || advice
    from regent.stored_columns(relation) as columns, lateral (values
        (relation::text ~* '[.].*(job|queue|task|outbox|execution)'
            and array_to_string(columns, ' ') ~* 'lock|stat(e|us)|run_at|attempt|schedul|claim|queue|priority|processed',
            'may be a job queue', 'may be job queues',
            '. Locks are local, so each region would run every job: use --local, or run the workers in one region'),
        (columns @> '{path, depth, numchild}' or columns @> '{lft}' and columns && '{rgt, rght}',
            'may be a tree', 'may be trees', ' whose positions are computed from other rows, and those collide: use --owned'),
        (regent.has_oversized_row(relation), 'has a row that is too large', 'have rows that are too large',
            ' to be sent whole: its text exceeds 256 MB, as that of 128 MB of bytea does. Split such values, or use --local'),
        (regent.key_columns(relation) is null, 'has no key', 'have no key',
            ', so concurrent updates of one row leave two rows: add a primary key if rows are updated')
    ) as found (applies, of_one, of_many, advice) where applies
$$;

create or replace function regent.schema_warnings(checked regclass[]) returns table (kind text, subject text, warning text)
language sql as $$
    select 'sequences give the same numbers in all regions: give them a larger range or a smaller increment',
        c.name, regent.collision_advice(c.name, c.cure)
    from regent.colliding_sequences() as c
    union all
    select 'sequences count' || advice, s.seqrelid::regclass::text, format('sequence %s counts%s', s.seqrelid::regclass, advice)
    from pg_sequence as s, concat(' by {{key_step}}, and other regions will give out the numbers between: ',
        'if the application takes blocks of numbers, choose another increment') as advice
    where s.seqincrement = {{key_step}} and not regent.is_shared_sequence(s.seqrelid)
    union all
    select null, null, 'the schema has no foreign keys, so rows that refer to a rejected or deleted row will stay behind: '
        'add foreign keys, or use --owned for tables with unique values, such as that of the users'
    where cardinality(checked) > 1
        and not exists (select from pg_constraint where contype = 'f' and regent.root(conrelid) = any (checked))
$$;

-- "warnings" has a line for each finding. "warning_summary" has one line for each kind with more than three.
create or replace function regent.sharing_warnings(tables jsonb[], checked regclass[], is_all boolean) returns jsonb
language sql as $$
    with findings as (
        select entry ->> 'name' as table_name, w.kind, w.subject, format('table %s: %s', entry ->> 'name', w.warning) as warning
        from unnest(tables) as entry, regent.table_warnings((entry ->> 'name')::regclass, entry -> 'rules') as w
        where entry @> '{"mode": "shared", "is_new": true}'
        union all
        select null, w.* from regent.schema_warnings(checked) as w where is_all
    ), kinds as (
        select kind, case when count(*) <= 3 then array_agg(warning order by subject) else array[format(
            '%s %s (%s%s; `--dry-run -o json` has the details)', count(*), kind,
            array_to_string((array_agg(subject order by subject))[:8], ', '),
            case when count(*) > 8 then format(' and %s more', count(*) - 8) end)] end as lines
        from findings group by kind
    )
    select jsonb_build_object('warnings', array(select warning from findings order by table_name, kind, subject),
        'warning_summary', array(select unnest(lines) from kinds order by kind))
$$;

-- Random tables and statements, as text. The caller seeds random().
create schema fuzz;
create domain public.positive as int check (value > 0);
create domain public.code as varchar(5) collate "POSIX";
create type public.mood as enum ('sad', 'so so', 'glad');
create type public.pair as (number numeric, label text);

create function fuzz.pick(variadic choices text[]) returns text language sql as $$
    select choices[1 + floor(random() * cardinality(choices))]
$$;

-- The longer one is stored out of line, and the repeated one compressed.
create function fuzz.long_texts() returns text[] language sql immutable as $$
    select array[string_agg(md5(n::text), ''), repeat('ab', 1500), 'short'] from generate_series(1, 90) as n
$$;

-- A column's name ends with its `kind`. Some samples are equal, but spelled differently.
create function fuzz.kinds() returns table (kind bigint, type text, use text, samples text[]) language sql as $$
    select row_number() over (), * from (values
        ('bigint', 'key', '{-9223372036854775808, 0, 7}'::text[]),
        ('numeric', 'key', '{1.0, 1.00, -0.5}'),
        ('char(3)', 'key', '{a, "a ", ""}'),
        ('bpchar', 'key', '{a, "a  ", b}'),
        ('text collate "POSIX"', 'key', array['null', 'ü"\', e'\n''']),
        ('public.code', 'key', '{a, A, ""}'),
        ('public.mood', 'key', '{sad, so so, glad}'),
        ('timestamptz', 'key', '{2001-02-03 04:05:06.789+02, infinity, 0044-03-15 12:00+00 BC}'),
        ('uuid', 'key', '{00000000-0000-0000-0000-000000000001, 00000000-0000-0000-0000-00000000000a}'),
        ('bytea', 'key', array['\x00ff', '', 'a']),
        ('int[]', 'key', array['{}', '{{1,2},{3,null}}', '[0:1]={1,2}']),
        ('float8', 'ordered', '{0, -0, NaN, 0.30000000000000004, 1e-310}'),
        ('float4', 'ordered', '{0.1, -Infinity, 16777216}'),
        ('numeric(6, 2)', 'ordered', '{1, 1.005, NaN}'),
        ('public.positive', 'ordered', '{1, 2, 3}'),
        ('date', 'ordered', '{2001-02-03, -infinity, 1999-12-31}'),
        ('interval', 'ordered', '{1 day, 24 hours, -1 month +2 seconds, -1 day -2 hours}'),
        ('varchar(4)', 'ordered', '{a, "a ", B}'),
        ('boolean', 'value', '{t, f}'),
        ('inet', 'value', '{::1, 127.0.0.1/8}'),
        ('money', 'value', '{1.5, -1000}'),
        ('bit(3)', 'value', '{101, 000}'),
        ('name', 'value', '{a, ""}'),
        ('point', 'value', array['(0.1,2)', '(0,-0)']),
        ('json', 'value', array['null', '{"a": 1,  "a": 2}', '"x"']),
        ('daterange', 'value', array['empty', '[2001-02-03,)']),
        ('public.pair', 'value', array['(,)', '(1.0,"a b")', '(1.00,"a b")']),
        ('public.mood[]', 'value', array['{}', '{"so so",null}']),
        ('text', 'large', fuzz.long_texts()),
        ('jsonb', 'large', array['null', '1.0', '1.00', to_jsonb(fuzz.long_texts())::text]),
        ('int', 'counter', '{0, 5, -3}'),
        ('numeric', 'counter', '{0, 1.50, -0.125}'),
        ('numeric(12, 2)', 'counter', '{0, 1.5, -7}'),
        ('text[]', 'set', array['{}', '{b,a}', '{c,a,a}']),
        ('boolean', 'flag', '{f, t}'),
        ('jsonb', 'map', array['{}', '{"a": 1}', '{"a": 2, "b": null}'])
    ) as kinds
$$;

create function fuzz.new_column(prefix text, variadic uses text[]) returns text language sql as $$
    select format('%I %s %s', prefix || '_' || kind, type, case
        when use in ('counter', 'set', 'flag', 'map') or prefix = 'key' then format('not null default %L', samples[1])
        when random() < 0.5 then format('default %L', samples[1]) end)
    from fuzz.kinds() where use = any (uses) order by random() limit 1
$$;

create function fuzz.new_columns() returns text language sql as $$
    select concat_ws(', ', 'gone int', fuzz.new_column('a', 'key'), fuzz.new_column('B', 'ordered'), fuzz.new_column('c', 'value'),
        fuzz.new_column('d', 'key', 'ordered', 'value'),
        case when random() < 0.5 then fuzz.new_column('e', 'large') end,
        case when random() < 0.6 then fuzz.new_column('f', 'counter') end,
        case when random() < 0.2 then fuzz.new_column('g', 'set', 'flag', 'map') end)
$$;

-- The partitions have their columns in different places. Only a union with a home can share `log`, or decide `nick`.
create function fuzz.new_tables(has_home boolean) returns text language sql as $$
    select format('create table parent (id int primary key, %s, nick int %s, twice int generated always as (nick * 2) stored);
        create table child (%s, id int, parent int references parent %s, %s, primary key (%s, id));
        create table parted (%s, id int primary key) partition by range (id);
        create table low partition of parted for values from (0) to (4);
        create table log (id int, %s);
        alter table parent drop gone; alter table child drop gone; alter table parted drop gone;
        create table high partition of parted default; create index on child (parent); create index on parent ((twice + 1))',
        fuzz.new_columns(), case when has_home then fuzz.pick('unique', '') end,
        fuzz.new_columns(), fuzz.pick('on delete cascade on update cascade', 'on delete set null', ''),
        key, split_part(key, ' ', 1), fuzz.new_columns(),
        -- Format 2 drops the trailing spaces of a bpchar, as 1.0.0 does.
        replace(fuzz.new_column('a', 'key'), 'bpchar', case when regent.has_format(3) then 'bpchar' else 'text' end))
    from fuzz.new_column('key', 'key') as key
$$;

create function fuzz.columns(relation regclass) returns table (name text, use text, samples text[]) language sql as $$
    select attname, use, coalesce(samples, '{1, 2, 3, 4, 5, 6}') || case when not attnotnull then array[null] end
    from pg_attribute left join fuzz.kinds() on kind::text = split_part(attname, '_', 2)
    where attrelid = relation and attnum > 0 and not attisdropped and attgenerated = '' and attname <> 'id' order by attnum
$$;

create function fuzz.new_rules(relation regclass) returns text language sql as $$
    select string_agg(name || '=' || case
        when use in ('counter', 'set', 'flag', 'map') then use
        when use = 'ordered' and random() < 0.5 then fuzz.pick('max', 'min')
        else fuzz.pick('lww', 'lww', 'lww:pair') end, ' ')
    from fuzz.columns(relation) where use is not null and name !~ '^key'
$$;

create function fuzz.new_value(name text, samples text[]) returns text language sql as $$
    select format(case name when 'parent' then '(select id from parent where id = %L)' else '%L' end, fuzz.pick(variadic samples))
$$;

create function fuzz.new_insert(relation regclass, id int) returns text language sql as $$
    select format('insert into %s (id, %s) values (%s, %s) on conflict do nothing',
        relation, string_agg(quote_ident(name), ', '), id, string_agg(fuzz.new_value(name, samples), ', '))
    from fuzz.columns(relation)
$$;

create function fuzz.new_statement(relation regclass) returns text language plpgsql as $$
declare
    id int := 1 + floor(random() * 6);
    changes text := (
        select string_agg(format('%I = %s%s', name, case use when 'counter' then name || ' + ' end, fuzz.new_value(name, samples)), ', ')
        from fuzz.columns(relation) where random() < case when name ~ '^(key|nick)' then 0.1 else 0.35 end);
    change text := format('update %s set %s where id', relation, coalesce(changes, 'id = id'));
    removal text := format('delete from %s where id = %s', relation, id);
    dice float8 := random();
begin
    return case
        when dice < 0.25 then fuzz.new_insert(relation, id)
        when dice < 0.5 then change || ' = ' || id
        when dice < 0.8 then change || ' <= ' || id
        when dice < 0.88 then removal
        when dice < 0.95 then removal || '; ' || fuzz.new_insert(relation, id)
        else format('update %1$s set id = 7 - id where id = %2$s and 7 - id not in (select id from %1$s)', relation, id) end;
end $$;

create function fuzz.new_writes() returns text language sql as $$
    select string_agg(format(fuzz.pick('%s', '%s', '%s', '%s', 'savepoint s; %s; release s', 'savepoint s; %s; rollback to s'),
        fuzz.new_statement(fuzz.pick('parent', 'parent', 'child', 'child', 'child', 'parted', 'parted', 'log')::regclass)), e';\n')
    from generate_series(0, (random() * 7)::int)
$$;

create function fuzz.new_migration(prefix text) returns text language sql as $$
    select format('alter table %1$s add %2$s; alter table %1$s drop %3$I', relation, fuzz.new_column(prefix, 'key', 'value'), name)
    from fuzz.pick('parent', 'child', 'parted') as relation, fuzz.columns(relation::regclass)
    where use is not null and name !~ '^key' order by random() limit 1
$$;

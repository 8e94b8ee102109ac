-- For values.rs. Values are computed where that is possible: one that was read from a text would survive being one again.
do $$ declare wanted text; begin
    for wanted in select name from pg_available_extensions
        where name in ('citext', 'cube', 'hstore', 'intarray', 'isn', 'ltree', 'seg', 'postgis', 'vector') order by 1
    loop
        execute format('create extension %I', wanted);
    end loop;
end $$;

create type mood as enum ('', 'NULL', ' a,"b\');
create type pair as (a text, b float8[], c timestamptz); -- noqa: LT01
create type span as range (subtype = text);

create function upto(top float8) returns int return floor(random() * top);
create function pick(variadic choices anycompatiblearray) returns anycompatible language plpgsql
as 'begin return choices[1 + upto(cardinality(choices))]; end';
create function modest() returns float8 return (random() - 0.5) * 10 ^ (upto(16) - 8);
create function double() returns float8
return pick(modest(), modest() * 10 ^ (upto(580) - 290), pick('NaN'::float8, 'Infinity', '-Infinity', '-0', '5e-324', '1.797e308'));
create function decimal_number() returns numeric return round(modest()::numeric, upto(30));
create function letter() returns text return substr(e'aZ ,"''\\{}()\n\r\té😀\x01', 1 + upto(17), 1);
create function words() returns text return (
    select concat(string_agg(pick(letter(), 'NULL', '=>', '\u0000', letter()), '')) from generate_series(1, upto(7))
);
create function label() returns text return substr(md5(upto(2e9)::text), 1, 1 + upto(5));
create function moment() returns timestamp
return pick(
    '2000-01-01'::timestamp + make_interval(days => upto(4e6) - 2000000, secs => random() * 86400),
    'infinity', '-infinity', '1893-03-31 23:59:59.999999'
);
create function instant() returns timestamptz return moment() at time zone 'UTC';
create function place() returns point return point(modest(), modest());
create function bits() returns varbit
return (select concat(string_agg(upto(2)::text, '')) from generate_series(1, upto(70)))::varbit;
create function address() returns inet
return pick(set_masklen('0.0.0.0'::inet + upto(2e9), upto(33)), set_masklen('::ffff:0:0'::inet + upto(2e9), upto(129)));

create view kinds as select
    type,
    expression,
    expression is null as is_refused
from (
    values
        ('bool', 'random() < 0.5'),
        ('int2', 'upto(65536) - 32768'),
        ('int4', 'upto(2e9) - 1000000000'),
        ('int8', '(random() - 0.5) * 1.8e19'),
        ('float4', 'pick(modest(), ''-0'', ''NaN'', ''1.4e-45'')'), ('float8', 'double()'), ('money', 'round(modest()::numeric, 2)'),
        ('numeric', 'pick(decimal_number(), ''NaN'', ''-Infinity'', 0.000, 1e500)'), ('text', 'words()'), ('varchar', 'words()'),
        ('bpchar', 'words() || ''  '''), ('name', 'words()'), ('"char"', 'upto(256) - 128'), ('refcursor', 'words()'),
        ('bytea', 'substr(decode(md5(upto(2e9)::text), ''hex''), upto(18))'), ('uuid', 'md5(upto(2e9)::text)'), ('bit', 'upto(2)'),
        ('varbit', 'bits()'), ('date', 'moment()'), ('timestamp', 'moment()'), ('timestamptz', 'instant()'),
        ('time', 'pick(make_time(upto(24), upto(60), random() * 59), ''24:00'')'),
        ('timetz', 'format(''%s+%s:%s:%s'', make_time(upto(24), upto(60), random() * 59), upto(15), upto(60), upto(60))'),
        ('interval', 'make_interval(months => upto(99) - 50, days => upto(99) - 50, secs => modest())'), ('inet', 'address()'),
        ('cidr', 'address()'), ('macaddr', 'substr(md5(upto(2e9)::text), 1, 12)'), ('macaddr8', 'substr(md5(upto(2e9)::text), 1, 16)'),
        ('point', 'point(double(), double())'), ('box', 'box(place(), place())'), ('circle', 'circle(place(), abs(modest()))'),
        ('lseg', 'lseg(place(), place())'), ('line', 'line(place(), point(1e9, 2e9))'),
        ('polygon', 'polygon(5, circle(place(), 1 + random()))'), ('path', 'popen(path(polygon(box(place(), place()))))'),
        ('json', 'format(e'' {"a" : %s,\n"a": 1.0e3 } '', to_json(words()))'),
        ('jsonb', 'pick(jsonb_build_object(words(), decimal_number()), ''null'', to_jsonb(words()))'),
        (
            'jsonpath',
            'format(pick(''strict $.%s[last - 1] ? (@ > %s)'', ''($.%s + %s) * -(2 - 1)'', ''$.%s + (%s + 1)'',
        ''$.**{2 to last}.%s ? (@ like_regex "^a\\\\." flag "i" || !(@ == %s))''), to_json(words()), decimal_number())'
        ),
        (
            'xml',
            'pick(xmlelement(name a, words() = '''', label()), xmlroot(xmlelement(name b), version ''1.0'', standalone yes),
        xmlroot(xmlelement(name c), version ''1.1''), '' text '')'
        ),
        (
            'tsvector',
            'setweight(to_tsvector(''simple'', label() || '' '' || label()), ''B'') || array_to_tsvector(array[''x'' || words()])'
        ),
        ('pg_lsn', '''0/0''::pg_lsn + upto(2e9) * 1e9'), ('tid', 'format(''(%s,%s)'', upto(2e9), upto(65536))'), ('xid', 'upto(2e9)::text'),
        ('xid8', 'upto(2e9)::text'), ('cid', 'upto(2e9)::text'), ('pg_snapshot', 'format(''10:20:%s'', 10 + upto(10))'),
        ('txid_snapshot', 'format(''10:20:%s'', 10 + upto(10))'), ('int2vector', 'format(''%s -1'', upto(99))'),
        ('aclitem', 'makeaclitem(0, 10, ''select'', false)'), ('int4range', 'int4range(upto(9), 8 + upto(9), ''(]'')'),
        ('int8range', 'int8range(null, upto(9))'), ('numrange', 'numrange(decimal_number(), null, ''()'')'),
        ('daterange', 'daterange(moment()::date, null)'), ('tsrange', 'tsrange(moment(), ''infinity'')'),
        ('tstzrange', 'tstzrange(''-infinity'', instant(), ''[]'')'),
        ('int4multirange', 'int4multirange(int4range(0, upto(9)), int4range(upto(9), 9))'),
        ('int8multirange', 'int8multirange(int8range(0, upto(3)))'), ('nummultirange', 'nummultirange(numrange(decimal_number(), null))'),
        ('datemultirange', 'datemultirange(daterange(moment()::date, null))'), ('tsmultirange', 'tsmultirange(tsrange(moment(), null))'),
        ('tstzmultirange', 'tstzmultirange(tstzrange(instant(), null))'), ('mood', 'pick(variadic enum_range(null::mood))'),
        ('span', 'span(words(), null)'), ('span_multirange', 'span_multirange(span(words(), null))'),
        ('pair', 'pick(row(words(), array_fill(double(), ''{2, 1}'', ''{-3, 7}''), instant())::pair, row(null, null, null)::pair)'),
        ('citext', 'words()'), ('hstore', 'hstore(array[words(), words(), words(), null])'),
        ('cube', 'cube(array[modest(), double()], array[double(), modest()])'), ('ltree', 'label() || ''.'' || label()'),
        ('lquery', 'format(''!%s|b@*%%.*{%s,}.c{1,2}'', label(), upto(9))'), ('ltxtquery', 'format(''(%s | b@) & !c*'', label())'),
        ('ean13', 'format(''400%s?'', 100000000 + upto(8e8))'), ('upc', 'format(''2%s?'', 1000000000 + upto(8e8))'),
        ('isbn', 'format(''%s?'', 100000000 + upto(8e8))'), ('isbn13', 'format(''978%s?'', 100000000 + upto(8e8))'),
        ('ismn', 'format(''M%s?'', 10000000 + upto(8e7))'), ('ismn13', 'format(''9790%s?'', 10000000 + upto(8e7))'),
        ('issn', 'format(''%s?'', 1000000 + upto(8e6))'), ('issn13', 'format(''977%s?'', 100000000 + upto(8e8))'),
        (
            'geometry',
            'st_setsrid(pick(st_makepoint(modest(), modest(), modest(), modest()), st_buffer(st_makepoint(modest(), modest()), 1,
        2), ''POINT EMPTY''), 3857)'
        ),
        ('geography', 'st_makeline(st_makepoint(random(), random()), st_makepoint(random(), random()))'),
        ('vector', 'array[modest(), modest()]'), ('halfvec', 'array[random(), -random()]'), ('sparsevec', 'array[0, modest(), 0]::vector'),
        ('tsquery', null), ('query_int', null), ('seg', null), ('box2d', null), ('box3d', null), ('spheroid', null), ('oid', null),
        ('oidvector', null)
) as listed (type, expression)
where to_regtype(type) is not null;

-- The exceptions only serve indexes, or are sent by name, as regclass is.
create view untried as select t.typname from pg_type as t
where
    t.typtype in ('b', 'r', 'm') and t.typarray <> 0 and t.oid not in (select to_regtype(k.type) from kinds as k)
    and t.typname !~ '^reg|^gtsvector$|^ghstore$|_gist$|^intbig_gkey$|^box2df$|^gidx$';

create function samples(kind text, seed float8) returns text language sql as $$
    select setseed(seed);
    select format('select id, (%s)::%2$s as one, array[(%1$s)::%2$s, null] as list from generate_series(1, 40) as id',
        expression, type)
    from kinds where type = kind
$$;

create procedure fill(kind text, seed float8) language plpgsql as $$ begin
    execute format('insert into %I %s on conflict (id) do update set one = excluded.one, list = excluded.list',
        'of ' || replace(kind, '"', ''), samples(kind, seed));
end $$;

create function wrong_values(kind text, seed float8) returns setof text language plpgsql as $$ begin
    return query execute format('with made as materialized (%s) select made::text || '' became '' || coalesce(t::text, ''nothing'')
        from made left join %I t using (id) where not record_image_eq(row(made.one, made.list), row(t.one, t.list))',
        samples(kind, seed), 'of ' || replace(kind, '"', ''));
end $$;

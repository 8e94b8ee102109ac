-- Hashes of objects that are equal wherever the objects are. They leave out OIDs, the order of a table's columns, Regent's own
-- objects, and what each region has for itself: the numbers of sequences, tablespaces, CLUSTER and REFRESH.
--
-- The facts of an object are a pair: what all major versions of PostgreSQL print alike, and the rest. They are null for an
-- object that is not compared.

-- A region that was copied has parsed each expression a second time, which moves parentheses and casts, and adds aliases.
-- So only the other words count, in their order. In a query or a row, `*` has become the columns in this region's order. There
-- the words are a set, in which each operator has its two neighbors.
create or replace function regent.words_of(expression text) returns text[] language plpgsql immutable strict as $$
declare
    words text[] := array(
        select case word[1] when 'TRUE' then 'true' else word[1] end
        from regexp_matches(expression collate "C",
            '''[^'']*''|::(?:"[^"]*"|[\w.]| [a-z]|\([^()]*\))+|(?:AS )?(?:"[^"]*"|[^][\s(),.:;''"]+)', 'g') as word
        where not starts_with(word[1], '::') and not starts_with(word[1], 'AS '));
begin
    if not words && '{SELECT, VALUES, RETURNING, ROW}' then return words; end if;
    return array(
        select distinct case when word ~ '^[-+*/<>=~!@#%^&|`?]+$' then to_json(words[place - 1:place + 1])::text
            else word end collate "C"
        from unnest(words) with ordinality as listed (word, place) order by 1);
end $$;

-- Servers may have different names for their superusers, and only later versions know MAINTAIN.
create or replace function regent.access_facts(owner oid, acl aclitem[]) returns jsonb language plpgsql stable as $$
begin
    return jsonb_build_array((select rolname from pg_authid where oid = owner and not rolsuper), array(
        select distinct concat_ws(' ', grantee::regrole, privilege_type, is_grantable) collate "C"
        from aclexplode(nullif(acl, '{}')) where grantee <> owner and privilege_type <> 'MAINTAIN' order by 1));
end $$;

create or replace function regent.column_facts(relation oid) returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_build_array(
            jsonb_object_agg(attname, jsonb_build_array(format_type(atttypid, atttypmod), attcollation::regcollation, attnotnull,
                attidentity, attgenerated, case when attacl <> '{}' then regent.access_facts(0, attacl) end)),
            jsonb_object_agg(attname, case when atthasdef then (
                select regent.words_of(pg_get_expr(adbin, adrelid)) from pg_attrdef where (adrelid, adnum) = (attrelid, attnum))
            end))
        from pg_attribute where attrelid = relation and attnum > 0 and not attisdropped);
end $$;

create or replace function regent.column_names(relation oid, numbers smallint[]) returns text[] language plpgsql stable as $$
begin
    return array(select regent.column_name(relation, number) from unnest(numbers) as number);
end $$;

create or replace function regent.relation_facts(relation pg_class) returns jsonb language plpgsql stable as $$
begin
    if relation.relkind in ('i', 'I') then
        return (
            select jsonb_build_array(
                jsonb_build_array(indrelid::regclass, indisunique, indisprimary, regent.column_names(indrelid, indkey::int2[])),
                regent.words_of(pg_get_indexdef(indexrelid)))
            from pg_index where indexrelid = relation.oid and (indisvalid or relation.relkind = 'I'));
    end if;
    return (
        select jsonb_build_array(
            jsonb_build_array(relation.relkind, relation.relrowsecurity, relation.relforcerowsecurity, columns -> 0,
                regent.access_facts(relation.relowner, relation.relacl),
                (select seqtypid::regtype from pg_sequence where seqrelid = relation.oid),
                array(select inhparent::regclass from pg_inherits where inhrelid = relation.oid order by inhseqno)),
            jsonb_build_array(columns -> 1, relation.relpersistence,
                array(select unnest(relation.reloptions) collate "C" order by 1), pg_get_expr(relation.relpartbound, 0),
                regent.words_of(case when relation.relkind = 'p' then pg_get_partkeydef(relation.oid)
                    when relation.relkind in ('v', 'm') then pg_get_viewdef(relation.oid) end)))
        from regent.column_facts(relation.oid) as columns);
end $$;

-- The type of an array or of a table's rows follows from another object.
create or replace function regent.type_facts(type oid) returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_build_array(
            jsonb_build_array(typtype, typnotnull, format_type(typbasetype, typtypmod), regent.column_facts(typrelid) -> 0,
                regent.access_facts(typowner, coalesce(typacl, acldefault('T', typowner))),
                array(select enumlabel from pg_enum where enumtypid = type order by enumsortorder)),
            regent.words_of(pg_get_expr(typdefaultbin, 0)))
        from pg_type where oid = type and typarray <> 0
            and not exists (select from pg_class c where c.oid = typrelid and relkind <> 'c'));
end $$;

-- Versions differ in whether NOT NULL is a constraint, and in how they name the constraints that partitions inherit.
create or replace function regent.constraint_facts(id oid) returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_build_array(
            jsonb_build_array(contype, condeferrable, condeferred, confrelid::regclass, confupdtype, confdeltype,
                case when contype <> 'c' then regent.column_names(conrelid, conkey) end,
                regent.column_names(confrelid, confkey)),
            regent.words_of(pg_get_constraintdef(oid)))
        from pg_constraint where oid = id and contype not in ('n', 't') and conparentid = 0);
end $$;

create or replace function regent.function_facts(id oid) returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_build_array(
            jsonb_build_array(prokind, prosecdef, proisstrict, provolatile, proretset, prorettype::regtype, proargnames,
                regent.access_facts(proowner, coalesce(proacl, acldefault('f', proowner)))),
            jsonb_build_array(prosrc, regent.words_of(translate(array_to_string(proconfig, ' '), '"', '')),
                regent.words_of(pg_get_expr(proargdefaults, 0)), regent.words_of(pg_get_function_sqlbody(oid))))
        from pg_proc where oid = id);
end $$;

create or replace function regent.object_facts(catalog regclass, id oid) returns jsonb language plpgsql stable as $$
begin
    case catalog::text
        when 'pg_class' then return (select regent.relation_facts(c) from pg_class c where oid = id);
        when 'pg_type' then return regent.type_facts(id);
        when 'pg_constraint' then return regent.constraint_facts(id);
        when 'pg_proc' then return regent.function_facts(id);
        when 'pg_trigger' then return (
            select jsonb_build_array(
                jsonb_build_array(tgfoid::regproc, tgtype, tgenabled), regent.words_of(pg_get_triggerdef(id)))
            from pg_trigger t join pg_proc p on p.oid = tgfoid
            where t.oid = id and not tgisinternal and pronamespace <> 'regent'::regnamespace);
        when 'pg_policy' then return (
            select jsonb_build_array(
                jsonb_build_array(polcmd, polpermissive, array(select unnest(polroles)::regrole::text collate "C" order by 1)),
                jsonb_build_array(
                    regent.words_of(pg_get_expr(polqual, polrelid)), regent.words_of(pg_get_expr(polwithcheck, polrelid))))
            from pg_policy where oid = id);
        when 'pg_rewrite' then return (
            select jsonb_build_array(jsonb_build_array(ev_type, ev_enabled, is_instead), regent.words_of(pg_get_ruledef(id)))
            from pg_rewrite where oid = id);
        when 'pg_namespace' then return (
            select jsonb_build_array(regent.access_facts(nspowner, nspacl), null) from pg_namespace where oid = id);
        when 'pg_extension' then return (
            select jsonb_build_array(extnamespace::regnamespace, extversion) from pg_extension where oid = id);
        when 'pg_default_acl' then return (
            select jsonb_build_array(regent.access_facts(0, defaclacl), null) from pg_default_acl where oid = id);
        else return '["exists", null]';
    end case;
end $$;

-- An address is [type, names, arguments], as pg_identify_object_as_address returns them. Null if the object is gone.
create or replace function regent.address_of(catalog regclass, id oid) returns jsonb language plpgsql stable as $$
begin
    if catalog = 'pg_class'::regclass and exists (select from pg_class where oid = id and relkind = 'c') then
        return regent.address_of('pg_type', (select reltype from pg_class where oid = id));
    elsif catalog = 'pg_rewrite'::regclass and exists (select from pg_rewrite where oid = id and ev_type = '1') then
        return regent.address_of('pg_class', (select ev_class from pg_rewrite where oid = id));
    elsif catalog <> all ('{pg_class, pg_type, pg_constraint, pg_proc, pg_trigger, pg_policy, pg_rewrite, pg_namespace,
        pg_extension, pg_collation, pg_operator, pg_opclass, pg_cast, pg_statistic_ext, pg_ts_config, pg_ts_dict,
        pg_foreign_server, pg_foreign_data_wrapper, pg_default_acl}'::regclass[])
    then
        return null;
    end if;
    return (
        select jsonb_build_array(type, object_names, object_args) from pg_identify_object_as_address(catalog, id, 0)
        where object_names is not null);
end $$;

-- The comments on an object and its columns have an address of their own, so that only COMMENT compares them.
create or replace function regent.comment_address(address jsonb) returns jsonb language sql stable as $$
    select jsonb_set(address, '{0}', to_jsonb('comment on ' || (address ->> 0)))
$$;

create or replace function regent.comment_facts(catalog regclass, id oid) returns jsonb language plpgsql stable as $$
declare
    relation oid := case catalog::text
        when 'pg_class' then id when 'pg_type' then (select typrelid from pg_type where oid = id) end;
begin
    return jsonb_build_array(jsonb_build_array(obj_description(id, catalog::name), (
        select jsonb_strip_nulls(jsonb_object_agg(attname, col_description(relation, attnum)))
        from pg_attribute where attrelid = relation and attnum > 0)), null);
end $$;

create or replace function regent.short_hash(facts jsonb) returns text language sql stable as $$
    select left(encode(sha256(convert_to(facts::text, 'UTF8')), 'hex'), 16)
$$;

-- What this region has at an address. `hashes` is [] if it has nothing, and null if that cannot be read now. It never fails.
create or replace function regent.hash_object(address jsonb, out catalog oid, out id oid, out hashes jsonb) language plpgsql
set lock_timeout = '5ms' set search_path = pg_catalog, pg_temp set quote_all_identifiers = off
set standard_conforming_strings = on set timezone = 'UTC' set datestyle = iso set intervalstyle = postgres
set extra_float_digits = 3 set bytea_output = hex set lc_monetary = 'C' as $$
declare
    facts jsonb;
begin
    select classid, objid into catalog, id from pg_get_object_address(replace(address ->> 0, 'comment on ', ''),
        array(select jsonb_array_elements_text(address -> 1)), array(select jsonb_array_elements_text(address -> 2)));
    facts := case when address ->> 0 ^@ 'comment on ' then regent.comment_facts(catalog, id)
        else regent.object_facts(catalog, id) end;
    hashes := case when facts is null then '[]'
        else jsonb_build_array(regent.short_hash(facts -> 0), regent.short_hash(facts -> 1)) end;
exception
    when undefined_object or undefined_table or undefined_function or invalid_schema_name or wrong_object_type then
        if id is null then hashes := '[]'; end if;
    when others then null;
end $$;

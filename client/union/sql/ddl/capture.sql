-- What the gate calls around a DDL statement. client/gate/union/ddl_describe.c makes `statement`.

create or replace function regent.refuse_statement(what text, advice text) returns void language plpgsql as $$
begin
    raise exception '% cannot be sent to the other regions of the union', what using errcode = 'feature_not_supported', hint = advice;
end $$;

-- The shared tables to which these tables, partitions, indexes or sequences belong.
create or replace function regent.tables_of(relations oid[]) returns int[] language plpgsql stable as $$
begin
    return array(
        select distinct number from (
            select regent.full_name(regent.root(coalesce((select indrelid from pg_index where indexrelid = relation), relation))) from unnest(tables_of.relations) as relation offset 0
        ) as named (wanted) join regent.shared on name = wanted or sequences ? wanted);
end $$;

create or replace function regent.tables_related_to(relations regclass[]) returns int[] language sql stable as $$
    select regent.tables_of(array(select regent.related_tables(relation)::oid from unnest(relations) as relation))
$$;

-- The shadow of a table that is being dropped must not keep the same statement from dropping the types of its key.
create or replace function regent.release_types(table_number int) returns void language plpgsql as $$
declare
    shadow regclass := 'regent.shadow_' || table_number;
begin
    perform regent.run_locally(format('alter table %s drop %I cascade', shadow, attname)) from pg_attribute
    where attrelid = shadow and exists (select from pg_depend where (classid, objid, objsubid) = ('pg_class'::regclass, attrelid, attnum));
end $$;

-- Returns the statement with what the catalog will no longer tell afterwards.
create or replace function regent.before_statement(statement jsonb) returns jsonb language plpgsql as $$
declare
    targets oid[] := regent.texts_in(statement -> 'targets');
    attached oid[] := regent.texts_in(statement -> 'attached');
    tag text := statement ->> 'tag';
begin
    if tag = 'REINDEX' then
        perform regent.refuse_statement('REINDEX of an invalid index', 'Drop the index, and create it again.');
    elsif tag = 'ALTER TABLE' and statement -> 'is_concurrent' = 'true' then
        perform regent.refuse_statement('DETACH PARTITION CONCURRENTLY', 'Leave out CONCURRENTLY.');
    elsif regent.is_home() and not (tag in ('DROP TABLE', 'DROP VIEW', 'DROP INDEX', 'DROP SEQUENCE') and targets = '{}') then
        -- Applications run DROP TABLE IF EXISTS before they make a temporary table, which must not wait for a migration.
        -- The gate releases this lock if the statement turns out to change nothing permanent.
        perform regent.lock('regent.shared');
    end if;
    -- Other statements are cheap, and may turn out to be temporary or to do nothing.
    if targets <> '{}' and not exists (select from pg_index join pg_class on oid = indexrelid where indrelid = targets[1] and relname = statement ->> 'unless_exists') then
        perform regent.require_home();
    end if;
    if regent.tables_of(targets) <> '{}' and regent.tables_of(attached) = '{}' and exists (select from pg_class where oid = any (attached) and relkind in ('r', 'p')) then
        perform regent.refuse_statement('a local table as a partition of a shared one', 'Share it first, with `regent union rule`.');
    end if;
    statement := statement || jsonb_build_object('tables', regent.tables_of(targets || attached), 'related', regent.tables_related_to(targets::regclass[]),
        'roles', regent.roles_of(statement), 'indexes', (
            select coalesce(jsonb_object_agg(indexrelid, relname), '{}') from pg_index join pg_class on oid = indexrelid
            where indisunique and (indexrelid = any (targets) or indrelid = any (targets))),
        'sequences', case when tag in ('ALTER SEQUENCE', 'ALTER TABLE') then regent.alterable_sequences(targets) end,
        'build', case when tag = 'CREATE INDEX' and statement -> 'is_concurrent' = 'true' and regent.is_home() then regent.begin_build(targets[1]) end,
        'unfinished_indexes', array(select index::oid from regent.unfinished_indexes()),
        'invalid_indexes', regent.invalid_indexes(), 'missing_rights', regent.rights_before(tag),
        'local_partitions', array(select unnest(regent.relations(to_regclass(name)))::oid from regent.membership, unnest(local_tables) as name));
    if regent.is_home() then perform regent.hold_targets(statement); end if;
    -- The functions would prevent a drop, and the triggers an attachment. A role without the right fails before it locks anything.
    perform regent.lock_table(name), regent.drop_functions(number), case when tag ~ '^DROP' then regent.release_types(number) end
    from pg_class c join pg_namespace n on n.oid = relnamespace join regent.shared on name = format('%I.%I', nspname, relname)
    where c.oid = any (case tag
            when 'DROP TABLE' then targets
            when 'DROP OWNED' then array(select oid from pg_class where relowner = any (regent.texts_in(statement -> 'owners')::oid[]))
            else case when targets <> '{}' then attached end end)
        and (pg_has_role(statement ->> 'role', relowner, 'usage') or pg_has_role(statement ->> 'role', nspowner, 'usage'));
    return statement;
end $$;

-- The shared tables that a statement may have changed.
create or replace function regent.touched_tables(statement jsonb) returns int[] language plpgsql as $$
declare
    tag text := statement ->> 'tag';
    created oid := statement ->> 'created';
    locked int[] := case when tag ~ '^(DROP|CREATE SCHEMA|CREATE RULE)' then regent.tables_of(array(
        select relation from pg_locks join pg_class on oid = relation where pid = pg_backend_pid() and relkind in ('r', 'p') and relnamespace <> 'regent'::regnamespace
            and mode = 'AccessExclusiveLock')) end;
    named int[] := locked || regent.texts_in(statement -> 'tables')::int[] || regent.tables_of(created || array(
        select refobjid from pg_depend where tag ~ 'SEQUENCE' and (classid, refclassid) = ('pg_class'::regclass, 'pg_class'::regclass)
            and objid in (created, (statement -> 'targets' ->> 0)::oid)));
begin
    return array(
        select number from regent.shared s where case
            when statement -> 'retexted' @> to_jsonb(number) then true
            when tag in ('GRANT', 'REVOKE') then tag = 'GRANT' and hazards <> '{}'
            when tag in ('ALTER SCHEMA', 'ALTER EXTENSION', 'ALTER COLLATION', 'REASSIGN OWNED', 'DROP OWNED', 'DROP SCHEMA') then true
            when tag in ('ALTER TYPE', 'ALTER DOMAIN') then regent.table_change(s, statement) is not null
            else number = any (named) or to_regclass(name) is null end);
end $$;

-- The effects of a statement, each by table number, as regent.follow_change reads them.
create or replace function regent.effects(statement jsonb) returns jsonb language plpgsql as $$
declare
    touched int[] := regent.touched_tables(statement);
    shareable regclass[] := array(select regent.shareable_tables());
    shared regent.shared;
    relation regclass;
    relations regclass[];
    change jsonb;
    ended jsonb := '{}';
    changed jsonb := '{}';
    begun jsonb := '{}';
    renamed jsonb := (select coalesce(jsonb_object_agg(value, relname), '{}') from jsonb_each_text(statement -> 'indexes') join pg_class on oid = key::oid where relname <> value);
begin
    for shared in select * from regent.shared where number = any (touched) order by number loop
        relation := regent.relation_of(shared.number);
        relations := relations || relation;
        change := case when relation = any (shareable) then regent.table_change(shared, statement) end;
        if relation is null then
            ended := ended || regent.ending(shared, case when to_regclass(shared.name) is null then 'dropped'
                when regent.root(to_regclass(shared.name)) = any (shareable) then 'replaced' else 'local' end);
        elsif relation <> all (shareable) then
            ended := ended || regent.ending(shared, 'local');
        elsif regent.keeps_number(shared, change) and not statement -> 'respelled' @> to_jsonb(shared.number) then
            changed := changed || jsonb_build_object(shared.number, change);
        else
            select ended || (effect -> 'ended'), begun || (effect -> 'begun') into ended, begun
            from regent.replacement(shared, regent.remaining_rules(shared.rules, relation, renamed), change) as effect;
        end if;
    end loop;
    for relation in select unnest(shareable) except select unnest(relations) except select to_regclass(name) from regent.shared where number <> all (touched) loop
        relations := relations || relation;
        begun := begun || regent.beginning(relation, '{}', (select default_policy from regent.membership), statement -> 'tables' = '[]');
    end loop;
    return jsonb_build_object('ended', ended, 'changed', changed, 'begun', begun, 'renamed_indexes', renamed,
        'related', regent.texts_in(statement -> 'related')::int[] || regent.tables_related_to(relations || regent.texts_in(statement -> 'targets')::oid[]::regclass[]
            || (statement ->> 'created')::oid::regclass));
end $$;

-- The rows of CREATE TABLE AS travel as states, and its query may have parameters or read temporary tables.
create or replace function regent.creation_of(relation regclass) returns text language sql stable as $$
    select format('CREATE %sTABLE %s (%s)%s', case when relpersistence = 'u' then 'UNLOGGED ' end, relation, (
        select string_agg(concat(quote_ident(attname), ' ', format_type(atttypid, atttypmod), ' COLLATE ' || nullif(attcollation, 0)::regcollation), ', ' order by attnum)
        from pg_attribute where attrelid = relation and attnum > 0), ' WITH (' || array_to_string(reloptions, ', ') || ')')
    from pg_class where oid = relation
$$;

-- What the other regions run, and how.
create or replace function regent.replay_of(statement jsonb) returns jsonb language plpgsql as $$
declare
    created regclass := (statement ->> 'created')::oid;
    code text := case when statement ->> 'tag' not in ('CREATE FUNCTION', 'CREATE PROCEDURE') then regexp_replace(statement ->> 'text', '''[^'']*''', '', 'g') end;
    target regclass := (statement -> 'targets' ->> 0)::oid;
begin
    if statement -> 'is_nested' = 'true' then
        perform regent.refuse_statement('DDL that runs inside another DDL statement', 'Run it directly, not from an event trigger or an expression.');
    elsif statement ->> 'tag' in ('EXPLAIN', 'EXECUTE') then
        perform regent.refuse_statement(format('DDL inside %s', statement ->> 'tag'), 'Run it directly.');
    end if;
    perform regent.check_session(statement, code);
    if statement ->> 'tag' in ('CREATE TABLE AS', 'SELECT INTO') then
        return jsonb_build_object('statement', regent.creation_of(created));
    elsif statement ->> 'tag' = 'CREATE INDEX' and statement -> 'is_concurrent' = 'true' then
        -- Names may have changed during the build.
        return jsonb_build_object('statement', pg_get_indexdef(created), 'index', regent.full_name(created),
            'settings', (select coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(statement -> 'settings')
                where key ~ '_mem$|^max_parallel_|^(timezone|datestyle|intervalstyle|extra_float_digits|bytea_output)$'));
    end if;
    return jsonb_strip_nulls(jsonb_build_object('settings', statement -> 'settings', 'password_of', statement -> 'password_of',
        'session', regent.session_of(statement),
        'verifier', (select rolpassword from pg_authid where rolname = statement ->> 'password_of'),
        'validated', case when statement -> 'validated' <> '[]' then jsonb_build_object('table', regent.full_name(target), 'names', statement -> 'validated') end));
end $$;

-- The hazards that are foreign keys to local tables, or all others. Linked tables become local or shared one after the other,
-- so only the commit can judge those.
create or replace function regent.links(hazards text[], are_links boolean) returns text[] language sql immutable as $$
    select array(select hazard from unnest(hazards) as hazard where (hazard like 'foreign key % or keep both local') = are_links)
$$;

create or replace function regent.count_hazards(are_links boolean) returns jsonb language plpgsql stable as $$
begin
    return (
        select coalesce(jsonb_object_agg(key, total), '{}') from regent.shared, regent.links(hazards, are_links) as present, lateral (values
            (number::text, cardinality(present)),
            -- Earlier releases have shared these types, so a table keeps them when it gets a new number.
            (name, (select count(*) from unnest(present) as hazard where hazard ~ 'whose text loses'))) as counts (key, total)
        where hazards <> '{}');
end $$;

-- A new name changes the text of a hazard, but not their number.
create or replace function regent.check_hazards(former jsonb, are_links boolean) returns void language plpgsql as $$
begin
    perform regent.refuse_table(name::regclass, present) from regent.shared, regent.links(hazards, are_links) as present
    where hazards <> '{}' and cardinality(present) > greatest(regent.number_in(former, number::text), regent.number_in(former, name));
end $$;

create or replace function regent.check_links() returns void language plpgsql as $$
declare
    former jsonb;
begin
    delete from regent.former_links returning counts into former;
    if found then perform regent.check_hazards(former, are_links => true); end if;
end $$;

-- Refuses what the regions could not merge any more. `former` has the hazards of each table before the statement.
create or replace function regent.check_tables(change jsonb, former jsonb) returns void language plpgsql as $$
begin
    perform regent.refuse_table(name::regclass, array(
        select unnest(regent.refusals(name::regclass, rules, policy is not null, false))
        -- It takes several statements to widen a key that runs out of numbers.
        except select regent.sequence_refusal(serial.name, column_name, {{key_step}}, most::numeric - regent.highest_number(s.name::regclass, serial.name, column_name, is_integer))
        from regent.serials(s.name::regclass) as serial where sequences ? serial.name
        union select 'its writes would not be captured: leave the triggers of Regent as they are' from unnest(regent.relations(name::regclass)) as relation
        where exists (select from pg_trigger join pg_proc p on p.oid = tgfoid where tgrelid = relation and pronamespace = 'regent'::regnamespace
                and tgenabled <> case tgname when 'regent_foreign_keys' then 'R' else 'O' end::"char")
            or not array(select tgname::text from pg_trigger join pg_proc p on p.oid = tgfoid where tgrelid = relation and pronamespace = 'regent'::regnamespace)
                @> array_remove(array['!regent', 'regent_truncate', case when policy is not null then 'regent_foreign_keys' end], null)))
    from regent.shared s where change -> 'changed' ? number::text;
    perform regent.check_hazards(former, are_links => false);
end $$;

create or replace function regent.send_changed_rows(change jsonb) returns void language plpgsql as $$
begin
    perform regent.send_copy(number::int, regent.row_state(number::int, key)) from jsonb_object_keys(change -> 'begun') as number, regent.table_keys(number::int) as key;
    perform regent.restamp(s, key, columns) from regent.shared s, lateral (
        select array_agg(key) from jsonb_each(change -> 'changed' -> number::text -> 'computed') where value -> 'is_repeatable' = 'false' having count(*) > 0
    ) as unrepeatable (columns), regent.table_keys(case when columns is not null then number end) as key;
end $$;

-- Follows a change at home, and sends it with the rows that the other regions cannot compute. With `is_open`, further ones may
-- follow before regent.check_links.
create or replace function regent.make_change(change jsonb, is_open boolean default false) returns void language plpgsql as $$
declare
    hazards jsonb := regent.count_hazards(are_links => false);
    links jsonb := regent.count_hazards(are_links => true);
begin
    perform regent.hold_changed(change);
    change := change || (select jsonb_build_object('local_tables', local_tables) from regent.membership);
    perform regent.keep_former_rows(change);
    perform regent.end_tables(change), regent.follow_change(change), regent.check_tables(change, hazards), regent.send_change(change);
    if regent.count_hazards(are_links => true) <> links then insert into regent.former_links (counts) values (links) on conflict do nothing; end if;
    -- The gate of 1.0.0 checks nothing at the commit.
    if not is_open or current_setting('regent.union_format', true) is null then perform regent.check_links(); end if;
    if change -> 'begun' <> '{}' or change @? '$.changed.*.computed.*' then
        perform regent.with_stored_values(format('select regent.send_changed_rows(%L)', change));
    end if;
end $$;

-- A foreign or unlogged table is not shared itself, so no other check sees it become the child of a shared one.
create or replace function regent.check_parents(children oid[]) returns void language plpgsql as $$
begin
    perform regent.refuse_table(regent.root(inhparent), array[case when relispartition
        then format('its partition %s is a foreign table: make it an ordinary one, or keep the whole table local', c.oid::regclass)
        else regent.kind_refusal('{"kind": "inherited"}', true) end])
    from pg_inherits join pg_class c on c.oid = inhrelid
    where inhrelid = any (children) and case when relkind = 'f' or not relispartition then regent.is_shared(inhparent) end;
end $$;

create or replace function regent.after_statement(statement jsonb) returns void language plpgsql
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' set array_nulls = on set xmloption = content
set plan_cache_mode = force_generic_plan as $$
declare
    change jsonb;
    names text[] := array(
        select regent.full_name(oid) from pg_class where oid = any (regent.texts_in(statement -> 'local_partitions')::oid[]) and not relispartition order by 1);
    attached regclass := (select oid from pg_class where oid = (statement -> 'attached' ->> 0)::oid and relkind in ('r', 'p'));
begin
    if statement -> 'is_concurrent' = 'true' and (statement -> 'targets' = '[]' or statement ->> 'tag' = 'CREATE INDEX' and statement -> 'created' = '0') then return; end if;
    if regent.is_home() then perform regent.lock('regent.shared'); end if;
    perform regent.require_home();
    if statement -> 'missing_rights' <> 'null' then insert into regent.former_rights (missing) values (statement -> 'missing_rights'); end if;
    perform regent.check_parents(regent.texts_in((statement -> 'targets') || (statement -> 'created'))::oid[]
        || regent.relations((statement -> 'attached' ->> 0)::oid)::oid[]);
    update regent.membership set local_tables = names where local_tables <> names;
    change := regent.new_change(btrim(statement ->> 'text', e' \t\r\n')) || regent.replay_of(statement)
        || jsonb_strip_nulls(jsonb_build_object('role', statement -> 'role', 'roles', statement -> 'roles'));
    change := change || regent.reserved_names(statement) || regent.results_of(statement);
    if statement ->> 'tag' = 'ALTER TABLE' and statement ->> 'text' ~* 'able\s+trigger\s+user\M'
        and statement ->> 'text' !~* 'able\s+trigger\s+all\M' and regent.has_format(3)
    then
        change := change || '{"restores_triggers": true}';
    end if;
    perform regent.follow_differences(change);
    delete from regent.unfinished_build where transaction = (statement ->> 'build')::xid8;
    if statement -> 'unfinished_indexes' <> '[]' then perform regent.keep_indexes_invalid(); end if;
    perform regent.make_change(change || regent.number_effects(statement) || regent.effects(regent.with_spellings(statement)), is_open => true);
    perform regent.write_rows(number, attached, 'insert') from unnest(regent.tables_of(array[attached])) as number;
end $$;

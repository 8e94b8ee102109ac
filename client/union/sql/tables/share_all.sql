-- Shares many tables at once, under a policy. Home makes the plan, and every region follows it as a schema change.

create or replace function regent.shares_all() returns boolean language sql stable as $$
    select default_policy is not null from regent.membership
$$;

-- Those of a table's unique indexes that a user has named, alone or after their schema or table.
create or replace function regent.named_indexes(relation regclass, names jsonb) returns table (name text, given text) language sql stable as $$
    select relname::text, given from pg_index join pg_class c on c.oid = indexrelid, jsonb_array_elements_text(names) as given
    where indrelid = relation and indisunique and (given = relname or regent.named_relation(given) = indexrelid
        or right(given, length(relname) + 1) = '.' || relname and regent.named_relation(left(given, -length(relname) - 1)) = relation)
$$;

create or replace function regent.chosen_tables(options jsonb) returns table (relation regclass, mode text, rules jsonb) language sql stable as $$
    select relation, case
            when relation = any (regent.named_relations(options -> 'local')) or not options ? 'tables' and relation not in (select regent.shareable_tables()) then 'local'
            when relation = any (regent.named_relations(options -> 'owned'))
                or regent.full_name(relation) in (select name from regent.shared where policy -> 'is_owned' = 'true') then 'owned'
            else 'shared' end,
        jsonb_strip_nulls(jsonb_build_object(
            'columns', (select jsonb_object_agg(c.key, c.value) from jsonb_each(options -> 'rules') as t, jsonb_each(t.value) as c where regent.named_relation(t.key) = relation),
            'first_claims', (select jsonb_agg(name) from regent.named_indexes(relation, options -> 'first')),
            'merges', (select jsonb_agg(name) from regent.named_indexes(relation, options -> 'merge'))))
    from (select regent.user_relations('{r, p}') where not options ? 'tables' union select unnest(regent.named_relations(options -> 'tables'))) as chosen (relation)
$$;

create or replace function regent.option_refusals(options jsonb, chosen regclass[]) returns setof text language sql stable as $$
    select format('there is no option %s', jsonb_object_keys(options - '{dry_run, tables, rules, owned, local, deletes_win, merge, first, others}'::text[]))
    union all
    select format('there is no such table as %s. A name with capitals needs quotes, like ''"Order"''', name) from (
        select jsonb_array_elements_text(options -> list) from unnest('{tables, owned, local}'::text[]) as list union select jsonb_object_keys(options -> 'rules')
    ) as named (name) where (regent.named_relation(name) = any (chosen)) is not true
    union all
    select regent.increment_refusals(unnest(chosen)) where options ? 'tables' and not regent.shares_all()
    union all
    select regent.increment_differences(options -> 'others')
    union all
    select format('sequence %s counts by {{key_step}}, and other regions would give out the numbers between: let it count by 1, '
        'or by another size if the application takes blocks of numbers', name)
    from regent.free_sequences() where increment = {{key_step}} and not options ? 'tables' and not regent.is_shared_sequence(name::regclass)
    union all
    select format('table %s cannot be both owned and local', relation)
    from unnest(regent.named_relations(options -> 'owned')) as relation where relation = any (regent.named_relations(options -> 'local'))
    union all
    select format('there is no unique index %s: correct --unique', wanted) from unnest('{merge, first}'::text[]) as list, jsonb_array_elements_text(options -> list) as wanted
    where wanted not in (select given from unnest(chosen) as relation, regent.named_indexes(relation, options -> list))
    union all
    select format('table %s: only %s has it: create it in all regions, or drop it', entry ->> 'name', key)
    from jsonb_each(options -> 'others'), jsonb_array_elements(value -> 'tables') as entry where to_regclass(entry ->> 'name') is null
    union all
    select 'PostgreSQL runs without the current regent_gate, so the code of table owners would run as superuser: restart it'
    where not exists (select from pg_settings where name = 'regent.fast_capture')
$$;

create or replace function regent.readiness_refusals(options jsonb) returns setof text language sql stable as $$
    select 'this region does not send batches yet: upgrade all nodes and agents, and see `regent union status`'
    where not regent.has_batches() or exists (select from regent.shared where rules is null)
    union all
    select format('the dry run of region %s is missing from "others"', region)
    from regent.sent where region not in (select (value -> 'region')::int from jsonb_each(options -> 'others'))
$$;

-- Rows are sent and applied in the order of their tables' numbers. A table has more ancestors than each of its parents.
create or replace function regent.parents_first(tables regclass[]) returns regclass[] language sql stable as $$
    with recursive reference as materialized (
        select regent.root(conrelid) as child, regent.root(confrelid) as parent from pg_constraint where contype = 'f'
    ), ancestry (relation, ancestor) as (
        select relation, relation from unnest(tables) as relation union select relation, parent from ancestry join reference on child = ancestor
    )
    select array(select relation from ancestry group by relation order by count(*), relation::text collate "C")
$$;

-- {sequence: the highest number in use}, over this region and `others`.
create or replace function regent.highest_numbers(tables regclass[], has_free_ones boolean, others jsonb) returns jsonb language sql as $$
    select coalesce(jsonb_object_agg(name, highest order by highest), '{}') from (
        select name, regent.highest_number(relation, name, column_name, is_integer) from unnest(tables) as relation, regent.serials(relation)
        union all select name, regent.highest_number(null, name, null, false) from regent.free_sequences() where has_free_ones
        union all select s.key, s.value::bigint from jsonb_each(others) as o, jsonb_each(o.value -> 'sequences') as s
    ) as numbers (name, highest)
$$;

create or replace function regent.findings(tables jsonb[], kind text) returns text[] language sql stable as $$
    select array(select format('table %s: %s', entry ->> 'name', jsonb_array_elements_text(entry -> kind)) from unnest(tables) as entry order by entry ->> 'name')
$$;

-- Clients lock tables in any order, so a wait must end before they notice a deadlock.
create or replace function regent.lock_all(tables regclass[], mode text) returns void language plpgsql set lock_timeout = '300ms' as $$
declare
    relation regclass;
begin
    for attempt in 1..10 loop
        begin
            foreach relation in array tables loop execute format('lock table %s in %s mode', relation, mode); end loop;
            return;
        exception when lock_not_available or deadlock_detected then
            tables := relation || array_remove(tables, relation);
            perform pg_sleep(0.05);
        end;
    end loop;
    raise exception 'open transactions keep writing table %', relation using errcode = 'object_in_use', hint = 'End them; pg_stat_activity shows them.';
end $$;

-- A table that was shared before keeps its rules, and an update still wins over a delete. Home takes over its constraints.
create or replace function regent.give_policy(entry jsonb) returns void language plpgsql as $$
declare
    changed int;
begin
    update regent.shared set policy = jsonb_build_object('deletes_win', false, 'is_owned', entry ->> 'mode' = 'owned'), rules = entry -> 'rules' || rules
    where name = entry ->> 'name' and policy is null returning number into changed;
    if not found then return; end if;
    perform regent.lock('regent.outbox');
    -- These may omit large values, so the last state of a row does not stand for the others.
    update regent.outbox set is_copy = true where table_number = changed and kind = 'state';
    perform regent.generate(changed);
end $$;

-- Runs in every region. One that has got rows since its dry run sends them too.
create or replace function regent.share_tables(plan jsonb) returns void language plpgsql
set session_replication_role = replica set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    entry jsonb;
    prepared regent.shared;
    highest jsonb := plan -> 'sequences';
    had_plain_tables boolean := exists (select from regent.shared where policy is null);
begin
    perform regent.prepare_tables(plan -> 'tables', plan -> 'policy');
    perform regent.lock_all(regent.named_relations(jsonb_path_query_array(plan, '$.tables[*].name')), 'share row exclusive');
    for entry in select jsonb_array_elements(plan -> 'tables') loop
        select * into prepared from regent.shared where number = (entry ->> 'number')::int;
        if not found then
            perform regent.give_policy(entry);
            continue;
        end if;
        perform regent.start_table(prepared, highest, entry -> 'source' = to_jsonb(regent.region())
            or not entry -> 'holders' @> to_jsonb(regent.region()) and regent.has_rows(prepared.name::regclass));
    end loop;
    -- Only now do both ends of each foreign key have their policy.
    perform regent.protect(shared) from regent.shared where hazards <> '{}'
        or had_plain_tables and regent.owner_of(name::regclass) <> any (select regent.owner_of(regent.related_tables(name::regclass)));
    if plan -> 'is_all' = 'false' then return; end if;
    update regent.membership set default_policy = coalesce(default_policy, plan -> 'policy'), local_tables = array(select jsonb_array_elements_text(plan -> 'local'));
    perform regent.share_sequences(plan -> 'sequences');
    perform regent.track_schema();
end $$;

-- docs/internals/protocol/home.md has the options and the result. With a refusal or "dry_run", nothing changes.
create or replace function regent.share_all(options jsonb) returns jsonb language plpgsql strict
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off set jit = off set timezone = 'UTC' set bytea_output = hex
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C'
set plan_cache_mode = force_generic_plan as $$
declare
    is_dry boolean := coalesce(options ->> 'dry_run', 'false');
    chosen regclass[];
    checked regclass[];
    tables jsonb[];
    refusals text[];
    sequences jsonb;
    plan jsonb;
    findings jsonb;
begin
    options := jsonb_strip_nulls(options);
    if options -> 'tables' = '[]' then options := options - 'tables'; end if;
    if not is_dry then perform regent.require_home('shares tables'); end if;
    select regent.parents_first(array_agg(relation)), array_agg(relation) filter (where mode <> 'local') into chosen, checked from regent.chosen_tables(options);
    tables := array(
        select regent.compare_table(regent.survey_table(relation, mode, rules, checked || (select regent.checked_tables())), options -> 'others')
        from regent.chosen_tables(options) order by array_position(chosen, relation));
    refusals := array(select regent.option_refusals(options, chosen) union all select regent.readiness_refusals(options) where not is_dry
        union all select hazard from regent.encoding_hazard() as hazard where hazard is not null and not exists (select from regent.shared)) || regent.findings(tables, 'refusals');
    refusals := refusals || array(
        select format('in %s: %s', key, refusal) from jsonb_each(options -> 'others'), jsonb_array_elements_text(value -> 'refusals') as refusal where refusal <> all (refusals));
    findings := regent.sharing_warnings(tables, checked, not options ? 'tables') || jsonb_build_object(
        'region', regent.region(), 'refusals', refusals, 'increments', regent.increments(),
        'tables', array(select entry - '{rules, refusals, holders}'::text[] from unnest(tables) as entry order by entry ->> 'name'));
    if refusals = '{}' and not is_dry then
        perform regent.lock_schema(), regent.require_home();
        plan := jsonb_build_object('is_all', not options ? 'tables',
            'policy', jsonb_build_object('deletes_win', coalesce((options ->> 'deletes_win')::boolean, true), 'is_owned', false),
            'local', array(select entry -> 'name' from unnest(tables) as entry where entry ->> 'mode' = 'local'),
            'tables', array(
                select entry - '{definition, refusals}'::text[] || jsonb_build_object('number', case when entry -> 'is_new' = 'true' then regent.next_table_number() end)
                from unnest(tables) as entry where entry ->> 'mode' <> 'local'));
        -- Clients take numbers meanwhile, so the sequences are read afterwards.
        perform regent.prepare_tables(plan -> 'tables', plan -> 'policy');
    end if;
    if refusals = '{}' then sequences := regent.highest_numbers(checked, not options ? 'tables', options -> 'others'); end if;
    if plan is not null then perform regent.broadcast('share_tables', plan || jsonb_build_object('sequences', sequences)); end if;
    return findings || jsonb_build_object('is_shared', plan is not null, 'sequences', coalesce(sequences, '{}'));
end $$;

-- For a table that regent.share_all has shared by name.
create or replace function regent.unshare_everywhere(options jsonb) returns jsonb language plpgsql strict set search_path = pg_catalog, pg_temp as $$
declare
    shared regent.shared := (select s from regent.shared s where name = regent.full_name(regent.named_relation(options ->> 'table')) and policy is not null);
begin
    perform regent.require_home('unshares this table');
    if shared.number is null then
        raise exception 'table % is not shared', options ->> 'table' using errcode = 'undefined_table';
    elsif regent.shares_all() then
        raise exception 'this union shares all its tables' using hint = 'Make the table local with `regent union rule`.';
    end if;
    perform regent.broadcast('unshare_table', jsonb_build_object('number', shared.number));
    return jsonb_build_object('table', shared.name);
end $$;

create or replace function regent.unshare_table(plan jsonb) returns void language sql as $$
    select regent.unshare(number) from regent.shared where number = (plan -> 'number')::int
$$;

-- Changes the rules or the mode of a table, as a schema change without a statement.

-- `request` is {"table", "columns", "first_claims", "merges", "mode", "deletes_win"}. What it leaves out stays.
create or replace function regent.requested_rules(rules jsonb, request jsonb) returns jsonb language sql immutable as $$
    select jsonb_build_object(
        'columns', (select coalesce(jsonb_object_agg(key, value), '{}')
            from jsonb_each_text(coalesce(rules -> 'columns', '{}') || coalesce(request -> 'columns', '{}')) where value <> 'lww'),
        'first_claims', array(select unnest(regent.texts_in(rules -> 'first_claims') || claims) except select unnest(merges)),
        'merges', array(select unnest(regent.texts_in(rules -> 'merges') || merges) except select unnest(claims)))
    from regent.texts_in(request -> 'first_claims') as claims, regent.texts_in(request -> 'merges') as merges
$$;

create or replace function regent.rule_effects(relation regclass, request jsonb) returns jsonb language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where name = regent.full_name(relation));
    rules jsonb := regent.requested_rules(shared.rules, request);
    policy jsonb := coalesce(shared.policy, (select default_policy from regent.membership where shared.number is null), '{"deletes_win": false, "is_owned": false}')
        || jsonb_strip_nulls(jsonb_build_object('deletes_win', request -> 'deletes_win', 'is_owned', request ->> 'mode' = 'owned'));
begin
    if request ->> 'mode' = 'local' then
        return case when shared.number is null then '{}' else jsonb_build_object('ended', regent.ending(shared, 'local')) end;
    elsif shared.number is null and not request ? 'mode' then
        raise exception 'table % is local, so it has no rules', relation using hint = 'Add --mode shared to give all regions the rows of home.';
    elsif shared.number is null then
        return jsonb_build_object('begun', regent.beginning(relation, rules, policy, true));
    end if;
    perform regent.refuse_table(relation, regent.refusals(relation, rules || jsonb_build_object('columns', coalesce(request -> 'columns', '{}')), true, false));
    if rules -> 'columns' = regent.requested_rules(shared.rules, '{}') -> 'columns' and policy -> 'deletes_win' = shared.policy -> 'deletes_win' then
        return jsonb_build_object('changed', jsonb_build_object(shared.number, null), 'rules', rules, 'policy', policy);
    end if;
    -- States that were written under different rules cannot be joined.
    return jsonb_build_object('ended', regent.ending(shared, 'replaced'), 'begun', regent.beginning(relation, rules, policy, false));
end $$;

create or replace function regent.set_table_rule(wanted text, request jsonb) returns void language plpgsql as $$
declare
    relation regclass := regent.named_relation(wanted);
    name text := regent.full_name(relation);
    change jsonb;
begin
    if not exists (select from pg_class where oid = relation and relkind in ('r', 'p') and not relispartition) then
        raise exception 'there is no table %', wanted using errcode = 'undefined_table', hint = 'For a partition, name the partitioned table.';
    end if;
    perform regent.lock_schema(), regent.require_home(), regent.lock_table(name);
    update regent.membership set local_tables = array_remove(local_tables, name) || case when request ->> 'mode' = 'local' then array[name] end;
    change := regent.new_change('regent union rule ' || name) || '{"ended": {}, "changed": {}, "begun": {}}' || regent.rule_effects(relation, request);
    perform regent.make_change(change || jsonb_build_object('related', regent.tables_related_to(array[relation])), is_open => true);
end $$;

-- In place of "table", the request may have several "tables".
create or replace function regent.set_rule(request jsonb) returns jsonb language plpgsql set session_replication_role = replica set search_path = pg_catalog, pg_temp
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' set client_min_messages = warning as $$
begin
    request := jsonb_strip_nulls(request);
    if not regent.tracks_schema() then
        raise exception 'rules can be changed only in a union that shares all tables' using hint = 'Run `regent union share --all`, or unshare the table and share it again.';
    elsif request ->> 'mode' not in ('shared', 'owned', 'local') then
        raise exception 'there is no mode "%": expected shared, owned or local', request ->> 'mode';
    end if;
    perform regent.set_table_rule(name, request) from jsonb_array_elements_text(coalesce(request -> 'tables', jsonb_build_array(request -> 'table'))) as name;
    perform regent.check_links(), regent.seal();
    return jsonb_build_object('version', regent.schema_version());
end $$;

-- Each region computes the rows of a materialized view itself. It does so when home first fills the view, so that it can be
-- read everywhere. A failure is a problem in the status, and does not stop the region.

-- The gate calls it after a REFRESH of a view that was not populated.
create or replace function regent.after_first_refresh(statement jsonb) returns boolean language plpgsql as $$
declare
    name text := regent.full_name((statement ->> 'view')::oid);
begin
    if not (regent.has_format(3) and regent.acts_as_home()) then return false; end if;
    perform regent.lock('regent.shared');
    if not regent.acts_as_home() then return false; end if;
    perform regent.send_change(regent.new_change('REFRESH MATERIALIZED VIEW ' || name) || jsonb_build_object(
        'function', 'fill_view', 'argument', jsonb_build_object('settings', statement -> 'settings', 'session',
            jsonb_build_object('view', name,
                'settings', (statement -> 'optional_settings') || (statement -> 'read_settings')))));
    return true;
end $$;

-- This view and those that it reads, as far as they are not populated, the innermost first. Another owner's code
-- must not run with the settings of this one.
create or replace function regent.views_to_fill(wanted regclass) returns setof regclass language sql stable as $$
    with recursive sources (relation, depth) as (
        select wanted::oid, 0
        union
        select refobjid, depth + 1 from sources join pg_rewrite r on (ev_class, ev_type) = (relation, '1')
        join pg_depend on (classid, objid, refclassid) = (r.tableoid, r.oid, 'pg_class'::regclass)
        -- Views can form a cycle.
        where refobjid <> relation and depth < 100
    )
    select relation from sources join pg_class on oid = relation where not relispopulated and relowner = regent.owner_of(wanted)
    group by relation order by max(depth) desc
$$;

create or replace function regent.fill_view(change jsonb) returns void language plpgsql as $$
declare
    wanted regclass := to_regclass(change -> 'session' ->> 'view');
    source regclass;
begin
    delete from regent.unfilled_view
    where relation = wanted or not exists (select from pg_class where oid = relation and not relispopulated);
    for source in select regent.views_to_fill(wanted) loop
        perform regent.run_as(pg_get_userbyid(regent.owner_of(source)), 'refresh materialized view ' || regent.full_name(source),
            regent.settings_of(change) || '{"without writes": ""}');
    end loop;
exception
    when lock_not_available or transaction_rollback then raise;
    when others then
        insert into regent.unfilled_view values (wanted, sqlerrm) on conflict (relation) do update set error = excluded.error;
end $$;

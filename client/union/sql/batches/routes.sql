-- Over which links batches travel. Each region chooses a route from each other one, by path vector, and tells its
-- neighbors. A route only decides who sends unasked: fetch.sql brings whatever a change of routes has left out.

-- One and a half times the pause between two acknowledgements. A clock that was set back makes nothing recent for long.
create or replace function regent.is_recent(moment timestamptz) returns boolean language sql stable as $$
    select moment between now() - interval '1.5 s' and now() + interval '1.5 s'
$$;

-- {region: {writer, cost, path}}. A path begins with the neighbor and ends with that region. A standby link costs more
-- than any path within the topology, and a neighbor that does not apply what it gets costs more still.
create or replace function regent.routes() returns jsonb language plpgsql stable as $$
begin
    return (
        select coalesce(jsonb_object_agg(origin, jsonb_build_object('writer', writer, 'cost', cost, 'path', path)), '{}') from (
            select distinct on (origin) origin, route -> 'writer' as writer, to_jsonb(region) || (route -> 'path') as path,
                (route -> 'cost')::int + case when is_standby then 100 else 1 end
                    + case when acknowledgement -> 'stalled' ? (route ->> 'writer') then 10000 else 0 end as cost
            from regent.sent join regent.neighbor using (region), jsonb_each(acknowledgement -> 'routes'
                || jsonb_build_object(region, jsonb_build_object('writer', writer, 'cost', 0, 'path', jsonb '[]'))) as offer (origin, route)
            where regent.is_recent(arrived_at) and not route -> 'path' @> to_jsonb(regent.region())
            order by origin, cost, region
        ) as best);
end $$;

-- Notes whose batches each neighbor expects from this region, and in which form.
create or replace function regent.follow_routes() returns void language plpgsql as $$
declare
    own text := case when regent.has_format(4) then regent.dialect() end;
begin
    update regent.sent s set (origins, unpacks) = (wanted, is_alike) from regent.neighbor n, lateral (
        select array(select key::smallint from jsonb_each(acknowledgement -> 'routes') where (value -> 'path' -> 0)::int = regent.region() order by 1),
            (acknowledgement ->> 'dialect' = own) is true
    ) as chosen (wanted, is_alike) where n.region = s.region and (origins, unpacks) <> (wanted, is_alike);
end $$;

-- Sends a batch that was just sealed or applied to the regions that expect it.
create or replace function regent.forward(origin text, number bigint) returns void language plpgsql as $$
declare
    source smallint := regent.region_of(origin);
    recipients smallint[];
    links bigint;
begin
    select array_agg(region) filter (where source = any (origins) or source = regent.region() and not is_standby), count(*)
    into recipients, links from regent.sent;
    if cardinality(recipients) = links then recipients := '{0}'; end if;
    for place in 1 .. coalesce(cardinality(recipients), 0) loop
        perform regent.publish(recipients[place], origin, number, number);
    end loop;
end $$;

-- The part of an acknowledgement that also reaches the regions without a working link to this one.
create or replace function regent.own_report() returns jsonb language plpgsql stable as $$
begin
    return jsonb_build_object('writer', regent.writer(), 'position', pg_current_wal_insert_lsn() - '0/0', 'applied', regent.progress(),
        'members', array(select region from regent.sent), 'gone', (select gone from regent.retention), 'home', regent.home_report(),
        'owed', (select coalesce(jsonb_object_agg(region, id), '{}') from regent.owed_copy), 'state', (select state from regent.membership),
        'gives_receipts', true, 'dialect', regent.dialect(),
        'is_copying', exists (select from regent.shared where must_send or unsent_rows > 0) or exists (select from regent.unsealed() where is_copy));
end $$;

-- The newest report of each other member, or nulls.
create or replace view regent.acknowledgements as
select region, acknowledgement ->> 'writer' as writer, arrived_at, acknowledgement from regent.sent left join lateral (
    select * from (
        select arrived_at, case when n.region = sent.region then acknowledgement else acknowledgement -> 'relayed' -> sent.region::text end
        from regent.neighbor n
    ) as reports (arrived_at, acknowledgement) where acknowledgement is not null
    order by split_part(acknowledgement ->> 'writer', '.', 2)::int desc, acknowledgement -> 'position' desc, arrived_at desc limit 1
) as newest on true;

-- {region: report} of the regions that this one reaches, and that a neighbor does not hear itself.
create or replace function regent.reports_for(peer regent.neighbor, routes jsonb) returns jsonb language plpgsql stable as $$
begin
    if not exists (select from jsonb_object_keys(routes - peer.region::text) as other where not peer.acknowledgement -> 'hears' @> other::jsonb) then
        return null;
    end if;
    return (
        select jsonb_object_agg(region, acknowledgement - '{relayed,routes,hears,stalled,request,served,pruned}'::text[]) from regent.acknowledgements
        where region <> peer.region and routes ? region::text and not peer.acknowledgement -> 'hears' @> to_jsonb(region) and acknowledgement is not null);
end $$;

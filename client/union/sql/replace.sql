-- Applies, in one statement, the states that cover all that this region has of their rows. For those, a join would give
-- the state itself and lose nothing. Returns the other states, in their order. tables/values.sql fills it in.
--
-- It locks nothing in advance. A client that changes one of the rows meanwhile also changes its shadow, which raises an
-- error here. The caller then joins the states one by one.
create or replace function regent.replace_template() returns text language sql immutable as $function$ select $template$
create or replace function regent.replace_{{n}}(states jsonb, writer text, are_copies boolean) returns jsonb language plpgsql {{as_owner}}
set lock_timeout = '5ms' set enable_hashjoin = off set enable_mergejoin = off set plan_cache_mode = force_generic_plan set work_mem = '16MB' as {{quote}}
#variable_conflict use_variable
declare
    counts record;
begin
    -- Who keeps a unique value depends on the order of the states.
    if {{has_claims}} then return states; end if;
    if not ({{reads_parents}}) or states @? '$[*].u' then return states; end if;
    {{immediate}}
    with grouped as (
        -- A write covers the earlier ones of its region to the same generation of the row.
        select max(place) as last_place, array_agg(place) as places
        from (select place, states -> place as state from generate_series(0, jsonb_array_length(states) - 1) as place offset 0) as listed
        group by {{key_texts}}, state ->> 'g', case when are_copies then place end
    ), unpacked as (
        select places, state -> 'row' as texts, (state -> 'g')::int as generation, state -> 'v' as vector, nullif(state -> 'x', 'null') as deleted,
            array[{{stamps}}]::bigint[] as stamps, array[{{records}}]::jsonb[] as records, state -> 'o' as overwrites, state -> 'to' as successor
        from (select places, states -> last_place as state from grouped offset 0) as newest offset 0
    ), judged as materialized (
        select i.*, s.xmin as shadow_version, s.ctid as shadow_place,
            s.ctid is not null or i.vector ? '0.0' and exists (select from {{table}} t where {{row_of_state}} offset 0) as has_row,
            (i.overwrites is not null and coalesce(i.deleted = i.vector, true) and case
                when s.ctid is null then (i.deleted is null or i.vector ? '0.0')
                    and array_position(i.stamps, null) is null {{are_maps_plain}}
                else s.generation = i.generation and s.deleted is null and s.overwrites is not null and i.vector @> (s.vector - writer)
                    and (i.vector -> writer > coalesce(s.vector -> writer, '0') or i.deleted = s.vector) {{covers_stamps}}{{are_maps_plain}}
            end{{keeps_identities}}) is true as is_covering
        from (select *, {{typed_key}} from unpacked offset 0) as i
        -- `offset 0` forces a lookup by key. If ANALYZE has found a table empty, a join would read all of it for each state.
        left join lateral (select s.*, s.xmin, s.ctid from regent.shadow_{{n}} s where {{shadow_of_state}} offset 0) as s on true
    ), covering as not materialized (
        select * from judged where is_covering
    ), updated_rows as (
        {{update_all}}
    ), deleted_rows as (
        delete from {{table}} t using covering i where i.has_row and i.deleted is not null and {{lookup_of_state}} returning 1
    ), inserted_rows as (
        insert into {{table}} ({{columns}}) overriding system value select {{values}} from covering i where not i.has_row and i.deleted is null
    ), updated_shadows as (
        update regent.shadow_{{n}} s set vector = i.vector, deleted = i.deleted, last = case when i.deleted is not null then i.texts end,
            stamps = i.stamps, records = i.records,
            overwrites = case when i.overwrites @> s.overwrites then i.overwrites else regent.join_vectors(s.overwrites, i.overwrites) end
        from covering i where s.ctid = i.shadow_place and s.xmin = i.shadow_version returning 1
    ), inserted_shadows as (
        insert into regent.shadow_{{n}}
        select {{key}}, i.generation, i.vector, i.deleted, case when i.deleted is not null then i.texts end, i.stamps, {{zeros}}, i.records, i.overwrites
        from covering i where i.shadow_place is null
    )
    select count(*) filter (where has_row) = (select count(*) from updated_rows) + (select count(*) from deleted_rows)
            and count(shadow_place) = (select count(*) from updated_shadows) as is_complete,
        sum(cardinality(places)) as joined, {{missing_parents}}::jsonb as missing,
        (select coalesce(jsonb_agg(states -> place order by place), '[]') from judged, unnest(places) as place where not is_covering) as rest
    into counts from covering;
    if not counts.is_complete then raise serialization_failure; end if;
    if counts.missing is not null then perform regent.note_{{n}}('missing', null, counts.missing); end if;
    if counts.joined > 0 then perform setval('regent.joined_{{n}}', nextval('regent.joined_{{n}}') + counts.joined - 1); end if;
    return counts.rest;
end {{quote}};
$template$ $function$;

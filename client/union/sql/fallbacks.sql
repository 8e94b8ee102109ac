-- What the gate does in C, and what it leaves to the slower SQL. client/gate/union/fallbacks.c counts it.

-- `recent` covers this minute and the one before. The view is empty on the gate of 1.0.0.
create or replace view regent.code_paths as
select
    counted.step,
    counted.total,
    counted.recent,
    nullif(counted.reason, '') as fallback_reason
from
    jsonb_to_recordset(nullif(current_setting('regent.union_work', true), '')::jsonb)
        as counted (step text, reason text, total bigint, recent bigint);

-- For the status. Below 5,000 in one or two minutes, SQL is fast enough.
create or replace function regent.fallback_problems() returns setof text language plpgsql as $$
begin
    return query
        select format('the step "%s" has recently run in SQL instead of C for %s%% of its work, which takes several times '
            'the CPU. The main reason is "%s". If the lag grows, see the view regent.code_paths', step, div(100 * slow, work), reason)
        from (
            select step, sum(recent) as work, sum(recent) filter (where fallback_reason is not null) as slow,
                (array_agg(fallback_reason order by fallback_reason is null, recent desc))[1] as reason
            from regent.code_paths group by step
        ) as steps where slow >= 5000 and slow > work / 2 order by step;
end $$;

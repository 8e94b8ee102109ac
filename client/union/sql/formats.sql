-- A later format than 2 begins when every instance of every region has an agent and a gate that understand it.

-- Whether this region may send what only that format has. Regions learn it at different times, so a receiver goes by
-- what a message carries.
create or replace function regent.has_format(wanted int) returns boolean language plpgsql stable as $$
begin
    return (select format >= wanted from regent.membership);
end $$;

-- An agent of 1.0.0 that comes back would never take the announcement of its successor back.
create or replace function regent.announced_format() returns int language plpgsql stable as $$
begin
    return (select least(readable_format, greatest(format, 2, current_setting('regent_union.agent_format', true)::int)) from regent.membership);
end $$;

create or replace function regent.all_read(wanted int) returns boolean language sql stable as $$
    select m.readable_format >= wanted and not exists (
        select from regent.sent left join regent.heard as h using (region) where ((h.view -> 'reads')::int >= wanted) is not true)
    from regent.membership as m
$$;

create or replace function regent.enter_third_format() returns void language plpgsql as $$
begin
    update regent.membership set format = 3, readable_format = greatest(readable_format, 3);
    perform regent.separate_numbers();
end $$;

-- For a new union, all of whose instances read that format.
create or replace function regent.start_in(wanted int) returns void language plpgsql as $$
begin
    if wanted >= 2 then perform regent.switch_to_batches(); end if;
    if wanted >= 3 then perform regent.enter_third_format(); end if;
    if wanted >= 4 then perform regent.enter_fourth_format(); end if;
end $$;

-- Announces what this group reads, and switches to the highest format that all regions read. There is no way back.
-- Returns whether this call has switched.
create or replace function regent.switch_format(readable int) returns boolean language plpgsql as $$
declare
    former int := (select format from regent.membership);
    oldest_table int := (select min(revision) from regent.shared);
begin
    if oldest_table < 3 then return false; end if;
    if oldest_table < 6 then readable := least(readable, 2); end if;
    update regent.membership set readable_format = greatest(readable, format) where readable_format <> greatest(readable, format);
    -- A region that acknowledges batches has heard from all that they are ready, and sends nothing else any more.
    if regent.all_read(2) or exists (select from regent.neighbor) then perform regent.switch_to_batches(); end if;
    if former < 3 and regent.all_read(3) then perform regent.enter_third_format(); end if;
    if former < 4 and regent.all_read(4) then perform regent.enter_fourth_format(); end if;
    return regent.has_format(former + 1);
end $$;

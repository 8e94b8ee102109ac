-- Format 3 begins when every instance of every region has an agent and a gate that understand it.

-- Whether this region may send what only that format has. Regions learn it at different times, so a receiver goes by
-- what a message carries.
create or replace function regent.has_format(wanted int) returns boolean language sql stable as $$
    select format >= wanted from regent.membership
$$;

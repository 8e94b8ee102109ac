-- What a table gets once, when it becomes shared. tables/values.sql fills it in.
create or replace function regent.shadow_template() returns text language sql immutable as $function$ select $template$

-- The shadow of a deleted row stays as its tombstone: `deleted` has the vector that deletes have seen, and `last` the values.
create table regent.shadow_{{n}} (
    {{key_definitions}},
    generation int not null,
    vector jsonb not null,
    deleted jsonb,
    last jsonb,
    -- One for each column with the rule lww, or for several together.
    stamps bigint[] not null,
    -- The event of each stamp that this region has written. It is not sent: it only shows which values were lost.
    events bigint[] not null,
    -- One for each counter, set, flag and map.
    records jsonb[] not null,
    -- losses.sql explains it. Null if revision 1 has written the shadow.
    overwrites jsonb,
    -- The stamps of this region that are in regent.conflict, in the same form. It is not sent.
    -- A tombstone also keeps here what an insert in the same transaction needs to take the delete back.
    counted jsonb,
    primary key ({{shadow_key}})
) with (fillfactor = 85);

create sequence regent.joined_{{n}};
create sequence regent.conflicts_{{n}};
-- The generation with which new keys begin. It is above those of all pruned tombstones.
create sequence regent.generation_{{n}};
$template$ $function$;

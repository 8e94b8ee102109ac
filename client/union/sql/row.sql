-- The functions that every shared table has, with or without a key. tables/values.sql fills it in.
create or replace function regent.row_template() returns text language sql immutable as $function$ select $template$

create or replace function regent.to_row_{{n}}(texts jsonb) returns {{table}} language plpgsql stable {{as_owner}} as {{quote}}
declare
    result {{table}};
begin
    -- No marker of a partial state is ever read as a value.
    if texts @? '$.*.unchanged' then raise sqlstate 'RG003' using message = 'a large value of this row has not arrived'; end if;
    {{assignments}}
    return result;
end {{quote}};

create or replace function regent.to_texts_{{n}}(present {{table}}) returns jsonb language plpgsql stable as {{quote}}
begin
    return {{texts}};
end {{quote}};

-- client/gate/union/layout.c reads this body, from its first brace to its last.
create or replace function regent.layout_{{n}}() returns jsonb language sql immutable as {{quote}}
    select $layout${{layout}}$layout$::jsonb
{{quote}};

-- The gate records most writes in place of this body, and a search path would take a tenth of their time. So it names
-- the schema of every type and operator.
create or replace function regent.capture_{{n}}() returns trigger language plpgsql security definer {{partitions_as_owner}}{{settings}} as {{quote}}
begin
    if {{is_owned}} or tg_relid operator(pg_catalog.<>) {{table_name}}::pg_catalog.regclass then
        perform regent.admit_write(tg_relid, {{table_name}}, {{is_owned}});
    end if;
    perform regent.handle_{{n}}(tg_op, old, new, old.xmin, new.ctid);
    return null;
end {{quote}};

-- Only through these two does the table's owner reach what all tables have in common.
create or replace function regent.send_{{n}}(state jsonb, writer text) returns void language plpgsql {{for_owner}} as {{quote}}
begin
    if jsonb_typeof(state -> 'row') is distinct from 'object' or (state -> 'g')::int is null or coalesce((state -> 's')::int, 0) <> {{version}} then
        raise invalid_parameter_value using message = 'this is no state of a row';
    end if;
    if state ? 'u' then state := regent.with_markers(state); end if;
    insert into regent.outgoing (sender, kind, writer, table_number, content) values (regent.region(), 'state', writer, {{n}}, state);
end {{quote}};

create or replace function regent.note_{{n}}(what text, texts jsonb, detail jsonb) returns void language plpgsql {{for_owner}} as {{quote}}
begin
    perform regent.note({{n}}, what, texts, detail);
end {{quote}};
$template$ $function$;

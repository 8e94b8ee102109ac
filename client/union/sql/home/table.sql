-- The functions with which home fits, undoes and restores the rows of a table. tables/values.sql fills it in.
create or replace function regent.checked_template() returns text language sql immutable as $function$ select $template$

create or replace function regent.lock_row_{{n}}(key jsonb) returns text language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
begin
    return (select concat(t.*) from {{table}} t where {{row_of_key}} for no key update);
end {{quote}};

-- Moves a row into its shadow, where no constraint sees it. The next join puts it back, before the transaction ends.
create or replace function regent.lift_{{n}}(key jsonb) returns void language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    present {{table}};
begin
    delete from {{table}} t where {{row_of_key}} returning t.* into present;
    if not found then return; end if;
    insert into regent.shadow_{{n}} select * from regent.first_shadow_{{n}}(present) on conflict do nothing;
    update regent.shadow_{{n}} s set last = regent.to_texts_{{n}}(present) where {{shadow_of_key}};
end {{quote}};

-- Sends a locked row as it is, in a generation above this one.
create or replace function regent.renew_{{n}}(key jsonb, replaced int) returns void language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    present {{table}};
begin
    select t.* into strict present from {{table}} t where {{row_of_key}};
    perform regent.write_{{n}}(present, present, 'delete');
    update regent.shadow_{{n}} s set generation = replaced where {{shadow_of_key}};
    perform regent.write_{{n}}(present, present, 'insert');
end {{quote}};

-- Inserts a row, or updates some of its columns, as a write of this region that fires no trigger of the application.
create or replace function regent.rewrite_{{n}}(texts jsonb, is_insert boolean) returns void language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    key jsonb := texts;
    present {{table}};
    merged {{table}};
    incoming alias for merged;
    new alias for merged;
    old alias for present;
begin
    {{immediate}}
    if is_insert then
        merged := regent.to_row_{{n}}(texts);
        {{adjustments}}
        insert into {{table}} ({{columns}}) overriding system value values ({{merged_values}});
        perform regent.write_{{n}}(merged, merged, 'insert');
        return;
    end if;
    select t.* into present from {{table}} t where {{row_of_key}} for no key update;
    if not found then raise exception 'the updated row of % was deleted since', {{table_name}} using hint = 'Dismiss the case.'; end if;
    merged := regent.to_row_{{n}}(regent.to_texts_{{n}}(present) || texts);
    {{adjustments}}
    {{update}}
    perform regent.write_{{n}}(merged, present, 'update');
end {{quote}};
$template$ $function$;

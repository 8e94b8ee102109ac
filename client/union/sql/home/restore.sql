-- How a rejected write is closed: dismissed, written again, or merged into the row that has won.

create or replace function regent.require_home(action text) returns void language plpgsql as $$
begin
    perform regent.refuse_if_removed();
    if not regent.is_home() then
        raise exception 'only the home region %', action using errcode = 'read_only_sql_transaction', hint = format('Connect to home, which is region %s. `regent union status` shows its name.', regent.home_region());
    end if;
end $$;

-- A rejected write as it would be after the schema changes since. Values of dropped columns stay only in the record.
create or replace function regent.modernized(inout rejection regent.rejection) language plpgsql as $$
declare
    relation regclass := (select name from regent.shared where number = rejection.table_number and version > rejection.version);
    changes jsonb[] := regent.changes_since(rejection.table_number, jsonb_build_object('s', rejection.version));
    change jsonb;
    translated record;
begin
    if relation is null then return; end if;
    translated := regent.translate_row(relation, rejection.rejected_row, changes);
    -- A value that does not convert must fail again, unless the restore sets another one.
    rejection.rejected_row := translated.texts || (select coalesce(jsonb_object_agg(name, translated.lost -> name), '{}') from unnest(translated.failed) as name);
    rejection.key := regent.key_of(rejection.table_number, rejection.rejected_row);
    if rejection.kept_row is not null then
        select texts - failed into rejection.kept_row from regent.translate_row(relation, rejection.kept_row, changes);
    end if;
    if rejection.columns is null then return; end if;
    foreach change in array changes loop
        rejection.columns := array(select coalesce(change -> 'renamed' ->> name, name) from unnest(rejection.columns) as name where not change -> 'dropped' ? name);
    end loop;
end $$;

-- Locks and returns the open rows of a case: its cause first, and then parents mostly before their children.
create or replace function regent.open_case(wanted uuid) returns setof regent.rejection language plpgsql as $$
begin
    perform regent.require_home('resolves rejected writes');
    return query select * from regent.rejection where case_id = wanted and resolution is null order by id <> case_id, table_number, rejected_at for update;
    if not found then raise exception 'there is no open case %', wanted using hint = 'The view regent.rejected_writes lists the cases.'; end if;
end $$;

create or replace function regent.resolve(rejection uuid, outcome text, heir jsonb default null) returns void language sql as $$
    with resolved as (update regent.rejection r set resolution = outcome, successor = heir where id = rejection returning r)
    select regent.send_rejection(r) from resolved
$$;

-- Returns the number of rows in the case.
create or replace function regent.dismiss(case_id uuid) returns bigint language sql strict as $$
    select count(*) from regent.open_case($1), regent.resolve(id, 'dismissed')
$$;

-- The row that has the same value as `texts` in a unique index.
create or replace function regent.winner(shared regent.shared, index_name text, texts jsonb) returns jsonb language sql as $$
    select regent.as_owner(shared.name::regclass, format('select regent.to_texts_%s(t.*) from %s t where %s and %s limit 1',
        shared.number, shared.name, coalesce(pg_get_expr(indpred, indrelid), 'true'), (
            select string_agg(format(case when indnullsnotdistinct then '((%1$s) %2$s %3$s or num_nulls(%1$s, %3$s) = 2)' else '(%s) %s %s' end,
                part, regent.index_operator(indexrelid, place, 3), format('(select %s from regent.to_row_%s($1))', part, shared.number)), ' and ')
            from generate_series(1, indnkeyatts) as place, pg_get_indexdef(indexrelid, place, false) as part)), texts)
    from pg_index join pg_class c on c.oid = indexrelid
    where indrelid = any (regent.relations(shared.name::regclass)) and relname = index_name and indisunique and not indisexclusion
$$;

-- The values with which a row refers to the successors of its rejected parents.
create or replace function regent.redirections(shared regent.shared, texts jsonb) returns jsonb language sql stable as $$
    select coalesce(jsonb_object_agg(child_column, successor -> parent_column) filter (where successor -> parent_column <> texts -> child_column), '{}')
    from pg_constraint, lateral (
        select jsonb_object_agg(own, other) as pairs, jsonb_object_agg(other, texts -> own) as parent
        from unnest(conkey, confkey) as part (one, another), regent.column_name(conrelid, one) as own, regent.column_name(confrelid, another) as other
    ) as reference, lateral (
        select successor from regent.rejection
        where successor is not null and rejected_row @> parent and table_name = regent.full_name(regent.root(confrelid)) order by rejected_at desc limit 1
    ) as followed, jsonb_each_text(pairs) as pair (child_column, parent_column)
    where contype = 'f' and conparentid = 0 and conrelid = any (regent.relations(shared.name::regclass)) and parent = jsonb_strip_nulls(parent)
$$;

-- A table may have been shared again under another number.
create or replace function regent.table_of(rejection regent.rejection, out shared regent.shared) language plpgsql stable as $$
begin
    select * into shared from regent.shared s where s.number = rejection.table_number or s.name = rejection.table_name order by s.number <> rejection.table_number;
    if not found then
        raise exception 'table % is no longer shared', rejection.table_name using hint = 'Copy the row from regent.rejected_writes, and dismiss the case.';
    end if;
end $$;

-- Returns false if no row has the value any more.
create or replace function regent.merge_into_winner(rejection regent.rejection, index_name text, texts jsonb) returns boolean language plpgsql as $$
declare
    winner jsonb := regent.winner(regent.table_of(rejection), index_name, texts);
begin
    if winner is null or rejection.operation <> 'insert' then return false; end if;
    perform regent.resolve(rejection.id, 'merged', winner);
    return true;
end $$;

-- The values that a restore writes.
create or replace function regent.restored_texts(rejection regent.rejection, shared regent.shared, changes jsonb) returns jsonb language plpgsql as $$
declare
    texts jsonb := (
        select rejection.key || coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(rejection.rejected_row)
        where rejection.columns is null or key = any (rejection.columns));
    unknown text := (select string_agg(name, ', ') from jsonb_object_keys(changes - shared.key_columns - shared.merged_columns) as name);
begin
    if unknown is not null then
        raise exception 'table % has no column % that can be set', shared.name, unknown using errcode = 'undefined_column';
    elsif changes ?| shared.key_columns and not shared.is_keyless and (rejection.operation <> 'insert'
        or exists (select from regent.rejection r where r.case_id = rejection.case_id and r.id <> rejection.id and r.resolution is null))
    then
        raise exception 'only an insert without children can get another key' using hint = 'Copy the rows from regent.rejected_writes, and dismiss the case.';
    end if;
    texts := texts - regent.omitted(texts);
    -- New values take the place of those whose columns were dropped.
    if changes <> '{}' then texts := texts - array(select name from jsonb_object_keys(texts) as name where name like '% (dropped)'); end if;
    select string_agg(name, ', ') into unknown from jsonb_object_keys(texts - shared.key_columns - shared.merged_columns) as name;
    if unknown is not null then
        raise exception 'table % no longer has the column %', shared.name, unknown
            using hint = 'If its value has moved to another column, set that with --set. Or copy the row from regent.rejected_writes, and dismiss the case.';
    end if;
    -- An object would be taken for the marker of an omitted value.
    texts := texts || changes
        || (select coalesce(jsonb_object_agg(name, changes ->> name), '{}') from unnest(regent.omitted(changes)) as name);
    -- Fails for a value that regent.to_row_N would cut.
    perform regent.as_owner(shared.name::regclass, regent.assignment(key, value), texts) from jsonb_each(regent.definition(shared.name::regclass) -> 'columns') where texts ? key;
    return texts;
end $$;

-- A row as this session writes it. The text of a time depends on the session that has recorded it.
create or replace function regent.respelled(shared regent.shared, texts jsonb) returns jsonb language sql as $$
    select regent.as_owner(shared.name::regclass, format('select regent.to_texts_%1$s(regent.to_row_%1$s($1))', shared.number), texts)
$$;

-- The values for a locked row, so that no other write is lost. A counter gets its difference from `kept`. Any other
-- column must still be as in `kept`, or be in `changes`.
create or replace function regent.rebased(shared regent.shared, texts jsonb, kept jsonb, changes jsonb) returns jsonb language plpgsql as $$
declare
    present jsonb := regent.row_state(shared.number, texts) -> 'row';
    wanted jsonb := regent.respelled(shared, present || texts);
    name text;
    endangered text[];
begin
    for name in select key from jsonb_each(texts - shared.key_columns) where not changes ? key order by key loop
        if regent.rule_of(shared.rules, name) = 'counter' and kept ->> name is not null then
            texts := texts || jsonb_build_object(name, ((present ->> name)::numeric + (wanted ->> name)::numeric - (kept ->> name)::numeric)::text);
        elsif present -> name <> wanted -> name then
            continue when case when kept ? name then regent.respelled(shared, present || jsonb_build_object(name, kept -> name)) = present end;
            endangered := endangered || name;
        end if;
    end loop;
    if endangered is not null then
        raise exception 'this could overwrite a newer value of % in row % of %', array_to_string(endangered, ', '), regent.key_of(shared.number, texts), shared.name
            using hint = 'Compare the row with the case. Then choose each of these values with --set, or dismiss the case.';
    end if;
    return texts;
end $$;

-- Writes one row with deferred foreign keys, and returns the arguments for regent.check_keys.
-- A child that the winner has already, such as the same tag on the same post, is merged as well.
create or replace function regent.restore_row(rejection regent.rejection, changes jsonb) returns jsonb language plpgsql as $$
declare
    shared regent.shared := regent.table_of(rejection);
    texts jsonb := regent.restored_texts(rejection, shared, changes);
    moved jsonb := regent.redirections(shared, texts);
    key jsonb := regent.key_of(shared.number, texts || moved);
    former text := regent.lock_row(shared.number, key);
    is_insert boolean := rejection.operation = 'insert' or rejection.operation = 'write' and former is null;
    index_name text;
    detail text;
    omitted text := (
        select string_agg(name, ', ') from unnest(regent.omitted(rejection.rejected_row)) as name
        where not changes ? name and name = any (shared.key_columns || shared.merged_columns));
begin
    if omitted is not null and (is_insert or shared.is_keyless) then
        raise exception 'this update of % has left % unchanged, and its row is gone', shared.name, omitted
            using hint = 'Give each of these values with --set, or dismiss the case.';
    end if;
    execute format('select regent.rewrite_%s($1, $2)', shared.number)
    using case when is_insert or former is null or shared.is_keyless then texts || moved else regent.rebased(shared, texts || moved, rejection.kept_row, changes) end, is_insert;
    perform regent.resolve(rejection.id, 'restored', case when moved <> '{}' and rejection.operation = 'insert' then texts || moved end);
    return jsonb_build_array(shared.number, key, former);
exception when unique_violation then
    get stacked diagnostics index_name = constraint_name, detail = pg_exception_detail;
    if moved = '{}' or regent.winner(shared, index_name, texts) is not null or not regent.merge_into_winner(rejection, index_name, texts || moved) then
        raise unique_violation using message = sqlerrm, detail = detail, constraint = index_name, hint = concat('Choose another value with --set COLUMN=VALUE',
            case when rejection.operation = 'insert' and rejection.constraint_name = index_name then ', or give its children to the other row with --into-winner' end, '.');
    end if;
    return null;
end $$;

-- Deletes a row again, if it still has the values that the delete has seen. Returns the same as regent.restore_row.
create or replace function regent.restore_delete(rejection regent.rejection) returns jsonb language plpgsql as $$
declare
    shared regent.shared := regent.table_of(rejection);
    advice constant text := 'Delete the row yourself if it has to go, and dismiss the case.';
    key jsonb := regent.key_of(shared.number, rejection.rejected_row);
    former text;
    present jsonb;
begin
    if shared.policy is null or not rejection.rejected_row ?& shared.key_columns then
        raise exception 'this delete cannot be restored, because table % %', shared.name,
            case when shared.policy is null then 'has no home' else 'has another key now' end using hint = advice;
    end if;
    perform regent.resolve(rejection.id, 'restored');
    former := regent.lock_row(shared.number, key);
    if former is null then return null; end if;
    present := case when shared.is_keyless then regent.respelled(shared, key) else regent.row_state(shared.number, key) -> 'row' end;
    if regent.respelled(shared, present || rejection.rejected_row) <> present then
        raise exception 'row % of % has changed since this delete', key, shared.name using hint = advice;
    end if;
    perform regent.as_owner(shared.name::regclass, format(case when shared.is_keyless
        then 'with gone as (delete from %2$s t using regent.copies_%1$s($1, 1) as c where (t.ctid, t.tableoid) = (c.place, c.relation)
            returning 1) select to_jsonb(count(regent.write_%1$s($1, -1))) from gone'
        else 'select to_jsonb(count(regent.write_%1$s(t.*, t.*, ''delete''))) from regent.to_row_%1$s($1) as t' end,
        shared.number, shared.name), present);
    execute format('select regent.lift_%s($1)', shared.number) using key;
    return jsonb_build_array(shared.number, key, former);
end $$;

-- Writes all rows of a case again, or none, and returns how many. `changes` has other values for the row that has
-- caused it. With `into_winner` that row stays away, and its children go to the row that has its unique value.
create or replace function regent.restore(case_id uuid, changes jsonb default '{}', into_winner boolean default false) returns bigint language plpgsql strict
set session_replication_role = replica set search_path = pg_catalog, pg_temp set regent_union.defers_keys = 'on' set timezone = 'UTC' set bytea_output = hex
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' as $$
declare
    rejection regent.rejection;
    written jsonb[];
begin
    if jsonb_typeof(changes) <> 'object' or into_winner and changes <> '{}' then
        raise exception 'give either an object of new values, or into_winner' using errcode = 'invalid_parameter_value';
    end if;
    for rejection in select * from regent.open_case(case_id) loop
        rejection := regent.modernized(rejection);
        if rejection.operation = 'delete' then
            if changes <> '{}' or into_winner then
                raise exception 'case % is a delete, which takes no values', case_id using hint = 'Leave out --set and --into-winner.';
            end if;
            written := array_append(written, regent.restore_delete(rejection));
        elsif written is not null or not into_winner then
            written := array_append(written, regent.restore_row(rejection, case when written is null then changes else '{}' end));
        elsif regent.merge_into_winner(rejection, rejection.constraint_name, rejection.rejected_row) then
            written := '{null}';
        else
            raise exception 'case % is no insert whose unique value another row has', case_id using hint = 'Restore it without --into-winner, or dismiss it.';
        end if;
    end loop;
    perform regent.check_keys((entry -> 0)::int, entry -> 1, entry ->> 2) from unnest(written) as entry where entry is not null;
    return cardinality(array_remove(written, null));
end $$;

-- For `--unique INDEX=merge`, and for children that arrive after their parent was merged. What does not fit stays open.
create or replace function regent.merge_new_rejections(ids uuid[]) returns void language plpgsql as $$
declare
    movable uuid;
begin
    perform regent.merge_into_winner(r, constraint_name, rejected_row) from regent.rejection r join regent.shared on number = table_number
    where id = any (ids) and coalesce(rules -> 'merges', '[]') || coalesce(policy -> 'merges', '[]') ? constraint_name;
    if not exists (select from regent.rejection where successor is not null) then return; end if;
    for movable in
        select distinct case_id from regent.rejection r join regent.shared s on number = table_number
        where id = any (ids) and resolution is null and operation <> 'delete' and regent.redirections(s, rejected_row) <> '{}'
    loop
        begin
            perform regent.restore(movable);
        exception when integrity_constraint_violation or data_exception or raise_exception then
            null;
        end;
    end loop;
end $$;

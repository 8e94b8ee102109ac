-- A part can travel as the bytes in which it is stored, which no link prints or parses. The gate replaces these bodies: see
-- packing.c. The SET clauses let it see the calls.

-- The same value. The gate returns it compressed, which PostgreSQL does only for large rows.
create or replace function regent.compressed(content jsonb) returns jsonb language plpgsql strict set jit = off as $$
begin
    return content;
end $$;

-- What the bytes depend on: compression, byte order and encoding. Regions that differ in it exchange text.
create or replace function regent.dialect() returns text language plpgsql set jit = off as $$
begin
    return null;
end $$;

create or replace function regent.packed(content jsonb) returns bytea language plpgsql strict set jit = off as $$
begin
    return null;
end $$;

create or replace function regent.unpacked(packed bytea) returns jsonb language plpgsql strict set jit = off as $$
begin
    raise exception 'batches of format 4 cannot be read without the current regent_gate'
        using errcode = 'object_not_in_prerequisite_state', hint = 'Restart PostgreSQL with `regent restart`.';
end $$;

-- What the publication for that region has.
create or replace function regent.link_contents(other smallint) returns text language plpgsql stable as $$
begin
    return format('table regent.journal (sender, recipient, format, kind, writer, written_at, table_number, content%s)
        where (sender = %s and (recipient = 0 or recipient = %s))', case when regent.has_format(4) then ', packed' end, regent.region(), other);
end $$;

-- Every region has the column by now. As text, the bytes would have twice their size.
create or replace function regent.enter_fourth_format() returns void language plpgsql set session_replication_role = replica as $$
declare
    statement text;
begin
    -- Before PostgreSQL 15.13, an open writer could make a link keep the former list of columns.
    perform regent.lock_briefly('regent.journal');
    update regent.membership set format = 4, readable_format = greatest(readable_format, 4);
    for statement in
        select format('alter publication %I set %s', pubname, regent.link_contents(region))
        from regent.sent join pg_publication on pubname = 'regent_to_' || region
        union all
        select format('alter subscription %I set (binary = true)', subname)
        from regent.sent join pg_subscription on subname = 'regent_from_' || region join pg_database d on d.oid = subdbid
        where datname = current_database() and not subbinary
    loop
        execute statement;
    end loop;
end $$;

-- The application's tables in each VERSION/union.sql.gz. Stored unions depend on this file, so it never changes.
create table users (id bigserial primary key, name text not null unique);
create table item (
    id int primary key, seller bigint references users, code text unique, a int, b int,
    stock numeric not null default 0, high date, low float8, tags text[] not null default '{}',
    is_open bool not null default false, options jsonb not null default '{}'
);
create table visit (page text);
create table ledger (id int primary key);
create table job (id int primary key);

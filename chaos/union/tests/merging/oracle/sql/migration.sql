-- A migration with roles, which the cases on one server cannot have, and with psql's own syntax.
create role shopkeeper login password 'secret';
create schema shop authorization shopkeeper;
\c - shopkeeper
create table shop.item (id serial primary key, name text not null);
copy shop.item (name) from stdin;
semi;colon
it's
\.
\set price 5
alter table shop.item add price int default :price;
do $$ begin create index on shop.item (price); update shop.item set price = price + 1; end $$;
begin;
create table shop.special () inherits (shop.item);
insert into shop.special (name) values ('refused');
alter table shop.item enable row level security;
commit;
create type shop.size as enum ('small');
create table shop.box (size shop.size primary key);
\c - postgres
select lo_create(7);
grant select on large object 7 to shopkeeper;
drop owned by shopkeeper;
drop role shopkeeper;

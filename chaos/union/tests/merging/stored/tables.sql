-- The application's tables in each stored database. They were shared in this order, with balance=counter.
create table account (id bigserial primary key, balance int not null, name text);
create table address (id int primary key, is_default bool);
create function one_default() returns trigger language plpgsql as
    'begin update address set is_default = false where is_default; return new; end';
create trigger one_default before insert on address for each row when (new.is_default) execute function one_default();
create table invoice (id int primary key, number bigserial);
create table scan (id int primary key, content oid);

-- Faults on purpose. Nothing that a replica's session does is sent.
create table item (id int primary key);
set session_replication_role = replica;
insert into item values (1);
create view only_here as select 1 as one;
create role stranger;
create schema hidden;
reset session_replication_role;
drop table item;

-- A permitted refusal, and its consequence on both servers.
create table ranking (place int primary key deferrable);
insert into ranking values (1);

select regent.region();
create schema regent;
create view hidden.stalling as select 1 as one;

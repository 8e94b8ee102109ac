-- From format 4 on, the bytes of a part in place of its `content`. They are compressed already.
alter table regent.journal add packed bytea;
alter table regent.journal alter packed set storage external, alter packed set statistics 0;

-- Whether that region has acknowledged with the same regent.dialect.
alter table regent.sent add unpacks boolean not null default false;

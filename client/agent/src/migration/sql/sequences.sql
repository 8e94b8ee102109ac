-- pg_sequences has no value for a sequence that was set and not used since.
do $$
declare
  name text;
  one json;
  states json[] := '{}';
begin
  for name in select oid::regclass from pg_class
    where case when relkind = 'S' and relpersistence <> 't' then has_sequence_privilege(oid, 'select') end
  loop
    execute format('select json_build_array(%L, last_value, is_called) from %s', name, name) into one;
    states := states || one;
  end loop;
  perform set_config('regent_migration.result', to_json(states)::text, false);
end $$

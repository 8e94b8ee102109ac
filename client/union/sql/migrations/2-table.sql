drop trigger "!regent" on {{table}};
drop function regent.write_{{n}}({{table}}, {{table}}, text);

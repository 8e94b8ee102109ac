drop function regent.join_{{n}}(jsonb);

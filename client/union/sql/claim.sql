-- Who keeps a unique value with `--unique CONSTRAINT=first`. It is a part of regent.join_N.
create or replace function regent.claim_template() returns text language sql immutable as $function$ select $template$
        if is_alive and is_changed and not is_lifted then
            select t.* into rival from {{table}} t where {{has_same_value}} and not ({{row_of_incoming}}) for no key update;
            if found then
                claim := {{claim}};
                rival_claim := coalesce((select {{rival_claim}} from regent.shadow_{{n}} s where {{shadow_of_rival}}), 1);
                if current_setting('regent_union.wins_claims', true) = 'on' then claim := 0; rival_claim := 1; end if;
                -- With a policy, a batch has only the last state of each row, so the rival may be about to free the value.
                -- Misfits are written together. That also comes first for the writes of an earlier primary of this region.
                if {{has_policy}} and (regent.region_of_stamp(greatest(claim, rival_claim)) not in (0, regent.region())
                    or claim > rival_claim and current_setting('regent_union.is_retry', true) is distinct from 'on')
                then
                    raise sqlstate '23R01' using detail = regent.to_texts_{{n}}(rival),
                        message = format('the later of two rows has to give up its unique value in column %s', {{name}});
                end if;
                -- Only the region of the later claim knows all that the claim rests on.
                if regent.region_of_stamp(greatest(claim, rival_claim)) not in (0, regent.region()) then return 'claim'; end if;
                if claim > rival_claim or claim = rival_claim and row({{merged_key}})::text collate "C" > row({{rival_key}})::text then
                    losses := losses || regent.loss('unique_given_up', jsonb_build_object({{name}}, merged.{{column}}::text), rival_claim);
                    merged.{{column}} := null;
                    has_yielded := true;
                else
                    perform regent.note_{{n}}('losses', regent.to_texts_{{n}}(rival),
                        jsonb_build_array(regent.loss('unique_given_up', jsonb_build_object({{name}}, rival.{{column}}::text), claim)));
                    declare
                        yielded {{table}};
                    begin
                        update {{table}} t set {{column}} = null where {{row_of_rival}} returning t.* into yielded;
                        perform regent.write_{{n}}(yielded, rival, 'repair');
                    end;
                end if;
            end if;
        end if;
$template$ $function$;

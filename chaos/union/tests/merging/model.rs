//! The joins in SQL and those in Rust give the same results. `REGENT_TEST_SEEDS` is the number of rows, of 20 states each.

use crate::regions::{ALL, Kind, Regions};
use crate::server::Server;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use regent_union_model::{State, random_states};
use serde_json::{Value, json};

const TABLE: &str = "create table item (id int primary key, a_counter int not null, b_flag boolean not null, c_map jsonb not null,
    d_set text[] not null, max int, min int, newest int)";
const RULES: &str = "a_counter=counter b_flag=flag c_map=map d_set=set max=max min=min";
/// Joins each state, and answers with the state of its row and whether that exists.
const JOIN: &str = "
create function public.join_all(states text[]) returns setof text language plpgsql as $$
declare
    state jsonb;
    joined jsonb;
    has_value boolean;
begin
    foreach state in array states loop
        -- A partial state must do what the whole one does, or wait, exactly if its value has not arrived.
        has_value := (joined -> 'g', joined -> 't' -> 0) >= (state -> 'g', state -> 't' -> 0) is true;
        assert has_value = (outcome <> 'row') from regent.try_to_join(1,
            jsonb_set(state, '{row,newest}', jsonb_build_object('unchanged', 0)) || jsonb_build_object('u', true), false);
        if not has_value then perform regent.join_1(state); end if;
        joined := regent.state_1(state -> 'row') - 'o';
        return next jsonb_set(joined, '{row,c_map}', (joined -> 'row' ->> 'c_map')::jsonb)
            || jsonb_build_object('exists', exists (select from public.item where id = (state -> 'row' ->> 'id')::int));
    end loop;
end $$";

fn as_json(kind: Kind, id: u64, state: &State) -> Value {
    let elements: Vec<&str> = state.elements().into_iter().collect();
    json!({
        "row": {
            "id": id.to_string(),
            "a_counter": state.total().to_string(),
            "b_flag": (!state.flag.is_empty()).to_string(),
            "c_map": state.object(),
            "d_set": format!("{{{}}}", elements.join(",")),
            "max": state.max.to_string(),
            "min": state.min.to_string(),
            "newest": state.newest.1.to_string(),
        },
        "g": state.generation,
        "v": state.vector,
        "x": state.deleted,
        "t": [state.newest.0],
        "r": [state.counter, state.flag, state.map, state.set],
        "exists": if kind == Kind::Recommended { state.deleted.is_none() } else { state.is_alive() },
    })
}

#[tokio::test]
async fn both_agree_on_random_states_in_random_order() {
    compare_joins(Kind::Recommended).await;
}

#[tokio::test]
async fn both_agree_for_a_plain_table_where_updates_win() {
    compare_joins(Kind::Plain).await;
}

async fn compare_joins(kind: Kind) {
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::of_kind(&server, kind, None).await;
    for region in ALL {
        regions.sql(region, TABLE).await;
    }
    regions.share("item", RULES).await.unwrap();
    let client = regions.region(1).agent.client();
    client.batch_execute(JOIN).await.unwrap();
    for seed in 0..std::env::var("REGENT_TEST_SEEDS").map_or(500, |seeds| seeds.parse().unwrap()) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut states = random_states(&mut random, 20);
        // States that are far apart mostly have different generations, and then nothing is joined.
        states.chunks_mut(2 + seed as usize % 19).for_each(|chunk| chunk.shuffle(&mut random));
        let texts: Vec<String> = states.iter().map(|state| as_json(kind, seed, state).to_string()).collect();
        let mut joined = State::default();
        for (state, row) in
            states.iter().zip(client.query("select public.join_all($1)", &[&texts]).await.unwrap())
        {
            joined = joined.join(state);
            assert_eq!(
                serde_json::from_str::<Value>(row.get(0)).unwrap(),
                as_json(kind, seed, &joined),
                "seed {seed}"
            );
        }
    }
}

//! The lines of `members.txt` and `storage.txt`, their wrong rules, and the tests of sizes.

use crate::regions::{ALL, Mutant, Region, Regions, answer};
use crate::server::Server;
use serde_json::{Map, Value, json};
use tokio_postgres::Client;

/// What each does wrong, and the case that has to notice it.
const MUTANTS: &[(&str, Mutant, &str)] = &[
    (
        "a route may lead through its own region",
        ["routes", "not route -> 'path' @> to_jsonb(regent.region())", "origin::int <> regent.region()"],
        "routes: writes follow the topology, and go around a failure",
    ),
    (
        "a region prunes before it knows of a new member",
        ["prune_batches", "not regent.knows_all_members()", "false"],
        "members: a copy joins while all write",
    ),
    (
        "a copy trusts writes that were in no batch",
        ["follow_own_orders", "regent.covers(regent.progress(), own.awaited)", "true"],
        "members: a copy has writes that its source loses",
    ),
    (
        "a region has left before all members say so",
        ["has_left", "(view -> 'closed' @> to_jsonb(other)) is not true", "false"],
        "members: the others complete each other, and the rest is salvaged",
    ),
    (
        "batches of a removed region are stored",
        ["store", "region = message.sender", "false"],
        "members: the others complete each other, and the rest is salvaged",
    ),
    (
        "a tombstone goes although new keys begin in its generation",
        ["sweep_pages", "generation < $3", "true"],
        "storage: a key returns after only one region has pruned its tombstone",
    ),
    (
        "a tombstone goes before all regions have it",
        ["is_stable", "is not true", "and false"],
        "storage: a tombstone stays for a write that is on its way",
    ),
    (
        "a sweep takes later tombstones along",
        ["sweep_pages", "age(xmin) not between -100000000 and age($5)", "true"],
        "storage: a sweep leaves the tombstones that are newer than it",
    ),
    (
        "the limit takes the only copy of a batch",
        ["acknowledged", ", min(number),", ", min(number) filter (where not is_over_limit),"],
        "storage: over the limit, only the last copy of a batch waits for a region",
    ),
    (
        "copies stand in for a delete whose tombstone is pruned",
        ["continue_sweep", "sweep.generations <> '{}'", "false"],
        "storage: a standby that is older than a pruned tombstone is stranded",
    ),
    (
        "the check does not wait for writes on their way",
        ["differing_rows", "bool_and(is_current)", "true"],
        "check: a write behind a cut is no difference",
    ),
];

async fn call(client: &Client, function: &str, argument: &Value) -> Value {
    let query = format!("select regent.{function}($1::text::jsonb)::text");
    serde_json::from_str(client.query_one(&query, &[&argument.to_string()]).await.unwrap().get(0)).unwrap()
}

impl Regions<'_> {
    /// Returns the answer of a line, or `None` if it is of another kind.
    pub async fn member_step(&mut self, line: &str) -> Option<String> {
        let number = |word: &str| word.parse::<u8>().unwrap();
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["configure", ref orders @ ..] => self.configure(&orders.join(" ").parse().unwrap()).await,
            ["cut", one, "from", ref others @ ..] => {
                for other in others {
                    for (from, to) in [(number(one), number(other)), (number(other), number(one))] {
                        self.cuts.push((from, to));
                        self.silence(from, to).await;
                    }
                }
            }
            ["mend"] => self.cuts.clear(),
            ["rounds", count] => self.rounds(number(count)).await,
            ["rounds", count, "with", "pruning"] => self.rounds_with_pruning(number(count)).await,
            ["forget", region] => self.members.retain(|member| *member != number(region)),
            ["dump", source, "for", region] => self.dump(number(source), number(region)).await,
            ["adopt", region] => self.adopt(number(region)).await,
            ["salvage", from, "into", home] => return Some(self.salvage(number(from), number(home)).await),
            [verb @ ("check" | "repair"), table] => return Some(self.check(table, verb == "repair").await),
            _ => return None,
        }
        Some(String::new())
    }

    fn agent(&self, number: u8) -> &Client {
        self.region(number).agent.client()
    }

    pub async fn configure(&self, orders: &Value) {
        for member in &self.members {
            call(self.agent(*member), "configure", orders).await;
        }
    }

    async fn rounds_with_pruning(&mut self, count: u8) {
        for _ in 0..count {
            self.rounds(1).await;
            for member in &self.members {
                self.agent(*member).batch_execute("select regent.prune('0')").await.unwrap();
            }
        }
    }

    async fn dump(&mut self, source: u8, number: u8) {
        let name = self.create_database("template0").await;
        let mut plan = call(self.agent(source), "begin_copy", &json!({"region": number})).await;
        let options: Vec<String> = serde_json::from_value(plan["dump_options"].take()).unwrap();
        self.server.dump_with(&options, &self.region(source).name, &name);
        self.agent(source).batch_execute("select pg_advisory_unlock_all()").await.unwrap();
        self.regions.insert(number, Region::connect(self.server, name).await);
    }

    async fn adopt(&mut self, number: u8) {
        call(self.agent(number), "adopt_copy", &json!({"region": number})).await;
        self.region(number).agent.prepare_for_batches().await.unwrap();
        for member in self.members.clone() {
            self.take(member, number).await;
        }
        self.members.push(number);
    }

    async fn salvage(&self, removed: u8, home: u8) -> String {
        let progress = answer(self.agent(home), "select regent.progress()").await;
        let query = "select regent.unsent_writes($1::text::jsonb)::text";
        let mut rows = 0;
        for page in self.agent(removed).query(query, &[&progress]).await.unwrap() {
            let page: Value = serde_json::from_str(page.get(0)).unwrap();
            rows += call(self.agent(home), "salvage", &page).await["rows"].as_u64().unwrap();
        }
        rows.to_string()
    }

    async fn check(&mut self, table: &str, repairs: bool) -> String {
        let mut result =
            json!({"next": {"table": format!("public.{table}"), "repair": repairs, "wait_ms": 0}});
        while let Some(question) = result.get("next").cloned() {
            if question["step"] == "look" {
                self.rounds(2).await;
            }
            let mut answers = Map::new();
            for member in &self.members {
                answers.insert(member.to_string(), call(self.agent(*member), "inspect", &question).await);
            }
            result = call(self.agent(1), "compare", &json!({"question": question, "answers": answers})).await;
        }
        let mut text = String::new();
        for list in ["differences", "repaired"] {
            for row in result[list].as_array().unwrap() {
                text += &format!("{list} {} {} {}; ", row["key"], row["columns"], row["missing_in"]);
            }
        }
        format!("{text}unsettled {}", result["unsettled"])
    }
}

#[tokio::test]
#[ignore = "takes half a minute"]
async fn each_wrong_rule_is_noticed() {
    crate::cases::notice_all(MUTANTS).await;
}

#[tokio::test]
#[ignore = "takes ten seconds"]
async fn the_schema_stays_flat_under_inserts_and_deletes() {
    const ROWS: &str = "select sum((xpath('//n/text()', query_to_xml('select count(*) as n from ' || oid::regclass, false, false, '')))[1]::text::int)
        from pg_class where relnamespace = 'regent'::regnamespace and relkind = 'r'";
    let Some(server) = Server::start().await else { return };
    let table = "(id bigserial primary key); update regent.retention set tombstones = '0'";
    let mut regions = crate::batches::with_table(&server, table, "").await;
    let mut sizes: Vec<u32> = Vec::new();
    for _ in 0..36 {
        for region in ALL {
            let writes = "delete from item; insert into item select from generate_series(1, 5)";
            assert_eq!(regions.sql(region, writes).await, "");
        }
        regions.rounds_with_pruning(1).await;
        sizes.push(regions.sql(1, ROWS).await.parse().unwrap());
    }
    let [middle, end] = [&sizes[12..24], &sizes[24..]].map(|part| *part.iter().max().unwrap());
    assert!(end <= middle + middle / 10, "{sizes:?}");
    assert_eq!(regions.check("item", false).await, "unsettled 0");
}

#[tokio::test]
#[ignore = "takes half a minute"]
async fn three_rows_in_a_million_are_named_and_repaired() {
    const DAMAGE: &str = "set local session_replication_role = replica;
        delete from item where id = 5; update item set name = 'wrong' where id = 600000; update item set size = 0 where id = 999999";
    let Some(server) = Server::start().await else { return };
    let table = "(id int primary key, name text, size int); insert into item select n, n, n from generate_series(1, 1000000) as n";
    let mut regions = crate::batches::with_table(&server, table, "").await;
    regions.heal().await;
    assert_eq!(regions.sql(2, DAMAGE).await, "");
    assert_eq!(
        regions.check("item", true).await,
        r#"repaired {"id":"5"} [] [2]; repaired {"id":"600000"} ["name"] []; repaired {"id":"999999"} ["size"] []; unsettled 0"#
    );
    assert_eq!(regions.check("item", false).await, "unsettled 0");
}

//! At ten times the rows, the receivers of a transaction may do at most 15 times the work. `CASE` selects by a part of a name.

use crate::regions::{Mutant, Regions, answer};
use crate::server::Server;

const ROWS: u32 = 40;

const COLUMNS: &str = "id int primary key, place int not null, parent int";
/// What follows the columns.
const TABLES: [(&str, &str); 8] = [
    ("collation", "); create unique index on item ((place::text) collate \"POSIX\")"),
    ("unique", ", unique (place))"),
    ("deferred", ", unique (place) deferrable initially deferred)"),
    ("expression", "); create unique index on item (abs(place)) where place <> 0"),
    ("exclusion", ", exclude using gist (int4range(place, place + 1) with &&))"),
    ("chain", ", foreign key (parent) references item deferrable initially deferred); create index on item (parent)"),
    (
        "unique chain",
        ", unique (place), foreign key (parent) references item deferrable initially deferred); create index on item (parent)",
    ),
    (
        "partitions",
        ", foreign key (parent) references item deferrable initially deferred) partition by range (id); create index on item (parent);
         create table low partition of item (unique (place)) for values from (minvalue) to (10);
         create table high partition of item (unique (place)) default",
    ),
];

const INSERT: &str = "insert into item values (n, n, nullif(n - 1, 0))";
const LIFT: &str = "update item set place = place + 1000000 where id = n";
const DELETE: &str = "delete from item where id = n";
/// The steps of a transaction. Each runs for all rows `n` of `total`.
const SHAPES: [(&str, &[&str]); 7] = [
    ("insert", &[INSERT]),
    ("shift", &[LIFT, "update item set place = n + 1 where id = n"]),
    ("rotate", &[LIFT, "update item set place = n % total + 1 where id = n"]),
    ("reverse", &[LIFT, "update item set place = total + 1 - n, parent = nullif(n, total) + 1 where id = n"]),
    ("delete", &[DELETE]),
    ("replace", &[DELETE, "insert into item values (total + n, n + 1, total + nullif(n - 1, 0))"]),
    ("renumber", &["update item set id = total + n, parent = total + parent where id = n"]),
];
const ORDERS: [(&str, &str); 3] = [("ascending", "g"), ("descending", "-g"), ("shuffled", "hashint4(g)")];

#[derive(Clone, Copy)]
struct Trial {
    table: usize,
    shape: usize,
    order: usize,
    has_conflict: bool,
}

impl Trial {
    fn all() -> impl Iterator<Item = Trial> + Clone {
        (0..TABLES.len() * SHAPES.len() * ORDERS.len() * 2).map(|number| Trial {
            has_conflict: number % 2 == 1,
            order: number / 2 % ORDERS.len(),
            shape: number / 2 / ORDERS.len() % SHAPES.len(),
            table: number / 2 / ORDERS.len() / SHAPES.len(),
        })
    }

    fn name(self) -> String {
        let conflict = if self.has_conflict { "conflict" } else { "alone" };
        [TABLES[self.table].0, SHAPES[self.shape].0, ORDERS[self.order].0, conflict].join(", ")
    }

    fn transaction(self, steps: &[&str], total: u32) -> String {
        let rows = format!("select g from generate_series(1, total) as g order by {}", ORDERS[self.order].1);
        let loops: String =
            steps.iter().map(|step| format!("for n in {rows} loop {step}; end loop; ")).collect();
        format!("do $$ declare n int; total int := {total}; begin {loops} end $$")
    }

    /// The buffers that home and another receiver have used, and the transaction IDs.
    async fn work(self, server: &Server, total: u32, mutant: Option<Mutant>) -> [f64; 3] {
        let mut regions = Regions::new(server, mutant).await;
        let (shape, steps) = SHAPES[self.shape];
        let mut setup = format!("create table item ({COLUMNS}{};", TABLES[self.table].1);
        if shape != "insert" {
            setup += &self.transaction(&[INSERT], total);
        }
        for region in [1, 2, 3] {
            assert_eq!(regions.sql(region, &setup).await, "");
        }
        regions.share("item", "").await.unwrap();
        assert_eq!(regions.sql(2, &self.transaction(steps, total)).await, "", "{}", self.name());
        if self.has_conflict {
            // It takes the value that the last row wants, and keeps that row from being deleted.
            let (place, parent) = if shape == "insert" { (total / 2, 0) } else { (total + 1, total) };
            assert_eq!(regions.sql(1, &format!("insert into item values (0, {place}, {parent})")).await, "");
        }
        let before = counters(&regions).await;
        regions.settle().await;
        let after = counters(&regions).await;
        assert_eq!(regions.differences().await, [""; 0], "{}", self.name());
        if !self.has_conflict {
            assert_eq!(
                regions.sql(1, "select count(*) from regent.rejected_writes").await,
                "0",
                "{}",
                self.name()
            );
        }
        regions.remove().await;
        [0, 1, 2].map(|place| after[place] - before[place])
    }

    async fn fault(self, server: &Server, mutant: Option<Mutant>) -> Option<String> {
        let (few, many) = (self.work(server, ROWS, mutant).await, self.work(server, 10 * ROWS, mutant).await);
        let ratios = [0, 1, 2].map(|place| many[place] / few[place]);
        let line = format!("{}: {few:?} and {many:?}, which is {ratios:.1?} times as much", self.name());
        println!("{line}");
        ratios.iter().any(|ratio| *ratio > 15.0).then_some(line)
    }
}

async fn counters(regions: &Regions<'_>) -> [f64; 3] {
    const BUFFERS: &str =
        "select blks_hit + blks_read from pg_stat_database where datname = current_database()";
    let mut counts = Vec::new();
    for region in [regions.region(1), regions.region(3)] {
        for client in [region.agent.client(), &region.worker] {
            client.batch_execute("select pg_stat_force_next_flush()").await.unwrap();
        }
        counts.push(answer(&region.application, BUFFERS).await);
    }
    counts.push(regions.sql(1, "select pg_current_xact_id()").await);
    [0, 1, 2].map(|place| counts[place].parse().unwrap())
}

async fn faults(trials: impl Iterator<Item = Trial>) -> Vec<String> {
    let Some(server) = Server::start().await else { return Vec::new() };
    let mut faults = Vec::new();
    for trial in trials {
        faults.extend(trial.fault(&server, None).await);
    }
    faults
}

async fn try_on_two_servers(is_usual: impl Fn(Trial) -> bool) {
    let parts = std::env::var("CASE");
    let trials: Vec<Trial> = Trial::all()
        .filter(|trial| match &parts {
            Ok(parts) => parts.split('|').any(|part| trial.name().contains(part)),
            Err(_) => is_usual(*trial),
        })
        .collect();
    assert!(!trials.is_empty(), "there is no such trial");
    let (first, second) = trials.split_at(trials.len() / 2);
    let (first, second) = tokio::join!(faults(first.iter().copied()), faults(second.iter().copied()));
    let faults = [first, second].concat();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test]
async fn the_work_of_chains_grows_with_their_rows() {
    const USUAL: [&str; 4] = [
        "unique, shift, ascending, alone",
        "deferred, shift, shuffled, conflict",
        "chain, delete, descending, conflict",
        "partitions, insert, descending, alone",
    ];
    try_on_two_servers(|trial| USUAL.contains(&trial.name().as_str())).await;
}

#[tokio::test]
#[ignore = "slow: deploy/test union"]
async fn the_work_of_each_shape_grows_with_its_rows() {
    try_on_two_servers(|_| true).await;
}

#[tokio::test]
#[ignore = "slow: deploy/test union"]
async fn a_pass_for_each_row_is_noticed() {
    let Some(server) = Server::start().await else { return };
    let trial = Trial::all().find(|trial| trial.name() == "unique, shift, ascending, alone").unwrap();
    assert!(
        trial
            .fault(&server, Some(["fit_singly", "failed > greatest(20, 3 * fitted)", "false"]))
            .await
            .is_some()
    );
}

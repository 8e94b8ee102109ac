//! The database that PostgreSQL's regression suite leaves behind has nearly every kind of object. Both sides run the
//! same version, because its C functions are built for one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;

use super::stage::{Layout, NewVersion, Obstacle, Side, Stage};

const DATABASE: &str = "regression";
/// Some tests fail on a server with a standby and other roles. They still leave their objects.
const SUITE: &str = r#"mkdir suite; "$(pg_config --pkglibdir)/pgxs/src/test/regress/pg_regress" --bindir="$(pg_config --bindir)" \
    --host="$PGHOST" --port="$PGPORT" --user=postgres --inputdir="$1" --dlpath="$1" --schedule="$1/parallel_schedule" \
    --outputdir=suite --max-connections=4 2>&1 || true"#;
const RELATIONS: &str =
    "select type, identity from pg_class, pg_identify_object('pg_class'::regclass, oid, 0)
    where oid >= 16384 and relkind in ('r', 'p', 'm', 'f', 'S')";

/// The entries of a dump by their headings.
type Dump = BTreeMap<String, Vec<String>>;

pub async fn run(suite: &Path) -> anyhow::Result<()> {
    let suite = suite.canonicalize()?.display().to_string();
    Stage::run(Layout::on_loopback(NewVersion::default()), async |stage| {
        stage.limit = Duration::from_secs(900);
        let report = stage.shell(Side::Source, SUITE, &[&suite]).await?;
        let passed = report.matches("... ok").count();
        ensure!(passed > 200, "only {passed} tests of the suite passed:\n{report}");
        let obstacles = Box::pin(drop_what_is_refused(stage)).await?;
        let original = dump(stage, Side::Source, DATABASE).await?;
        // A restore changes some entries by itself, such as the order of inherited columns.
        let restore = r#"createdb -T template0 restored; pg_dump "$1" | psql -Xq restored"#;
        stage.shell(Side::Source, restore, &[DATABASE]).await?;
        let restored = dump(stage, Side::Source, "restored").await?;
        stage.psql(Side::Source, "postgres", "drop database restored").await?;

        let kinds: BTreeSet<&str> = obstacles.iter().filter_map(|one| one.kind.as_deref()).collect();
        let allow: String = kinds.iter().map(|kind| format!(",{kind}")).collect();
        stage.migrate(&format!("--from blue --allow no-backup{allow}")).await?;
        stage.migrate("--cutover").await?;
        stage.migrate("--finish").await?;
        stage.until_state("the migration is done", |state| state.stage == "done").await?;

        let mut differences = 0;
        for side in Side::BOTH {
            let found = dump(stage, side, DATABASE).await?;
            for heading in original.keys().chain(found.keys()).collect::<BTreeSet<_>>() {
                let entry = found.get(heading);
                let is_as_restored = entry.is_some() && entry == restored.get(heading);
                let is_excused =
                    side == Side::Target && (is_as_restored || is_named_unlogged(heading, &obstacles));
                if entry != original.get(heading) && !is_excused {
                    differences += 1;
                    print_difference(side, heading, original.get(heading), entry);
                }
            }
        }
        ensure!(differences == 0, "{differences} entries differ from the dump before the migration");
        println!("all {} entries of the dump are equal, but for what the dry run named", original.len());
        Ok(())
    })
    .await
}

/// Drops the relations of obstacles that cannot be allowed, and returns the other obstacles.
async fn drop_what_is_refused(stage: &Stage) -> anyhow::Result<Vec<Obstacle>> {
    loop {
        let obstacles = stage.obstacles("blue").await?;
        let refusals: Vec<&Obstacle> = obstacles.iter().filter(|one| one.kind.is_none()).collect();
        if refusals.is_empty() {
            for Obstacle { kind, what } in &obstacles {
                println!("allowed as {}: {what}", kind.as_deref().unwrap_or_default());
            }
            return Ok(obstacles);
        }
        refusals.iter().for_each(|one| println!("refused: {}", one.what));
        let mut statements = String::new();
        let relations = stage.psql(Side::Source, DATABASE, RELATIONS).await?;
        for (kind, name) in relations.lines().filter_map(|line| line.split_once('|')) {
            if refusals.iter().any(|one| names(one, name)) {
                statements += &format!("drop {kind} if exists {name} cascade;\n");
            }
        }
        ensure!(!statements.is_empty(), "these obstacles name no relation that could be dropped");
        print!("{statements}");
        stage.psql(Side::Source, DATABASE, &statements).await?;
    }
}

/// An obstacle ends with a list of `RELATION in DATABASE`, without the schema `public`.
fn names(obstacle: &Obstacle, relation: &str) -> bool {
    let short = relation.strip_prefix("public.").unwrap_or(relation);
    let entries = [relation, short].map(|name| format!("{name} in {DATABASE}"));
    obstacle.what.split([':', ',']).any(|part| entries.iter().any(|entry| entry == part.trim()))
}

fn is_named_unlogged(heading: &str, obstacles: &[Obstacle]) -> bool {
    let fields: Vec<&str> = heading.split("; ").filter_map(|field| Some(field.split_once(": ")?.1)).collect();
    let [name, "TABLE DATA" | "SEQUENCE SET", schema, ..] = fields[..] else { return false };
    let relation = format!("{schema}.{name}");
    obstacles.iter().any(|one| one.kind.as_deref() == Some("empty-unlogged") && names(one, &relation))
}

async fn dump(stage: &Stage, side: Side, database: &str) -> anyhow::Result<Dump> {
    let text = stage.shell(side, r#"pg_dump --create "$1""#, &[database]).await?;
    let mut dump = Dump::new();
    let mut heading = "";
    for line in text.lines() {
        if line.starts_with("-- Name: ") || line.starts_with("-- Data for Name: ") {
            heading = line;
        } else if !line.starts_with("\\restrict ") && !line.starts_with("\\unrestrict ") {
            dump.entry(heading.to_owned()).or_default().push(line.to_owned());
        }
    }
    for (heading, lines) in &mut dump {
        if heading.contains("; Type: TABLE DATA;") {
            lines.sort_unstable();
        }
    }
    Ok(dump)
}

fn print_difference(side: Side, heading: &str, before: Option<&Vec<String>>, after: Option<&Vec<String>>) {
    let [before, after] = [before, after].map(|lines| lines.into_iter().flatten().collect::<BTreeSet<_>>());
    println!("{} {heading}", side.name());
    before.difference(&after).take(5).for_each(|line| println!("  - {line:.200}"));
    after.difference(&before).take(5).for_each(|line| println!("  + {line:.200}"));
}

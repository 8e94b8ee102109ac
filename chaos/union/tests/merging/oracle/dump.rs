//! What must be equal in all regions, as PostgreSQL's own programs see it.

use crate::server::Server;
use regent_test_support::server::run;
use std::collections::{BTreeMap, BTreeSet};

const WITHOUT_LOCAL_OBJECTS: [&str; 6] = [
    "--exclude-schema=regent",
    "--no-publications",
    "--no-subscriptions",
    "--no-unlogged-table-data",
    "--no-blobs",
    "--no-tablespaces",
];
/// Parts of the headings of local entries for which pg_dump has no option.
const LOCAL_ENTRIES: [&str; 3] = ["EVENT TRIGGER", "Type: SEQUENCE SET;", "Type: MATERIALIZED VIEW DATA;"];

/// The lines of each object, by its heading.
pub struct Dump(BTreeMap<String, Vec<String>>);

impl Dump {
    pub fn of(server: &Server) -> Dump {
        let roles = run(server.program("pg_dumpall").arg("--roles-only"));
        let database =
            run(server.program("pg_dump").args(WITHOUT_LOCAL_OBJECTS).args(["--create", super::DATABASE]));
        let mut entries = BTreeMap::<String, Vec<String>>::new();
        let mut heading = "roles";
        let mut is_in_copy = false;
        for line in roles.lines().chain(database.lines()) {
            if !is_in_copy && (line.starts_with("-- Name: ") || line.starts_with("-- Data for Name: ")) {
                heading = line;
            } else if is_in_copy || !is_ignored(line) {
                entries.entry(heading.to_owned()).or_default().push(line.to_owned());
                is_in_copy = if is_in_copy {
                    line != "\\."
                } else {
                    heading.starts_with("-- Data") && line.starts_with("COPY ")
                };
            }
        }
        entries.retain(|heading, _| !LOCAL_ENTRIES.iter().any(|local| heading.contains(local)));
        for (heading, lines) in &mut entries {
            if heading.starts_with("-- Data") {
                lines.sort();
            }
        }
        Dump(entries)
    }

    /// For each object that differs, its heading and the first lines that do.
    pub fn differences(&self, other: &Dump) -> Vec<String> {
        let mut found = Vec::new();
        for heading in self.0.keys().chain(other.0.keys()).collect::<BTreeSet<_>>() {
            let [here, there] = [self, other].map(|dump| dump.0.get(heading).map_or(&[][..], Vec::as_slice));
            if here != there {
                let place = here.iter().zip(there).take_while(|(left, right)| left == right).count();
                let [here, there] =
                    [here, there].map(|lines| lines.get(place).map_or("nothing", String::as_str));
                found.push(format!("the regions differ in {heading}\nhome:  {here}\nother: {there}"));
            }
        }
        found
    }
}

/// Lines between entries. Those with a backslash have a random key. `CLUSTER` is local, and marks its index.
fn is_ignored(line: &str) -> bool {
    ["", "--", "-- PostgreSQL database dump complete"].contains(&line)
        || line.starts_with("ALTER TABLE ") && line.contains(" CLUSTER ON ")
        || line.starts_with("\\restrict ")
        || line.starts_with("\\unrestrict ")
}

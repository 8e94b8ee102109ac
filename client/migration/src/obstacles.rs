//! Everything that would keep a source from arriving whole, each with its remedy.

use crate::facts::{Contents, Database, Server};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The oldest version whose catalog the surveys read, and whose floats have today's text.
const OLDEST: u32 = 12;
/// From this version on, an update fails if its table is published with a generated column in its replica identity.
const STRICT_IDENTITY: u32 = 18;
const SHOWN: usize = 8;

/// A loss that the operator can accept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    EmptyUnlogged,
    StaleLargeObjects,
    StaleExtensionTables,
    RepeatedTriggers,
    EventTriggers,
    MergedSuperuser,
    RefreshedViews,
    LostSlots,
    LostSubscriptions,
    LostPasswords,
    OtherSettings,
    OtherLocale,
    MergedTablespaces,
    SkippedDatabases,
    IncomparableRows,
    NoBackup,
    NoWayBack,
    ReplacedCopy,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Obstacle {
    /// `None` if it cannot be allowed.
    pub kind: Option<Kind>,
    pub what: String,
    pub remedy: String,
}

pub struct Sides<'a> {
    pub source: &'a Server,
    pub target: &'a Server,
    pub target_name: &'a str,
    pub is_foreign: bool,
    /// The target has only the copy of a migration that was cancelled or rolled back.
    pub has_former_copy: bool,
    pub allowed: &'a BTreeSet<Kind>,
}

#[derive(Default)]
struct List(Vec<Obstacle>);

impl List {
    fn add(&mut self, is_met: bool, kind: Option<Kind>, what: impl Into<String>, remedy: &str) {
        if is_met {
            self.0.push(Obstacle { kind, what: what.into(), remedy: remedy.to_owned() });
        }
    }

    fn name(
        &mut self,
        names: impl IntoIterator<Item = String>,
        kind: Option<Kind>,
        what: &str,
        remedy: &str,
    ) {
        let names: Vec<String> = names.into_iter().collect();
        let more = if names.len() > SHOWN { ", and more" } else { "" };
        let shown = names[..names.len().min(SHOWN)].join(", ");
        self.add(!names.is_empty(), kind, format!("{what}: {shown}{more}"), remedy);
    }
}

impl Database {
    /// New databases are made from the target's own `template1`.
    pub fn is_copied(&self) -> bool {
        self.is_owned && self.contents.is_some() && self.name != "template1"
    }

    pub fn is_empty(&self) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.is_empty)
    }
}

impl Sides<'_> {
    pub fn copied(&self) -> impl Iterator<Item = &Database> {
        self.source.databases.iter().filter(|database| database.is_copied())
    }

    pub fn obstacles(&self) -> Vec<Obstacle> {
        let mut list = List::default();
        if self.source.version < OLDEST {
            let what = format!("the source is PostgreSQL {}", self.source.version);
            list.add(true, None, what, "upgrade it to 12 or later first");
            return list.0;
        }
        self.servers(&mut list);
        self.databases(&mut list);
        self.contents(&mut list);
        self.way_back(&mut list);
        list.0
    }

    fn relations(&self, of: impl Fn(&Contents) -> &Vec<String>) -> Vec<String> {
        let contents =
            self.copied().filter_map(|database| Some((&database.name, database.contents.as_ref()?)));
        contents
            .flat_map(|(name, contents)| of(contents).iter().map(move |one| format!("{one} in {name}")))
            .collect()
    }

    fn having(&self, holds: impl Fn(&Contents) -> bool) -> Vec<String> {
        let databases = self.copied().filter(|database| database.contents.as_ref().is_some_and(&holds));
        databases.map(|database| database.name.clone()).collect()
    }

    fn servers(&self, list: &mut List) {
        let Sides { source, target, target_name, .. } = *self;
        let count = self.copied().count() as i64;
        let what = format!("the source is PostgreSQL {}, and the target {}", source.version, target.version);
        list.add(source.version > target.version, None, what, "use a target of the same or a later version");
        list.add(
            source.system == target.system,
            None,
            "source and target are the same database",
            "use a new group",
        );
        list.add(source.is_standby, None, "the source is a standby", "name its primary");
        let remedy = "set it to logical and restart; in a group with `regent config GROUP set wal_level=logical --restart`";
        list.add(!source.is_logical, None, "the source's wal_level is too low", remedy);
        list.add(
            !source.can_replicate,
            None,
            "the role may not replicate",
            "give it REPLICATION, or the provider's role for that",
        );
        list.add(
            !source.can_signal,
            None,
            "the role cannot end sessions at the cutover",
            "grant pg_signal_backend to it",
        );
        let what = format!("the source needs {count} replication slots, and has {} free", source.free_slots);
        list.add(
            source.free_slots < count,
            None,
            what,
            "raise max_replication_slots and max_wal_senders there",
        );
        let what = format!("the target needs {count} apply workers, and has {} free", target.free_workers);
        let remedy = format!(
            "raise max_logical_replication_workers and max_worker_processes with `regent config {target_name} set`"
        );
        list.add(target.free_workers < count, None, what, &remedy);
        let remedy = "wait; if its foreign source is gone, repeat the command that ended it with --force";
        list.add(
            target.is_tidying || source.is_tidying && !self.is_foreign,
            None,
            "an earlier migration is still being removed",
            remedy,
        );

        let remedy =
            "before the cutover, set them on the target as a superuser, after `SET regent.migration = on`";
        list.add(
            !source.is_superuser,
            Some(Kind::LostPasswords),
            "only a superuser can read the roles' passwords",
            remedy,
        );
        let what = "the role postgres is a superuser on the target, and with it its members and SECURITY DEFINER functions";
        let is_merged = source.has_ordinary_postgres && !target.has_ordinary_postgres;
        list.add(is_merged, Some(Kind::MergedSuperuser), what, "give its objects to another role");
        let remedy = "create them again on the target, and let their consumers copy anew";
        list.name(source.slots.clone(), Some(Kind::LostSlots), "replication slots stay behind", remedy);
        let what = "all data goes into the target's default tablespace, also that of";
        list.name(source.tablespaces.clone(), Some(Kind::MergedTablespaces), what, "make room for it there");
        let remedy = format!("give the agents of {target_name} a [backup] table");
        list.add(
            source.has_backups && !target.has_backups,
            Some(Kind::NoBackup),
            "only the source has backups",
            &remedy,
        );
        let differing = source.settings.iter().filter(|(name, own)| {
            own.is_set
                && target.settings.get(*name).is_none_or(|other| normal(&other.value) != normal(&own.value))
        });
        let settings = differing.map(|(name, own)| format!("{name}={}", own.value));
        let libraries = source.libraries.iter().filter(|library| !target.libraries.contains(library));
        let settings = settings.chain(libraries.map(|library| format!("the preloaded library {library}")));
        let defaults = source.role_defaults.iter().filter(|setting| !target.role_defaults.contains(setting));
        let settings = settings.chain(defaults.map(|setting| format!("{setting} for all roles")));
        let remedy = format!("set them with `regent config {target_name} set`, or with ALTER ROLE ALL");
        list.name(
            settings,
            Some(Kind::OtherSettings),
            "the target lacks these settings of the source",
            &remedy,
        );
    }

    fn databases(&self, list: &mut List) {
        let Sides { source, target, .. } = *self;
        list.add(self.copied().next().is_none(), None, "the role owns no database", "log in as the owner");
        let skipped = source.databases.iter().filter(|database| {
            !(database.is_copied()
                || database.is_empty() && ["postgres", "template1"].contains(&&*database.name))
        });
        let what = "these databases are closed, not the role's, or template1, and stay behind";
        list.name(
            names(skipped),
            Some(Kind::SkippedDatabases),
            what,
            "make the role a member of their owners",
        );
        let read_only = self.copied().filter(|database| database.is_read_only);
        let remedy = "ALTER DATABASE ... RESET default_transaction_read_only, which the fence uses";
        list.name(names(read_only), None, "these databases are read-only by default", remedy);

        let used =
            names(target.databases.iter().filter(|database| database.can_connect && !database.is_empty()));
        if self.has_former_copy {
            let what = "the target has the copy of an earlier migration, which would be deleted";
            list.name(
                used,
                Some(Kind::ReplacedCopy),
                what,
                "save what you need of it. Its roles stay, also those that the source has dropped since",
            );
        } else {
            list.name(
                used,
                None,
                "the target is not empty",
                "use a new group, or drop what is in these databases",
            );
        }

        let installed: Vec<String> = target.locales.iter().map(|locale| normal(locale)).collect();
        let wanted = self
            .copied()
            .filter(|database| database.name != "postgres")
            .flat_map(|database| &database.locales[..2]);
        let missing: BTreeSet<String> =
            wanted.filter(|locale| !installed.contains(&normal(locale))).cloned().collect();
        let remedy =
            "install them on the target's hosts. The target does not see later ones, so then allow this";
        list.name(missing, Some(Kind::OtherLocale), "the target may lack these locales", remedy);
        // The agent's own database cannot be created anew.
        let [own, other] =
            [source, target].map(|server| server.databases.iter().find(|one| one.name == "postgres"));
        if let Some((own, other)) = own.filter(|own| own.is_copied() && !own.is_empty()).zip(other) {
            let remedy = "create the target with the source's locale in postgres.locale";
            let what = format!(
                "database postgres has the encoding {}, and on the target {}",
                own.encoding, other.encoding
            );
            list.add(own.encoding != other.encoding, None, what, remedy);
            let [own, other] = [own, other].map(|database| database.locales.join(" ").trim_end().to_owned());
            let what = format!("database postgres has the locale {own}, and on the target {other}");
            list.add(normal(&own) != normal(&other), Some(Kind::OtherLocale), what, remedy);
        }
    }

    fn contents(&self, list: &mut List) {
        let remedy = "end that migration; if it is gone, drop the schema and the publication of that name, and its slots";
        list.name(
            self.having(|found| found.has_bookkeeping),
            None,
            "the schema regent_migration exists in",
            remedy,
        );
        let extensions =
            self.copied().flat_map(|database| &database.contents).flat_map(|found| &found.extensions);
        let missing: BTreeSet<String> =
            extensions.filter(|name| !self.target.extensions.contains(name)).cloned().collect();
        list.name(
            missing,
            None,
            "the target lacks these extensions",
            "install them on all its hosts, or drop them",
        );
        let remedy =
            "make the role a member of their owners, and give it BYPASSRLS if row security is forced";
        list.name(self.relations(|found| &found.forbidden), None, "the role cannot copy", remedy);
        let what = "this PostgreSQL would refuse updates, because a generated column identifies the rows of";
        let generated = self
            .relations(|found| &found.generated)
            .into_iter()
            .filter(|_| self.source.version >= STRICT_IDENTITY);
        list.name(generated, None, what, "give them a key without generated columns");

        let what = "these tables of extensions are copied once, and their later changes are lost";
        list.name(
            self.relations(|found| &found.unowned),
            Some(Kind::StaleExtensionTables),
            what,
            "let nothing change them",
        );
        let what = "triggers that are enabled ALWAYS or REPLICA would fire on both sides, and repeat their writes, on";
        list.name(
            self.relations(|found| &found.triggered),
            Some(Kind::RepeatedTriggers),
            what,
            "ALTER TABLE ... ENABLE TRIGGER",
        );
        let mappings =
            self.relations(|found| &found.hidden_mappings).into_iter().filter(|_| !self.source.is_superuser);
        let remedy = "set them on the target, after `SET regent.migration = on`";
        list.name(mappings, Some(Kind::LostPasswords), "these user mappings lose their options", remedy);
        let triggers = self.relations(|found| &found.event_triggers).into_iter().filter(|_| self.is_foreign);
        let what = "these event triggers will run for the migration's own statements, with an empty search_path, and see the \
                    password of the way back";
        list.name(triggers, Some(Kind::EventTriggers), what, "disable them");
        let what = "unlogged tables arrive empty";
        list.name(
            self.relations(|found| &found.unlogged),
            Some(Kind::EmptyUnlogged),
            what,
            "ALTER TABLE ... SET LOGGED",
        );
        let what = "large objects are copied once, and their later changes are lost, in";
        let remedy = "let nothing change them until the migration is finished";
        list.name(self.having(|found| found.has_large_objects), Some(Kind::StaleLargeObjects), what, remedy);
        let what = "materialized views are refreshed before a switch, instead of being copied";
        list.name(
            self.relations(|found| &found.materialized),
            Some(Kind::RefreshedViews),
            what,
            "drop those that must not be",
        );
        let remedy = "stop their publishers' writes for the cutover, and create them again on the target";
        list.name(
            self.relations(|found| &found.subscriptions),
            Some(Kind::LostSubscriptions),
            "subscriptions stay behind",
            remedy,
        );
        let what = "the subscribers of these publications will stop at the new table regent_migration.marks";
        list.name(
            self.relations(|found| &found.wide_publications),
            Some(Kind::LostSlots),
            what,
            "publish a list of tables",
        );
        let what =
            "an update or delete would stop the migration, because rows without a key cannot be compared in";
        list.name(
            self.relations(|found| &found.incomparable),
            Some(Kind::IncomparableRows),
            what,
            "add a primary key",
        );
    }

    fn way_back(&self, list: &mut List) {
        let Sides { source, target, target_name, .. } = *self;
        let (count, kind) = (self.copied().count() as i64, Some(Kind::NoWayBack));
        let before = list.0.len();
        let remedy = format!("`regent config {target_name} set wal_level=logical --restart`");
        list.add(!target.is_logical, kind, "no rollback: the target's wal_level is too low", &remedy);
        list.add(
            target.free_slots < count,
            kind,
            "no rollback: the target has too few slots",
            "raise max_replication_slots and max_wal_senders there",
        );
        let remedy = "that needs a superuser, or from PostgreSQL 16 on pg_create_subscription";
        list.add(!source.can_subscribe, kind, "no rollback: the role cannot create a subscription", remedy);
        list.add(
            source.free_workers < count,
            kind,
            "no rollback: the source has too few apply workers",
            "raise max_logical_replication_workers and max_worker_processes there",
        );
        let generated = self
            .relations(|found| &found.generated)
            .into_iter()
            .filter(|_| target.version >= STRICT_IDENTITY);
        list.name(
            generated,
            kind,
            "no rollback: a generated column identifies the rows of",
            "give them a key without generated columns",
        );
        list.name(
            self.relations(|found| &found.unsettable),
            kind,
            "no rollback: the role cannot set the sequences",
            "grant UPDATE on them",
        );
        let is_only_unwanted = list.0.len() == before && self.allowed.contains(&Kind::NoWayBack);
        list.add(
            is_only_unwanted,
            kind,
            "no rollback, although one would be possible",
            "leave this kind out of --allow",
        );
    }
}

fn names<'a>(databases: impl Iterator<Item = &'a Database>) -> Vec<String> {
    databases.map(|database| database.name.clone()).collect()
}

/// `en_US.UTF-8` is `en_US.utf8`, and `Etc/UTC` is `UTC`.
fn normal(value: &str) -> String {
    value.to_lowercase().replace("utf-8", "utf8").replace("etc/", "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::Setting;

    fn database(name: &str, is_empty: bool) -> Database {
        Database {
            name: name.to_owned(),
            locales: ["C.UTF-8", "C.UTF-8", ""].map(str::to_owned),
            can_connect: true,
            is_owned: true,
            contents: Some(Contents { is_empty, ..Contents::default() }),
            ..Database::default()
        }
    }

    fn server(version: u32) -> Server {
        Server {
            version,
            system: version.to_string(),
            is_logical: true,
            is_superuser: true,
            can_replicate: true,
            can_signal: true,
            can_subscribe: true,
            free_slots: 2,
            free_workers: 2,
            locales: vec!["C.utf8".to_owned()],
            databases: vec![database("postgres", true), database("template1", true)],
            ..Server::default()
        }
    }

    fn shop(server: &mut Server) -> &mut Contents {
        server.databases[2].contents.as_mut().unwrap()
    }

    #[test]
    fn each_difference_has_one_obstacle_of_its_kind() {
        type Change = fn(&mut Server, &mut Server);
        let table: [(Change, &[Option<Kind>]); 16] = [
            (|_, _| (), &[]),
            (|source, _| source.version = 11, &[None]),
            (|_, target| target.version = 14, &[None]),
            (|_, target| target.free_workers = 1, &[None]),
            (|_, target| target.databases.push(database("shop", true)), &[]),
            (|_, target| target.databases.push(database("other", false)), &[None]),
            (|source, _| source.databases[0].is_owned = false, &[]),
            (|source, _| source.databases[1] = database("template1", false), &[Some(Kind::SkippedDatabases)]),
            (|source, _| source.databases[2].locales[0] = "de_DE.UTF-8".into(), &[Some(Kind::OtherLocale)]),
            (|source, _| shop(source).extensions.push("postgis".into()), &[None]),
            (|source, _| shop(source).unlogged.push("cache".into()), &[Some(Kind::EmptyUnlogged)]),
            (|source, _| shop(source).generated.push("sums".into()), &[Some(Kind::NoWayBack)]),
            (
                |source, _| (source.version, shop(source).generated) = (18, vec!["sums".into()]),
                &[None, Some(Kind::NoWayBack)],
            ),
            (
                |source, _| (source.is_superuser, source.can_subscribe) = (false, false),
                &[Some(Kind::LostPasswords), Some(Kind::NoWayBack)],
            ),
            (
                |source, _| {
                    source.settings =
                        [("TimeZone".into(), Setting { value: "Asia/Tokyo".into(), is_set: true })].into()
                },
                &[Some(Kind::OtherSettings)],
            ),
            (|source, _| source.settings = [("jit".into(), Setting::default())].into(), &[]),
        ];
        for (index, (change, expected)) in table.into_iter().enumerate() {
            let (mut source, mut target) = (server(15), server(18));
            source.databases.push(database("shop", false));
            change(&mut source, &mut target);
            let (source, target, allowed) = (&source, &target, &BTreeSet::new());
            let sides = Sides {
                source,
                target,
                target_name: "new",
                is_foreign: true,
                has_former_copy: false,
                allowed,
            };
            let found = sides.obstacles();
            assert_eq!(
                Vec::from_iter(found.iter().map(|obstacle| obstacle.kind)),
                expected,
                "{index}: {found:?}"
            );
        }
    }
}

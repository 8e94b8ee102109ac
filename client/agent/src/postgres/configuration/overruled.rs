//! What the operator has set in vain, because the agent sets it as well, and where it belongs instead.

use std::path::Path;

use super::conf::{self, Found};
use super::error::instead;
use super::own::{self, Kept, LIBRARIES, items};
use super::settings::Settings;
use super::{config, defaults};

impl Settings {
    /// A sentence for each setting of the operator that has no effect.
    pub(crate) fn overruled(&self, data_dir: &Path) -> Vec<String> {
        let auto = conf::read_if_there(&data_dir.join(own::AUTO_FILE));
        let (Ok(auto), Ok(kept)) = (auto, self.kept(data_dir)) else { return Vec::new() };
        let mut vain = self.by_alter_system(&auto, &kept);
        if let Ok(filed) = conf::read(&self.main_file(data_dir)) {
            vain.extend(self.in_files(&filed, &auto, &kept));
        }
        vain
    }

    /// The parameters that ALTER SYSTEM has changed: it wins over the agent's settings.
    pub(crate) fn altered(&self, data_dir: &Path) -> Vec<String> {
        let auto = conf::read_if_there(&data_dir.join(own::AUTO_FILE)).unwrap_or_default();
        let changed = |name: &str, value: &str| {
            name != LIBRARIES && auto.get(name).is_some_and(|setting| setting.value != value)
        };
        let names = self.parameters.iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
        names.filter(|(name, value)| changed(name, value)).map(|(name, _)| name).collect()
    }

    fn by_alter_system(&self, auto: &Found, kept: &Kept) -> Vec<String> {
        let wished = |name: &str| auto.get(name).map(|setting| setting.value.as_str());
        let mut vain = Vec::new();
        for (name, value) in config::required(self, kept) {
            if name != LIBRARIES && wished(name).is_some_and(|wished| !covers(&value, wished)) {
                vain.push(format!(
                    "ALTER SYSTEM has set {name} in vain: run `ALTER SYSTEM RESET {name}`{}",
                    instead(name)
                ));
            }
        }
        // An adopted server is as its operator made it. There, PostgreSQL complains itself.
        let libraries = items(wished(LIBRARIES).unwrap_or_default()).filter(|_| self.own.is_none());
        let missing = libraries.filter_map(|name| Some((name, self.missing_library(name)?)));
        vain.extend(missing.map(|(name, file)| {
            let file = file.display();
            format!(
                "ALTER SYSTEM has set {LIBRARIES} to {name}, which is not installed here: there is no {file}"
            )
        }));
        vain
    }

    /// Only settings that have another place are named. The others are the price of a place in a group, and
    /// an adoption says so.
    fn in_files(&self, filed: &Found, auto: &Found, kept: &Kept) -> Vec<String> {
        const PLACE: &str = ", and set it in `[postgres.parameters]`";
        let mut ours: Vec<(&str, String, &str)> = Vec::new();
        match &self.own {
            Some(own) => {
                ours.extend(own.carried.iter().map(|(name, value)| (name.as_str(), value.clone(), PLACE)))
            }
            None => {
                let defaults = defaults::OF_SERVER.into_iter().chain(defaults::OF_STANDBY);
                ours.extend(defaults.map(|(name, value)| (name, value.to_owned(), PLACE)));
            }
        }
        ours.retain(|(name, ..)| self.parameter(name).is_none() && !auto.contains_key(*name));
        let required = config::required(self, kept).into_iter().filter(|(name, _)| *name != LIBRARIES);
        ours.extend(required.map(|(name, value)| (name, value, instead(name))));
        let vain =
            ours.into_iter().filter(|(_, _, place)| !place.is_empty()).filter_map(|(name, value, place)| {
                let setting = filed.get(name).filter(|setting| !covers(&value, &setting.value))?;
                let (file, line) = (setting.file.display(), setting.line);
                Some(format!("{file}, line {line}: {name} has no effect there: remove the line{place}"))
            });
        vain.collect()
    }
}

/// Whether the agent's value is what the operator wants, or a list with all of it.
fn covers(value: &str, wished: &str) -> bool {
    let truth = |text: &str| match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "1" => Some(true),
        "off" | "false" | "no" | "0" => Some(false),
        _ => None,
    };
    let same = |one: &str, other: &str| {
        one.eq_ignore_ascii_case(other) || (truth(one).is_some() && truth(one) == truth(other))
    };
    wished.split(',').all(|item| value.split(',').any(|there| same(there.trim(), item.trim())))
}

#[cfg(test)]
mod tests {
    use super::super::own::Own;
    use super::super::settings::Gate;
    use super::*;

    fn said(files: &[(&str, &str)], change: impl FnOnce(&mut Settings)) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("postgresql.conf", "")].iter().chain(files) {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let mut settings = Settings::new("a", dir.path());
        settings.gate = Some(Gate { library: "regent_gate".into(), lease_file: "/dev/shm/lease".into() });
        change(&mut settings);
        settings.overruled(dir.path())
    }

    #[test]
    fn what_alter_system_sets_in_vain_is_named_with_its_place() {
        let text = "port = '5433'\nwork_mem = '8MB'\nfsync = 'true'\n\
                    shared_preload_libraries = 'pg_stat_statements, nowhere'\n";
        let found = said(&[(own::AUTO_FILE, text)], |settings| {
            let libraries = settings.data_dir.clone();
            std::fs::write(libraries.join("pg_stat_statements.so"), "").unwrap();
            settings.library_dir = Some(libraries);
        });
        let [port, library] = &found[..] else { panic!("{found:#?}") };
        assert!(port.ends_with("`ALTER SYSTEM RESET port`, and set `postgres.port`"), "{port}");
        assert!(library.contains("to nowhere, which is not installed here"), "{library}");
    }

    #[test]
    fn lines_that_the_agent_overrules_are_named_with_their_place() {
        let text = "work_mem = 8MB\nlisten_addresses = '*'\ncluster_name = '15/main'\nmax_wal_senders = 50\n";
        let files = [("postgresql.conf", text)];
        let lines = |found: &[String], expected: &[(&str, &str)]| {
            assert_eq!(found.len(), expected.len(), "{found:#?}");
            for (line, (place, instead)) in found.iter().zip(expected) {
                assert!(line.contains(place) && line.ends_with(instead), "{line}");
            }
        };
        let listens = ("line 2: listen_addresses", "remove the line, and set `postgres.listen_address`");
        let parameters = "and set it in `[postgres.parameters]`";
        lines(&said(&files, |_| ()), &[("line 4: max_wal_senders", parameters), listens]);
        let chosen = |settings: &mut Settings| {
            settings.parameters.insert("max_wal_senders".into(), "20".into());
            settings.listen_addresses = vec!["*".into()];
        };
        lines(&said(&files, chosen), &[]);
        // From the command line with which the operator had started it.
        let carried = vec![("work_mem".to_owned(), "4MB".to_owned())];
        let adopted = |settings: &mut Settings| settings.own = Some(Own { carried, ..Own::default() });
        lines(&said(&files, adopted), &[("line 1: work_mem", parameters), listens]);
    }
}

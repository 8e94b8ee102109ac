//! The configuration in a data directory belongs to its instance. `pg_rewind` and a copy bring that of the upstream,
//! with the port, the paths and the key of another machine.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::encoding::read_text;
use super::error::PostgresError;
use super::settings::{RunAs, Settings};
use super::{conf, config, defaults, files, own};

/// The files that PostgreSQL reads although no parameter names them.
const BY_DEFAULT: [&str; 5] = [own::AUTO_FILE, "pg_hba.conf", "pg_ident.conf", "server.crt", "server.key"];
const NOTE: &str = "# of the server from which regent-agent has copied this file";

/// The operator's files in a data directory, each with its path from there and its text.
pub(crate) struct OwnFiles(Vec<(PathBuf, String)>);

impl OwnFiles {
    /// Reads `postgresql.conf`, what it includes, and every file that a parameter names.
    pub(crate) fn read(settings: &Settings) -> OwnFiles {
        let data_dir = &settings.data_dir;
        let mut paths = conf::files(&settings.main_file(data_dir));
        paths.extend(BY_DEFAULT.map(|name| data_dir.join(name)));
        let filed = settings.filed(data_dir).unwrap_or_default();
        let named = filed.iter().filter(|(name, _)| name.ends_with("_file") && !name.starts_with("regent."));
        paths.extend(named.map(|(_, path)| data_dir.join(path)));
        let inside: BTreeSet<&Path> = paths.iter().filter_map(|path| below(data_dir, path)).collect();
        let with_text = |name: &Path| Some((name.to_owned(), read_text(&data_dir.join(name)).ok()?));
        OwnFiles(inside.into_iter().filter_map(with_text).collect())
    }

    /// Writes those into a directory that it lacks, or has with another text.
    pub(crate) fn restore(&self, dir: &Path, owner: Option<RunAs>) -> Result<(), PostgresError> {
        for (name, text) in &self.0 {
            let mut parent = dir.to_owned();
            for part in name.parent().into_iter().flatten() {
                parent.push(part);
                files::make_directory(&parent, owner)?;
            }
            files::write_if_different(&dir.join(name), text, owner)?;
        }
        Ok(())
    }
}

/// The rest of a path that stays in the directory.
fn below<'a>(dir: &Path, path: &'a Path) -> Option<&'a Path> {
    path.strip_prefix(dir).ok().filter(|rest| rest.iter().all(|part| part != ".."))
}

/// Gives a finished copy the configuration of this instance. The directory that it replaces may have one.
pub(crate) fn give_to_copy(settings: &Settings, copy: &Path) -> Result<(), PostgresError> {
    let main = copy.join("postgresql.conf");
    for path in conf::files(&main).iter().filter(|path| below(copy, path).is_some() && !path.is_symlink()) {
        let text = read_text(path).map_err(PostgresError::file("read", path))?;
        files::write_if_different(path, &disowned(&text, settings.own.is_some()), settings.run_as)?;
    }
    // The parameters of another version may prevent a start.
    let version = |dir: &Path| fs::read(dir.join("PG_VERSION")).ok();
    if version(&settings.data_dir) != version(copy) {
        return Ok(());
    }
    OwnFiles::read(settings).restore(copy, settings.run_as)
}

/// Turns the lines into comments that describe the copied server, or that the agent would overrule here.
fn disowned(text: &str, is_adopted: bool) -> String {
    let is_default =
        |name: &str| defaults::OF_SERVER.iter().chain(&defaults::OF_STANDBY).any(|(one, _)| *one == name);
    let mut own = String::new();
    for line in text.split_inclusive('\n') {
        match conf::parse(line) {
            Ok(Some((name, _))) if config::is_owned(&name) || (is_default(&name) && !is_adopted) => {
                own.push_str(&format!("#{} {NOTE}\n", line.trim_end()));
            }
            _ => own.push_str(line),
        }
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_takes_no_line_that_describes_another_server() {
        for (line, is_adopted, is_taken) in [
            ("hba_file = '/srv/a/pg_hba.conf'\n", false, false),
            ("hba_file = '/srv/a/pg_hba.conf'\n", true, false),
            ("Port 5433\r\n", false, false),
            ("max_wal_senders = 10", false, false),
            ("max_wal_senders = 10", true, true),
            ("work_mem = 8MB # port = 1\n", false, true),
            ("#port = 5432\n", false, true),
        ] {
            let copied = disowned(line, is_adopted);
            assert_eq!(copied == line, is_taken, "{line}");
            assert!(is_taken || conf::parse(&copied) == Ok(None), "{copied}");
        }
    }

    #[test]
    fn files_outside_of_the_copy_stay_as_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let (copy, outside) = (dir.path().join("copy"), dir.path().join("outside.conf"));
        fs::create_dir(&copy).unwrap();
        fs::write(&outside, "port = 1\n").unwrap();
        std::os::unix::fs::symlink(&outside, copy.join("link.conf")).unwrap();
        let main =
            format!("include '../outside.conf'\ninclude 'link.conf'\ninclude '{}'\n", outside.display());
        fs::write(copy.join("postgresql.conf"), main).unwrap();
        give_to_copy(&Settings::new("a", dir.path().join("data")), &copy).unwrap();
        assert_eq!(fs::read_to_string(copy.join("link.conf")).unwrap(), "port = 1\n");
    }
}

//! Finds the line of `pg_hba.conf` that decides about the agent's login. A locked-out agent cannot ask PostgreSQL for
//! it, and a line that asks for a password leaves no trace in the answer.

use super::encoding::{os_string, read_text};
use super::settings::Settings;

/// Names that line, if the file has one.
pub(super) fn describe_line(settings: &Settings) -> Option<String> {
    let data_dir = &settings.data_dir;
    let configured = settings.filed(data_dir).ok().and_then(|mut filed| filed.remove("hba_file"));
    let beside_configuration = || settings.main_file(data_dir).with_file_name("pg_hba.conf");
    let path = configured.map_or_else(beside_configuration, |path| data_dir.join(os_string(&path)));
    let (number, line) = first_match(&read_text(&path).ok()?, &settings.database, &settings.superuser)?;
    Some(format!("line {number} of {} (`{line}`)", path.display()))
}

/// The number and the text of the first line for a login over the socket. The text has no options: they may contain
/// a password. Lists in other files, groups and patterns are taken not to match.
fn first_match(text: &str, database: &str, user: &str) -> Option<(usize, String)> {
    text.lines().zip(1..).find_map(|(line, number)| {
        let rule = line.split('#').next()?.replace(", ", ",");
        let fields: Vec<&str> = rule.split_whitespace().take(4).collect();
        let ["local", databases, users, _] = fields[..] else { return None };
        let has_database = lists(databases, database) || (database == user && lists(databases, "sameuser"));
        (has_database && lists(users, user)).then(|| (number, fields.join(" ")))
    })
}

fn lists(field: &str, name: &str) -> bool {
    field.split(',').any(|item| item == "all" || item.trim_matches('"') == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_for_the_login_is_found() {
        for (text, expected) in [
            ("# local all all md5\n\nlocal  all\tall  md5 # new\n", Some((3, "local all all md5"))),
            ("host all all ::1/128 md5\nlocal all app md5\nlocal shop all md5\n", None),
            ("local shop, postgres \"postgres\" md5", Some((1, "local shop,postgres \"postgres\" md5"))),
            ("local sameuser all ldap ldapbindpasswd=secret", Some((1, "local sameuser all ldap"))),
        ] {
            let expected = expected.map(|(number, line)| (number, line.to_owned()));
            assert_eq!(first_match(text, "postgres", "postgres"), expected, "{text}");
        }
    }
}

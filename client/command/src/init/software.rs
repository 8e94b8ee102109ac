//! What database hosts need besides Regent and PostgreSQL. These names go into `setup` and SQL unescaped.

use super::check::Check;

pub fn check(check: &mut Check<'_>) {
    let cluster = check.cluster;
    for name in cluster.extension_packages.iter().filter(|name| !is_package(name)) {
        let example = format!("postgresql-{}-cron", cluster.postgres);
        check.report("extension_packages", format!("expected a package name like {example:?}, got {name:?}"));
    }
    if let Some(locale) = cluster.locale.as_ref().filter(|locale| !is_locale(locale)) {
        check.report("locale", format!("expected a locale like \"en_US.UTF-8\" or \"C\", got {locale:?}"));
    }
}

/// With a sign at either end, apt would read an option or remove the package.
fn is_package(name: &str) -> bool {
    let signs = ['+', '-', '.'];
    name.chars()
        .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || signs.contains(&letter))
        && name.len() >= 2
        && name.trim_matches(signs) == name
}

/// The databases are in UTF-8.
fn is_locale(name: &str) -> bool {
    let parts = name.strip_suffix(".UTF-8").and_then(|rest| rest.split_once('_'));
    matches!(name, "C" | "C.UTF-8")
        || parts.is_some_and(|(language, country)| {
            (2..=3).contains(&language.len())
                && language.bytes().all(|byte| byte.is_ascii_lowercase())
                && country.len() == 2
                && country.bytes().all(|byte| byte.is_ascii_uppercase())
        })
}

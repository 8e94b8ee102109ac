//! Leaves out what the operator's programs have printed: hooks, the clone command, and the commands of the WAL archive.
//!
//! They can print secrets that no configuration has, so no search for known values would find them. The logs of earlier
//! releases must be covered too, so this goes by the words with which an agent introduces such output.

use regent_status::parameters::HIDDEN;

/// Output follows the first `: ` from here on.
const INTRODUCTIONS: [&str; 7] = [
    "hook before_promote: ",
    "hook after_role_change: ",
    "hook on_fence: ",
    "cloning: ",
    "the archive's command for ",
    // PostgreSQL's log has the output of its commands. The report shows that log by rules of its own.
    "The end of its log ",
    "after it was told to become the primary: ",
];
/// The errors of these are needed to find a fault, and they run no command of the operator.
const OF_POSTGRES: [&str; 5] = ["initdb", "pg_basebackup", "pg_controldata", "pg_rewind", "pg_waldump"];

/// Cuts a line of a log, an audit file or the status where the output of a program begins.
pub fn hide(line: &str) -> String {
    let introduced = INTRODUCTIONS.iter().filter_map(|words| end_of(": ", line, line.find(words)?));
    // `PROGRAM failed (STATUS): OUTPUT`
    let failures = line.match_indices(" failed (").map(|(at, _)| at);
    let failures = failures.filter(|at| !OF_POSTGRES.iter().any(|program| line[..*at].ends_with(program)));
    match introduced.chain(failures.filter_map(|at| end_of("): ", line, at))).min() {
        Some(start) => format!("{}{HIDDEN}", &line[..start]),
        None => line.to_owned(),
    }
}

/// Drops the further lines of each entry of a daemon's log: they are quoted output.
pub fn first_lines(log: &str) -> String {
    log.lines().filter(|line| begins_entry(line)).collect::<Vec<_>>().join("\n")
}

fn begins_entry(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let is_text = words.next().is_some_and(|time| humantime::parse_rfc3339(time).is_ok())
        && matches!(words.next(), Some("ERROR" | "WARN" | "INFO" | "DEBUG" | "TRACE"));
    is_text
        || ["{\"timestamp\":", "regentd: ", "regent-agent: ", "thread '"]
            .iter()
            .any(|start| line.starts_with(start))
}

fn end_of(separator: &str, line: &str, from: usize) -> Option<usize> {
    Some(from + line[from..].find(separator)? + separator.len())
}

//! The commands of an operator that a promotion may wait for. Such a command may need the region that is lost.
//!
//! Every command among PostgreSQL's own parameters counts, also one that a later version adds.

use super::Service;
use super::parameter::Value;

/// The commands that no promotion waits for.
const NOT_AWAITED: [&str; 3] = [
    // The archiver and the checkpointer run beside a promotion.
    "archive_command",
    "archive_cleanup_command",
    // The agent keeps this one from running in a promotion.
    "restore_command",
];
/// PostgreSQL runs this one at a reload, which every promotion has, if all of [`PASSPHRASE_AT_RELOAD`] are on.
const PASSPHRASE: &str = "ssl_passphrase_command";
const PASSPHRASE_AT_RELOAD: [&str; 2] = ["ssl", "ssl_passphrase_command_supports_reload"];
/// What ends a command of the shell.
const SEPARATORS: [char; 4] = [';', '&', '|', '\n'];

/// The value that an agent reports for this parameter, if it is such a command and has a time limit. The text of a
/// command may have a secret, and stays hidden.
pub fn limited(name: &str, command: &str) -> Option<Value> {
    (may_be_awaited(name) && has_time_limit(command))
        .then(|| Value::Shown("a command with a time limit".to_owned()))
}

impl Service {
    /// The commands without a time limit that a promotion would wait for.
    pub fn unlimited_commands(&self) -> Vec<&str> {
        let asks_at_reload = PASSPHRASE_AT_RELOAD.iter().all(|name| self.parameters.contains_key(*name));
        let mut commands = Vec::new();
        for (name, parameter) in &self.parameters {
            let is_awaited = may_be_awaited(name) && (name != PASSPHRASE || asks_at_reload);
            if is_awaited && matches!(parameter.value, Value::Hidden(_)) {
                commands.push(name.as_str());
            }
        }
        commands
    }
}

/// A name with a dot belongs to an extension or an application.
fn may_be_awaited(name: &str) -> bool {
    name.ends_with("_command") && !name.contains('.') && !NOT_AWAITED.contains(&name)
}

/// Whether each program that the shell would start runs under `timeout`.
fn has_time_limit(command: &str) -> bool {
    let Some(text) = outside_quotes(command) else { return false };
    let text = text.replace(">&", ">");
    let mut parts = text.split(SEPARATORS).filter(|part| !part.trim().is_empty()).peekable();
    parts.peek().is_some() && parts.all(ends_in_time)
}

/// The command with each quoted text as one word. `None` if the shell starts a program in order to build it.
fn outside_quotes(command: &str) -> Option<String> {
    let (mut text, mut quote) = (String::new(), None);
    let mut characters = command.chars().peekable();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (Some('\''), _) => text.extend(is_plain(character).then_some(character)),
            (_, '\\') => drop(characters.next()),
            (_, '`') => return None,
            (_, '$') if characters.peek() == Some(&'(') => return None,
            (None, '\'' | '"') => quote = Some(character),
            (None, _) => text.push(character),
            (Some(_), _) => text.extend(is_plain(character).then_some(character)),
        }
    }
    Some(text)
}

fn is_plain(character: char) -> bool {
    !character.is_whitespace() && !SEPARATORS.contains(&character)
}

fn ends_in_time(part: &str) -> bool {
    let mut words = part.split_whitespace();
    match words.next().and_then(|path| path.rsplit('/').next()) {
        Some("true" | ":" | "exit") => true,
        Some("timeout") => {
            while let Some(word) = words.next() {
                if ["-k", "-s", "--kill-after", "--signal"].contains(&word) {
                    words.next();
                } else if !word.starts_with('-') {
                    // `timeout 0` sets no limit.
                    return word.contains(|digit| matches!(digit, '1'..='9'));
                }
            }
            false
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_limited_if_each_of_its_programs_is() {
        for (command, is_limited) in [
            ("timeout 2 notify", true),
            ("/usr/bin/timeout -s KILL 0.5s notify >/dev/null 2>&1", true),
            ("timeout 2 sh -c 'a; b | c $(d)'", true),
            ("timeout 2 sh -c \"a; b 'c\"", true),
            ("timeout 2 a && timeout 1 b;", true),
            ("timeout 2 find -exec a \\; -print", true),
            ("timeout '2' a || true; exit 0", true),
            ("", false),
            ("timeout -k 5 0 notify", false),
            ("notify timeout 2", false),
            ("mytimeout 2 notify", false),
            ("timeout 0 notify", false),
            ("timeout 1 a; b", false),
            ("timeout 1 a | b", false),
            ("timeout 1 a\nb", false),
            ("timeout 1 a \"$(b)\"", false),
            ("timeout 1 a `b`", false),
        ] {
            assert_eq!(has_time_limit(command), is_limited, "{command}");
        }
    }

    #[test]
    fn a_command_that_no_rule_knows_counts() {
        for (name, counts) in [
            ("recovery_end_command", true),
            ("cluster_key_command", true),
            ("archive_command", false),
            ("shop.last_command", false),
            ("log_replication_commands", false),
        ] {
            assert_eq!(may_be_awaited(name), counts, "{name}");
        }
    }
}

//! Actions: what people do to a server on an ordinary day. Each is a command of the shell.
//!
//! ```toml
//! [[action]]
//! name = "backup-stops-reading"
//! where = "home"
//! run = 'pg_receivewal -D "$DIR" & sleep 1; kill -STOP $!'
//! ```

use std::fmt::Write;
use std::time::Duration;

use serde::Deserialize;

use super::parse::duration;
use super::place::Place;
use super::{NoScenarios, Wrong, ordinary};

const CATALOGUE: &str = include_str!("../../scenarios/actions.toml");
/// How long an action takes effect before the status is recorded.
pub const TAKES: Duration = Duration::from_secs(10);
/// The name of the generated action, before its parameter is known.
pub const GENERATED: &str = "another-parameter";
/// The word for days without an action.
pub const NONE: &str = "none";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    pub name: String,
    pub place: Place,
    /// The command for what was done long before the day. No client writes yet, so it may restart servers.
    pub prepare: Option<String>,
    /// Where that happens, if not in `place`.
    pub prepare_place: Option<Place>,
    /// The command that does it.
    pub run: String,
    /// The command that undoes what is left when the processes of the action have ended.
    pub undo: Option<String>,
    /// For an action that brings a client of its own: the command that succeeds if this client has all it should have.
    /// Such an action lasts until the end of the day.
    pub check: Option<String>,
    /// The time from the start of the action until the status is recorded.
    pub takes: Duration,
    /// Whether the primary must be a server that Regent has adopted.
    pub adopted: bool,
    /// How long the next flush of the WAL takes after the command.
    pub stall: Option<Duration>,
    /// How long each flush takes from then on.
    pub flush_takes: Option<Duration>,
}

/// An action as it is in a file.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ActionEntry {
    name: String,
    #[serde(rename = "where")]
    place: String,
    prepare: Option<String>,
    prepare_where: Option<String>,
    run: String,
    undo: Option<String>,
    check: Option<String>,
    takes: Option<String>,
    stall: Option<String>,
    flush_takes: Option<String>,
    #[serde(default)]
    adopted: bool,
}

impl ActionEntry {
    pub(super) fn action(self) -> Result<Action, NoScenarios> {
        let wrong = |key: &'static str| {
            let name = self.name.clone();
            move |wrong| NoScenarios::Action { name, key, wrong }
        };
        if self.name.trim().is_empty() || self.name.contains([',', '/']) {
            let expected = "a name without commas and slashes";
            return Err(wrong("name")(Wrong::new(expected, self.name.as_str())));
        }
        if [GENERATED, NONE].contains(&self.name.as_str()) {
            let expected = "a name that has no other meaning for `--only`";
            return Err(wrong("name")(Wrong::new(expected, self.name.as_str())));
        }
        if self.run.trim().is_empty() {
            return Err(wrong("run")(Wrong::new("a command", "nothing")));
        }
        if self.prepare_where.is_some() && self.prepare.is_none() {
            return Err(wrong("prepare")(Wrong::new("a command for `prepare_where`", "nothing")));
        }
        let place = regions(&self.place).map_err(wrong("where"))?;
        let prepare_place =
            self.prepare_where.as_deref().map(regions).transpose().map_err(wrong("prepare_where"))?;
        let takes = self.takes.as_deref().map_or(Ok(TAKES), duration).map_err(wrong("takes"))?;
        let stall = self.stall.as_deref().map(duration).transpose().map_err(wrong("stall"))?;
        let flush_takes =
            self.flush_takes.as_deref().map(duration).transpose().map_err(wrong("flush_takes"))?;
        let ActionEntry { name, prepare, run, undo, check, adopted, .. } = self;
        Ok(Action {
            name,
            place,
            prepare,
            prepare_place,
            run,
            undo,
            check,
            takes,
            adopted,
            stall,
            flush_takes,
        })
    }
}

/// A place with servers. A link is none.
pub(super) fn regions(text: &str) -> Result<Place, Wrong> {
    match text.parse()? {
        place @ Place::Regions(_) => Ok(place),
        _ => Err(Wrong::new("regions, as in `home` or `heir, third`", text)),
    }
}

impl Action {
    /// An action without a name.
    pub fn new(place: Place, run: String) -> Action {
        Action {
            name: String::new(),
            place,
            prepare: None,
            prepare_place: None,
            run,
            undo: None,
            check: None,
            takes: TAKES,
            adopted: false,
            stall: None,
            flush_takes: None,
        }
    }

    pub fn slows_disk(&self) -> bool {
        self.stall.is_some() || self.flush_takes.is_some()
    }

    /// The action as it would be in a file.
    pub fn toml(&self) -> String {
        let mut text = format!("[[action]]\nname = {}\nwhere = \"{}\"\n", quoted(&self.name), self.place);
        let takes = (self.takes != TAKES).then_some(self.takes);
        for (key, time) in [("takes", takes), ("stall", self.stall), ("flush_takes", self.flush_takes)] {
            if let Some(time) = time {
                let _ = writeln!(text, "{key} = \"{}\"", humantime::format_duration(time));
            }
        }
        if let Some(place) = &self.prepare_place {
            let _ = writeln!(text, "prepare_where = \"{place}\"");
        }
        if self.adopted {
            text += "adopted = true\n";
        }
        let commands = [
            ("prepare", self.prepare.as_ref()),
            ("run", Some(&self.run)),
            ("check", self.check.as_ref()),
            ("undo", self.undo.as_ref()),
        ];
        for (key, command) in commands {
            if let Some(command) = command {
                let _ = writeln!(text, "{key} = {}", quoted(command));
            }
        }
        text
    }
}

/// A text as a value of TOML. Commands have many quotes, and are easier to read in a literal string.
pub(super) fn quoted(text: &str) -> String {
    let is_plain = !text.contains("'''") && !text.ends_with('\'') && !text.chars().any(is_control);
    match (is_plain, text.contains(['\'', '\n'])) {
        // TOML has all escapes of JSON.
        (false, _) => serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f"),
        (true, false) => format!("'{text}'"),
        (true, true) => format!("'''\n{text}'''"),
    }
}

fn is_control(character: char) -> bool {
    character.is_control() && character != '\n' && character != '\t'
}

/// The actions of this program.
pub fn catalogue() -> Result<Vec<Action>, NoScenarios> {
    Ok(ordinary::read(CATALOGUE)?.actions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Action>, String> {
        ordinary::read(text).map(|file| file.actions).map_err(|wrong| wrong.to_string())
    }

    #[test]
    fn the_catalogue_is_well_formed_and_the_shell_can_read_its_commands() {
        for Action { name, prepare, run, undo, check, .. } in
            catalogue().unwrap_or_else(|wrong| panic!("{wrong}"))
        {
            for script in [prepare, Some(run), undo, check].into_iter().flatten() {
                let output = std::process::Command::new("bash").args(["-n", "-c", &script]).output().unwrap();
                assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
            }
        }
    }

    #[test]
    fn an_action_is_read_as_it_was_written() {
        for run in
            ["true", "echo 'a'", "echo \"$DIR\"\nkill -STOP $!", "echo 'a", "x'''y", "tab\there", "bell\u{7}"]
        {
            let action = Action {
                name: "it's one".to_owned(),
                place: "heir, third".parse().unwrap(),
                run: run.to_owned(),
                undo: Some(format!("{run}\n")),
                check: Some(run.to_owned()),
                takes: Duration::from_secs(15),
                adopted: true,
                prepare: Some(run.to_owned()),
                prepare_place: Some("all".parse().unwrap()),
                stall: Some(Duration::from_millis(2100)),
                flush_takes: Some(Duration::from_secs(20)),
            };
            assert_eq!(read(&action.toml()).unwrap(), std::slice::from_ref(&action), "{}", action.toml());
        }
    }

    /// As editors on other systems save it.
    #[test]
    fn line_ends_and_a_byte_order_mark_of_windows_do_not_reach_the_shell() {
        let text = "\u{feff}[[action]]\r\nname = 'a'\r\nwhere = 'home'\r\nrun = '''\r\none\r\ntwo'''\r\n";
        assert_eq!(read(text).unwrap()[0].run, "one\ntwo");
    }

    #[test]
    fn a_wrong_action_is_refused_with_name_expected_and_got() {
        const GOOD: &str = "[[action]]\nname = \"a\"\nwhere = \"home\"\nrun = \"true\"\n";
        for (from, to, expected) in [
            ("\"home\"", "\"mars\"", "action a, where: expected one of home, heir"),
            ("\"home\"", "\"home to heir\"", "action a, where: expected regions"),
            ("\"true\"", "\" \"", "action a, run: expected a command, got `nothing`"),
            ("\"a\"", "\"a,b\"", "action a,b, name: expected a name without commas"),
            ("run", "takes = \"soon\"\nrun", "action a, takes: expected a time of at most 1h"),
            ("\"a\"", "\"none\"", "action none, name: expected a name that has no other meaning"),
            (
                "[[action]]",
                &format!("{GOOD}[[action]]"),
                "action a, name: expected a name that the file has once",
            ),
            (
                "run",
                "prepare_where = \"all\"\nrun",
                "action a, prepare: expected a command for `prepare_where`",
            ),
            ("run", "runs", "unknown field `runs`"),
        ] {
            let refused = read(&GOOD.replace(from, to)).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}

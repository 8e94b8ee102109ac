//! Output for people: the progress of a long task, figures in columns, and colour only on a terminal.

use std::fmt::Display;
use std::io::{IsTerminal, Write, stdout};
use std::time::Instant;

/// Whether the output goes to a reader that understands escape sequences.
fn is_terminal() -> bool {
    stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

fn painted(code: &str, text: impl Display) -> String {
    if is_terminal() { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() }
}

/// For headings and important figures.
pub fn bold(text: impl Display) -> String {
    painted("1", text)
}

/// For secondary text.
pub fn dim(text: impl Display) -> String {
    painted("2", text)
}

/// Green if `good`, else red.
pub fn verdict(good: bool, text: impl Display) -> String {
    painted(if good { "32" } else { "1;31" }, text)
}

/// The text as one word of a shell, for commands to copy.
pub fn shell_word(text: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/._-:,".contains(character);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Shows a task that takes a while. On a terminal it has a line that changes. In a file, it has one line at
/// the end.
pub struct Progress {
    what: String,
    start: Instant,
    told: String,
}

impl Progress {
    pub fn begin(what: impl Into<String>) -> Progress {
        let progress = Progress { what: what.into(), start: Instant::now(), told: String::new() };
        progress.draw("");
        progress
    }

    pub fn tell(&mut self, how: impl Display) {
        let how = how.to_string();
        if how != self.told {
            self.draw(&how);
            self.told = how;
        }
    }

    /// Shows that the task succeeded.
    pub fn done(self, result: impl Display) {
        let seconds = format!("{:6.1} s", self.start.elapsed().as_secs_f64());
        let mark = verdict(true, "done");
        println!("{}  {mark}  {}  {:<34} {}", self.clear(), dim(seconds), self.what, dim(result));
    }

    fn draw(&self, how: &str) {
        if is_terminal() {
            print!("{}  ....            {:<34} {}", self.clear(), self.what, dim(how));
            let _ = stdout().flush();
        }
    }

    fn clear(&self) -> &'static str {
        if is_terminal() { "\r\x1b[K" } else { "" }
    }
}

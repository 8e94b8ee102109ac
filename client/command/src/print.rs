//! Where answers and errors go, and in which format.

use super::exit::{Exit, exit_for};
use clap::ValueEnum;
use regent_client::Error;
use regent_config::Problems;
use regent_config::variables::strangers;
use regent_status::Terminal;
use regent_status::words::clean;
use serde::Serialize;
use std::io::{self, BufRead, IsTerminal, Write};

/// How an answer is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable.
    Table,
    /// JSON; `watch` prints one object per line.
    Json,
    /// YAML; `watch` prints one document per event.
    Yaml,
}

/// Examines the terminal of this process. There is colour only on a terminal, and not when NO_COLOR is set.
pub fn detect_terminal() -> Terminal {
    let shown = io::stdout().is_terminal();
    let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let width = terminal_size::terminal_size().map(|(width, _)| usize::from(width.0));
    Terminal {
        width: width.filter(|_| shown),
        colour: shown && !plain,
        interactive: io::stdin().is_terminal() && io::stderr().is_terminal(),
    }
}

pub struct Session<'a> {
    /// For answers.
    pub out: &'a mut dyn Write,
    /// For errors, remarks and questions.
    pub err: &'a mut dyn Write,
    /// For the replies to questions.
    pub input: &'a mut dyn BufRead,
    pub terminal: Terminal,
    /// The format of answers.
    pub(super) format: Format,
}

pub(super) type Outcome = Result<Exit, Failure>;

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{0}")]
    Call(#[from] Error),
    /// The input is invalid, or there is no terminal to ask a question on.
    #[error("{0}")]
    Usage(String),
    /// Everything that is wrong with a file, a line each.
    #[error("{0}")]
    File(#[from] Problems),
    /// The request cannot be carried out as things stand, or was not confirmed.
    #[error("{0}")]
    Refused(String),
    #[error("cannot write the answer: {0}")]
    Output(#[from] io::Error),
}

impl<'a> Session<'a> {
    pub fn new(
        out: &'a mut dyn Write,
        err: &'a mut dyn Write,
        input: &'a mut dyn BufRead,
        terminal: Terminal,
    ) -> Self {
        Session { out, err, input, terminal, format: Format::Table }
    }

    /// Prints an answer, and returns the exit code for success. `table` makes the text for people.
    pub(super) fn answer(&mut self, view: &impl Serialize, table: impl FnOnce() -> String) -> Outcome {
        let text = match self.format {
            Format::Table => table(),
            Format::Json => serde_json::to_string_pretty(view).map_err(io::Error::other)? + "\n",
            Format::Yaml => serde_norway::to_string(view).map_err(io::Error::other)?,
        };
        self.write(&text)?;
        Ok(Exit::Ok)
    }

    /// Prints one answer of a stream.
    pub(super) fn event(
        &mut self,
        view: &impl Serialize,
        line: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.write(&(line() + "\n")),
            Format::Yaml => {
                self.write("---\n")?;
                self.answer(view, String::new).map(drop)
            }
            Format::Json => self.write(&(serde_json::to_string(view).map_err(io::Error::other)? + "\n")),
        }
    }

    /// Replaces the last picture on a terminal, without flickering. Elsewhere one follows the other.
    pub(super) fn redraw(&mut self, text: &str) -> Result<(), Failure> {
        let Some(width) = self.terminal.width else { return self.write(&format!("{text}\n")) };
        // Problems come first, and must not scroll away.
        let rows = terminal_size::terminal_size().map_or(usize::MAX, |(_, height)| usize::from(height.0));
        let (mut picture, mut used) = (String::from("\u{1b}[H"), 0);
        for line in text.lines() {
            used += line.chars().count().div_ceil(width.max(1)).max(1);
            if used >= rows {
                break;
            }
            picture += &format!("{line}\u{1b}[K\n");
        }
        self.write(&(picture + "\u{1b}[J"))
    }

    pub(super) fn write(&mut self, text: &str) -> Result<(), Failure> {
        self.out.write_all(text.as_bytes())?;
        Ok(self.out.flush()?)
    }

    pub(super) fn ask(&mut self, question: &str) -> Result<String, Failure> {
        write!(self.err, "{question}")?;
        self.err.flush()?;
        let mut answer = String::new();
        self.input.read_line(&mut answer)?;
        Ok(answer.trim().to_owned())
    }

    /// Prints a line that is not part of the answer.
    pub(super) fn remark(&mut self, text: &str) -> Result<(), Failure> {
        Ok(writeln!(self.err, "{text}")?)
    }

    /// Prints an error, in one line for each thing that is wrong. Returns the exit code for its kind.
    pub(super) fn failed(&mut self, failure: &Failure) -> Exit {
        let exit = match failure {
            // The reader has closed the pipe, as in `regent status | head -1`. This is no error.
            Failure::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => return Exit::Ok,
            Failure::Output(_) => Exit::Unwell,
            Failure::Usage(_) | Failure::File(_) => Exit::Usage,
            Failure::Refused(_) => Exit::Refused,
            Failure::Call(error) => exit_for(error),
        };
        let hint = match failure {
            Failure::Call(Error::NoEndpoint) => "; use --endpoints or set REGENT_ENDPOINTS",
            Failure::Call(Error::Unavailable { .. }) => {
                "; if a node is not reached, check --endpoints and that regentd runs there"
            }
            Failure::Call(Error::NotAccepted { .. }) => {
                "; --tls-cert or REGENT_TLS_CERT names your certificate"
            }
            Failure::Call(Error::InTransition { .. }) => ", or give it more time with --timeout",
            _ => "",
        };
        let misspelt = match failure {
            Failure::Call(Error::NoEndpoint) => strangers(std::env::vars_os().map(|(name, _)| name)),
            _ => None,
        };
        let misspelt = misspelt.map_or_else(String::new, |names| format!("; {}", clean(&names)));
        let lines = match failure {
            Failure::File(problems) => problems.0.iter().map(ToString::to_string).collect(),
            _ => vec![failure.to_string()],
        };
        // If the error cannot be printed, the exit code still reports it.
        for line in lines {
            let _ = writeln!(self.err, "regent: {}{hint}{misspelt}", clean(&line));
        }
        exit
    }

    /// Prints what the parser returns. Help and version are answers, all else is an error.
    pub(super) fn usage(&mut self, error: &clap::Error) -> Exit {
        let styled = error.render();
        let text = if self.terminal.colour { styled.ansi().to_string() } else { styled.to_string() };
        let (to, exit): (&mut dyn Write, Exit) =
            if error.use_stderr() { (self.err, Exit::Usage) } else { (self.out, Exit::Ok) };
        let _ = write!(to, "{text}"); // as above
        exit
    }
}

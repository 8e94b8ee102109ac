//! A psql that runs a file in single-step mode: it shows each statement, and asks whether to send it.

use crate::server::Server;
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};

pub struct Psql {
    child: Child,
    output: BufReader<PipeReader>,
    /// The statement about which it is asking. `None` at the end of the file.
    pub next: Option<String>,
}

impl Psql {
    pub fn start(server: &Server, file: &Path) -> Psql {
        let (reader, writer) = std::io::pipe().unwrap();
        let child = server
            .program("psql")
            // A failed statement then has the effect of a skipped one, also inside a transaction.
            .args(["--set=ON_ERROR_ROLLBACK=on", "-Xq", "--single-step", "--output=/dev/null", "--file"])
            .arg(file)
            .arg(super::DATABASE)
            .env("PGAPPNAME", "oracle")
            .stdin(Stdio::piped())
            .stdout(writer.try_clone().unwrap())
            .stderr(writer)
            .spawn()
            .unwrap();
        let mut psql = Psql { child, output: BufReader::new(reader), next: None };
        let messages = psql.advance();
        assert!(psql.next.is_some(), "{} has no statement: {messages}", file.display());
        psql
    }

    /// An error has the form `FILE:LINE: ERROR:  MESSAGE`, with details in further lines.
    pub fn run(&mut self) -> Result<(), String> {
        let messages = self.reply("");
        let mut messages = messages.split("psql:");
        messages.find(|message| message.contains(": ERROR:  ")).map_or(Ok(()), |error| Err(error.to_owned()))
    }

    pub fn skip(&mut self) {
        self.reply("x");
    }

    fn reply(&mut self, line: &str) -> String {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.advance()
    }

    /// Returns the messages before the next question.
    fn advance(&mut self) -> String {
        let messages = self.read_until("*(Single step mode: verify command)*");
        let statement = self.read_until("*(press return to proceed");
        self.next = (!statement.is_empty()).then(|| statement.trim().to_owned());
        assert!(self.next.is_some() || self.child.wait().unwrap().success(), "psql has failed: {messages}");
        messages
    }

    fn read_until(&mut self, marker: &str) -> String {
        (&mut self.output)
            .split(b'\n')
            .map(|line| String::from_utf8_lossy(&line.unwrap()).into_owned() + "\n")
            .take_while(|line| !line.contains(marker))
            .collect()
    }
}

impl Drop for Psql {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

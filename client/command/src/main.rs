//! The admin's command. The library does the work; this program only gives it the process's terminal.

use regent_command::{Session, detect_terminal, run};
use std::io::{stderr, stdin, stdout};
use std::process::ExitCode;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let terminal = detect_terminal();
    let (mut out, mut err, mut input) = (stdout().lock(), stderr().lock(), stdin().lock());
    let session = Session::new(&mut out, &mut err, &mut input, terminal);
    run(std::env::args_os(), session).await.into()
}

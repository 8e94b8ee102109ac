//! Runs the command as a shell would, and compares its output with `tests/golden/`.

use super::fake::Node;
use regent_command::{Exit, Session, Terminal, run};
use std::io::Cursor;
use std::path::Path;

pub const PLAIN: Terminal = Terminal { width: Some(100), colour: false, interactive: false };

/// For a node that answers at once. The machine may be busy.
const AMPLE: &str = "5s";

pub struct Ran {
    pub exit: Exit,
    pub out: String,
    pub err: String,
}

impl Ran {
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap()
    }

    /// Expects this exit code, and exactly this output.
    #[track_caller]
    pub fn expect(&self, exit: Exit, out: &str) {
        assert_eq!((self.exit, self.out.as_str()), (exit, out), "{}", self.err);
    }

    /// Expects this exit code, and `part` in the error output.
    #[track_caller]
    pub fn expect_message(&self, exit: Exit, part: &str) {
        assert_eq!((self.exit, self.err.contains(part)), (exit, true), "{part:?} in {}", self.err);
    }
}

pub async fn regent(node: &Node, args: &[&str]) -> Ran {
    regent_within(AMPLE, &node.endpoint(), args, PLAIN, "").await
}

pub async fn regent_at(endpoint: &str, args: &[&str], terminal: Terminal, answer: &str) -> Ran {
    regent_within(AMPLE, endpoint, args, terminal, answer).await
}

pub async fn regent_within(
    timeout: &str,
    endpoint: &str,
    args: &[&str],
    terminal: Terminal,
    answer: &str,
) -> Ran {
    let (mut out, mut err, mut input) = (Vec::new(), Vec::new(), Cursor::new(answer.to_owned()));
    let session = Session::new(&mut out, &mut err, &mut input, terminal);
    let all =
        ["regent", "--timeout", timeout, "--endpoints", endpoint].into_iter().chain(args.iter().copied());
    let exit = run(all, session).await;
    Ran { exit, out: String::from_utf8(out).unwrap(), err: String::from_utf8(err).unwrap() }
}

pub fn golden(name: &str, got: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, got).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(got, expected, "{name} differs; UPDATE_GOLDEN=1 writes it anew");
}

//! The commands of the proofs, as a user meets them. A refusal explains itself, and nothing is called sound
//! without having been checked.

use std::process::{Command, Stdio};

/// A command line, its exit code, and a part of its output.
const CASES: [(&str, i32, &str); 15] = [
    ("sim --profile small --seed 3", 0, "recovery of every group was demanded in"),
    ("sim --profile small --seed 3 --only none", 0, "0 faults, 0 violations"),
    ("sim --profile small --seed 3 --shrink", 0, "there is nothing to shrink"),
    ("sim --profile small --seed 3 --only 99999", 1, "this seed has the faults 0 to"),
    ("sim --seed 5 --minutes 3", 2, "cannot be used with"),
    ("sim --meta --profile calm", 0, "calm: 5 seeds twice, the same bytes"),
    ("sim --seeds 0..2 --profile failovers", 2, "there is no profile"),
    ("model --minutes 0", 2, "expected 0.1 to 1440"),
    ("model --minutes 9999", 2, "expected 0.1 to 1440"),
    ("model nope", 1, "there is no configuration nope; there are silence"),
    ("wan --topology nowhere.toml", 1, "cannot read the topology nowhere.toml: No such file"),
    ("live --ordinary --event crash", 2, "expected one of region-lost, switchover"),
    ("live --ordinary --actions nowhere.toml", 1, "cannot read nowhere.toml"),
    ("race --only patroni,pgpool", 2, "invalid value 'pgpool'"),
    ("race --trials 0", 2, "0 is not in 1.."),
];

#[test]
fn commands_say_what_they_do_and_refuse_what_they_cannot() {
    let _alone = crate::alone();
    for (line, code, says) in CASES {
        let mut command = Command::new(env!("CARGO_BIN_EXE_regent-chaos"));
        let ended = command.args(line.split_whitespace()).output().expect("the program runs");
        let said =
            format!("{}{}", String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
        assert_eq!(ended.status.code(), Some(code), "{line}:\n{said}");
        assert!(said.contains(says), "{line}: expected {says:?} in\n{said}");
        let meta = line.contains("--meta");
        assert!(!meta || said.lines().count() == 1, "{line} is of one profile alone:\n{said}");
    }
}

#[test]
fn a_closed_output_ends_the_program_without_a_message() {
    let _alone = crate::alone();
    let mut command = Command::new(env!("CARGO_BIN_EXE_regent-chaos"));
    command.args(["sim", "--profile", "small", "--seed", "3"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = command.spawn().unwrap();
    drop(running.stdout.take());
    let ended = running.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&ended.stderr), "");
}

//! What the states of a server's processes say about a session that does not answer.

/// A process of the server, as the kernel shows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process {
    pub is_checkpointer: bool,
    pub state: ProcessState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProcessState {
    /// It runs, or sleeps until it has work.
    Awake,
    /// A signal or a debugger has stopped it.
    Stopped,
    /// It waits for its disk, or has ended. A signal would stop it only afterwards.
    Other,
}

/// Whether some processes are stopped while the server's own go on. Then a silent session says nothing about the server.
pub fn is_partly_stopped(processes: &[Process]) -> bool {
    processes.iter().any(|process| process.state == ProcessState::Stopped)
        && processes.contains(&Process { is_checkpointer: true, state: ProcessState::Awake })
}

#[test]
fn a_server_is_partly_stopped_only_while_its_checkpointer_is_awake() {
    use ProcessState::{Awake, Other, Stopped};
    for (checkpointer, session, expected) in
        [(Awake, Stopped, true), (Awake, Other, false), (Stopped, Stopped, false), (Other, Stopped, false)]
    {
        let processes = [
            Process { is_checkpointer: true, state: checkpointer },
            Process { is_checkpointer: false, state: session },
        ];
        assert_eq!(is_partly_stopped(&processes), expected, "{checkpointer:?}, {session:?}");
    }
}

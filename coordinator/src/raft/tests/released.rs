//! The library's types are the format of messages and stores. `released.txt` has them as openraft 0.10.0-alpha.37
//! wrote them, which releases 0.1.0 to 0.3.0 use. Never edit it: convert in `transport/wire.rs`.

use openraft::raft::{
    AppendEntriesRequest, AppendError, ConflictHint, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::raft::transport::wire::{AppendAnswer, Candidacy};
use crate::raft::types::{LogId, SnapshotMeta, Types, Vote};

fn released<T: DeserializeOwned>(name: &str) -> T {
    let mut lines = include_str!("released.txt").lines();
    let json = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect(name);
    serde_json::from_str(json).expect(name)
}

fn assert_unchanged<T: Serialize + DeserializeOwned>(names: &[&str]) {
    for name in names {
        assert_eq!(json!(released::<T>(name)), released::<Value>(name), "{name}");
    }
}

fn leader() -> Vote {
    Vote::new_committed(2, 1)
}

fn candidate() -> Vote {
    Vote::new(3, 2)
}

fn log_id(index: u64) -> LogId {
    LogId::new(leader().leader_id, index)
}

#[test]
fn the_librarys_types_are_read_and_written_as_released() {
    assert_unchanged::<AppendEntriesRequest<Types>>(&["append", "first-heartbeat"]);
    assert_unchanged::<VoteResponse<Types>>(&["vote-answer"]);
    assert_unchanged::<SnapshotMeta>(&["snapshot-meta", "empty-snapshot-meta"]);
    assert_unchanged::<SnapshotResponse<Types>>(&["snapshot-answer"]);
    assert_unchanged::<TransferLeaderRequest<Types>>(&["transfer"]);
    assert_unchanged::<TransferLeaderResponse<Types>>(&[
        "transfer-taken",
        "transfer-outdated",
        "transfer-early",
    ]);
}

#[test]
fn answers_to_entries_keep_their_form_and_meaning() {
    for (name, result) in [
        ("success", Ok(Some(log_id(7)))),
        ("conflict", Err(AppendError::Conflict { log_id: log_id(4), hint: None })),
        ("higher-vote", Err(AppendError::HigherVote(candidate()))),
    ] {
        assert_eq!(released::<AppendAnswer>(name).into_result(&released("append")).unwrap(), result);
        assert_eq!(json!(AppendAnswer::from(result)), released::<Value>(name));
    }
    let hinted = AppendError::Conflict { log_id: log_id(4), hint: Some(ConflictHint::new(vec![log_id(1)])) };
    assert_eq!(json!(AppendAnswer::from(Err(hinted))), released::<Value>("conflict"));
    // The library would panic on this one.
    assert!(AppendAnswer::Conflict.into_result(&released("first-heartbeat")).is_err());
}

#[test]
fn only_a_transfer_overrides_the_lease_in_either_release() {
    let election = VoteRequest::<Types>::new(candidate(), Some(log_id(7)));
    assert_eq!(released::<Candidacy>("vote").into_request(leader()), election);
    assert_eq!(json!(Candidacy::from(election.clone())), released::<Value>("vote"));

    let transfer = VoteRequest { leadership_transfer_from: Some(leader()), ..election };
    assert_eq!(released::<Candidacy>("vote-in-transfer").into_request(leader()), transfer);
    let mut extended: Value = released("vote-in-transfer");
    extended["leadership_transfer_from"] = json!(leader());
    assert_eq!(json!(Candidacy::from(transfer.clone())), extended);

    let late: Candidacy = serde_json::from_value(extended).unwrap();
    assert_eq!(late.into_request(Vote::new_committed(3, 1)), transfer, "it ends no later leader's lease");
}

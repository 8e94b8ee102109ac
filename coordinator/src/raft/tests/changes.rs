//! A large snapshot grows by what has changed. An interruption at any point leaves a snapshot that is whole.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use openraft::vote::RaftLeaderId;
use regent_core::ids::{GroupName, NodeId};
use regent_core::log::command::{Command, Node, Terms};
use regent_core::log::state::State;

use crate::raft::error::StartError;
use crate::raft::record;
use crate::raft::snapshot::{Kept, SnapshotFile};
use crate::raft::types::{LogId, SnapshotMeta};

const GROUPS: usize = 1_000;

fn name(number: usize) -> GroupName {
    GroupName::new(format!("g{number}")).unwrap()
}

fn create(state: &mut State, number: usize) {
    let (terms, electorate) = (Terms::default(), [NodeId(1)].into());
    state.apply(&Command::CreateGroup { group: name(number), terms, electorate, first: None }).unwrap();
}

fn with_groups(groups: usize) -> State {
    let mut state = State::new("test");
    let node = Node { region: "north".parse().unwrap(), address: "n:1".to_owned() };
    state.apply(&Command::SetNode { id: NodeId(1), node }).unwrap();
    (0..groups).for_each(|number| create(&mut state, number));
    state
}

fn kept(index: u64, state: &State) -> Kept {
    let last_log_id = Some(LogId::new(RaftLeaderId::new(1, 1), index));
    let meta = SnapshotMeta { last_log_id, ..Default::default() };
    Kept { meta, state: Arc::new(state.clone()) }
}

fn size(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |found| found.len())
}

/// The index and the state that a start finds.
fn found(path: &Path) -> (u64, State) {
    let kept = SnapshotFile::load(path).unwrap().newest().unwrap();
    (kept.meta.last_log_id.unwrap().index, kept.state.as_ref().clone())
}

#[tokio::test]
async fn a_large_snapshot_costs_what_has_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (path, changes) = (dir.path().join("snapshot"), dir.path().join("snapshot.changes"));
    let mut state = with_groups(GROUPS);
    let file = SnapshotFile::load(&path).unwrap();
    file.keep(kept(1, &state)).await.unwrap();
    let whole = size(&path);
    let mut index = 1;
    while size(&path) == whole {
        index += 1;
        let before = size(&changes);
        create(&mut state, GROUPS + index as usize);
        state.apply(&Command::DeleteGroup { group: name(index as usize) }).unwrap();
        file.keep(kept(index, &state)).await.unwrap();
        assert!(size(&changes) < before + 8_192);
        assert_eq!(found(&path), (index, state.clone()));
    }
    assert!(index > 100 && size(&changes) == 0, "{index} snapshots before a whole one");
}

#[tokio::test]
async fn an_interrupted_write_leaves_the_snapshot_before() {
    let dir = tempfile::tempdir().unwrap();
    let (path, changes) = (dir.path().join("snapshot"), dir.path().join("snapshot.changes"));
    let first = with_groups(GROUPS);
    let (mut second, mut third) = (first.clone(), first.clone());
    create(&mut second, GROUPS);
    create(&mut third, GROUPS + 1);
    let file = SnapshotFile::load(&path).unwrap();
    file.keep(kept(1, &first)).await.unwrap();
    file.keep(kept(2, &second)).await.unwrap();
    let end = size(&changes);
    file.keep(kept(3, &third)).await.unwrap();
    let all = fs::read(&changes).unwrap();
    for cut in [end, end + 1, end + 4, end + 100, all.len() as u64 - 1] {
        fs::write(&changes, &all[..cut as usize]).unwrap();
        assert_eq!(found(&path), (2, second.clone()), "cut at {cut}");
    }
    // The next snapshot replaces the rest of the interrupted one.
    SnapshotFile::load(&path).unwrap().keep(kept(4, &third)).await.unwrap();
    assert_eq!(found(&path), (4, third.clone()));

    // A whole snapshot was written, but the changes before it are still there.
    let whole = tempfile::tempdir().unwrap();
    let newer = whole.path().join("snapshot");
    SnapshotFile::load(&newer).unwrap().keep(kept(9, &first)).await.unwrap();
    fs::write(whole.path().join("snapshot.changes"), &all).unwrap();
    assert_eq!(found(&newer), (9, first.clone()));

    // Damage in the middle is no interruption.
    let mut damaged = all.clone();
    damaged[20] ^= 1;
    fs::write(&changes, damaged).unwrap();
    let error = SnapshotFile::load(&path).err().unwrap();
    assert!(matches!(&error, StartError::Corrupt { file, .. } if *file == changes), "{error}");
}

/// Earlier releases wrote each snapshot as a whole, as this one does with a small state.
#[tokio::test]
async fn a_snapshot_of_an_earlier_release_opens_and_a_small_one_can_go_back() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Contents {
        meta: SnapshotMeta,
        state: State,
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("snapshot");
    for groups in [3, GROUPS] {
        let Kept { meta, state } = kept(5, &with_groups(groups));
        let contents = Contents { meta, state: state.as_ref().clone() };
        fs::write(&path, record::encode_for(state.level, &contents).unwrap()).unwrap();
        assert_eq!(found(&path), (5, contents.state));
        SnapshotFile::load(&path).unwrap().keep(kept(6, &state)).await.unwrap();
        assert_eq!(found(&path), (6, state.as_ref().clone()));
        let old = record::decode::<Contents>(&fs::read(&path).unwrap());
        match groups {
            3 => assert_eq!(old.unwrap().state, *state),
            _ => assert!(old.err().unwrap().to_string().contains("was this node downgraded?")),
        }
    }
}

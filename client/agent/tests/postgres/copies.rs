//! No file that a copy of a standby gets has the life of the instance.

use std::path::Path;
use std::process::Command;

use regent_agent::postgres::*;
use regent_core::ids::{InstanceName, Life};

use super::fixture::*;

const NAME: &str = "b:000000ab";

/// The files directly in a data directory that have the name with the life.
fn files_with_life(data_dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data_dir).unwrap().flatten();
    entries
        .filter(|entry| std::fs::read_to_string(entry.path()).is_ok_and(|text| text.contains(NAME)))
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_streams_with_its_life_and_leaves_it_to_no_copy() {
    let (bench, a, b) = primary_and_standby().await;
    let data_dir = b.settings().data_dir.clone();
    b.set_life(Life(0xab));
    b.set_names(StreamNames::new([(InstanceName::new("b").unwrap(), Life(0xab))].into()));
    b.follow(&at(&a)).await.unwrap();
    streams_as(&a, NAME).await;
    let c = new_copy(bench.settings("c"), &b).await;
    let found = Command::new("grep").args(["-rl", NAME]).arg(&c.settings().data_dir).output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{}", String::from_utf8_lossy(&found.stdout));
    assert_eq!(files_with_life(&data_dir), [""; 0], "it was started without the life");

    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    b.start(&Role::Standby { upstream: Some(at(&a)) }).await.unwrap();
    streams_as(&a, NAME).await;
    assert_eq!(files_with_life(&data_dir), [""; 0], "it was started with the life");
    assert!(!data_dir.join("pg_wal/regent.stream.conf").exists());
}

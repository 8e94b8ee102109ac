//! A database that was restored from a backup needs no lease. One that an agent could start needs one.

use super::*;

/// A copy of the server in a directory of its own, as a restore leaves it.
fn copy_of(server: &Server) -> Server {
    let (dir, shm) = server.copied("restore_command = 'false'");
    fs::write(dir.path().join("data/recovery.signal"), "").unwrap();
    Server::run(dir, shm)
}

#[tokio::test]
async fn a_restored_copy_can_be_written_to_until_an_agent_takes_it_over() {
    let server = Server::start().await;
    let mut copy = copy_of(&server);
    writes(&copy).await.unwrap();
    assert!(copy.log().contains("it is in no group"), "{}", copy.log());
    copy.restart();
    writes(&copy).await.unwrap();
    // An agent does this before it starts a server.
    fs::remove_file(copy.dir.path().join("data/regent.restored")).unwrap();
    copy.restart();
    assert_refused(writes(&copy).await, "a commit of an instance");
    assert_refused(writes(&server).await, "a commit of the instance that was copied");
}

//! A standby that is started without its agent: a copy of its disk, or the instance by hand.

use super::*;

#[tokio::test]
async fn the_life_of_an_instance_does_not_outlast_a_start() {
    let mut server = Server::start().await;
    let file = server.dir.path().join("data/pg_wal/regent.stream.conf");
    fs::write(&file, "primary_conninfo = 'host=a application_name=b:000000ab'\n").unwrap();
    server.set("primary_conninfo = 'host=a'\ninclude_if_exists = 'pg_wal/regent.stream.conf'");
    eventually("it has the life", async || shown(&server, "primary_conninfo").await.contains(':')).await;
    server.restart();
    assert_eq!(shown(&server, "primary_conninfo").await, "host=a");
    assert!(!file.exists(), "a reload would bring the life back");
}

#[tokio::test]
async fn only_the_instance_asks_its_archive_through_the_script_of_the_agent() {
    let primary = Server::start().await;
    for is_instance in [true, false] {
        let (dir, shm) = primary.copied(r"restore_command = 'echo ''a  b'' 100%% %p >> asked; false'");
        let data = dir.path().join("data");
        fs::write(data.join("standby.signal"), "").unwrap();
        fs::write(data.join("regent.archive"), "touch wrapped; eval \"$4\"").unwrap();
        if !is_instance {
            fs::remove_file(data.join("regent.origin")).unwrap();
        }
        let _standby = Server::run(dir, shm);
        let questions = || fs::read_to_string(data.join("asked")).unwrap_or_default();
        eventually("it asks", async || questions().contains("a  b 100% pg_wal/RECOVERYXLOG\n")).await;
        assert_eq!(data.join("wrapped").exists(), is_instance);
    }
}

//! The event triggers of `regent-purge`, at home and in replays.

use crate::cases::{play_lines, read};
use crate::regions::{ALL, Regions};
use crate::server::Server;

#[tokio::test]
async fn each_region_keeps_its_purged_tables_writable_and_published() {
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::new(&server, None).await;
    let setup = read("../../../../client/purge/src/setup.sql").replace(":tables", r#"'["item"]'"#) + "COMMIT";
    play_lines(&mut regions, "1: create role app\nshare all").await.unwrap();
    for region in ALL {
        assert_eq!(regions.sql(region, &setup).await, "");
    }
    play_lines(&mut regions, &read("purger.steps")).await.unwrap();
}

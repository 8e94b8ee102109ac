//! What `regent_client` 1.2.0 has added.

use super::any;
use regent_client::{Client, Error, Group, GroupName, Overview, ProblemKind, Proxy};
use std::collections::BTreeMap;

async fn calls(client: Client) -> Result<(), Error> {
    let _: Group = client.set_local_sync(any::<&GroupName>(), true).await?;
    Ok(())
}

fn fields() {
    readable! { any::<Overview>() => routes: BTreeMap<GroupName, _> }
    readable! { any::<Proxy>() => has_small_pool: bool, lacks_peer: bool }
}

fn variants() {
    use ProblemKind::*;
    let _ = [NoLocalStandby, NoRemoteStandby, TimelineGap, MigrationStalled, PoolTooSmall, PeerMissing];
    let _ = [BackupUnrestorable, BackupDamaged, OlderBackupDamaged, BackupForeign];
    let _ = [UnionBoundSuspended, UnionBoundTooShort];
}

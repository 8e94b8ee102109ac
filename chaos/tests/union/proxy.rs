//! A proxy with real nodes and tokens. `client/proxy/tests` has what its sessions see in detail.

use anyhow::ensure;
use regent_chaos::cluster::topology::REGIONS;
use regent_chaos::union::stage::{Stage, connect, until};

const SERVER: &str = "select current_setting('cluster_name')";

pub async fn sessions_leave_a_drained_region_with_their_writes(stage: &mut Stage) -> anyhow::Result<()> {
    let config = stage.add_proxy(1).await?;
    let own = stage.as_superuser(1, SERVER).await?;
    let session = until("the proxy leads to its own region", async || {
        let session = connect(&config).await?;
        ensure!(session.query_one(SERVER, &[]).await?.get::<_, &str>(0) == own, "it leads elsewhere");
        Ok(session)
    })
    .await?;
    let write = format!(
        "insert into payment (token) values (-2) returning ({SERVER}), (select count(*) from payment where token = -2)"
    );
    let write = session.prepare(&write).await?;
    let mut earlier = 0_i64;
    session.execute(&write, &[]).await?;
    stage.succeed(&format!("drain {}", REGIONS[1])).await?;
    let missing = until("the session moves", async || {
        let row = session.query_one(&write, &[]).await?;
        earlier += 1;
        ensure!(row.get::<_, &str>(0) != own, "it is still at {own}");
        Ok(earlier - row.get::<_, i64>(1))
    })
    .await?;
    ensure!(missing == 0, "the next region lacks {missing} of the session's writes");
    stage.succeed(&format!("undrain {}", REGIONS[1])).await?;
    Ok(())
}

pub async fn a_groups_proxy_learns_of_the_union(stage: &mut Stage) -> anyhow::Result<()> {
    let proxy = stage.cluster.add_proxy_for(&stage.groups[1], 1).await?;
    let log = stage.cluster.service_log(proxy.service)?;
    ensure!(log.contains("database shop is in a union"), "{log}");
    stage.cluster.remove_service(proxy.service);
    Ok(())
}

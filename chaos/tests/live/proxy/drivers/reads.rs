//! pgjdbc's choice of a server, and the recipes of `docs/consistency.md`.

use std::fs::{self, File};
use std::net::SocketAddr;

use anyhow::Context;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::wait;
use regent_chaos::workload::{Account, PlainSession};
use regent_core::log::replication::Mode;

use super::{Driver, FAR, HOME, LONG, NEAR, SYNC, all_write, connect, expect_value, with_proxy};

pub fn jdbc_url(account: &Account, address: SocketAddr) -> String {
    let Account { user, password, database } = account;
    format!("jdbc:postgresql://{address}/{database}?user={user}&password={password}")
}

async fn until_recovery_is(account: &Account, port: SocketAddr, expected: &str) -> anyhow::Result<()> {
    let session = PlainSession::open(port, account).await?;
    wait::until("reads move", LONG, async || {
        expect_value(&session, "SELECT pg_is_in_recovery()", expected).await
    })
    .await
}

/// The standby behind the eventual port is the one that is promoted.
#[test]
#[ignore = "needs the drivers that `deploy/test drivers` installs"]
fn pgjdbc_finds_its_target_server_type_throughout_a_failover() {
    with_proxy(NEAR, SYNC, async |stage, _| {
        let dir = stage.cluster.run_dir().path().join("server-types");
        fs::create_dir(&dir)?;
        let ports = stage.cluster.add_read_proxies(NEAR, 1).await?[0];
        let mut drivers = Vec::new();
        for (name, address) in [("primary", ports.proxy.strong), ("secondary", ports.eventual)] {
            drivers.push(Driver::spawn(
                name,
                &dir,
                "java",
                "Reader.java",
                &jdbc_url(&stage.account, address),
            )?);
        }
        all_write(&mut drivers).await?;
        stage.nearest_is_heir().await?;
        stage.cluster.kill_region(HOME)?;
        all_write(&mut drivers).await?;

        // Without a standby within max_staleness, the eventual port falls back to the primary.
        as_superuser(&stage.cluster, FAR, "SELECT pg_wal_replay_pause()")?;
        connect(stage, ports.proxy).await?.run("INSERT INTO proxied VALUES ('unreplayed')").await?;
        until_recovery_is(&stage.account, ports.eventual, "f").await?;
        all_write(&mut drivers).await.context("with the eventual port at the primary")?;
        as_superuser(&stage.cluster, FAR, "SELECT pg_wal_replay_resume()")?;
        File::create(dir.join("stop"))?;
        for driver in &mut drivers {
            driver.join().await?;
            println!("{}: {} connections", driver.name, driver.committed());
        }
        stage.cluster.remove_service(ports.proxy.service);
        stage.cluster.restore_region(HOME)
    });
}

#[test]
#[ignore = "needs the drivers that `deploy/test drivers` installs"]
fn the_recipes_for_django_and_jdbc_read_their_writes_at_a_standby() {
    with_proxy(NEAR, Mode::Async, async |stage, proxy| {
        let dir = stage.cluster.run_dir().path().join("recipes");
        fs::create_dir(&dir)?;
        let near = stage.cluster.add_read_proxies(NEAR, 1).await?[0];
        let far = stage.cluster.add_read_proxies(FAR, 1).await?[0];
        let urls = [near.causal, near.eventual].map(|address| stage.account.url(&[address])).join(" ");
        let mut django = Driver::spawn("django", &dir, "python3", "django_recipe.py", &urls)?;
        django.join().await?;
        print!("{}", django.output());

        until_recovery_is(&stage.account, far.causal, "t").await?;
        as_superuser(&stage.cluster, FAR, "SELECT pg_wal_replay_pause()")?;
        let urls = [near.causal, far.causal].map(|address| jdbc_url(&stage.account, address)).join(" ");
        Driver::spawn("jdbc-recipe", &dir, "java", "Reader.java", &urls)?.join().await?;
        as_superuser(&stage.cluster, FAR, "SELECT pg_wal_replay_resume()")?;

        connect(stage, proxy).await?.run("DROP TABLE django_migrations, django_content_type").await?;
        stage.cluster.remove_service(near.proxy.service);
        stage.cluster.remove_service(far.proxy.service);
        Ok(())
    });
}

//! The role that instances connect to each other as: rights that operators take away, and a new password.

use anyhow::{Context, ensure};
use regent_chaos::cluster::superuser::as_superuser;

use super::stage::{HOME, Stage, play};

const STORED: &str = "SELECT rolpassword FROM pg_authid WHERE rolname = 'regent_replication'";

#[test]
fn a_switchover_needs_no_rights_of_public_and_no_english() {
    play(async |stage| {
        let heir = stage.whole().await?.heir.context("a whole group has an heir")?;
        as_superuser(&stage.cluster, HOME, "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC")?;
        if let Err(error) = set(stage, heir, "SET lc_messages = 'de_DE.UTF-8'") {
            println!("not seen: a server that speaks German: {error:#}");
        }
        stage.there_and_back(heir).await?;
        set(stage, heir, "RESET lc_messages")?;
        as_superuser(&stage.cluster, HOME, "GRANT CONNECT ON DATABASE postgres TO PUBLIC").map(drop)
    });
}

/// The operator changes the configuration of one agent after the other, that of the primary last.
#[test]
fn a_new_password_is_carried_out_when_every_agent_has_it() {
    play(async |stage| {
        let key = |password: &str| format!("replication_password = \"{password}\"");
        for (from, to) in [("demo", "demo two"), ("demo two", "demo")] {
            let stored = as_superuser(&stage.cluster, HOME, STORED)?;
            for region in (0..stage.cluster.instances()).rev() {
                ensure!(as_superuser(&stage.cluster, HOME, STORED)? == stored, "it was changed too early");
                stage.reconfigure(region, |config| config.replace(&key(from), &key(to)))?;
                stage.whole().await?;
            }
            stage.at_home().await?;
            let changed = || as_superuser(&stage.cluster, HOME, STORED).ok().filter(|now| *now != stored);
            stage.seen("the role has the new password", changed).await?;
            for standby in HOME + 1..stage.cluster.instances() {
                let file = stage.cluster.data_dir(standby).join("regent.password");
                let uses_it =
                    || std::fs::read_to_string(&file).ok()?.ends_with(&format!(":{to}\n")).then_some(());
                stage.seen("the standby uses it", uses_it).await?;
            }
            stream_anew(stage).await?;
            let heir = stage.whole().await?.heir.context("a whole group has an heir")?;
            stage.there_and_back(heir).await?;
        }
        Ok(())
    });
}

/// Ends all streams, and waits until every standby has connected again. A view of the cluster may be older.
async fn stream_anew(stage: &mut Stage) -> anyhow::Result<()> {
    let since = as_superuser(&stage.cluster, HOME, "SELECT clock_timestamp()")?;
    // A stream that is just beginning is not shown yet, so this is repeated.
    let end =
        format!("SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE backend_start <= '{since}'");
    let standbys = (stage.cluster.instances() - 1).to_string();
    let new = format!(
        "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND backend_start > '{since}'"
    );
    let all_stream = || {
        as_superuser(&stage.cluster, HOME, &end).ok()?;
        as_superuser(&stage.cluster, HOME, &new).ok().filter(|count| *count == standbys)
    };
    stage.seen("every standby streams again", all_stream).await.map(drop)
}

/// Changes a parameter of the primary and of its heir.
fn set(stage: &Stage, heir: usize, change: &str) -> anyhow::Result<()> {
    for region in [HOME, heir] {
        as_superuser(&stage.cluster, region, &format!("ALTER SYSTEM {change}"))?;
        as_superuser(&stage.cluster, region, "SELECT pg_reload_conf()")?;
    }
    Ok(())
}

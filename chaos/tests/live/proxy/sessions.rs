//! `regent sessions`, through the nodes.

use anyhow::{Context, ensure};
use regent_chaos::wait::Wait;
use regent_core::log::replication::Mode;
use serde_json::Value;

use super::{LONG, NEAR, connect, expect_value, with_proxy};

#[test]
fn an_admin_lists_the_sessions_and_ends_one_or_all_of_a_role() {
    with_proxy(NEAR, Mode::Async, async |stage, proxy| {
        let pinned = connect(stage, proxy).await?;
        let idle = connect(stage, proxy).await?;
        pinned.run("LISTEN news").await?;
        pinned.run("BEGIN; INSERT INTO proxied VALUES ('ended', 1)").await?;
        let role = idle.value("SELECT session_user").await?;
        // The status may still name the proxy of an earlier scenario.
        let list = ["sessions", "list", "--role", &role, "-o", "json"];
        Wait::up_to(LONG)
            .until_true("all proxies answer", async || Ok(stage.regent(&list)?.status.success()))
            .await?;
        let listed: Value = serde_json::from_slice(&stage.regent(&list)?.stdout)?;
        let sessions = listed["sessions"].as_array().context("no list")?;
        let row = sessions.iter().find(|row| row["pin"] == "listen").with_context(|| listed.to_string())?;
        ensure!(row["state"] == "idle in transaction", "{row}");
        expect_value(&pinned, "SELECT pg_backend_pid()", &row["pid"].to_string()).await?;
        let id = row["id"].as_str().context("no id")?;
        let table = stage.regent_ends(0, &["sessions", "list"])?;
        ensure!(table.lines().any(|line| line.starts_with(id) && line.contains("listen")), "{table}");

        stage.regent_ends(2, &["sessions", "end", id])?;
        stage.regent_ends(3, &["sessions", "end", id, "--role", "another", "--yes"])?;
        expect_value(&pinned, "SELECT 1", "1").await?;
        stage.regent_ends(0, &["sessions", "end", id, "--yes"])?;
        ensure!(pinned.run("COMMIT").await.is_err(), "the session has outlived its end");
        expect_value(&idle, "SELECT count(*) FROM proxied", "0").await?;
        stage.regent_ends(0, &["sessions", "end", "--role", &role, "--yes"])?;
        ensure!(idle.value("SELECT 1").await.is_err(), "the session has outlived the end of its role's");
        Ok(())
    });
}

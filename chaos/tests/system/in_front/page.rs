//! The status page in a real browser. If `REGENT_TEST_PICTURES` names a directory, it gets pictures to look at.

use std::path::Path;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regent_chaos::bench::fleet::without_agents;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::topology::{GROUP, instance};
use regent_core::status::ProblemKind;
use serde_json::json;

use super::browser::Browser;
use super::{HOME, cluster};

pub const DESK: (u32, &str) = (1200, "light");
pub const PHONE: (u32, &str) = (375, "dark");

/// Shows the page with that width and those colours. Only tables may have to be scrolled sideways.
pub async fn look(browser: &Browser, name: &str, (width, scheme): (u32, &str)) -> anyhow::Result<()> {
    let screen = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", screen).await?;
    let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
    browser.call("Emulation.setEmulatedMedia", media).await?;
    browser.until(&format!("document.documentElement.scrollWidth <= {width}")).await?;
    if let Some(dir) = std::env::var_os("REGENT_TEST_PICTURES") {
        let clip = json!({ "x": 0, "y": 0, "width": width, "height": 1700, "scale": 1 });
        let top = json!({ "captureBeyondViewport": true, "clip": clip });
        let picture = browser.call("Page.captureScreenshot", top).await?;
        let png = STANDARD.decode(picture["data"].as_str().context("a picture has data")?)?;
        std::fs::write(Path::new(&dir).join(name).with_extension("png"), png)?;
    }
    Ok(())
}

async fn follow_a_problem_to_its_fix(browser: &Browser) -> anyhow::Result<()> {
    for kind in ProblemKind::ALL {
        browser.until(&format!("fixOf('{kind}').text != ''")).await?;
    }
    browser.until("!document.querySelector('[data-key=node_unreachable] summary').click()").await?;
    browser.until("text('problems').includes('Runbook: RegentNodeTrouble')").await?;
    browser.until("!document.querySelector('[data-key=node_unreachable] a:last-child').click()").await?;
    browser.until("document.activeElement.innerText == 'RegentNodeTrouble'").await?;
    look(browser, "runbook", PHONE).await?;
    browser.until("!history.back()").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium: deploy/test --long monitoring"]
async fn the_page_follows_a_failover_a_thousand_groups_and_the_end_of_its_node() -> anyhow::Result<()> {
    let _alone = crate::alone();
    let (mut cluster, _) = cluster().await?;
    let browser = Browser::start(&cluster.run_dir().region(1)).await?;
    browser.call("Page.navigate", json!({ "url": cluster.status_page(1) })).await?;
    browser.until("text('verdict') == 'no problem' && text('instances').includes('first candidate')").await?;
    browser.until("text('links').match(/[0-9] ms/g)?.length == 3").await?;
    browser.until("/Writes work.*If us-east fails.*takes over/s.test(text('answers'))").await?;
    browser.until("text('topology').match(/lag [0-9]/g)?.length == 2").await?;
    browser.until("/primary [1-9][0-9]* ms/.test(text('margin'))").await?;
    browser.until("/PostgreSQL [0-9]+/.test(text('answers'))").await?;
    look(&browser, "well", DESK).await?;

    cluster.kill_region(HOME)?;
    let took_over = format!("text('changes').includes('took over from {}')", instance(HOME));
    browser.until(&format!("{took_over} && text('changes').includes('Writable')")).await?;
    browser.until("text('problems').includes('node_unreachable')").await?;
    browser
        .until(&format!(
            "['nodes', 'instances'].every((id) => text(id).includes('{}'))",
            regent_core::VERSION
        ))
        .await?;
    browser.until("/Writes work.*Manual failover.*Failover .* ago/s.test(text('answers'))").await?;
    browser
        .until("text('verdict') == 'us-east unreachable' && text('topology').includes('was primary')")
        .await?;
    look(&browser, "failover", DESK).await?;
    look(&browser, "phone", PHONE).await?;
    follow_a_problem_to_its_fix(&browser).await?;

    without_agents::create(&mut cluster, 999).await?;
    browser
        .until("text('shown').includes('of 1,000 groups') && text('problems').includes('instance_silent')")
        .await?;
    look(&browser, "thousand", DESK).await?;
    browser.until("!document.getElementById('filter').focus()").await?;
    browser.call("Input.insertText", json!({ "text": GROUP })).await?;
    for (key, code) in [("Tab", 9), ("Enter", 13)] {
        browser.press(key, code).await?;
    }
    browser.until(&format!("document.activeElement.innerText == 'Group {GROUP}'")).await?;
    let errors = browser.errors().await;
    ensure!(errors.is_empty(), "{errors:?}");

    cluster.kill_process(2, Process::Node)?;
    browser.until("/is cut off from a majority.* old/s.test(text('banner'))").await?;
    browser
        .until("text('answers').includes('Writes unknown') && !text('problems').includes('instance remove')")
        .await?;
    browser.until("document.querySelector('.next pre')?.innerText.includes('--lost-region')").await?;
    browser.until("!/commits wait/.test(text('problems'))").await?;
    look(&browser, "cut-off", PHONE).await?;
    cluster.kill_process(1, Process::Node)?;
    browser.until("text('banner').includes('does not answer')").await?;
    cluster.start_process(1, Process::Node)?;
    browser.until("text('banner').includes('is cut off')").await
}

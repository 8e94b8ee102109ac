//! The page of `regent plan` in a real browser.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use serde_json::json;

use super::browser::Browser;
use super::page::{DESK, PHONE, look};

const LOST: &str =
    "[...document.querySelectorAll('.lost')].filter(region => region.checkVisibility()).length";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium: deploy/test --long monitoring"]
async fn a_click_on_a_region_of_a_plan_loses_it() -> anyhow::Result<()> {
    let _alone = crate::alone();
    let dir = tempfile::tempdir()?;
    let page = dir.path().join("plan.html");
    let mut regent = Command::new(Path::new(env!("CARGO_BIN_EXE_regent-chaos")).with_file_name("regent"));
    regent.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/planning"));
    let output = regent.args(["plan", "phase-b.toml", "--html"]).arg(&page).output()?;
    ensure!(output.status.success(), "{output:?}");

    let browser = Browser::start(dir.path()).await?;
    browser.call("Page.navigate", json!({ "url": format!("file://{}", page.display()) })).await?;
    browser.until(&format!("document.body.innerText.includes('64 ms') && {LOST} == 0")).await?;
    look(&browser, "plan", DESK).await?;
    let middle = "const dot = document.querySelector('.primary circle'); dot.scrollIntoView({ block: 'center' }); \
                  const box = dot.getBoundingClientRect(); [box.x + box.width / 2, box.y + box.height / 2]";
    let spot =
        browser.call("Runtime.evaluate", json!({ "expression": middle, "returnByValue": true })).await?;
    for event in ["mousePressed", "mouseReleased"] {
        let (x, y) = (&spot["result"]["value"][0], &spot["result"]["value"][1]);
        let click = json!({ "type": event, "x": x, "y": y, "button": "left", "clickCount": 1 });
        browser.call("Input.dispatchMouseEvent", click).await?;
    }
    browser.until(&format!("document.body.innerText.includes('Without us-east-1') && {LOST} == 1")).await?;
    look(&browser, "plan-lost", DESK).await?;
    look(&browser, "plan-phone", PHONE).await?;
    browser.until("!document.querySelector('button').focus()").await?;
    browser.press(" ", 32).await?;
    browser.until(&format!("{LOST} == 0")).await?;
    let errors = browser.errors().await;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

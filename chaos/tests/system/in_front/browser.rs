//! Headless Chromium with one tab, driven by its DevTools protocol over two pipes.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, ensure};
use regent_chaos::wait;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;

use super::LONG;

/// Chromium reads descriptor 3 and writes 4. It resolves no name, so it reaches nothing but the page.
const START: &str = "exec chromium --headless --no-sandbox --remote-debugging-pipe --user-data-dir=chromium \
    --ignore-certificate-errors --no-proxy-server --disable-background-networking --disable-component-update \
    --host-resolver-rules='MAP * ~NOTFOUND, EXCLUDE 127.*' about:blank 3<&0 4>&1 </dev/null >chromium.log 2>&1";

/// The browser ends when its pipes are closed.
pub struct Browser {
    pipes: Mutex<Pipes>,
    tab: Value,
}

struct Pipes {
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
    /// The exceptions and the errors in the console.
    errors: Vec<Value>,
}

impl Browser {
    pub async fn start(dir: &Path) -> anyhow::Result<Browser> {
        let mut command = Command::new("sh");
        command.args(["-c", START]).current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let (commands, answers) =
            (process.stdin.take().unwrap(), BufReader::new(process.stdout.take().unwrap()));
        let mut browser =
            Browser { pipes: Mutex::new(Pipes { commands, answers, errors: Vec::new() }), tab: Value::Null };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" })).await?;
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.tab = browser.call("Target.attachToTarget", attach).await?["sessionId"].take();
        for domain in ["Runtime.enable", "Log.enable"] {
            browser.call(domain, json!({})).await?;
        }
        Ok(browser)
    }

    pub async fn call(&self, method: &str, params: Value) -> anyhow::Result<Value> {
        let mut command = json!({ "id": 1, "method": method, "params": params });
        if !self.tab.is_null() {
            command["sessionId"] = self.tab.clone();
        }
        let mut pipes = self.pipes.lock().await;
        pipes.commands.write_all(format!("{command}\0").as_bytes()).await?;
        loop {
            let mut bytes = Vec::new();
            tokio::time::timeout(LONG, pipes.answers.read_until(0, &mut bytes)).await??;
            bytes.pop().context("Chromium has ended, or is not installed")?;
            let mut message: Value = serde_json::from_slice(&bytes)?;
            if message["id"] == 1 {
                ensure!(message["error"].is_null(), "{method}: {message}");
                return Ok(message["result"].take());
            }
            if message["method"] == "Runtime.exceptionThrown"
                || message["params"]["entry"]["level"] == "error"
            {
                pipes.errors.push(message);
            }
        }
    }

    /// Waits until an expression of JavaScript is true. In it, `text(id)` is the visible text of an element.
    pub async fn until(&self, condition: &str) -> anyhow::Result<()> {
        let expression = format!(
            "((text) => ({condition}) || document.body.innerText)((id) => document.getElementById(id).innerText)"
        );
        wait::until(condition, LONG, async || {
            let result = self.call("Runtime.evaluate", json!({ "expression": expression })).await?;
            ensure!(result["result"]["value"] == true, "{result}");
            Ok(())
        })
        .await
    }

    pub async fn press(&self, key: &str, code: u8) -> anyhow::Result<()> {
        for event in ["keyDown", "keyUp"] {
            let params = json!({ "type": event, "key": key, "windowsVirtualKeyCode": code });
            self.call("Input.dispatchKeyEvent", params).await?;
        }
        Ok(())
    }

    pub async fn errors(&self) -> Vec<Value> {
        self.pipes.lock().await.errors.clone()
    }
}

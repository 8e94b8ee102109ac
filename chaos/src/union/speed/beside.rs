//! What two regions notice while a large update of the third is on its way to them.

use super::site::Site;
use crate::clock::now_ns;
use crate::cluster::processes;
use anyhow::ensure;
use std::fs;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_postgres::Client;

const POLL: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(600);

/// Returns the longest lag until one of the two has the update, and the most private bytes of any process until both have.
pub async fn measure(site: &Site, meters: &[Client]) -> anyhow::Result<(Duration, f64)> {
    let (began, update) = (Instant::now(), now_ns());
    let client = site.client(0, "shop").await?;
    let statements = format!("update large set n = n + 1; update mark set n = {update} where id = 0");
    let watch = async {
        let (mut lag, mut bytes) = (Duration::ZERO, 0.0_f64);
        // The mark that is on its way from the second region to the third.
        let mut sent: Option<(u64, Instant)> = None;
        loop {
            ensure!(began.elapsed() < PATIENCE, "the update does not arrive");
            bytes = processes::under(&site.dir)?.into_iter().filter_map(private_bytes).fold(bytes, f64::max);
            match (has_mark(&meters[1], 0, update).await?, has_mark(&meters[2], 0, update).await?, sent) {
                (true, true, _) => return Ok((lag, bytes)),
                (false, false, Some((mark, at))) => {
                    lag = lag.max(at.elapsed());
                    if has_mark(&meters[2], 1, mark).await? {
                        sent = None;
                    }
                }
                (false, false, None) => {
                    let mark = now_ns();
                    sent = Some((mark, Instant::now()));
                    meters[1].batch_execute(&format!("update mark set n = {mark} where id = 1")).await?;
                }
                _ => {}
            }
            sleep(POLL).await;
        }
    };
    let write = async { anyhow::Ok(client.batch_execute(&statements).await?) };
    Ok(tokio::try_join!(write, watch)?.1)
}

async fn has_mark(meter: &Client, origin: usize, mark: u64) -> anyhow::Result<bool> {
    Ok(!meter
        .query_typed(&format!("select from mark where id = {origin} and n >= {mark}"), &[])
        .await?
        .is_empty())
}

fn private_bytes(pid: i32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<f64>().ok()? * 1024.0)
}

//! Replication lag, from before a *mark* is written until another region is seen to have it. Commit timestamps would cost
//! nothing, but pglogical gives an applied transaction that of its origin.

use crate::clock::now_ns;
use crate::union::figures::LAG_LIMIT_MS;
use anyhow::ensure;
use futures::future::try_join_all;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_postgres::Client;

/// In each region, on average.
const MARKS_PER_SECOND: u64 = 4;
/// A lag appears up to this much longer than it is.
const POLL: Duration = Duration::from_millis(30);
const STUCK_MS: f64 = 20_000.0;

/// What to do once the p99 cannot stay under the limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WhenLate {
    Fail,
    Continue,
}

struct Probe {
    end: Instant,
    allowed_late: usize,
    /// For each region, the marks that it lacks, oldest first.
    awaited: RefCell<Vec<VecDeque<Mark>>>,
    lags_ms: RefCell<Vec<f64>>,
}

#[derive(Clone, Copy)]
struct Mark {
    origin: usize,
    /// Also the value that is written.
    at_ns: i64,
}

/// Returns the lag of each arrival in ms, in their order. `sessions` has one for each region.
pub async fn measure(sessions: &[Client], seconds: u32, when_late: WhenLate) -> anyhow::Result<Vec<f64>> {
    let arrivals = seconds as usize * MARKS_PER_SECOND as usize * sessions.len() * (sessions.len() - 1);
    let probe = Probe {
        end: Instant::now() + Duration::from_secs(seconds.into()),
        allowed_late: if when_late == WhenLate::Fail { arrivals / 100 } else { usize::MAX },
        awaited: RefCell::new(vec![VecDeque::new(); sessions.len()]),
        lags_ms: RefCell::default(),
    };
    tokio::try_join!(
        try_join_all(sessions.iter().enumerate().map(|(region, session)| probe.write(region, session))),
        try_join_all(sessions.iter().enumerate().map(|(region, session)| probe.watch(region, session))),
    )?;
    Ok(probe.lags_ms.into_inner())
}

impl Mark {
    fn age_ms(&self) -> f64 {
        (now_ns() as i64 - self.at_ns) as f64 / 1e6
    }
}

impl Probe {
    async fn write(&self, origin: usize, session: &Client) -> anyhow::Result<()> {
        let update = session.prepare(&format!("update mark set n = $1 where id = {origin}")).await?;
        while Instant::now() < self.end {
            let mark = Mark { origin, at_ns: now_ns() as i64 };
            for (region, marks) in self.awaited.borrow_mut().iter_mut().enumerate() {
                if region != origin {
                    marks.push_back(mark);
                }
            }
            // Or each mark would meet the same phase of periodic work.
            let pause = sleep(Duration::from_millis(rand::random_range(500..1500) / MARKS_PER_SECOND));
            session.execute(&update, &[&mark.at_ns]).await?;
            pause.await;
        }
        Ok(())
    }

    async fn watch(&self, region: usize, session: &Client) -> anyhow::Result<()> {
        let select = session.prepare("select n from mark order by id").await?;
        loop {
            let is_waiting = !self.awaited.borrow()[region].is_empty();
            if !is_waiting && Instant::now() >= self.end {
                return Ok(());
            }
            sleep(POLL).await;
            if is_waiting {
                let present: Vec<i64> =
                    session.query(&select, &[]).await?.iter().map(|row| row.get(0)).collect();
                self.note_arrivals(region, &present)?;
            }
        }
    }

    fn note_arrivals(&self, region: usize, present: &[i64]) -> anyhow::Result<()> {
        let mut awaited = self.awaited.borrow_mut();
        let mut lags_ms = self.lags_ms.borrow_mut();
        let (arrived, missing): (VecDeque<Mark>, _) =
            awaited[region].drain(..).partition(|mark| mark.at_ns <= present[mark.origin]);
        lags_ms.extend(arrived.iter().map(Mark::age_ms));
        ensure!(
            missing.front().is_none_or(|mark| mark.age_ms() < STUCK_MS),
            "the lag is above {STUCK_MS} ms"
        );
        awaited[region] = missing;
        let all = lags_ms.iter().copied().chain(awaited.iter().flatten().map(Mark::age_ms));
        let late = all.filter(|lag| *lag >= LAG_LIMIT_MS).count();
        ensure!(late <= self.allowed_late, "the p99 lag is above {LAG_LIMIT_MS} ms");
        Ok(())
    }
}

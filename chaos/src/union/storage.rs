//! The size of the schema `regent` during a run.

use super::stage::{ALL, Stage, until};
use anyhow::{Context, ensure};
use std::time::{Duration, Instant};

/// It has no long transaction, which would keep dead rows.
const REGION: usize = 2;
/// In kB: all tables, and those that have no reason to grow. The others have the records of conflicts, which the verdict
/// needs, and the shadows of tables that only grow.
const SIZES: &str = "select sum(size), sum(size) filter (where relname not in ('conflict', 'rejection') and relname not in (
        select 'shadow_' || number from regent.shared where name ~ '[.](payment|bag|customer|note|visit)$'))
    from pg_class, div(pg_total_relation_size(oid), 1024) as size where relnamespace = 'regent'::regnamespace and relkind = 'r'";

pub struct Storage {
    retention: Option<Duration>,
    start: Instant,
    samples_kb: Vec<u64>,
}

impl Storage {
    pub async fn new(stage: &Stage, retention: Option<Duration>) -> anyhow::Result<Storage> {
        if let Some(seconds) = retention.map(|span| span.as_secs()) {
            let update =
                format!("update regent.retention set batches = '{seconds} s', tombstones = '{seconds} s'");
            for region in ALL {
                stage.as_superuser(region, &update).await?;
            }
        }
        Ok(Storage { retention, start: Instant::now(), samples_kb: Vec::new() })
    }

    pub async fn sample(&mut self, stage: &Stage) -> anyhow::Result<String> {
        let sizes = until("the size is known", async || stage.as_superuser(REGION, SIZES).await).await?;
        let (total, steady) = sizes.split_once('|').context("there is no schema regent")?;
        self.samples_kb.push(steady.parse()?);
        Ok(format!("schema regent {total} kB, of which queues and tombstones {steady} kB"))
    }

    /// Steady growth would double the size in the second half of a run. An outage can raise it once.
    pub fn check(&self) -> anyhow::Result<()> {
        if self.retention.is_none_or(|retention| self.start.elapsed() < 15 * retention)
            || self.samples_kb.len() < 4
        {
            return Ok(());
        }
        let (earlier, later) = self.samples_kb.split_at(self.samples_kb.len() / 2);
        let [earlier, later] = [earlier, later].map(|half| half.iter().copied().max().unwrap_or(0));
        ensure!(later < earlier * 3 / 2, "queues and tombstones keep growing, in kB: {:?}", self.samples_kb);
        Ok(())
    }
}

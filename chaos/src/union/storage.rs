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
/// Makes the query that counts batches, and the shadows of a table whose rows are soon deleted. Beside the size of all
/// files, a leak of these would not show for long.
const COUNTS: &str =
    "select format('select (select count(*) from regent.batch), count(*) from regent.shadow_%s', number)
    from regent.shared where name = 'public.cart'";

pub struct Storage {
    retention: Option<Duration>,
    start: Instant,
    samples_kb: Vec<u64>,
    batches: Vec<u64>,
    tombstones: Vec<u64>,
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
        Ok(Storage {
            retention,
            start: Instant::now(),
            samples_kb: Vec::new(),
            batches: Vec::new(),
            tombstones: Vec::new(),
        })
    }

    pub async fn sample(&mut self, stage: &Stage) -> anyhow::Result<String> {
        let sizes = until("the size is known", async || stage.as_superuser(REGION, SIZES).await).await?;
        let (total, steady) = sizes.split_once('|').context("there is no schema regent")?;
        self.samples_kb.push(steady.parse()?);
        let counts = until("the rows are counted", async || {
            stage.as_superuser(REGION, &stage.as_superuser(REGION, COUNTS).await?).await
        })
        .await?;
        let (batches, tombstones) = counts.split_once('|').context("the table cart is not shared")?;
        self.batches.push(batches.parse()?);
        self.tombstones.push(tombstones.parse()?);
        Ok(format!(
            "schema regent {total} kB, of which queues and tombstones {steady} kB; {batches} batches, {tombstones} shadows of carts"
        ))
    }

    /// Steady growth would double the size in the second half of a run. An outage can raise it once.
    pub fn check(&self) -> anyhow::Result<&'static str> {
        if self.retention.is_none_or(|retention| self.start.elapsed() < 15 * retention)
            || self.samples_kb.len() < 4
        {
            return Ok("storage is judged only in a run of 15 times --retention");
        }
        let (earlier, later) = self.samples_kb.split_at(self.samples_kb.len() / 2);
        let [earlier, later] = [earlier, later].map(|half| half.iter().copied().max().unwrap_or(0));
        ensure!(later < earlier * 3 / 2, "queues and tombstones keep growing, in kB: {:?}", self.samples_kb);
        ensure!(is_flat(&self.batches), "the number of batches keeps growing: {:?}", self.batches);
        ensure!(is_flat(&self.tombstones), "the number of tombstones keeps growing: {:?}", self.tombstones);
        Ok("queues and tombstones stay flat")
    }
}

/// Rows pile up during each outage. With steady growth, the last third of a run stays at four times the median of the first.
fn is_flat(counts: &[u64]) -> bool {
    let third = counts.len() / 3;
    let mut early = counts[..third].to_vec();
    early.sort_unstable();
    counts.iter().rev().take(third).any(|late| *late <= 2 * early[third / 2])
}

#[cfg(test)]
mod tests {
    use super::is_flat;

    #[test]
    fn an_outage_is_no_growth() {
        assert!(is_flat(&[50, 100, 90, 400, 110, 500]));
        assert!(!is_flat(&[50, 100, 150, 200, 250, 300]));
    }
}

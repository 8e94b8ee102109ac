//! Makes the groups of a stage a union, changes its members, and waits for their writes.

use super::load::Load;
use super::shop::{ORDINARY_TABLES, ROWS, RULES, TABLES};
use super::stage::{ALL, Stage, UNION, group, until};
use crate::cluster::topology::REGIONS;
use anyhow::ensure;

/// With only three regions, a hybrid would be a mesh.
pub const HYBRID: &str = "--hub us-east --direct eu-west,eu-north";

impl Stage {
    /// A union of empty databases, which shares no table yet.
    pub async fn create_union(&self) -> anyhow::Result<()> {
        for region in &ALL[1..] {
            self.create_database(*region).await?;
        }
        let groups = ALL.map(group).join(",");
        self.succeed(&format!("union create {UNION} --database {UNION} --groups {groups} --wait 2m"))
            .await
            .map(drop)
    }

    /// Extends the database of the first region to three, with one command.
    pub async fn create_from_first(&self, options: &str) -> anyhow::Result<String> {
        let [first, second, third] = ALL.map(group);
        self.succeed(&format!(
            "union create {UNION} --from {first} --groups {second},{third} {options} --yes --wait 2m"
        ))
        .await
    }

    /// The shop runs in the first region, becomes a union meanwhile, and then runs in all three.
    pub async fn create_shop(&self, load: &mut Load, options: &str) -> anyhow::Result<()> {
        self.connect(0).await?.batch_execute(&[TABLES, ORDINARY_TABLES, ROWS].join(";")).await?;
        load.start_writer(0, self.application(0));
        self.create_from_first(&format!("{RULES} {options}")).await?;
        for region in &ALL[1..] {
            load.start_writer(*region, self.application(*region));
        }
        Ok(())
    }

    /// Repeats a command that may be refused while the cluster recovers from a fault.
    pub async fn insist(&self, arguments: &str) -> anyhow::Result<()> {
        until("the command succeeds", async || self.succeed(arguments).await.map(drop)).await
    }

    pub async fn add_region(&mut self, region: usize) -> anyhow::Result<()> {
        self.insist(&format!("union add {UNION} {} --yes --wait 2m", group(region))).await?;
        self.members.push(region);
        Ok(())
    }

    /// A planned removal, which loses no write.
    pub async fn remove_region(&mut self, region: usize) -> anyhow::Result<()> {
        self.settle().await?;
        self.insist(&format!("union remove {UNION} {} --yes --wait 2m", REGIONS[region])).await?;
        self.members.retain(|member| *member != region);
        Ok(())
    }

    /// PostgreSQL allows this once the agent has dropped the links.
    pub async fn drop_database(&self, region: usize) -> anyhow::Result<()> {
        let primary = self.primary(region).await?;
        let statement = format!("drop database {UNION} with (force)");
        until("the database is dropped", async || self.psql(primary, "postgres", &statement).await.map(drop))
            .await
    }

    /// They stand for all that any member has committed so far.
    pub async fn tokens(&self) -> anyhow::Result<Vec<String>> {
        let mut tokens = Vec::new();
        for &region in &self.members {
            let row = until(&format!("{} has sent its writes", REGIONS[region]), async || {
                Ok(self.connect(region).await?.query_one("select regent.token()", &[]).await?)
            })
            .await?;
            tokens.push(row.get(0));
        }
        Ok(tokens)
    }

    pub async fn await_tokens(&self, tokens: &[String]) -> anyhow::Result<()> {
        let query = "select token from unnest($1::text[]) as token where not regent.await(token, '2 s')";
        for &region in &self.members {
            until(&format!("{} has caught up", REGIONS[region]), async || {
                let missing = self.connect(region).await?.query(query, &[&tokens]).await?;
                ensure!(missing.is_empty(), "it is stuck before {}", missing[0].get::<_, &str>(0));
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until every member has all that any member has committed so far.
    pub async fn settle(&self) -> anyhow::Result<()> {
        self.await_tokens(&self.tokens().await?).await
    }
}

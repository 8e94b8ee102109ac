//! The commands and faults of an episode. Afterwards every process runs and every link works.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;

use super::backup;
use super::episode::{Command, Disaster, Goal, Interruption, Plan};
use super::ledger::{Rows, Target};
use super::operator::{Running, Status, say, words};
use super::stage::{Layout, SOON, Stage};
use crate::cluster::faults::Kind;
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::{GROUP, REGIONS, instance};
use crate::cluster::ways::Ways;
use crate::demo::two_regions::{NODE_REGIONS, WEST};

impl Stage {
    pub async fn act(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let primary = self.primary().await?;
        let standby = plan.subject.among(&self.regions_except(primary));
        let (Goal::Complete(command) | Goal::Interrupt(command)) = plan.goal else {
            self.tally.add(Goal::Fault);
            return self.fault(plan, primary).await;
        };
        match command {
            Command::Restore => self.restore(plan, primary).await,
            Command::Reinit => self.reinit(plan, standby).await,
            Command::Failover if plan.has_majority && self.layout != Layout::ThreeRegions => {
                self.fail_over_with_majority(plan, primary, standby).await
            }
            Command::Failover => self.fail_over(plan, standby).await,
            Command::Rejoin => self.rejoin(plan, standby).await,
        }
    }

    async fn restore(&mut self, plan: &Plan, primary: usize) -> anyhow::Result<()> {
        let target = self.choose_target(plan, primary).await?;
        let last_replacement = target.last_replacement;
        self.target = Some(target);
        backup::until_archived(&self.cluster, primary).await?;
        let source = plan.subject.among(&self.regions());
        let arguments = self.unpack_for_restore(source)?;
        match self.run(plan, Command::Restore, source, &arguments).await? {
            None => {
                ensure!(self.last_replacement().await? != last_replacement, "the restore replaced nothing")
            }
            Some(Interruption::Cancel) => self.attempt(source, &format!("restore {GROUP} --cancel")).await?,
            Some(Interruption::Disaster) => {
                let survivor = plan.bystander.among(&self.regions());
                // A side that is only cut off would finish the restore alone.
                self.begin_disaster(&Plan { disaster: Disaster::Outage, ..*plan }, survivor).await?;
                // The survivor may have only the replaced database, which must take no writes.
                self.attempt(survivor, &format!("{} --wait 10s", self.failover_line(survivor))).await?;
                self.end_disaster(survivor)?;
            }
            Some(Interruption::Kill | Interruption::Fault) => {}
        }
        Ok(())
    }

    async fn choose_target(&self, plan: &Plan, primary: usize) -> anyhow::Result<Target> {
        let last_replacement = self.last_replacement().await?;
        let mut target =
            Target { time: None, before: self.rows(primary).await?, after: Rows::new(), last_replacement };
        if plan.has_target_time {
            target.time = Some(as_superuser(&self.cluster, primary, "SELECT now()")?);
            let last_id = self.history.last_id();
            self.until_writing(&[primary]).await?;
            target.after = self.rows(primary).await?.split_off(&(last_id + 1));
        }
        Ok(target)
    }

    /// Returns the arguments that restore the first backup to this episode's target.
    pub fn unpack_for_restore(&self, source: usize) -> anyhow::Result<Vec<String>> {
        let target = self.target.as_ref().context("the status asks for a restore, though none was begun")?;
        let mut arguments = words(&format!("restore {GROUP} {} --yes --from", instance(source)));
        arguments.push(backup::unpack(&self.cluster, source)?.display().to_string());
        arguments.extend(target.time.iter().map(|time| format!("--target-time={time}")));
        Ok(arguments)
    }

    async fn reinit(&mut self, plan: &Plan, standby: usize) -> anyhow::Result<()> {
        let line = format!("instance reinit {GROUP} {}", instance(standby));
        match self.run(plan, Command::Reinit, standby, &words(&line)).await? {
            Some(Interruption::Cancel) => self.attempt(standby, &format!("{line} --cancel")).await,
            Some(Interruption::Disaster) => {
                self.begin_disaster(plan, standby).await?;
                self.follow_advice(&[standby], Status::can_write).await?;
                self.until_writing(&[standby]).await?;
                self.end_disaster(standby)
            }
            None | Some(Interruption::Kill | Interruption::Fault) => Ok(()),
        }
    }

    async fn fail_over(&mut self, plan: &Plan, survivor: usize) -> anyhow::Result<()> {
        self.begin_disaster(plan, survivor).await?;
        let arguments = words(&self.failover_line(survivor));
        if self.run(plan, Command::Failover, survivor, &arguments).await?.is_some() {
            if plan.is_back_early {
                return self.end_disaster(survivor);
            }
            self.follow_advice(&[survivor], Status::can_write).await?;
        }
        self.until_writing(&[survivor]).await?;
        self.end_disaster(survivor)
    }

    async fn fail_over_with_majority(
        &mut self,
        plan: &Plan,
        primary: usize,
        standby: usize,
    ) -> anyhow::Result<()> {
        say(format!("the agent and PostgreSQL in {} are killed", REGIONS[primary]));
        self.cluster.inject(Kind::KillAgent, primary)?;
        self.cluster.inject(Kind::KillPostgres, primary)?;
        sleep(plan.pause).await;
        if self
            .run(plan, Command::Failover, standby, &words(&format!("failover {GROUP} --yes")))
            .await?
            .is_none()
        {
            self.until_writing(&[standby]).await?;
        }
        self.cluster.undo(Kind::KillAgent, primary)
    }

    pub fn failover_line(&self, survivor: usize) -> String {
        let lost: Vec<&str> =
            self.regions_except(survivor).into_iter().map(|region| REGIONS[region]).collect();
        format!("failover {GROUP} --lost-region {} --yes", lost.join(" --lost-region "))
    }

    /// A second lost region is left to the advice of the status.
    async fn rejoin(&mut self, plan: &Plan, survivor: usize) -> anyhow::Result<()> {
        self.fail_over(plan, survivor).await?;
        sleep(plan.pause).await;
        // The writers have moved to the newest timeline, so they would not notice.
        for region in self.regions_except(survivor) {
            SOON.until_true(&format!("{} is fenced on contact", instance(region)), async || {
                Ok(as_superuser(&self.cluster, region, "SELECT pg_current_xact_id()").is_err())
            })
            .await?;
        }
        let region = REGIONS[plan.bystander.among(&self.regions_except(survivor))];
        self.run(plan, Command::Rejoin, survivor, &words(&format!("rejoin {region} --wait 60s")))
            .await
            .map(drop)
    }

    /// Runs a command, which must succeed unless the plan interrupts it in time. The caller cancels it, or begins the
    /// disaster.
    async fn run(
        &mut self,
        plan: &Plan,
        command: Command,
        site: usize,
        arguments: &[String],
    ) -> anyhow::Result<Option<Interruption>> {
        let start = Instant::now();
        let delay = self.tally.last_duration(command).mul_f64(plan.moment);
        let mut running = Running::start(&self.cluster, site, arguments)?;
        if plan.goal != Goal::Interrupt(command) || running.exit_within(delay).await?.is_some() {
            running.succeed().await?;
            say("the command has succeeded");
            self.tally.add_completed(command, start.elapsed());
            return Ok(None);
        }
        self.tally.add(plan.goal);
        if plan.interruption == Interruption::Fault {
            let region =
                if command == Command::Failover { site } else { plan.bystander.among(&self.regions()) };
            self.fault(plan, region).await?;
        }
        if running.exit_within(Duration::ZERO).await?.is_some() {
            running.attempt().await?;
        } else {
            drop(running);
            say("the command is killed");
        }
        Ok(Some(plan.interruption))
    }

    async fn attempt(&self, site: usize, line: &str) -> anyhow::Result<()> {
        Running::start(&self.cluster, site, &words(line))?.attempt().await
    }

    async fn fault(&mut self, plan: &Plan, site: usize) -> anyhow::Result<()> {
        say(format!("{:?} in {} for {:.1?}", plan.fault, REGIONS[site], plan.pause));
        if plan.fault == Kind::Cut {
            self.cluster.cut(&Ways::Around(site))?;
            sleep(plan.pause).await;
            return self.cluster.heal(&Ways::Around(site));
        }
        self.cluster.inject(plan.fault, site)?;
        sleep(plan.pause).await;
        self.cluster.undo(plan.fault, site)
    }

    pub async fn begin_disaster(&mut self, plan: &Plan, survivor: usize) -> anyhow::Result<()> {
        say(format!("{:?}: {} is alone", plan.disaster, REGIONS[survivor]));
        let primary = self.primary().await?;
        self.cluster.cut(&self.border(survivor))?;
        self.is_split = plan.disaster != Disaster::Outage;
        match plan.disaster {
            Disaster::Outage => {
                let names: &[&str] =
                    if self.layout == Layout::ThreeRegions { &REGIONS } else { &NODE_REGIONS };
                for site in self.cluster.living() {
                    if names[site] != names[survivor] {
                        self.cluster.kill_region(site)?;
                    }
                }
            }
            Disaster::Partition => {}
            Disaster::PartitionAndCrash => {
                sleep(plan.pause / 2).await;
                self.cluster.kill_postgres(primary)?;
            }
        }
        sleep(plan.pause).await;
        Ok(())
    }

    pub fn end_disaster(&mut self, survivor: usize) -> anyhow::Result<()> {
        say("all regions are back");
        for site in 0..self.cluster.regions() {
            if !self.cluster.living().contains(&site) {
                self.cluster.restore_region(site)?;
            }
        }
        self.cluster.heal(&self.border(survivor))
    }

    /// The links between a region and the others. Relays cut around one site, and the west never has more.
    fn border(&self, region: usize) -> Ways {
        Ways::Around(if self.layout == Layout::ThreeRegions { region } else { WEST })
    }

    pub fn regions_except(&self, region: usize) -> Vec<usize> {
        self.regions().into_iter().filter(|other| *other != region).collect()
    }
}

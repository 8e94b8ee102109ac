//! The one event of an ordinary day.

use std::time::Duration;

use anyhow::Context;
use regent_client::{Error, InstanceName, RegionName, Restart, Switchover};

use super::actions::COMMAND;
use super::callers::Callers;
use crate::clock::now_ns;
use crate::cluster::Process;
use crate::cluster::admin::{Admin, group};
use crate::cluster::topology::{REGIONS, instance};
use crate::live::report;
use crate::live::testbed::Testbed;
use crate::record::{EventRecord, PlannedRecord};
use crate::scenario::day::DayEvent;
use crate::wait::Wait;

/// How long clients are observed after an event, beside the time that the forecast allows.
const OBSERVED: Duration = Duration::from_secs(3);
/// How much longer they are observed while one of them is not served again.
const SERVED_AGAIN: Duration = Duration::from_secs(7);
/// The writers find a new primary no later than this after the other clients.
const WRITERS: Duration = Duration::from_secs(1);
const RECONFIGURE: &str = r#"regent config "$GROUP" set max_connections=120 --restart --yes"#;
const AWAY: Duration = Duration::from_secs(1);
/// How long a drained region may keep its primary.
const DRAINING: Duration = Duration::from_secs(15);

/// Makes the event in the region of the primary, and ends it. `allowed` is how long writes may stop.
pub async fn play(
    testbed: &mut Testbed,
    callers: &Callers,
    event: DayEvent,
    region: usize,
    allowed: Duration,
) -> anyhow::Result<EventRecord> {
    let (from_ns, mut planned) = (now_ns(), None);
    match event {
        DayEvent::None => {}
        DayEvent::RegionLost => {
            testbed.cluster.kill_region(region)?;
            tokio::time::sleep(allowed).await;
        }
        DayEvent::PostgresKilled => drop(testbed.cluster.kill_postgres(region)?),
        DayEvent::MachineRebooted => shut_down(testbed, region)?,
        DayEvent::AgentRestarted => {
            testbed.cluster.terminate_process(region, Process::Agent)?;
            tokio::time::sleep(AWAY).await;
            testbed.cluster.start_process(region, Process::Agent)?;
        }
        DayEvent::Switchover => planned = Some(switch_over(testbed).await?),
        DayEvent::Restart => planned = Some(restart(testbed, region).await?),
        DayEvent::Drain => planned = Some(drain(testbed, region).await?),
        DayEvent::Reconfigure => reconfigure(testbed, region).await?,
    }
    observe(callers, from_ns).await;
    let to_ns = now_ns();
    if event.ends_region() {
        testbed.cluster.restore_region(region)?;
    }
    Ok(EventRecord { event, region, from_ns, to_ns, planned })
}

/// Gives the clients that were served at `from_ns` the time to be served again.
async fn observe(callers: &Callers, from_ns: u64) {
    tokio::time::sleep(OBSERVED - WRITERS).await;
    Wait::up_to(SERVED_AGAIN)
        .repeat(async || callers.are_served_as_at(from_ns), |is_served| *is_served)
        .await;
    tokio::time::sleep(WRITERS).await;
}

/// The system asks all services to end, and the machine stops.
fn shut_down(testbed: &mut Testbed, region: usize) -> anyhow::Result<()> {
    let cluster = &mut testbed.cluster;
    cluster.run_dir().set_system_state(region, "stopping")?;
    for process in [Process::Agent, Process::Node] {
        cluster.terminate_process(region, process)?;
    }
    cluster.kill_region(region)?;
    cluster.run_dir().set_system_state(region, "running")
}

/// The command may refuse because of an action. Then the rules judge what the clients have noticed of it.
async fn reconfigure(testbed: &Testbed, region: usize) -> anyhow::Result<()> {
    let dir = testbed.cluster.run_dir().region(region).join("event");
    testbed.cluster.run_dir().make(&dir)?;
    if let Err(error) = testbed.cluster.run_shell(region, &dir, RECONFIGURE, COMMAND).await {
        report::missed(&format!("{}: {error:#}", DayEvent::Reconfigure));
    }
    Ok(())
}

/// The usual limit of the harness would end a slow change before its answer, which has the cause.
fn patient_admin(testbed: &Testbed) -> anyhow::Result<Admin> {
    Admin::with_limit(&testbed.cluster, &testbed.cluster.living(), COMMAND)
}

async fn switch_over(testbed: &Testbed) -> anyhow::Result<PlannedRecord> {
    let (admin, wish) = (patient_admin(testbed)?, Switchover::new(group()?, None));
    let plan = admin.client().plan_switchover(&wish).await;
    let mut record = announced(plan.map(|plan| plan.pause));
    answered(&mut record, admin.client().switchover(&wish).await.map(drop));
    Ok(record)
}

async fn restart(testbed: &Testbed, region: usize) -> anyhow::Result<PlannedRecord> {
    let admin = patient_admin(testbed)?;
    let wish = Restart { group: group()?, instance: InstanceName::new(instance(region))?, wait: None };
    let plan = admin.client().plan_restart(&wish).await;
    let mut record = announced(plan.map(|plan| plan.pause));
    answered(&mut record, admin.client().restart(&wish).await.map(drop));
    Ok(record)
}

/// The announcement is that of the switchover by which the primary leaves the region.
async fn drain(testbed: &Testbed, region: usize) -> anyhow::Result<PlannedRecord> {
    let (admin, name) = (patient_admin(testbed)?, RegionName::new(REGIONS[region])?);
    let plan = admin.client().plan_switchover(&Switchover::new(group()?, None)).await;
    let mut record = announced(plan.map(|plan| plan.pause));
    admin.client().set_drained(&name, true).await?;
    let moved = has_left(&admin, region).await;
    if !moved {
        let status = admin.client().status(&[group()?]).await?;
        let status = status.groups.first().context("the node does not know the group")?;
        let reasons = status.instances.iter().map(|instance| instance.why_not.clone());
        let switching = status.switching.as_ref().map(|switching| switching.why.clone());
        // The same that `regent drain` prints.
        let reasons = reasons.chain(switching).chain(status.troubles.iter().cloned());
        let reasons: Vec<String> = reasons.filter(|why| !why.is_empty()).collect();
        record.has_cause = !reasons.is_empty();
        record.refused = Some(format!("the primary stays: {}", reasons.join("; ")));
    }
    admin.client().set_drained(&name, false).await?;
    Ok(record)
}

async fn has_left(admin: &Admin, region: usize) -> bool {
    let look = async || admin.view().await.is_ok_and(|view| view.leased && view.primary != Some(region));
    Wait::up_to(DRAINING).repeat(look, |has_left| *has_left).await
}

fn announced(plan: Result<Option<Duration>, Error>) -> PlannedRecord {
    match plan {
        Ok(pause) => PlannedRecord {
            announced_ms: Some(pause.unwrap_or_default().as_secs_f64() * 1e3),
            ..PlannedRecord::default()
        },
        Err(refused) => {
            PlannedRecord { refused_before: Some(refused.to_string()), ..PlannedRecord::default() }
        }
    }
}

fn answered(record: &mut PlannedRecord, answer: Result<(), Error>) {
    if let Err(refused) = answer {
        record.has_cause = matches!(refused, Error::Refused { .. } | Error::Invalid { .. });
        record.refused = Some(refused.to_string());
    }
}

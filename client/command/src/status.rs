//! `regent status`: once, until there is no problem, or again and again.

use super::exit::{Exit, exit_for};
use super::print::{Format, Outcome, Session};
use regent_client::{Client, Error};
use regent_core::ids::GroupName;
use regent_proto::api::Overview;
use regent_status::view::StatusView;
use regent_status::words::{clean, span, time};
use regent_status::{page, problems};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

/// The time between two looks of `--wait`, and of `--watch`.
const LOOK: Duration = Duration::from_millis(250);
const REDRAW: Duration = Duration::from_secs(1);

/// Prints the first status without a problem, or the last one within the limit. Nodes may be away meanwhile.
pub async fn wait(
    client: &Client,
    session: &mut Session<'_>,
    groups: &[GroupName],
    limit: Duration,
) -> Outcome {
    let deadline = Instant::now() + limit;
    loop {
        match client.overview(groups).await {
            Ok(overview) if problems::is_settled(&overview.status) => return print(&overview, session),
            Err(error) if !may_pass(&error) => return Err(error.into()),
            last if Instant::now() >= deadline => {
                print(&last?, session)?;
                let what = "the status above still has a problem, or a standby that has no stream or lags";
                session.remark(&format!("regent: after {}, {what}", span(limit)))?;
                return Ok(Exit::Unwell);
            }
            _ => sleep(LOOK).await,
        }
    }
}

/// Ends only with an error that another attempt would not cure.
pub async fn watch(client: &Client, session: &mut Session<'_>, groups: &[GroupName]) -> Outcome {
    let mut ticks = interval(REDRAW);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (answer, terminal) = (client.overview(groups).await, session.terminal);
        let now = time(super::commands::now_unix_ms());
        match (answer, session.format) {
            (Err(error), _) if !may_pass(&error) => return Err(error.into()),
            (Ok(overview), Format::Table) => {
                session.redraw(&format!("{now}\n{}", page::page(&overview, terminal)))?
            }
            (Ok(overview), _) => session.event(&StatusView::from(&overview), String::new)?,
            (Err(error), Format::Table) => {
                session.redraw(&format!("{now}\n!! {}\n", clean(&error.to_string())))?
            }
            (Err(error), _) => session.remark(&format!("regent: {}", clean(&error.to_string())))?,
        }
    }
}

fn may_pass(error: &Error) -> bool {
    matches!(exit_for(error), Exit::Unreachable | Exit::Open) && !matches!(error, Error::NotAccepted { .. })
}

pub fn print(overview: &Overview, session: &mut Session<'_>) -> Outcome {
    let terminal = session.terminal;
    session.answer(&StatusView::from(overview), || page::page(overview, terminal))?;
    Ok(if problems::is_healthy(&overview.status) { Exit::Ok } else { Exit::Unwell })
}

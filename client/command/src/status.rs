//! `regent status`: once, until there is no problem, or again and again.

use super::exit::{Exit, exit_for};
use super::explain::OTHERS;
use super::print::{Format, Outcome, Session};
use futures::future::join_all;
use regent_client::{Client, Error, ProblemKind};
use regent_core::ids::{GENERATION, GroupName, RegionName};
use regent_proto::api::Overview;
use regent_status::view::StatusView;
use regent_status::words::{clean, span, time};
use regent_status::{page, problems};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

/// The time between two looks of `--wait`, and of `--watch`.
const LOOK: Duration = Duration::from_millis(250);
const REDRAW: Duration = Duration::from_secs(1);

pub struct Nodes<'a> {
    pub any: &'a Client,
    /// A client of each endpoint.
    pub each: Vec<Client>,
}

impl Nodes<'_> {
    /// If the first answer admits that it lacks something, another node may know more. In two regions, a node that
    /// misses the other one cannot know whether a failover was forced there.
    pub async fn overview(&self, groups: &[GroupName]) -> Result<Overview, Error> {
        let first = self.any.overview(groups).await?;
        let kinds: Vec<ProblemKind> =
            problems::all(&first.status).iter().map(|problem| problem.kind).collect();
        let may_be_overruled =
            kinds.contains(&ProblemKind::ManualFailover) && kinds.contains(&ProblemKind::NodeUnreachable);
        let presumes_outage = problems::all(&first.status)
            .iter()
            .any(|problem| first.status.nodes.iter().any(|node| problem.presumes_down(&node.region)));
        if (Gaps::of(&first) == Gaps::default() && !may_be_overruled && !presumes_outage)
            || self.each.len() == 1
        {
            return Ok(first);
        }
        let answers = join_all(self.each.iter().map(|node| timeout(OTHERS, node.overview(groups)))).await;
        let answers: Vec<Overview> = answers.into_iter().flatten().flatten().collect();
        let running: Vec<RegionName> = answers.iter().chain([&first]).filter_map(own_region).collect();
        let mut best = answers.into_iter().fold(first, |best, other| {
            std::cmp::min_by_key(best, other, |one| (Reverse(one.status.term / GENERATION), Gaps::of(one)))
        });
        for region in &running {
            withdraw_failover(&mut best, region);
        }
        Ok(best)
    }
}

fn own_region(Overview { status, .. }: &Overview) -> Option<RegionName> {
    status.nodes.iter().find(|node| node.id == status.node).map(|node| node.region.clone())
}

/// `regent failover` refuses to give up a region that it reaches.
fn withdraw_failover(Overview { status, .. }: &mut Overview, running: &RegionName) {
    let of_groups = status.groups.iter_mut().flat_map(|group| &mut group.problems);
    for problem in status.problems.iter_mut().chain(of_groups) {
        if problem.presumes_down(running)
            && let Some(advice) = problem.advice.clone()
        {
            *problem = problem.without_advice();
            problem.text += &format!(
                ". Region {running} is only cut off: repair the link, or stop its nodes before `{}`",
                advice.line()
            );
        }
    }
}

/// What a node cannot tell, the worst first.
#[derive(PartialEq, Eq, PartialOrd, Ord, Default)]
struct Gaps {
    is_without_data: bool,
    /// Only the node that has begun a forced failover knows how to finish it.
    is_forced_elsewhere: bool,
    unknown_groups: usize,
}

impl Gaps {
    fn of(Overview { status, .. }: &Overview) -> Gaps {
        let mut gaps = Gaps::default();
        for problem in problems::all(status) {
            match problem.kind {
                ProblemKind::NodeWithoutData => gaps.is_without_data = true,
                ProblemKind::FailoverNeeded => {
                    gaps.is_forced_elsewhere |= problem.node.is_some_and(|id| id != status.node)
                }
                ProblemKind::WritesUnknown => gaps.unknown_groups += 1,
                _ => {}
            }
        }
        gaps
    }
}

/// Prints the first status without a problem, or the last one within the limit. Nodes may be away meanwhile.
///
/// The last report of an instance that has just died says that all is well. So a status counts only when every instance
/// has reported again. That may exceed the limit, by the two seconds after which a silent instance is down.
pub async fn wait(
    nodes: &Nodes<'_>,
    session: &mut Session<'_>,
    groups: &[GroupName],
    limit: Duration,
) -> Outcome {
    let deadline = Instant::now() + limit;
    let mut settled_since = None;
    loop {
        let asked = Instant::now();
        match nodes.overview(groups).await {
            Ok(overview) if problems::is_settled(&overview.status) => {
                let since = *settled_since.get_or_insert(asked);
                if problems::all_reported_within(&overview.status, asked - since) {
                    return print(&overview, session);
                }
            }
            Err(error) if !may_pass(&error) => return Err(error.into()),
            last if Instant::now() >= deadline => {
                let last = last?;
                print(&last, session)?;
                session.remark(&format!("regent: after {}, {}", span(limit), still_awaited(&last)))?;
                return Ok(Exit::Unwell);
            }
            _ => settled_since = None,
        }
        sleep(LOOK).await;
    }
}

fn still_awaited(Overview { status, .. }: &Overview) -> String {
    let names: Vec<&str> = problems::not_serving(status).iter().map(|name| name.as_str()).collect();
    if names.is_empty() {
        return "the status above still has a problem, or a standby that lags".to_owned();
    }
    format!("these instances are still down or not streaming: {}", names.join(", "))
}

/// Ends only with an error that another attempt would not cure.
pub async fn watch(nodes: &Nodes<'_>, session: &mut Session<'_>, groups: &[GroupName]) -> Outcome {
    let mut ticks = interval(REDRAW);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (answer, terminal) = (nodes.overview(groups).await, session.terminal);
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

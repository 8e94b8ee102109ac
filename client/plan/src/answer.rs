//! The answer for one design. Its fields are those of the JSON, which `docs/internals/planner.md` describes.

pub use crate::aims::{Aim, Verdict};
pub use crate::loss::{Origin, Stop};
pub use crate::mend::Mend;
pub use crate::money::{Category, Line};
pub use crate::reach::{Spread, Users};
pub use crate::traffic::Load;
pub use crate::union::UnionState;
pub use crate::worse::{Drawback, Kind};

use crate::aims::Assessment;
use crate::course::{Course, Lost, Step, judged};
use crate::data::{Data, Point, Source, Used};
use crate::design::{Damage, Design, Group, Layout, Pair, Survive, distinct};
use crate::loss::{Gap, Setting, State};
use crate::network::Network;
use crate::odds::{Availability, Exposure, in_percent};
use crate::traffic::{Stream, streams};
use crate::units::{ms, rounded};
use crate::zones::Part;
use crate::{advice, mend, reach, worse};
use regent_core::ids::{GroupName, RegionName};
use serde::Serialize;

const AVAILABILITY: &str = "availability";

#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    pub name: String,
    pub aims: Vec<Aim>,
    pub mends: Vec<Mend>,
    /// False if the design is too large for that.
    pub all_mends_tried: bool,
    pub groups: Vec<GroupPlan>,
    pub regions: Vec<Region>,
    pub links: Vec<Link>,
    /// Of the least available group, without the events of `--what-if`. `None` if a distance is missing.
    pub availability: Option<Availability>,
    /// A month, without what is missing.
    pub cost_usd: f64,
    pub cost: Vec<Line>,
    /// Whether nothing is missing.
    pub complete: bool,
    pub missing: Vec<String>,
    /// The oldest date of the data that was used.
    pub as_of: Option<String>,
    pub settings: Vec<String>,
    pub limits: Vec<String>,
    pub notes: Vec<String>,
    pub benchmark: Option<String>,
    /// How applications find the primary.
    pub clients: &'static str,
    pub network: Vec<Load>,
    /// What was ignored of the user's files. `notes` ends with them.
    pub warnings: Vec<String>,
    pub sources: Vec<Source>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Region {
    pub name: RegionName,
    pub nodes: usize,
    pub city: Option<String>,
    #[serde(skip)]
    pub point: Option<Point>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Link {
    pub between: Pair,
    pub rtt_ms: Option<f64>,
    pub via: Option<RegionName>,
    /// `cluster`, `file` or `data`.
    pub from: Option<&'static str>,
    pub as_of: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct GroupPlan {
    pub name: GroupName,
    pub instances: Vec<RegionName>,
    pub mode: String,
    pub topology: Option<&'static str>,
    pub manual_failover: bool,
    pub edges: Vec<RegionName>,
    pub writes_bytes_a_second: Option<f64>,
    /// `None` if a distance is missing.
    #[serde(flatten)]
    pub times: Option<Times>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Times {
    pub policy: String,
    pub ttl_ms: f64,
    pub suspicion_ms: f64,
    /// The events of `--what-if`. All that follows is about the time after them.
    pub what_if: Vec<Loss>,
    #[serde(flatten)]
    pub now: Moment,
    pub succession: Vec<RegionName>,
    pub drawbacks: Vec<Drawback>,
    pub losses: Vec<Loss>,
    pub zone_losses: Vec<Loss>,
    #[serde(skip)]
    pub(crate) survive: Survive,
    pub two_regions: Option<TwoRegions>,
    pub switchover: Option<Switchover>,
    pub users: Vec<Users>,
}

/// A group at one time. Only `stop` has a value while it accepts no writes.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Moment {
    pub primary: Option<RegionName>,
    pub stop: Option<Stop>,
    pub commit_ms: Option<f64>,
    /// With `regent.durability = cross_region`. `None` if such a commit cannot succeed.
    pub cross_region_commit_ms: Option<f64>,
    /// Of one session. `None` if standbys do not limit it.
    pub commits_a_second: Option<f64>,
    pub passing_percent: Option<f64>,
    pub union: Option<UnionState>,
    /// If the design names zones.
    pub primary_zone: Option<Part>,
    #[serde(skip)]
    pub(crate) streams: Vec<Stream>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Loss {
    /// With earlier events.
    pub lost: Vec<RegionName>,
    pub cut: Vec<Pair>,
    pub lost_zones: Vec<Part>,
    #[serde(skip)]
    pub(crate) keeps_primary: bool,
    pub primary_before: RegionName,
    #[serde(flatten)]
    pub after: Moment,
    #[serde(flatten)]
    pub gap: WriteGap,
    /// The result of the formula, where the gap is the forecast of `regent status`.
    pub calculated_ms: Option<f64>,
    /// `None` if it has no limit in time, or if the rate of writes is missing.
    pub lost_most_ms: Option<f64>,
    pub lost_most_bytes: Option<u64>,
    /// In a crash, where a partition before it would have no limit.
    pub lost_usual_ms: Option<f64>,
    /// If the rate of writes is missing: the writes of this time are lost in addition to `lost_most_bytes`.
    pub lost_extra_ms: Option<f64>,
    pub loses_everything: bool,
    /// In `quorum`: the standbys whose position the heir needs, itself included.
    pub must_answer: Option<usize>,
    pub worse: Vec<Drawback>,
}

/// Without values if writes stop until something is back. Of measurements, the median and the longest.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct WriteGap {
    pub gap_least_ms: Option<f64>,
    pub gap_most_ms: Option<f64>,
    pub origin: Option<Origin>,
    /// As the slowest surviving application sees it.
    pub recovery_ms: Option<f64>,
    /// Whether the times include the response of an operator.
    pub manual: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct TwoRegions {
    pub pairs: usize,
    pub pairs_that_stop_writes: usize,
    /// The longest of the other pairs.
    #[serde(flatten)]
    pub gap: WriteGap,
}

#[derive(Clone, Debug, Serialize)]
pub struct Switchover {
    pub to: RegionName,
    #[serde(flatten)]
    pub gap: WriteGap,
}

impl Plan {
    /// Whether all aims are met or close. Availability does not count, because it is an estimate.
    pub fn is_met(&self) -> bool {
        self.aims.iter().all(|aim| aim.aim == AVAILABILITY || aim.verdict <= Verdict::Close)
    }
}

impl Times {
    /// See [`Course::judged`].
    pub(crate) fn judged(&self) -> Vec<&Loss> {
        judged(self.survive, &self.what_if, &self.losses, &self.zone_losses)
    }
}

impl Loss {
    pub(crate) fn damage(&self) -> Damage {
        Damage { lost: self.lost.clone(), cuts: self.cut.clone(), parts: self.lost_zones.clone() }
    }
}

/// `today` is `YYYY-MM-DD`, and decides only which data is called old.
pub fn plan(design: &Design, data: &Data, today: &str) -> Plan {
    let network = Network::of(design, data);
    let assessment = Assessment::of(design, data, &network);
    let (bill, mends) = (&assessment.bill, mend::mends(design, data, &assessment));
    let courses: Vec<&Course> = assessment.courses.iter().flatten().collect();
    let unknown = distinct(assessment.courses.iter().filter_map(|course| course.as_ref().err()).flatten());
    let mut missing: Vec<String> =
        unknown.iter().map(|(one, other)| format!("distance between {one} and {other}")).collect();
    missing.extend(bill.missing.iter().cloned());
    let exposure = if unknown.is_empty() { exposure(design, &network) } else { None };
    let availability =
        exposure.map(|exposure| exposure.availability(&design.failures, design.aims.availability));
    let distances: Vec<Used> = network.ways.values().flat_map(|way| way.rows.iter().cloned()).collect();
    let warnings = advice::warnings(design, data, &distances, &bill.rows);
    let notes =
        [design.notes.clone(), advice::notes(&distances, &bill.rows, today), warnings.clone()].concat();
    let groups = design.groups.iter().zip(&assessment.courses);
    Plan {
        name: design.name.clone(),
        aims: assessment
            .aims
            .iter()
            .cloned()
            .chain(design.aims.availability.map(|aim| odds(aim, &availability)))
            .collect(),
        mends: mends.best,
        all_mends_tried: !mends.is_partial,
        groups: groups.map(|(group, course)| group_plan(design, data, group, course.as_ref().ok())).collect(),
        regions: design.regions().into_iter().map(|name| region(design, data, name)).collect(),
        links: links(&network),
        availability,
        cost_usd: bill.total(),
        cost: bill.lines.iter().map(|line| Line { usd: rounded(line.usd, 2), ..line.clone() }).collect(),
        complete: missing.is_empty(),
        missing,
        as_of: distances.iter().chain(&bill.rows).filter_map(|row| row.fact.as_of.clone()).min(),
        settings: advice::settings(design, &network, &courses),
        limits: advice::limits(design, &courses),
        clients: design.clients.route.name(),
        network: assessment.loads.clone(),
        warnings,
        sources: sources(design, data, &[&distances[..], &bill.rows].concat()),
        notes,
        benchmark: advice::benchmark(design, &network, &courses),
    }
}

/// That of the least available group. `None` if one accepts no writes now.
fn exposure(design: &Design, network: &Network) -> Option<Exposure> {
    let mut all = Vec::new();
    for group in &design.groups {
        let course = Course::of(design, Setting::new(design, group, network).ok()?, &[]);
        all.push(Exposure::of(&course)?);
    }
    all.into_iter().max_by(|one, other| one.minutes().total_cmp(&other.minutes()))
}

/// Those of the rows that were used, and of the cloud's cities.
fn sources(design: &Design, data: &Data, rows: &[Used]) -> Vec<Source> {
    let used = data.sources.iter().filter(|source| {
        rows.iter().any(|row| row.fact.source == source.text) || data.has_cities_from(design.cloud(), source)
    });
    used.cloned().collect()
}

fn odds(aim: f64, availability: &Option<Availability>) -> Aim {
    let (verdict, why) = match availability {
        Some(odds) => (
            if odds.design_percent >= aim { Verdict::Likely } else { Verdict::Unlikely },
            format!(
                "{:.4} % by design; {:.4} % with operator error",
                odds.design_percent,
                in_percent(odds.design_minutes + odds.operator_error.minutes)
            ),
        ),
        None => (Verdict::Unknown, "there is no estimate".to_owned()),
    };
    Aim { aim: AVAILABILITY, target: format!("{aim} %"), verdict, why }
}

fn region(design: &Design, data: &Data, name: &RegionName) -> Region {
    let nodes = design.nodes.iter().filter(|node| node.region == *name).count();
    Region {
        name: name.clone(),
        nodes,
        city: data.city_name(design.cloud(), design.in_cloud(name)).map(str::to_owned),
        point: design.point(name, data),
    }
}

fn links(network: &Network) -> Vec<Link> {
    let links = network.ways.iter().map(|(between, way)| Link {
        between: between.clone(),
        rtt_ms: way.round_trip.map(ms),
        via: way.via.cloned(),
        from: way.round_trip.map(|_| match way.rows.is_empty() {
            true if way.is_measured => "cluster",
            true => "file",
            false => "data",
        }),
        as_of: way.rows.iter().filter_map(|row| row.fact.as_of.clone()).min(),
    });
    links.collect()
}

fn group_plan(design: &Design, data: &Data, group: &Group, course: Option<&Course>) -> GroupPlan {
    GroupPlan {
        name: group.name.clone(),
        instances: group.instances.iter().map(|instance| instance.region.clone()).collect(),
        mode: group.mode_name(),
        topology: group.topology().map(|topology| topology.name()),
        manual_failover: group.layout == Layout::Manual,
        edges: group.edges.iter().map(|edge| edge.region.clone()).collect(),
        writes_bytes_a_second: group.writes.map(f64::round),
        times: course.map(|course| times(design, data, course)),
    }
}

fn times(design: &Design, data: &Data, course: &Course) -> Times {
    let (setting, state, pairs) = (&course.setting, course.state.as_ref(), course.double_losses());
    let switchover = state.ok().and_then(|state| setting.switchover(state));
    Times {
        policy: setting.terms.policy.to_string(),
        ttl_ms: ms(setting.terms.ttl),
        suspicion_ms: ms(setting.terms.suspicion),
        what_if: course.events.iter().map(|step| loss(course, step)).collect(),
        now: moment(setting, state.map_err(|stop| *stop)),
        succession: state
            .iter()
            .flat_map(|state| &state.succession)
            .map(|heir| setting.region(*heir).clone())
            .collect(),
        drawbacks: state.map(|state| worse::drawbacks(course, state)).unwrap_or_default(),
        losses: course.losses.iter().map(|step| loss(course, step)).collect(),
        zone_losses: course.zone_losses.iter().map(|step| loss(course, step)).collect(),
        survive: design.aims.survive,
        two_regions: (!pairs.is_empty() && course.losses.iter().any(|step| step.outcome.is_ok())).then(
            || TwoRegions {
                pairs: pairs.len(),
                pairs_that_stop_writes: pairs.iter().filter(|step| step.outcome.is_err()).count(),
                gap: WriteGap {
                    recovery_ms: pairs
                        .iter()
                        .filter_map(|step| step_gap(step).recovery_ms)
                        .max_by(f64::total_cmp),
                    ..write_gap(
                        pairs
                            .iter()
                            .flat_map(|step| &step.outcome)
                            .map(|(_, gap)| gap)
                            .max_by_key(|gap| gap.most),
                    )
                },
            },
        ),
        switchover: switchover
            .map(|(to, gap)| Switchover { to: setting.region(to).clone(), gap: write_gap(Some(&gap)) }),
        users: reach::by_continent(&reach::trips(design, data, course)),
    }
}

fn moment(setting: &Setting, state: Result<&State, Stop>) -> Moment {
    let state = match state {
        Ok(state) => state,
        Err(stop) => return Moment { stop: Some(stop), ..Moment::default() },
    };
    let commit = setting.commit(state);
    Moment {
        primary: Some(setting.region(state.primary).clone()),
        stop: None,
        union: setting.union_state(state),
        primary_zone: setting
            .design
            .is_zoned(setting.group)
            .then(|| setting.sites[state.primary].whole_zone()),
        streams: streams(setting.design, setting.network, setting.group, &state.writers, &state.damage),
        commit_ms: Some(ms(commit.usual)),
        cross_region_commit_ms: setting.cross_region_commit(state).map(ms),
        commits_a_second: (!commit.usual.is_zero()).then(|| rounded(1e3 / ms(commit.usual), 1)),
        passing_percent: Some(rounded(commit.passing * 100.0, 1)),
    }
}

fn loss(course: &Course, step: &Step) -> Loss {
    let (setting, outcome) = (&course.setting, step.outcome.as_ref());
    let keeps_primary = outcome.is_ok_and(|(after, _)| after.primary == step.before.primary);
    Loss {
        lost: step.damage.lost.clone(),
        cut: step.damage.cuts.clone(),
        lost_zones: step.damage.parts.clone(),
        keeps_primary,
        primary_before: setting.region(step.before.primary).clone(),
        after: moment(setting, outcome.map(|(after, _)| after).map_err(|stop| *stop)),
        gap: step_gap(step),
        lost_usual_ms: if let Lost::Unsent(lag) = step.lost { Some(ms(lag).round()) } else { None },
        calculated_ms: step.calculated.map(ms),
        lost_most_ms: step.lost.most_ms(setting.group.writes).filter(|most| most.is_finite()).map(f64::round),
        lost_most_bytes: step.lost.most_bytes(setting.group.writes),
        lost_extra_ms: step.lost.extra_time(setting.group.writes).map(ms),
        loses_everything: step.lost == Lost::Everything,
        must_answer: (setting.terms.mode.heir_gathers() && !keeps_primary)
            .then(|| setting.must_answer(&step.before)),
        worse: outcome.map(|(after, _)| worse::worse(course, &step.before, after)).unwrap_or_default(),
    }
}

fn step_gap(step: &Step) -> WriteGap {
    let gap = step.outcome.as_ref().ok().map(|(_, gap)| gap);
    WriteGap { recovery_ms: gap.map(|_| ms(step.recovery.time)), ..write_gap(gap) }
}

fn write_gap(gap: Option<&Gap>) -> WriteGap {
    WriteGap {
        gap_least_ms: gap.map(|gap| ms(gap.least)),
        gap_most_ms: gap.map(|gap| ms(gap.most)),
        origin: gap.map(|gap| gap.origin),
        recovery_ms: None,
        manual: gap.is_some_and(|gap| gap.is_manual),
    }
}

//! Plans in words and rows. The command prints them, and the page shows the same.

mod compare;
mod losses;

pub use compare::compare;
pub(crate) use losses::{loss_rows, write_gap};

use crate::answer::{GroupPlan, Plan, Spread, Users, Verdict};
use crate::design::distinct;
use crate::units::{count, list, seconds, size, span};

/// A table with lines below it. The first head is its title, and it may have no rows.
#[derive(Clone, Debug, Default)]
pub struct Section {
    /// Each with whether its column is aligned to the right.
    pub heads: Vec<(String, bool)>,
    pub rows: Vec<Vec<Cell>>,
    pub lines: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Cell {
    pub text: String,
    pub mark: Mark,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mark {
    #[default]
    Plain,
    Good,
    Bad,
}

impl Section {
    /// The columns from `first_number` on are aligned to the right.
    fn table(heads: &[&str], first_number: usize, rows: Vec<Vec<Cell>>) -> Section {
        let heads = heads.iter().enumerate().map(|(index, head)| ((*head).to_owned(), index >= first_number));
        Section { heads: heads.collect(), rows, lines: Vec::new() }
    }

    fn text(title: &str, lines: &[String]) -> Option<Section> {
        (!lines.is_empty())
            .then(|| Section { lines: lines.to_vec(), ..Section::table(&[title], 1, Vec::new()) })
    }

    fn unless_empty(self) -> Option<Section> {
        (!self.rows.is_empty()).then_some(self)
    }
}

fn cell(text: impl ToString) -> Cell {
    Cell { text: text.to_string(), mark: Mark::Plain }
}

fn bad(text: impl ToString) -> Cell {
    Cell { text: text.to_string(), mark: Mark::Bad }
}

/// `orders: 3 instances in 3 regions, async, 1 MB/s of writes`.
pub fn headline(group: &GroupPlan) -> String {
    let (instances, regions) = (group.instances.len(), distinct(&group.instances).len());
    let writes =
        group.writes_bytes_a_second.map(|rate| format!(", {}/s of writes", size(rate))).unwrap_or_default();
    format!(
        "{}: {} in {}, {}{writes}",
        group.name,
        count(instances, "instance"),
        count(regions, "region"),
        group.mode
    )
}

/// The whole answer for one design.
pub fn sections(plan: &Plan) -> Vec<Section> {
    let mut sections = verdicts(plan);
    sections.extend(details(plan));
    sections
}

/// The aims, and what would mend them.
pub(crate) fn verdicts(plan: &Plan) -> Vec<Section> {
    let aims = plan
        .aims
        .iter()
        .map(|aim| vec![cell(format!("{} {}", aim.aim, aim.target)), verdict(aim.verdict), cell(&aim.why)]);
    Section::table(&["Aims", "", ""], 3, aims.collect())
        .unless_empty()
        .into_iter()
        .chain(mends(plan))
        .collect()
}

pub(crate) fn details(plan: &Plan) -> Vec<Section> {
    let mut sections = Vec::new();
    for group in &plan.groups {
        let Some(times) = &group.times else {
            let line =
                format!("cannot be said of {}: a distance between its regions is not known", group.name);
            sections.extend(Section::text("If a region is lost", &[line]));
            continue;
        };
        let mut own = losses::sections(times);
        own.extend(users(&times.users));
        if plan.groups.len() > 1 {
            own.iter_mut().for_each(|section| section.heads[0].0 += &format!(" ({})", group.name));
        }
        sections.extend(own);
    }
    sections.extend(availability(plan));
    sections.extend(cost(plan));
    sections.extend(missing(plan));
    sections.extend(Section::text("Settings that it needs", &plan.settings));
    sections.extend(Section::text("What breaks first", &plan.limits));
    sections.extend(Section::text("Notes", &provenance(plan)));
    sections.extend(Section::text("Try it", plan.benchmark.as_slice()));
    sections
}

fn verdict(verdict: Verdict) -> Cell {
    let (text, mark) = match verdict {
        Verdict::Met => ("met", Mark::Good),
        Verdict::Likely => ("likely", Mark::Plain),
        Verdict::Close => ("close", Mark::Plain),
        Verdict::Unlikely => ("unlikely", Mark::Plain),
        Verdict::Unknown => ("unknown", Mark::Bad),
        Verdict::Missed => ("missed", Mark::Bad),
    };
    Cell { text: text.to_owned(), mark }
}

fn mends(plan: &Plan) -> Option<Section> {
    const TITLE: &str = "What would mend it";
    let partial = (!plan.all_mends_tried).then(|| "the design is too large to try all changes".to_owned());
    if plan.mends.is_empty() && plan.aims.iter().any(|aim| aim.verdict == Verdict::Missed) {
        let none = "no node, instance, mode, policy, primary, link or ttl, and no two of them, without missing another aim";
        return Section::text(TITLE, &[partial.unwrap_or_else(|| none.to_owned())]);
    }
    let rows = plan.mends.iter().map(|mend| {
        let usd =
            mend.usd_more.map(|usd| format!("{}${:.0}", if usd <= -0.5 { '-' } else { '+' }, usd.abs()));
        vec![
            cell(&mend.change),
            cell(list(&mend.meets)),
            cell(usd.unwrap_or_else(|| "no price".to_owned())),
            mend.gap_most_ms.map_or_else(
                || bad("until it is back"),
                |gap| cell(if gap > 0.0 { seconds(gap) } else { "not at all".to_owned() }),
            ),
            cell(span(mend.commit_ms)),
        ]
    });
    let table =
        Section::table(&[TITLE, "meets", "a month", "writes stop for", "a commit waits"], 2, rows.collect());
    Section { lines: partial.into_iter().collect(), ..table }.unless_empty()
}

fn users(users: &[Users]) -> Option<Section> {
    let rows = users.iter().map(|users| {
        let known = users.reads.map_or(0, |reads| reads.cities);
        let cities =
            if known == users.cities { known.to_string() } else { format!("{known} of {}", users.cities) };
        [&[cell(&users.continent), cell(cities)][..], &spread(users.reads), &spread(users.writes)].concat()
    });
    let heads = ["Users in", "cities", "reads: usual", "worst", "writes: usual", "worst"];
    let line = "round trips to the nearest instance and to the primary; a user's own line adds 10 to 40 ms";
    Section { lines: vec![line.to_owned()], ..Section::table(&heads, 1, rows.collect()) }.unless_empty()
}

fn spread(spread: Option<Spread>) -> [Cell; 2] {
    match spread {
        Some(spread) => [spread.usual_ms, spread.worst_ms].map(|ms| cell(span(ms))),
        None => [cell("unknown"), cell("")],
    }
}

fn availability(plan: &Plan) -> Option<Section> {
    let odds = plan.availability.as_ref()?;
    let [low, usual, high] = odds.percent;
    let [least, most] = [high, low].map(|percent| (100.0 - percent) / 100.0 * 525_600.0);
    let range = format!(
        "{low:.3} .. {usual:.3} .. {high:.3} %: in eight years of ten, {least:.0} to {most:.0} minutes without writes"
    );
    let causes: Vec<String> =
        odds.causes.iter().map(|cause| format!("{} % {}", cause.percent, cause.cause)).collect();
    let lines: Vec<String> = std::iter::once(range).chain(causes.chunks(3).map(list)).collect();
    Section::text("Availability: an estimate, and no promise", &lines)
}

fn cost(plan: &Plan) -> Option<Section> {
    if plan.cost.iter().all(|line| !line.complete && line.usd == 0.0) {
        return None;
    }
    let is_whole = plan.cost.iter().all(|line| line.complete);
    let lines = plan.cost.iter().map(|line| (line.what.as_str(), line.usd, line.complete));
    let rows = lines.chain([("total", plan.cost_usd, is_whole)]).map(|(what, usd, complete)| {
        vec![cell(what), cell(format!("{usd:.2}")), if complete { cell("") } else { bad("incomplete") }]
    });
    let mut section = Section::table(&["A month", "USD", ""], 1, rows.collect());
    section.heads[2].1 = false;
    Some(section)
}

fn missing(plan: &Plan) -> Option<Section> {
    /// The JSON has all.
    const MOST: usize = 12;
    let mut lines: Vec<String> = plan.missing.iter().take(MOST).cloned().collect();
    lines.extend((plan.missing.len() > MOST).then(|| format!("and {} more", plan.missing.len() - MOST)));
    lines.extend((!lines.is_empty()).then(|| {
        "the file supplies them with `cloud`, `writes`, [[region]] and [[link]]; or use --rtt and --prices".to_owned()
    }));
    Section::text("Not known", &lines)
}

fn provenance(plan: &Plan) -> Vec<String> {
    let sources =
        distinct(plan.links.iter().filter_map(|link| link.from)).into_iter().map(|source| match source {
            "cluster" => "measured by the agents",
            "file" => "from the file",
            _ => "rows of the data",
        });
    let sources: Vec<&str> = sources.collect();
    let mut lines = Vec::new();
    lines.extend((!sources.is_empty()).then(|| format!("distances: {}", list(sources))));
    lines.extend(plan.notes.iter().cloned());
    let has_rows = plan.as_of.is_some();
    lines
        .extend(has_rows.then(|| {
            "--data prints the rows with their sources; --rtt and --prices replace them".to_owned()
        }));
    lines
}

//! The regions of a plan and their replication on a map, as SVG. If a place is not known, they stand in a ring.

use super::escaped;
use crate::answer::{Moment, Plan, Region};
use crate::data::Point;
use crate::design::{Damage, Pair, distinct, pair};
use crate::traffic::Crossing;
use crate::units::span;
use regent_core::ids::RegionName;
use std::collections::BTreeMap;
use std::f64::consts::TAU;

/// Of a label, for each letter and for each line.
const LETTER: f64 = 7.4;
const LINE: f64 = 15.0;
/// A degree of latitude is this much longer than one of longitude, as it is 37 degrees from the equator.
const STRETCH: f64 = 1.25;
/// Of longitude. The outline is too coarse for a closer view.
const FEWEST_DEGREES: f64 = 50.0;
/// Up to this width, a map shows enough around its regions to recognise the coasts.
const CONTINENT_DEGREES: f64 = 110.0;

/// Text does not shrink well, so a phone gets a drawing of its own.
struct Canvas {
    class: &'static str,
    width: f64,
    most_height: f64,
    margin: f64,
    radius: f64,
    /// With more regions or links than this, labels are shortened or left out.
    most_labels: usize,
}

const CANVASES: [Canvas; 2] = [
    Canvas { class: "desk", width: 1_000.0, most_height: 480.0, margin: 105.0, radius: 9.0, most_labels: 12 },
    Canvas { class: "phone", width: 390.0, most_height: 320.0, margin: 48.0, radius: 6.0, most_labels: 4 },
];

type Spot = (f64, f64);
/// The middle and the size of something that a label should not cover.
type Area = (Spot, Spot);

struct Drawing<'a> {
    canvas: &'a Canvas,
    /// One for each region.
    spots: Vec<Spot>,
    height: f64,
    /// The width of 360 degrees.
    world: f64,
    background: String,
    taken: Vec<Area>,
}

/// What a map shows.
struct Scene<'a> {
    plan: &'a Plan,
    /// One for each region.
    roles: Vec<&'static str>,
    /// With their classes.
    links: BTreeMap<Pair, &'static str>,
    lost: Option<&'a RegionName>,
    choices: &'a [&'a RegionName],
}

/// The outline that all maps of a page share, in tenths of a degree east and south.
pub fn land() -> String {
    format!(
        "<svg class=\"shared\" aria-hidden=\"true\"><defs><path id=\"land\" d=\"{}\"/></defs></svg>\n",
        include_str!("../../data/land.txt")
    )
}

/// `lost` is the region that was clicked, and `choices` are those that can be.
pub fn map(plan: &Plan, lost: Option<&RegionName>, choices: &[&RegionName]) -> String {
    let groups = plan.groups.iter().flat_map(|group| &group.times);
    let earlier =
        groups.clone().find_map(|times| times.what_if.last()).map(|loss| loss.damage()).unwrap_or_default();
    let damage = earlier.and(&Damage::of(lost.as_slice()));
    let moments = groups.map(|times| {
        times.losses.iter().find(|loss| loss.lost.last() == lost).map_or(&times.now, |loss| &loss.after)
    });
    let moments: Vec<&Moment> = moments.collect();
    let streams = moments.iter().flat_map(|moment| &moment.streams).filter(|stream| stream.from != stream.to);
    let links = streams.map(|stream| {
        (pair(&stream.from, &stream.to), if stream.crossing == Crossing::ToEdge { "feed" } else { "core" })
    });
    let scene = Scene {
        plan,
        roles: plan.regions.iter().map(|region| role(plan, region, &moments, &damage)).collect(),
        links: links.chain(damage.cuts.iter().map(|ends| (ends.clone(), "broken"))).collect(),
        lost,
        choices,
    };
    let legend: String = distinct(&scene.roles)
        .iter()
        .map(|role| format!("<li><i class=\"dot is-{role}\"></i>{role}</li>"))
        .collect();
    let drawings = CANVASES.each_ref().map(|canvas| scene.draw(canvas));
    format!(
        "{}<ul class=\"legend\">{legend}<li>Lines are replication, and times are round trips.</li></ul>",
        drawings.concat()
    )
}

fn role(plan: &Plan, region: &Region, moments: &[&Moment], damage: &Damage) -> &'static str {
    let name = &region.name;
    let writers = moments
        .iter()
        .flat_map(|moment| moment.primary.iter().chain(moment.union.iter().flat_map(|union| &union.writers)));
    let unplanned =
        plan.groups.iter().filter(|group| group.times.is_none()).filter_map(|group| group.instances.first());
    if damage.lost.contains(name) {
        "lost"
    } else if writers.chain(unplanned).any(|writer| writer == name) {
        "primary"
    } else if plan.groups.iter().any(|group| group.instances.contains(name)) {
        "standby"
    } else if plan.groups.iter().any(|group| group.edges.contains(name)) {
        "edge"
    } else if region.nodes > 0 {
        "node"
    } else if plan.links.iter().any(|link| link.via.as_ref() == Some(name)) {
        "hub"
    } else {
        "applications"
    }
}

impl Scene<'_> {
    fn draw(&self, canvas: &Canvas) -> String {
        let regions = &self.plan.regions;
        let points: Option<Vec<Point>> = regions.iter().map(|region| region.point).collect();
        let mut drawing =
            points.map_or_else(|| ring(canvas, regions.len()), |points| projected(canvas, &points));
        drawing.taken =
            drawing.spots.iter().map(|spot| (*spot, (canvas.radius * 2.5, canvas.radius * 2.5))).collect();
        let markers: String = (0..regions.len()).map(|index| self.marker(index, &mut drawing)).collect();
        let mut curves = String::new();
        for link in &self.plan.links {
            let Some(class) = self.links.get(&link.between) else { continue };
            let ends = [&link.between.0, &link.between.1]
                .map(|end| drawing.spots[regions.iter().position(|region| region.name == *end).unwrap_or(0)]);
            let mut text = link.rtt_ms.map_or_else(|| "not known".to_owned(), span);
            text.extend(link.via.as_ref().map(|hub| format!(" via {hub}")));
            let label = (self.links.len() <= canvas.most_labels).then_some(&*text);
            curves += &format!("<g class=\"link {class}\">{}</g>", drawing.link(ends, label));
        }
        format!(
            "<svg class=\"{}\" viewBox=\"0 0 {} {:.0}\" role=\"img\" aria-label=\"The regions and their replication\">{}{curves}{markers}</svg>",
            canvas.class, canvas.width, drawing.height, drawing.background
        )
    }

    fn marker(&self, index: usize, drawing: &mut Drawing) -> String {
        let Region { name, city, .. } = &self.plan.regions[index];
        let Canvas { radius, most_labels, .. } = *drawing.canvas;
        let (x, y) = drawing.spots[index];
        let role = self.roles[index];
        let mut lines: Vec<&str> = city.as_deref().into_iter().chain([name.as_str()]).collect();
        lines.truncate(match self.roles.len().div_ceil(most_labels) {
            1 => 2,
            2..=3 => 1,
            _ => 0,
        });
        let size = (
            lines.iter().map(|line| line.len()).max().unwrap_or(0) as f64 * LETTER,
            lines.len() as f64 * LINE,
        );
        let (dx, dy) = (size.0 / 2.0 + radius + 4.0, size.1 / 2.0 + radius + 4.0);
        let places =
            [(0.0, dy), (0.0, -dy), (dx, 0.0), (-dx, 0.0), (dx, dy), (-dx, -dy), (dx, -dy), (-dx, dy)];
        let (text_x, text_y) = drawing.free(&places.map(|(dx, dy)| (x + dx, y + dy)), size);
        let mut label = String::new();
        for (number, line) in lines.iter().enumerate() {
            let baseline = text_y - size.1 / 2.0 + (number as f64 + 0.8) * LINE;
            label += &format!("<text x=\"{text_x:.0}\" y=\"{baseline:.0}\">{}</text>", escaped(line));
        }
        // A click on the lost region brings it back.
        let target = if self.lost == Some(name) { "" } else { name.as_str() };
        let click =
            if self.choices.contains(&name) { format!(" data-lose=\"{target}\"") } else { String::new() };
        format!(
            "<g class=\"region {role}\"{click}><title>{name}: {role}</title><circle cx=\"{x:.0}\" cy=\"{y:.0}\" r=\"{radius}\"/>{label}</g>"
        )
    }
}

impl Drawing<'_> {
    /// A link that takes the short way round the globe leaves the map on one side, and enters it on the other.
    fn link(&mut self, [one, other]: [Spot; 2], label: Option<&str>) -> String {
        let (west, east) = if one.0 < other.0 { (one, other) } else { (other, one) };
        if east.0 - west.0 <= self.world / 2.0 {
            return self.curve([west, east], label);
        }
        self.curve([(east.0 - self.world, east.1), west], None)
            + &self.curve([east, (west.0 + self.world, west.1)], label)
    }

    /// A link bends towards the top, the more the longer it is. So it does not hide shorter ones.
    fn curve(&mut self, [(x1, y1), (x2, y2)]: [Spot; 2], label: Option<&str>) -> String {
        let bend = 0.13;
        let (x, y) = ((x1 + x2) / 2.0 + (y2 - y1) * bend, (y1 + y2) / 2.0 - (x2 - x1) * bend);
        let path = format!("<path d=\"M{x1:.0} {y1:.0}Q{x:.0} {y:.0} {x2:.0} {y2:.0}\"/>");
        let Some(text) = label else { return path };
        let places = [0.5, 0.35, 0.65, 0.2, 0.8].map(|share: f64| {
            let (first, middle, last) = ((1.0 - share).powi(2), 2.0 * share * (1.0 - share), share.powi(2));
            (first * x1 + middle * x + last * x2, first * y1 + middle * y + last * y2)
        });
        let (text_x, text_y) = self.free(&places, (text.len() as f64 * LETTER, LINE));
        format!("{path}<text x=\"{text_x:.0}\" y=\"{:.0}\">{text}</text>", text_y + 4.0)
    }

    /// Takes the first of the places at which a label covers least.
    fn free(&mut self, places: &[Spot], (width, height): Spot) -> Spot {
        let best = places.iter().copied().min_by_key(|(x, y)| {
            let covered = self.taken.iter().map(|((other_x, other_y), (other_width, other_height))| {
                let across = (width + other_width) / 2.0 - (x - other_x).abs();
                across.max(0.0) * ((height + other_height) / 2.0 - (y - other_y).abs()).max(0.0)
            });
            let outside = (width / 2.0 - x).max(x + width / 2.0 - self.canvas.width).max(0.0) * height;
            (covered.sum::<f64>() + outside) as u64
        });
        let best = best.unwrap_or_default();
        self.taken.push((best, (width, height)));
        best
    }
}

fn ring(canvas: &Canvas, regions: usize) -> Drawing<'_> {
    let height = canvas.most_height * 0.75;
    let spots = (0..regions).map(|index| {
        let angle = TAU * index as f64 / regions as f64;
        (canvas.width * (0.5 - angle.cos() / 3.0), height / 2.0 - (height / 2.0 - 50.0) * angle.sin())
    });
    let background =
        r#"<text class="remark" x="8" y="16">No map: not every region has a place.</text>"#.to_owned();
    Drawing { canvas, spots: spots.collect(), height, world: f64::INFINITY, background, taken: Vec::new() }
}

fn projected<'a>(canvas: &'a Canvas, points: &[Point]) -> Drawing<'a> {
    // The map is cut where it has no region for the longest way.
    let widths = points.iter().map(|west| {
        let east = points.iter().map(|point| (point.longitude - west.longitude).rem_euclid(360.0));
        (west.longitude, east.fold(0.0, f64::max))
    });
    let (west, across) = widths.min_by(|(_, one), (_, other)| one.total_cmp(other)).unwrap_or_default();
    let north = points.iter().map(|point| point.latitude).fold(-90.0, f64::max);
    let down = (north - points.iter().map(|point| point.latitude).fold(90.0, f64::min)) * STRETCH;
    let scale = ((canvas.width - 2.0 * canvas.margin)
        / across.max((across * 2.2).clamp(FEWEST_DEGREES, CONTINENT_DEGREES)))
    .min((canvas.most_height - 1.4 * canvas.margin) / down.max(1.0));
    let height = (down * scale + 2.0 * canvas.margin).clamp(canvas.most_height * 0.7, canvas.most_height);
    let left = (canvas.width - across * scale) / 2.0;
    let top = (height - down * scale) / 2.0;
    let mut spots: Vec<Spot> = Vec::new();
    for point in points {
        let x = left + (point.longitude - west).rem_euclid(360.0) * scale;
        let mut y = top + (north - point.latitude) * STRETCH * scale;
        // Regions in one city must not hide each other. `hypot` would need glibc 2.35.
        while spots
            .iter()
            .any(|(other_x, other_y)| (x - other_x).powi(2) + (y - other_y).powi(2) < canvas.radius.powi(2))
        {
            y += 2.0;
        }
        spots.push((x, y));
    }
    let background = format!(
        "<g class=\"land\" transform=\"translate({:.1} {:.1}) scale({:.4} {:.4})\">{}</g>",
        left - west * scale,
        top + north * STRETCH * scale,
        scale / 10.0,
        STRETCH * scale / 10.0,
        [-3_600, 0, 3_600].map(|x| format!("<use href=\"#land\" x=\"{x}\"/>")).concat()
    );
    Drawing { canvas, spots, height, world: 360.0 * scale, background, taken: Vec::new() }
}

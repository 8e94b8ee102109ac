//! The regions of a plan on a grid of latitudes and longitudes, as SVG. If a place is not known, they stand in a ring.

use crate::answer::{GroupPlan, Link, Plan, Region, Times};
use crate::data::Point;
use crate::design::Damage;
use crate::units::span;
use regent_core::ids::RegionName;
use std::f64::consts::TAU;

const WIDTH: f64 = 900.0;
const MOST_HEIGHT: f64 = 480.0;
const MARGIN: f64 = 80.0;
/// Of a label, for each letter and for each line.
const LETTER: f64 = 7.6;
const LINE: f64 = 16.0;
/// With more regions only the links of primaries are drawn.
const MOST_IN_A_MESH: usize = 5;

type Spot = (f64, f64);
/// The middle and the size of something that a label should not cover.
type Area = (Spot, Spot);

struct Layout {
    /// One for each region.
    spots: Vec<Spot>,
    height: f64,
    grid: String,
}

/// `lost` is the region that was clicked, and `choices` are those that can be.
pub fn map(plan: &Plan, lost: Option<&RegionName>, choices: &[&RegionName]) -> String {
    let points: Option<Vec<Point>> = plan.regions.iter().map(|region| region.point).collect();
    let Layout { spots, height, grid } =
        points.map_or_else(|| ring(plan.regions.len()), |points| projected(&points));
    let groups: Vec<&Times> = plan.groups.iter().filter_map(|group| group.times.as_ref()).collect();
    let earlier =
        groups.iter().find_map(|times| times.what_if.last()).map(|loss| loss.damage()).unwrap_or_default();
    let damage = earlier.and(&Damage::of(lost.as_slice()));
    let primaries: Vec<&RegionName> = plan.groups.iter().filter_map(|group| primary(group, lost)).collect();
    let mut taken: Vec<Area> = spots.iter().map(|spot| (*spot, (26.0, 26.0))).collect();
    let (mut regions, mut links) = (String::new(), String::new());
    for (region, (x, y)) in plan.regions.iter().zip(&spots) {
        let name = &region.name;
        let role = if damage.lost.contains(name) { "lost" } else { role(plan, region, &primaries) };
        let size = (name.as_str().len().max(role.len()) as f64 * LETTER, 2.0 * LINE);
        let (dx, dy) = (size.0 / 2.0 + 16.0, LINE + 14.0);
        let places =
            [(0.0, dy), (0.0, -dy), (dx, 0.0), (-dx, 0.0), (dx, dy), (-dx, -dy), (dx, -dy), (-dx, dy)];
        let (text_x, text_y) = free(&mut taken, places.map(|(dx, dy)| (x + dx, y + dy)), size);
        // A click on the lost region brings it back.
        let target = if lost == Some(name) { "" } else { name.as_str() };
        let click = if choices.contains(&name) { format!(" data-lose=\"{target}\"") } else { String::new() };
        regions += &format!(
            "<g class=\"region {role}\"{click}><circle cx=\"{x:.0}\" cy=\"{y:.0}\" r=\"10\"/>\
             <text x=\"{text_x:.0}\" y=\"{:.0}\">{name}</text><text class=\"role\" x=\"{text_x:.0}\" y=\"{:.0}\">{role}</text></g>",
            text_y - 3.0,
            text_y + 12.0
        );
    }
    for link in &plan.links {
        let ends = [&link.between.0, &link.between.1];
        if plan.regions.len() <= MOST_IN_A_MESH || ends.iter().any(|end| primaries.contains(end)) {
            let ends = ends
                .map(|end| spots[plan.regions.iter().position(|region| region.name == *end).unwrap_or(0)]);
            let is_broken = !damage.spares(&link.between.0, &link.between.1, link.via.as_ref());
            links += &curve(link, ends, is_broken, &mut taken);
        }
    }
    format!(
        "<div class=\"wide\"><svg viewBox=\"0 0 {WIDTH} {height:.0}\" role=\"img\" aria-label=\"The regions and their round trips\">\
         {grid}{links}{regions}</svg></div>"
    )
}

fn role(plan: &Plan, region: &Region, primaries: &[&RegionName]) -> &'static str {
    if primaries.contains(&&region.name) {
        "primary"
    } else if plan.groups.iter().any(|group| group.instances.contains(&region.name)) {
        "standby"
    } else if region.nodes > 0 {
        "node"
    } else {
        "hub"
    }
}

fn primary<'a>(group: &'a GroupPlan, lost: Option<&RegionName>) -> Option<&'a RegionName> {
    let Some(times) = &group.times else { return group.instances.first() };
    let loss = times.losses.iter().find(|loss| loss.lost.last() == lost);
    loss.map_or(&times.now, |loss| &loss.after).primary.as_ref()
}

/// A link bends towards the top, the more the longer it is. So it does not hide shorter ones.
fn curve(link: &Link, [(x1, y1), (x2, y2)]: [Spot; 2], is_broken: bool, taken: &mut Vec<Area>) -> String {
    let bend = if x2 > x1 { 0.13 } else { -0.13 };
    let (x, y) = ((x1 + x2) / 2.0 + (y2 - y1) * bend, (y1 + y2) / 2.0 - (x2 - x1) * bend);
    let mut text = link.rtt_ms.map_or_else(|| "not known".to_owned(), span);
    text.extend(link.via.as_ref().map(|hub| format!(" via {hub}")));
    let places = [0.5, 0.35, 0.65, 0.2, 0.8].map(|share: f64| {
        let (first, middle, last) = ((1.0 - share).powi(2), 2.0 * share * (1.0 - share), share.powi(2));
        (first * x1 + middle * x + last * x2, first * y1 + middle * y + last * y2)
    });
    let (text_x, text_y) = free(taken, places, (text.len() as f64 * LETTER, LINE));
    let class = if is_broken {
        " broken"
    } else if link.via.is_some() {
        " detour"
    } else {
        ""
    };
    format!(
        "<g class=\"link{class}\"><path d=\"M{x1:.0} {y1:.0}Q{x:.0} {y:.0} {x2:.0} {y2:.0}\"/>\
         <text x=\"{text_x:.0}\" y=\"{:.0}\">{text}</text></g>",
        text_y + 4.0
    )
}

/// Takes the first of the places at which a label covers least.
fn free<const PLACES: usize>(taken: &mut Vec<Area>, places: [Spot; PLACES], (width, height): Spot) -> Spot {
    let best = places.into_iter().min_by_key(|(x, y)| {
        let covered = taken.iter().map(|((other_x, other_y), (other_width, other_height))| {
            let across = (width + other_width) / 2.0 - (x - other_x).abs();
            across.max(0.0) * ((height + other_height) / 2.0 - (y - other_y).abs()).max(0.0)
        });
        let outside = (width / 2.0 - x).max(x + width / 2.0 - WIDTH).max(0.0) * height;
        (covered.sum::<f64>() + outside) as u64
    });
    let best = best.unwrap_or_default();
    taken.push((best, (width, height)));
    best
}

fn ring(regions: usize) -> Layout {
    let height = 340.0;
    let spots = (0..regions).map(|index| {
        let angle = TAU * index as f64 / regions as f64;
        (WIDTH / 2.0 - 300.0 * angle.cos(), height / 2.0 - (height / 2.0 - 60.0) * angle.sin())
    });
    let grid = r#"<g class="grid"><text x="8" y="16">No map: not every region has a place.</text></g>"#;
    Layout { spots: spots.collect(), height, grid: grid.to_owned() }
}

fn is_covered((x, y): Spot, (other_x, other_y): Spot) -> bool {
    (x - other_x).hypot(y - other_y) < 21.0
}

fn projected(points: &[Point]) -> Layout {
    // The map is cut where it has no region for the longest way.
    let widths = points.iter().map(|west| {
        let east = points.iter().map(|point| (point.longitude - west.longitude).rem_euclid(360.0));
        (west.longitude, east.fold(0.0, f64::max))
    });
    let (west, across) = widths.min_by(|(_, one), (_, other)| one.total_cmp(other)).unwrap_or_default();
    let north = points.iter().map(|point| point.latitude).fold(-90.0, f64::max);
    let down = north - points.iter().map(|point| point.latitude).fold(90.0, f64::min);
    let scale = ((WIDTH - 2.0 * MARGIN) / across.max(4.0)).min((MOST_HEIGHT - 2.0 * MARGIN) / down.max(4.0));
    let (left, height) = ((WIDTH - across * scale) / 2.0, down * scale + 2.0 * MARGIN);
    let mut spots: Vec<Spot> = Vec::new();
    for point in points {
        let x = left + (point.longitude - west).rem_euclid(360.0) * scale;
        let mut y = MARGIN + (north - point.latitude) * scale;
        // Regions in one city must not hide each other.
        let is_north = spots.iter().any(|spot| is_covered((x, y), *spot) && y < spot.1);
        while spots.iter().any(|spot| is_covered((x, y), *spot)) {
            y += if is_north { -3.0 } else { 3.0 };
        }
        spots.push((x, y));
    }
    let step = [1.0, 5.0, 10.0].into_iter().find(|degrees| degrees * scale >= 60.0).unwrap_or(30.0);
    let mut grid = String::new();
    for line in -360..=540 {
        let degrees = f64::from(line) * step;
        let (x, y) = (left + (degrees - west) * scale, MARGIN + (north - degrees) * scale);
        if (0.0..WIDTH).contains(&x) {
            grid += &format!("<path d=\"M{x:.0} 0V{height:.0}\"/>");
        }
        if (12.0..height).contains(&y) && degrees.abs() <= 90.0 {
            let side = if degrees < 0.0 { 'S' } else { 'N' };
            grid += &format!(
                "<path d=\"M0 {y:.0}H{WIDTH}\"/><text x=\"4\" y=\"{:.0}\">{}° {side}</text>",
                y - 3.0,
                degrees.abs()
            );
        }
    }
    Layout { spots, height, grid: format!("<g class=\"grid\">{grid}</g>") }
}

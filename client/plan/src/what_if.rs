//! The words of `--what-if`. Changes of the design come first, and then its regions and links are lost.

use crate::data::Data;
use crate::design::{Damage, Design, distinct, pair};
use crate::file;
use crate::units::{FACTOR, RATE, list};
use regent_core::ids::RegionName;
use regent_core::log::state::{MAX_INSTANCES, MAX_WITNESSES};

const EXPECTED: &str =
    "expected 'lose REGION[, REGION]', 'cut REGION REGION', 'writes 10x', 'add REGION' or 'mode sync 1'";

pub fn apply(design: &mut Design, data: &Data, questions: &[String]) -> Result<(), String> {
    let mut questions: Vec<(&String, Vec<&str>)> = questions.iter().map(|text| (text, words(text))).collect();
    // A mode may need an instance that is added, and only what is there can be lost.
    questions.sort_by_key(|(_, words)| match words.first() {
        Some(&"add") => 0,
        Some(&"lose" | &"cut") => 2,
        _ => 1,
    });
    for (text, words) in questions {
        change(design, data, &words).map_err(|what| format!("--what-if {text:?}: {what}"))?;
    }
    Ok(())
}

fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| c.is_whitespace() || ",'\"".contains(c)).filter(|word| !word.is_empty()).collect()
}

fn change(design: &mut Design, data: &Data, words: &[&str]) -> Result<(), String> {
    let all: Vec<usize> = (0..design.groups.len()).collect();
    match words {
        ["lose", names @ ..] if !names.is_empty() => {
            let lost = names.iter().map(|name| present(design, name)).collect::<Result<Vec<_>, _>>()?;
            design.events.push(Damage { lost: distinct(lost), cuts: Vec::new() });
        }
        ["cut", one, other] if one != other => {
            let cut = pair(&present(design, one)?, &present(design, other)?);
            design.events.push(Damage { lost: Vec::new(), cuts: vec![cut] });
        }
        ["writes", amount @ ..] => {
            let amount = amount.concat();
            for group in &mut design.groups {
                let rate = match (RATE.parse(&amount), group.writes) {
                    (Ok(rate), _) => rate,
                    (_, Some(rate)) => rate * FACTOR.parse(&amount)?,
                    (_, None) => {
                        return Err(format!("group {} has no `writes`: name a rate like 5MB/s", group.name));
                    }
                };
                group.writes = Some(RATE.parse(&format!("{rate}B/s"))?);
            }
        }
        ["add", name] => {
            design.add_instance(&file::region(design, data, name)?, &all);
            let is_full = design.groups.iter().any(|group| group.instances.len() > MAX_INSTANCES);
            if is_full || design.nodes.len() > MAX_WITNESSES {
                return Err(format!(
                    "a group has at most {MAX_INSTANCES} instances and {MAX_WITNESSES} nodes"
                ));
            }
        }
        ["mode", mode @ ..] => design.set_mode(file::mode(&mode.join(" "))?, &all)?,
        _ => return Err(EXPECTED.to_owned()),
    }
    Ok(())
}

/// A region of the design that is not lost yet.
fn present(design: &Design, name: &str) -> Result<RegionName, String> {
    let mut regions = design.regions();
    regions.retain(|region| !design.events.iter().any(|event| event.lost.contains(region)));
    match regions.iter().find(|region| region.as_str() == name) {
        Some(region) => Ok((*region).clone()),
        None if regions.is_empty() => Err("all regions are lost already".to_owned()),
        None => Err(format!("{name:?} is none of the regions that are there: {}", list(regions))),
    }
}

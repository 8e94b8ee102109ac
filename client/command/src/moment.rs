//! A future time as an admin writes it: with its own time zone, or as a time of day. A time of day is in UTC,
//! like every time that this command prints.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY: u64 = 86_400;

/// The time that the text means: RFC 3339, or `HH:MM[:SS]` for the next such time after `now`, in UTC.
pub fn parse(text: &str, now: SystemTime) -> Result<SystemTime, String> {
    let moment = match of_day(text) {
        Some(of_day) => next(of_day, now),
        None => rfc3339(text),
    };
    let expected =
        "expected HH:MM or HH:MM:SS in UTC, or RFC 3339 with a zone, such as 2026-03-01T03:00:00+01:00";
    let moment = moment.ok_or_else(|| format!("{text:?} is not a time: {expected}"))?;
    if moment < now {
        return Err(format!("{} is in the past", humantime::format_rfc3339_seconds(moment)));
    }
    Ok(moment)
}

/// A time with a zone, as this command or PostgreSQL prints it, in a form that `recovery_target_time` accepts.
pub fn recovery_target(text: &str) -> Option<String> {
    let text = text.trim().replace(" UTC", "Z").replacen(' ', "T", 1);
    let time = rfc3339(&text).or_else(|| rfc3339(&format!("{text}:00")))?;
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    let utc = regent_status::words::time(since.as_secs() * 1_000).strip_suffix(".000Z")?.replace('T', " ");
    Some(format!("{utc}.{:06}+00", since.subsec_micros()))
}

/// The seconds since midnight.
fn of_day(text: &str) -> Option<u64> {
    let digits = |part: &str| part.len() == 2 && part.bytes().all(|c| c.is_ascii_digit());
    let parts: Vec<&str> = text.split(':').collect();
    if !(2..=3).contains(&parts.len()) || !parts.iter().all(|part| digits(part)) {
        return None;
    }
    let number = |at: usize| parts.get(at).map_or(Some(0), |part| part.parse::<u64>().ok());
    let (hours, minutes, seconds) = (number(0)?, number(1)?, number(2)?);
    (hours < 24 && minutes < 60 && seconds < 60).then_some(hours * 3_600 + minutes * 60 + seconds)
}

fn next(of_day: u64, now: SystemTime) -> Option<SystemTime> {
    let unix = now.duration_since(UNIX_EPOCH).ok()?.as_secs();
    let today = unix - unix % DAY + of_day;
    let seconds = if today > unix { today } else { today + DAY };
    Some(UNIX_EPOCH + Duration::from_secs(seconds))
}

fn rfc3339(text: &str) -> Option<SystemTime> {
    if let Ok(utc) = humantime::parse_rfc3339(text) {
        return Some(utc);
    }
    let (stem, zone) = text.split_at_checked(text.len().checked_sub(6)?)?;
    let (east, zone) = (zone.starts_with('+'), zone.strip_prefix(['+', '-'])?);
    let offset = Duration::from_secs(of_day(zone)?);
    let local = humantime::parse_rfc3339(&format!("{stem}Z")).ok()?;
    if east { local.checked_sub(offset) } else { local.checked_add(offset) }
}

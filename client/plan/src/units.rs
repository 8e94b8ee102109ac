//! Quantities as people type them, and as they read them.

use std::time::Duration;

/// A kind of quantity. `units` has the factor of each unit.
pub struct Quantity {
    expected: &'static str,
    units: &'static [(&'static str, f64)],
    most: f64,
}

const MIB: f64 = 1_048_576.0;

/// In seconds.
pub const SPAN: Quantity = Quantity {
    expected: "a time of at most 1000d, like \"100ms\", \"1.5s\" or \"5m\"",
    units: &[
        ("ms", 1e-3),
        ("s", 1.0),
        ("m", 60.0),
        ("min", 60.0),
        ("h", 3_600.0),
        ("d", 86_400.0),
        ("minutes", 60.0),
        ("hours", 3_600.0),
        ("days", 86_400.0),
    ],
    most: 86_400_000.0,
};
/// In bytes. Providers count in powers of ten.
pub const SIZE: Quantity = Quantity {
    expected: "a size of at most 1000TB, like \"200GB\" or \"16MiB\"",
    units: &[
        ("B", 1.0),
        ("kB", 1e3),
        ("KB", 1e3),
        ("MB", 1e6),
        ("GB", 1e9),
        ("TB", 1e12),
        ("KiB", 1_024.0),
        ("MiB", MIB),
        ("GiB", MIB * 1_024.0),
        ("TiB", MIB * MIB),
    ],
    most: 1e15,
};
/// In bytes a second.
pub const RATE: Quantity = Quantity {
    expected: "a rate of at most 100GB/s, like \"1MB/s\" or \"100Mbit/s\"",
    units: &[
        ("B/s", 1.0),
        ("kB/s", 1e3),
        ("KB/s", 1e3),
        ("MB/s", 1e6),
        ("GB/s", 1e9),
        ("KiB/s", 1_024.0),
        ("MiB/s", MIB),
        ("kbit/s", 125.0),
        ("Mbit/s", 125e3),
        ("Gbit/s", 125e6),
    ],
    most: 1e11,
};
pub const PERCENT: Quantity =
    Quantity { expected: "a share of at most 100%, like \"99.99%\"", units: &[("%", 1.0)], most: 100.0 };
pub const USD: Quantity = Quantity {
    expected: "an amount of USD without separators, like 95 or \"$14500\"",
    units: &[("", 1.0), ("USD", 1.0)],
    most: 1e12,
};
pub const FACTOR: Quantity =
    Quantity { expected: "a factor like 10x, or a rate like 5MB/s", units: &[("x", 1.0)], most: 1e6 };

impl Quantity {
    /// Units are exact, because `Mb` and `MB` differ by eight.
    pub fn parse(&self, text: &str) -> Result<f64, String> {
        let bare = text.trim().trim_start_matches(if self.units[0].0.is_empty() { '$' } else { ' ' });
        let (number, unit) =
            bare.split_at(bare.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(bare.len()));
        let factor = self.units.iter().find(|(name, _)| *name == unit.trim()).map(|(_, factor)| *factor);
        match (number.parse::<f64>(), factor) {
            (Ok(number), Some(factor)) if number * factor <= self.most => Ok(number * factor),
            // Zero needs no unit.
            (Ok(0.0), None) if unit.is_empty() => Ok(0.0),
            _ => Err(format!("expected {}, got {text:?}", self.expected)),
        }
    }
}

pub fn parse_span(text: &str) -> Result<Duration, String> {
    SPAN.parse(text).map(|seconds| from_ms(seconds * 1e3))
}

/// Exact to a microsecond.
pub fn from_ms(ms: f64) -> Duration {
    Duration::from_micros((ms * 1e3).round() as u64)
}

pub fn ms(span: Duration) -> f64 {
    span.as_micros() as f64 / 1e3
}

pub fn rounded(value: f64, digits: i32) -> f64 {
    // Adding zero removes the sign of a negative zero.
    (value * 10_f64.powi(digits)).round() / 10_f64.powi(digits) + 0.0
}

/// A write gap: `0.55 s`.
pub fn seconds(ms: f64) -> String {
    format!("{:.2} s", ms / 1e3)
}

/// `0.5 ms`, `64 ms`, `16.8 s`, `72 minutes`.
pub fn span(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{} ms", rounded(ms, 1)),
        ..999.5 => format!("{ms:.0} ms"),
        ..120e3 => format!("{} s", rounded(ms / 1e3, 1)),
        ..7_200e3 => format!("{:.0} minutes", ms / 60e3),
        ..172_800e3 => format!("{:.0} hours", ms / 3_600e3),
        _ => format!("{:.0} days", ms / 86_400e3),
    }
}

/// `16 MiB`, `200 GB`, `2.6 TB`.
pub fn size(bytes: f64) -> String {
    if bytes > 0.0 && bytes % MIB == 0.0 && bytes % 1e6 != 0.0 {
        return format!("{} MiB", bytes / MIB);
    }
    let units = [("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3)];
    let (unit, factor) = units.into_iter().find(|(_, factor)| bytes >= *factor).unwrap_or(("B", 1.0));
    format!("{} {unit}", rounded(bytes / factor, 1))
}

/// `1 region`, `3 regions`.
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

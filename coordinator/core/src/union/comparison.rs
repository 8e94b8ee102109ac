//! Whether the regions have the same rows in a table.

use super::question::{Digest, PARTS};
use crate::ids::RegionName;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Comparison {
    pub table: String,
    pub rows: Vec<(RegionName, u64)>,
    /// Of [`PARTS`]: those that differ although no region has written them lately.
    pub different_parts: u32,
    /// Those that differ while they are being written.
    pub open_parts: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Verdict {
    Equal,
    /// All differences are in parts that are being written.
    Open,
    Different,
}

impl Comparison {
    pub fn of(table: &str, digests: &[(RegionName, Digest)]) -> Comparison {
        let (mut different_parts, mut open_parts) = (0, 0);
        for (index, part) in (0..PARTS).zip(0..) {
            if digests.windows(2).all(|pair| pair[0].1.hashes.get(index) == pair[1].1.hashes.get(index)) {
                continue;
            }
            match digests.iter().any(|(_, digest)| digest.busy.contains(&part)) {
                true => open_parts += 1,
                false => different_parts += 1,
            }
        }
        let rows = digests.iter().map(|(region, digest)| (region.clone(), digest.rows)).collect();
        Comparison { table: table.to_owned(), rows, different_parts, open_parts }
    }

    pub fn verdict(&self) -> Verdict {
        match (self.different_parts, self.open_parts) {
            (0, 0) => Verdict::Equal,
            (0, _) => Verdict::Open,
            _ => Verdict::Different,
        }
    }
}

//! The faults of a repository, and what their seeds decide.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use regent_core::log::replication::{DEFAULT_RPO, Mode};

use crate::recovery::episode::Disturbance;

const MODES: [Mode; 3] = [Mode::Async, Mode::Sync { count: 1 }, Mode::Bounded { rpo: DEFAULT_RPO, count: 1 }];

const FAULTS: [(&str, Fault); 17] = [
    ("full", Fault::Full),
    ("hung", Fault::Hung),
    ("emptied", Fault::Emptied),
    ("swapped", Fault::Swapped),
    ("drill", Fault::Drill),
    ("split", Fault::Split),
    ("damaged-page", Fault::DamagedPage),
    ("damaged-backup", Fault::File(Harm::Damaged, Part::Backup)),
    ("missing-backup", Fault::File(Harm::Missing, Part::Backup)),
    ("damaged-manifest", Fault::File(Harm::Damaged, Part::Manifest)),
    ("missing-manifest", Fault::File(Harm::Missing, Part::Manifest)),
    ("damaged-wal", Fault::File(Harm::Damaged, Part::Wal)),
    ("missing-wal", Fault::File(Harm::Missing, Part::Wal)),
    ("damaged-history", Fault::File(Harm::Damaged, Part::History)),
    ("missing-history", Fault::File(Harm::Missing, Part::History)),
    ("damaged-info", Fault::File(Harm::Damaged, Part::Info)),
    ("missing-info", Fault::File(Harm::Missing, Part::Info)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Full,
    Hung,
    Emptied,
    /// Other storage takes its place for a while, and gets the WAL of that time.
    Swapped,
    /// New nodes restore from the repository while the group lives, and go on with other rows.
    Drill,
    /// Both sides of a forced failover write.
    Split,
    /// A page of the primary has a wrong checksum.
    DamagedPage,
    File(Harm, Part),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    Damaged,
    Missing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// A file with the data of a backup.
    Backup,
    Manifest,
    Wal,
    History,
    /// `backup.info` or `archive.info`.
    Info,
}

/// Each fault has two forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Even,
    Odd,
}

impl Fault {
    /// Whether only reading all contents reveals it.
    pub fn needs_verification(self) -> bool {
        matches!(self, Fault::DamagedPage | Fault::File(Harm::Damaged, _) | Fault::File(_, Part::Backup))
    }

    /// The storage alone justifies no failover. These episodes move the primary themselves.
    pub fn disturbance(self) -> Disturbance {
        match self {
            Fault::Hung | Fault::Split | Fault::File(_, Part::History) => Disturbance::Other,
            _ => Disturbance::None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Episode {
    name: &'static str,
    pub fault: Fault,
    pub seed: u16,
}

/// Every fault once, in a random order. The modes take turns.
pub fn round(chance: &mut StdRng) -> Vec<Episode> {
    let mut faults = FAULTS;
    faults.shuffle(chance);
    (0..)
        .zip(faults)
        .map(|(place, (name, fault))| Episode {
            name,
            fault,
            seed: 3 * chance.random_range(0..10_000_u16) + place,
        })
        .collect()
}

impl Episode {
    pub fn mode(self) -> Mode {
        MODES[usize::from(self.seed) % MODES.len()]
    }

    pub fn form(self) -> Form {
        if self.seed & 1 == 0 { Form::Even } else { Form::Odd }
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.seed)
    }
}

impl FromStr for Episode {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Episode> {
        let (wanted, seed) = text.split_once(':').unwrap_or((text, "0"));
        let (name, fault) = FAULTS
            .into_iter()
            .find(|(name, _)| *name == wanted)
            .with_context(|| format!("expected one of {}", FAULTS.map(|(name, _)| name).join(", ")))?;
        Ok(Episode { name, fault, seed: seed.parse().context("expected a seed from 0 to 65535")? })
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_round_has_every_fault_and_mode_and_can_be_chosen_again() {
        let episodes = round(&mut StdRng::seed_from_u64(1));
        for (name, fault) in FAULTS {
            assert_eq!(episodes.iter().filter(|episode| episode.fault == fault).count(), 1, "{name}");
        }
        assert_eq!([0, 1, 2].map(|place| episodes[place].mode()), MODES);
        for episode in episodes {
            assert_eq!(episode.to_string().parse::<Episode>().unwrap(), episode);
        }
        for wrong in ["", "missing-page", "hung:", "hung:65536"] {
            assert!(wrong.parse::<Episode>().is_err(), "{wrong}");
        }
    }
}

//! What a word of `regent.outcomes` allows a session to do.

use crate::mutant::{self, Mutant};
use crate::session::Outcome;

pub struct Verdict {
    /// `None` if the gate cannot tell.
    pub outcome: Option<Outcome>,
    /// The row counts of the commits. Older gates send none.
    pub receipts: String,
    /// The verdict holds in every history that has this timeline.
    pub timeline: u32,
    /// The standbys have not confirmed that timeline yet. Such an outcome is always `Absent`.
    pub is_tentative: bool,
}

impl Verdict {
    /// `None` if the session has to ask again.
    pub fn read(word: &str, timeline: u32, takes_tentative: bool) -> Option<Verdict> {
        let (word, receipts) = word.split_once(';').unwrap_or((word, ""));
        let is_lacking =
            word == "lacking" || word == "unconfirmed" && mutant::on(Mutant::UnconfirmedRunsAgain);
        let outcome = match word {
            _ if is_lacking && (takes_tentative || mutant::on(Mutant::LackingConfirmsItself)) => {
                Some(Outcome::Absent)
            }
            "pending" | "unconfirmed" | "lacking" => return None,
            _ => Outcome::parse(word),
        };
        Some(Verdict { outcome, receipts: receipts.to_owned(), timeline, is_tentative: is_lacking })
    }
}

//! Warnings that a peer can cause again and again. Each is logged once in a while.

use crate::lock::Lock;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The shortest time between two equal lines.
const PAUSE: Duration = Duration::from_secs(60);
/// The most lines that are remembered. A stranger could cause any number of different ones.
const MOST: usize = 256;
/// The longest line, in characters. It may quote what a stranger has sent.
const LONGEST: usize = 2_000;

static SAID: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// Logs a warning, unless the same one was logged a short time ago.
pub fn rarely(line: String) {
    let line: String = line.chars().take(LONGEST).collect();
    let mut said = SAID.locked();
    said.retain(|_, at| at.elapsed() < PAUSE);
    let fits = said.len() < MOST || said.contains_key(&line);
    let more = || format!("further warnings are left out: there were {MOST} different ones within a minute");
    let line = if fits { line } else { more() };
    if let Entry::Vacant(new) = said.entry(line) {
        tracing::warn!("{}", new.key());
        new.insert(Instant::now());
    }
}

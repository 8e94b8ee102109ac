//! What clients did and saw. The file has a line of JSON for each event, and the memory has each write with
//! its outcome.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use serde::Serialize;

use crate::clock::now_ns;
use crate::wait::Wait;

/// The outcome of a write. `Failed` means that it certainly had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Not answered yet.
    Pending,
    /// The server acknowledged it without a warning.
    Acknowledged(Receipt),
    /// Refused: certainly no effect.
    Failed(String),
    /// It may have had an effect or not.
    Unknown(String),
}

/// What the server returned with an acknowledged row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// When the acknowledgement came.
    pub at_ns: u64,
    /// The timeline on which it was written.
    pub timeline: u32,
    /// WAL position before the commit record.
    pub lsn: u64,
    /// Transaction id. It finds the commit record.
    pub xid: u64,
}

/// One row, from the moment when it is sent.
#[derive(Clone, Debug)]
pub struct Write {
    /// The row's unique number.
    pub id: u64,
    /// Region of the client.
    pub client: &'static str,
    /// Region of the instance to which it was sent.
    pub instance: usize,
    pub invoked_ns: u64,
    pub outcome: Outcome,
}

impl Write {
    pub fn receipt(&self) -> Option<&Receipt> {
        match &self.outcome {
            Outcome::Acknowledged(receipt) => Some(receipt),
            _ => None,
        }
    }

    /// `u64::MAX` if it was not acknowledged.
    pub fn acknowledged_ns(&self) -> u64 {
        self.receipt().map_or(u64::MAX, |receipt| receipt.at_ns)
    }
}

/// Shared by all writers.
#[derive(Clone)]
pub struct History(Arc<Mutex<Inner>>);

struct Inner {
    file: BufWriter<File>,
    /// Rows of earlier histories in the same table have the numbers up to this one.
    after: u64,
    writes: BTreeMap<u64, Write>,
    /// The first acknowledged row of each timeline.
    first: BTreeMap<u32, u64>,
    acknowledged: usize,
}

#[derive(Serialize)]
struct Line<'a> {
    t: u64,
    proc: &'a str,
    client: &'a str,
    node: &'a str,
    group: &'a str,
    kind: &'a str,
    f: &'a str,
    args: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    res: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lsn: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tli: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    xid: Option<u64>,
}

impl History {
    /// Begins a history that is also written to `path`.
    pub fn create(path: &Path) -> std::io::Result<History> {
        History::after(0, path)
    }

    /// The same for a table that has rows with the numbers up to `after`.
    pub fn after(after: u64, path: &Path) -> std::io::Result<History> {
        let file = BufWriter::new(File::create(path)?);
        let (writes, first) = (BTreeMap::new(), BTreeMap::new());
        Ok(History(Arc::new(Mutex::new(Inner { file, after, writes, first, acknowledged: 0 }))))
    }

    /// Notes a write that is about to be sent. Returns the number of its row.
    pub fn invoke(&self, proc: &str, client: &'static str, instance: usize) -> u64 {
        let mut inner = self.lock();
        let (id, invoked_ns) = (inner.after + inner.writes.len() as u64 + 1, now_ns());
        let write = Write { id, client, instance, invoked_ns, outcome: Outcome::Pending };
        inner.log(proc, &write, invoked_ns);
        inner.writes.insert(id, write);
        id
    }

    /// Corrects the instance of a write that went through a proxy.
    pub fn set_instance(&self, id: u64, instance: usize) {
        self.lock().writes.entry(id).and_modify(|write| write.instance = instance);
    }

    /// Notes the outcome of a write. An acknowledgement has the time of its receipt.
    pub fn complete(&self, proc: &str, id: u64, outcome: Outcome) {
        let at_ns = if let Outcome::Acknowledged(receipt) = &outcome { receipt.at_ns } else { now_ns() };
        let mut inner = self.lock();
        let write = inner.writes.get_mut(&id).expect("only what was invoked is completed");
        write.outcome = outcome;
        let write = write.clone();
        if let Some(receipt) = write.receipt() {
            inner.acknowledged += 1;
            inner.first.entry(receipt.timeline).or_insert(id);
        }
        inner.log(proc, &write, at_ns);
    }

    /// All writes so far, in the order in which they were sent.
    pub fn writes(&self) -> Vec<Write> {
        self.lock().writes.values().cloned().collect()
    }

    /// The number of the last row. Without a row, it is the last number of earlier histories.
    pub fn last_id(&self) -> u64 {
        let inner = self.lock();
        inner.after + inner.writes.len() as u64
    }

    pub fn flush(&self) -> std::io::Result<()> {
        self.lock().file.flush()
    }

    pub fn acknowledged(&self) -> usize {
        self.lock().acknowledged
    }

    /// The number of acknowledged rows of a kind.
    pub fn count(&self, kind: impl Fn(&Write) -> bool) -> usize {
        self.lock().writes.values().filter(|write| write.receipt().is_some() && kind(write)).count()
    }

    /// Waits for `more` acknowledged rows of a kind than there are now.
    pub async fn until_more(
        &self,
        wait: Wait,
        what: &str,
        more: usize,
        kind: impl Fn(&Write) -> bool,
    ) -> anyhow::Result<()> {
        let before = self.count(&kind);
        let rows = wait.repeat(async || self.count(&kind) - before, |rows| *rows >= more).await;
        anyhow::ensure!(rows >= more, "{what}: {rows} rows within {:?}, expected {more}", wait.limit);
        Ok(())
    }

    /// The newest timeline with an acknowledged row; 0 if there is none.
    pub fn newest_timeline(&self) -> u32 {
        self.lock().first.keys().next_back().copied().unwrap_or(0)
    }

    /// The first acknowledged write on the next timeline after `timeline`.
    pub fn first_after(&self, timeline: u32) -> Option<Write> {
        let inner = self.lock();
        let (_, id) = inner.first.range(timeline + 1..).next()?;
        inner.writes.get(id).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no writer panics while it holds the history")
    }
}

impl Inner {
    fn log(&mut self, proc: &str, write: &Write, t: u64) {
        let receipt = write.receipt();
        let (kind, res) = match &write.outcome {
            Outcome::Pending => ("invoke", None),
            Outcome::Acknowledged(_) => ("ok", None),
            Outcome::Failed(why) => ("fail", Some(why.as_str())),
            Outcome::Unknown(why) => ("info", Some(why.as_str())),
        };
        let node = crate::cluster::topology::REGIONS[write.instance];
        let (lsn, xid) = (receipt.map(|r| r.lsn), receipt.map(|r| r.xid));
        let tli = receipt.map(|r| r.timeline);
        let group = crate::cluster::topology::GROUP;
        let client = write.client;
        let line =
            Line { t, proc, client, node, group, kind, f: "insert", args: write.id, res, lsn, tli, xid };
        // Errors are ignored here: a full disk also shows in everything else.
        if serde_json::to_writer(&mut self.file, &line).is_ok() {
            let _ = self.file.write_all(b"\n");
        }
    }
}

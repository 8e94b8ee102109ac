//! Records that must survive a restart. They are in the same store as the log, with the same writer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use regent_core::log::level::Level;
use regent_proto::lock::Lock;
use tokio::sync::oneshot;

use super::contents::record_key;
use super::engine::Op;
use super::error::PutError;
use super::record::{self, MAX_VALUE};
use super::writer::Writer;

pub struct Record {
    /// A node below this level does not start with the record.
    pub level: Level,
    pub name: String,
    pub value: Vec<u8>,
}

/// Named durable records. Clones share them.
#[derive(Clone)]
pub struct Durable {
    records: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    writer: Writer,
}

impl Durable {
    pub(super) fn new(records: BTreeMap<String, Vec<u8>>, writer: Writer) -> Self {
        Self { records: Arc::new(Mutex::new(records)), writer }
    }

    /// Stores a record, and returns `Ok` when it is on disk. An I/O error ends the process. Concurrent calls
    /// share one flush. If the caller stops waiting, the record is stored all the same.
    pub async fn put(&self, name: &str, value: Vec<u8>) -> Result<(), PutError> {
        self.put_all(vec![Record { level: Level::FIRST, name: name.to_owned(), value }]).await
    }

    /// Stores several records like [`Durable::put`]: all of them or none, with one flush.
    pub async fn put_all(&self, new: Vec<Record>) -> Result<(), PutError> {
        let durable = self.queue(&mut self.records.locked(), new)?;
        durable.await.map_err(|_| super::writer::Closed)?;
        Ok(())
    }

    /// Queues records whose loss harms nothing.
    pub fn put_without_waiting(&self, new: Vec<Record>) -> Result<(), PutError> {
        self.queue(&mut self.records.locked(), new).map(drop)
    }

    /// Stores a record like [`Durable::put`], unless there is one with that name. Then nothing changes, and
    /// the existing record is returned. Of several concurrent calls, one stores its record.
    pub async fn put_new(&self, name: &str, value: Vec<u8>) -> Result<Option<Vec<u8>>, PutError> {
        let durable = {
            let mut records = self.records.locked();
            if let Some(existing) = records.get(name) {
                return Ok(Some(existing.clone()));
            }
            self.queue(&mut records, vec![Record { level: Level::FIRST, name: name.to_owned(), value }])?
        };
        durable.await.map_err(|_| super::writer::Closed)?;
        Ok(None)
    }

    /// Changes the records in memory and queues the write. The caller holds the lock meanwhile, so that memory
    /// and disk have the same order.
    fn queue(
        &self,
        records: &mut BTreeMap<String, Vec<u8>>,
        new: Vec<Record>,
    ) -> Result<oneshot::Receiver<()>, PutError> {
        let mut ops = Vec::with_capacity(new.len());
        for Record { level, name, value } in &new {
            let sealed = record::seal_for(*level, value);
            if sealed.len() > MAX_VALUE {
                return Err(PutError::TooLarge { name: name.clone(), got: value.len(), max: MAX_VALUE });
            }
            ops.push(Op::Put(record_key(name), sealed));
        }
        let durable = self.writer.submit(ops)?;
        records.extend(new.into_iter().map(|record| (record.name, record.value)));
        Ok(durable)
    }

    /// The last record put under that name, even while it is still on its way to the disk.
    pub fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.records.locked().get(name).cloned()
    }

    /// All records with names that begin with `prefix`, in the order of their names.
    pub fn scan(&self, prefix: &str) -> Vec<(String, Vec<u8>)> {
        let records = self.records.locked();
        let from = records.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.take_while(|(name, _)| name.starts_with(prefix))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// Makes the disk hang: until the result is dropped, no later write is reported as stored.
    #[cfg(test)]
    pub fn hang(&self) -> std::sync::mpsc::Sender<()> {
        let (guard, dropped) = std::sync::mpsc::channel();
        let wait = move || {
            let _ = dropped.recv();
        };
        self.writer.write_then(Vec::new(), wait).expect("the store is open");
        guard
    }
}

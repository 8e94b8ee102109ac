//! Large values, stored as several small ones.
//!
//! sled writes a whole leaf of its tree at once: up to 16 neighbouring values, for a moment up to 20. A leaf
//! of more than 128 KiB goes into a separate file below `blobs/`, which sled never syncs. After a power cut
//! that file is missing, and every value of the leaf is an old one. With parts of this size no leaf gets so
//! large.
//!
//! ```text
//! key                          value
//! K                            a value of at most PART bytes, as it is
//! K                            SPLIT, the number of further parts (u16, big-endian), the first PART bytes
//! CONTINUED K number (u16)     the next PART bytes
//! ```
//!
//! A value and its parts change in one batch. A release that does not know this format refuses such a store
//! with an error that names the key. It knows neither the first byte of the value nor that of the key.

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use super::engine::{LogEngine, Op, Pair};

/// 20 values of this size and their keys stay below 128 KiB.
pub const PART: usize = 6 * 1024;
/// The first byte of a value that continues in other keys. No other value begins with it (`record`).
const SPLIT: u8 = 2;
const HEADER: usize = 3;
/// The first byte of the keys of further parts.
const CONTINUED: u8 = 0x03;

/// Stores no value larger than one part in the engine below.
pub struct Parts<E> {
    engine: E,
    /// The number of further parts of each split value.
    further: BTreeMap<Vec<u8>, u16>,
    has_large_values: bool,
    is_whole: bool,
}

impl<E: LogEngine> Parts<E> {
    pub fn new(engine: E) -> Self {
        Self { engine, further: BTreeMap::new(), has_large_values: false, is_whole: false }
    }

    /// Leaves every value in one piece, as earlier releases did. The tests show what that loses.
    #[cfg(test)]
    pub fn whole(engine: E) -> Self {
        Self { is_whole: true, ..Self::new(engine) }
    }

    /// Whether the loaded contents were written before values were split.
    pub fn has_large_values(&self) -> bool {
        self.has_large_values
    }

    fn split(&mut self, key: Vec<u8>, value: Vec<u8>, ops: &mut Vec<Op>) -> Result<()> {
        let is_small = value.len() <= PART || self.is_whole;
        let further = if is_small { 0 } else { (value.len() - 1) / PART };
        let further = u16::try_from(further)
            .map_err(|_| Error::new(ErrorKind::InvalidInput, format!("a value of {} bytes", value.len())))?;
        self.forget_parts_from(&key, further, ops);
        if further == 0 {
            ops.push(Op::Put(key, value));
            return Ok(());
        }
        let mut parts = value.chunks(PART);
        let first = [&[SPLIT][..], &further.to_be_bytes(), parts.next().unwrap_or_default()].concat();
        ops.push(Op::Put(key.clone(), first));
        ops.extend((0..).zip(parts).map(|(number, part)| Op::Put(part_key(&key, number), part.to_vec())));
        self.further.insert(key, further);
        Ok(())
    }

    /// Deletes the parts that an earlier value had and the next one does not have.
    fn forget_parts_from(&mut self, key: &[u8], first: u16, ops: &mut Vec<Op>) {
        if let Some(had) = self.further.remove(key) {
            ops.extend((first..had).map(|number| Op::Delete(part_key(key, number))));
        }
    }
}

impl<E: LogEngine> LogEngine for Parts<E> {
    fn load(&mut self) -> Result<Vec<Pair>> {
        let stored = self.engine.load()?;
        self.has_large_values = stored.iter().any(|(_, value)| value.len() > HEADER + PART);
        let (parts, mut pairs): (Vec<Pair>, Vec<Pair>) =
            stored.into_iter().partition(|(key, _)| key.first() == Some(&CONTINUED));
        let mut parts: BTreeMap<Vec<u8>, Vec<u8>> = parts.into_iter().collect();
        for (key, value) in &mut pairs {
            let Some((&[SPLIT, high, low], first)) = value.split_first_chunk::<HEADER>() else { continue };
            let further = u16::from_be_bytes([high, low]);
            let mut whole = first.to_vec();
            for number in 0..further {
                let part = parts.remove(&part_key(key, number)).ok_or_else(|| {
                    damaged(format!("key {}: part {number} of {further} is missing", key.escape_ascii()))
                })?;
                whole.extend_from_slice(&part);
            }
            self.further.insert(key.clone(), further);
            *value = whole;
        }
        match parts.first_key_value() {
            Some((key, _)) => Err(damaged(format!("key {} is a part of no value", key.escape_ascii()))),
            None => Ok(pairs),
        }
    }

    fn write(&mut self, ops: Vec<Op>) -> Result<()> {
        let mut split = Vec::with_capacity(ops.len());
        for op in ops {
            match op {
                Op::Put(key, value) => self.split(key, value, &mut split)?,
                Op::Delete(key) => {
                    self.forget_parts_from(&key, 0, &mut split);
                    split.push(Op::Delete(key));
                }
            }
        }
        self.engine.write(split)
    }

    fn sync(&mut self) -> Result<()> {
        self.engine.sync()
    }

    fn file(&self) -> &Path {
        self.engine.file()
    }
}

fn part_key(key: &[u8], number: u16) -> Vec<u8> {
    [&[CONTINUED], key, &number.to_be_bytes()].concat()
}

fn damaged(what: String) -> Error {
    Error::new(ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Memory(BTreeMap<Vec<u8>, Vec<u8>>);

    impl LogEngine for Memory {
        fn load(&mut self) -> Result<Vec<Pair>> {
            Ok(self.0.clone().into_iter().collect())
        }

        fn write(&mut self, ops: Vec<Op>) -> Result<()> {
            for op in ops {
                match op {
                    Op::Put(key, value) => drop(self.0.insert(key, value)),
                    Op::Delete(key) => drop(self.0.remove(&key)),
                }
            }
            Ok(())
        }

        fn sync(&mut self) -> Result<()> {
            Ok(())
        }

        fn file(&self) -> &Path {
            Path::new("memory")
        }
    }

    fn value(size: usize) -> Vec<u8> {
        std::iter::once(1).chain((0..).map(|n: usize| n as u8)).take(size).collect()
    }

    #[test]
    fn a_value_of_any_size_follows_one_of_any_other() {
        let sizes = [1, PART - 1, PART, PART + 1, 2 * PART, 2 * PART + 1, 90 * 1024];
        let mut parts = Parts::new(Memory::default());
        for before in sizes {
            for after in sizes {
                parts.write(vec![Op::Put(b"k".to_vec(), value(before))]).unwrap();
                // A new start writes the second value.
                parts = Parts::new(parts.engine);
                parts.load().unwrap();
                parts.write(vec![Op::Put(b"k".to_vec(), value(after))]).unwrap();
                assert!(parts.engine.0.values().all(|stored| stored.len() <= HEADER + PART));
                assert_eq!(parts.load().unwrap(), [(b"k".to_vec(), value(after))], "{before}, then {after}");
                assert!(!parts.has_large_values());
            }
        }
        parts.write(vec![Op::Delete(b"k".to_vec())]).unwrap();
        assert!(parts.engine.0.is_empty());
    }

    #[test]
    fn several_changes_of_one_key_share_a_batch() {
        let put = |size| Op::Put(b"k".to_vec(), value(size));
        let mut parts = Parts::new(Memory::default());
        parts
            .write(vec![put(3 * PART), put(1), put(2 * PART), Op::Delete(b"k".to_vec()), put(PART + 1)])
            .unwrap();
        assert_eq!(parts.load().unwrap(), [(b"k".to_vec(), value(PART + 1))]);
        assert_eq!(parts.engine.0.len(), 2);
    }

    #[test]
    fn a_missing_part_and_one_too_many_are_named() {
        let mut parts = Parts::new(Memory::default());
        parts.write(vec![Op::Put(b"k".to_vec(), value(3 * PART))]).unwrap();
        let part = parts.engine.0.remove(&part_key(b"k", 1)).unwrap();
        assert!(parts.load().unwrap_err().to_string().contains("key k: part 1 of 2 is missing"));
        parts.engine.0.insert(part_key(b"k", 1), part.clone());
        parts.engine.0.insert(part_key(b"k", 2), part);
        assert!(parts.load().unwrap_err().to_string().contains("is a part of no value"));
    }
}

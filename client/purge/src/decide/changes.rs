//! Turns the messages of `pgoutput`, protocol version 1, into the tags of each commit.

use super::tags::{Tags, escape, table_tag};
use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use std::collections::BTreeMap;

/// The stream never says that a partition was dropped.
const MOST_RELATIONS: usize = 100_000;

/// The wanted tables by their tags, each with the columns of its primary key.
pub type Catalog = BTreeMap<String, Vec<String>>;

pub struct Commit {
    pub xid: u32,
    /// The end of its commit record.
    pub lsn: u64,
    pub tags: Tags,
}

struct Relation {
    tag: String,
    /// The positions of the primary key's columns. Empty unless the replica identity has them all, because an update
    /// would not tell the old key.
    key: Vec<usize>,
}

#[derive(Default)]
pub struct Decoder {
    catalog: Catalog,
    relations: BTreeMap<u32, Relation>,
    xid: u32,
    tags: Tags,
}

impl Decoder {
    pub fn new(catalog: Catalog) -> Decoder {
        Decoder { catalog, ..Decoder::default() }
    }

    pub fn decode(&mut self, mut message: &[u8]) -> Result<Option<Commit>> {
        let input = &mut message;
        match input.try_get_u8()? {
            b'B' => {
                take(input, 16)?; // LSN and time of the commit
                self.xid = input.try_get_u32()?;
            }
            b'C' => {
                take(input, 9)?; // flags, and the start of the record
                let tags = std::mem::take(&mut self.tags);
                return Ok(Some(Commit { xid: self.xid, lsn: input.try_get_u64()?, tags }));
            }
            b'R' => self.describe(input)?,
            kind @ (b'I' | b'U' | b'D') => self.change(kind, input)?,
            b'M' => self.announcement(input),
            b'T' => {
                take(input, 5)?; // the number of relations, and options
                while !input.is_empty() {
                    let relation = self.relations.get(&input.try_get_u32()?).context("unknown relation")?;
                    self.tags.add(&relation.tag, None);
                }
            }
            b'O' | b'Y' => {}
            kind => bail!("unknown message type {kind}"),
        }
        Ok(None)
    }

    fn describe(&mut self, input: &mut &[u8]) -> Result<()> {
        ensure!(self.relations.len() < MOST_RELATIONS, "too many tables and partitions for one stream");
        let id = input.try_get_u32()?;
        let tag = table_tag(string(input)?, string(input)?);
        take(input, 1)?; // the kind of replica identity
        let mut identity = BTreeMap::new();
        for position in 0..usize::from(input.try_get_u16()?) {
            let is_identity = input.try_get_u8()? & 1 == 1;
            let name = string(input)?;
            take(input, 8)?; // type and modifier
            if is_identity {
                identity.insert(name, position);
            }
        }
        let columns = self.catalog.get(&tag).into_iter().flatten();
        let key: Option<Vec<usize>> = columns.map(|name| identity.get(name.as_bytes()).copied()).collect();
        self.relations.insert(id, Relation { tag, key: key.unwrap_or_default() });
        Ok(())
    }

    /// A change has the old row, the new row, or both. The end of a large one is cut off.
    fn change(&mut self, kind: u8, input: &mut &[u8]) -> Result<()> {
        let relation = self.relations.get(&input.try_get_u32()?).context("unknown relation")?;
        while let Ok(marker) = input.try_get_u8() {
            self.tags.add(&relation.tag, relation.key_of(&tuple(input)));
            if marker == b'N' || kind == b'D' {
                return Ok(());
            }
        }
        self.tags.add(&relation.tag, None);
        Ok(())
    }

    /// The event trigger names each table that DDL has touched. Applications can send any other message.
    fn announcement(&mut self, message: &[u8]) {
        // Flags and an LSN come before the prefix, and a length after it.
        let content = message.get(9..).and_then(|rest| rest.strip_prefix(b"regent_purge\0")?.get(4..));
        if let Ok([schema, table]) = serde_json::from_slice::<[String; 2]>(content.unwrap_or_default()) {
            let tag = table_tag(schema.as_bytes(), table.as_bytes());
            if self.catalog.contains_key(&tag) {
                self.tags.add(&tag, None);
            }
        }
    }
}

impl Relation {
    fn key_of(&self, row: &[Option<&[u8]>]) -> Option<String> {
        if self.key.is_empty() {
            return None;
        }
        let values: Option<Vec<String>> =
            self.key.iter().map(|column| row.get(*column)?.map(escape)).collect();
        Some(values?.join(":"))
    }
}

/// The values up to the end of the row, or of what is left of the message.
fn tuple<'a>(input: &mut &'a [u8]) -> Vec<Option<&'a [u8]>> {
    let count = input.try_get_u16().map_or(usize::MAX, usize::from);
    let values: Vec<_> = (0..count).map_while(|_| value(input).ok()).collect();
    if values.len() < count {
        *input = &[];
    }
    values
}

/// `None` for a null, and for a TOASTed value that has not changed.
fn value<'a>(input: &mut &'a [u8]) -> Result<Option<&'a [u8]>> {
    let length = if input.try_get_u8()? == b't' { Some(input.try_get_u32()? as usize) } else { None };
    length.map(|length| take(input, length)).transpose()
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    input.split_off(..count).context("truncated message")
}

fn string<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = input.iter().position(|byte| *byte == 0).context("unterminated name")?;
    Ok(&take(input, length + 1)?[..length])
}

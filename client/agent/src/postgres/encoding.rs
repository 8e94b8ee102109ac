//! Files and names of the operator in any encoding. PostgreSQL does not mind a Latin-1 comment, so the agent must
//! not either, and must write back what it has read.

use std::error::Error;
use std::fmt::Display;
use std::fs;
use std::io;
use std::path::Path;

use tokio_postgres::Row;
use tokio_postgres::row::RowIndex;
use tokio_postgres::types::{FromSql, Type};

/// Bytes that are no UTF-8 are read as the characters from here on. Nobody else uses these characters. A file that
/// has them all the same is read byte by byte there.
const FOREIGN: u32 = 0x10_ff00;

pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    fs::read(path).map(|bytes| text(&bytes))
}

pub(crate) fn text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let foreign = |byte: &u8| char::from_u32(FOREIGN + u32::from(*byte));
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if u32::from(character) < FOREIGN {
                text.push(character);
            } else {
                text.extend(character.encode_utf8(&mut [0; 4]).as_bytes().iter().filter_map(foreign));
            }
        }
        text.extend(chunk.invalid().iter().filter_map(foreign));
    }
    text
}

/// The bytes from which [`read_text`] reads this text.
pub(crate) fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match u32::from(character).checked_sub(FOREIGN).map(u8::try_from) {
            Some(Ok(byte @ 0x80..)) => bytes.push(byte),
            _ => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

/// A text from a server. PostgreSQL does not convert what all databases share: their names, roles, settings and rules.
pub(super) struct AnyText(pub(super) String);

impl FromSql<'_> for AnyText {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<AnyText, Box<dyn Error + Sync + Send>> {
        Ok(AnyText(text(raw)))
    }

    fn accepts(kind: &Type) -> bool {
        <String as FromSql>::accepts(kind)
    }
}

/// Reads a column as [`AnyText`].
pub(super) fn column(row: &Row, index: impl RowIndex + Display) -> String {
    row.get::<_, AnyText>(index).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back() {
        let latin = b"# caf\xe9, \xff\xfe\nport = 5432 # \xc3\xa9\n".to_vec();
        for there in
            [latin, "# ä€😀\n".as_bytes().to_vec(), (0..=255).collect(), b"\xf4\x8f\xbe\x80".to_vec()]
        {
            assert_eq!(bytes(&text(&there)), there);
        }
    }
}

//! Messages of PostgreSQL's protocol 3.0: a tag, a length that includes itself, and a body.

use crate::notice::Notice;

/// Longer messages are streamed, so only their beginning is examined and they cannot be sent again.
pub const LONGEST_KEPT: usize = 256 << 10;
const HEADER: usize = 5;
/// PostgreSQL's own limits (`PQ_LARGE_MESSAGE_LIMIT`, `PQ_SMALL_MESSAGE_LIMIT`).
const LARGE_LIMIT: usize = (1 << 30) - 2;
const SMALL_LIMIT: usize = 10_000;

#[derive(Clone, Copy)]
pub struct Frame<'a> {
    pub tag: u8,
    /// Header and body, up to [`LONGEST_KEPT`].
    pub bytes: &'a [u8],
    /// The number of bytes that follow `bytes` in this message.
    pub rest: usize,
}

impl<'a> Frame<'a> {
    /// The first message, or `None` if more bytes are needed.
    pub fn read(bytes: &'a [u8], limit: usize) -> Result<Option<Frame<'a>>, Notice> {
        let Some(&[tag, a, b, c, d]) = bytes.first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if !(4..=limit).contains(&length) {
            let tag = tag.escape_ascii();
            return Err(Notice::violation(format!(
                "invalid length of a message of type \"{tag}\": expected 4 to {limit} bytes, got {length}"
            )));
        }
        let kept = LONGEST_KEPT.min(length + 1);
        Ok(bytes.get(..kept).map(|bytes| Frame { tag, bytes, rest: length + 1 - kept }))
    }

    pub(crate) fn of_client(bytes: &'a [u8]) -> Result<Option<Frame<'a>>, Notice> {
        match bytes.first() {
            None => Ok(None),
            Some(b'Q' | b'P' | b'B' | b'F' | b'd') => Frame::read(bytes, LARGE_LIMIT),
            Some(b'E' | b'D' | b'C' | b'S' | b'H' | b'X' | b'c' | b'f') => Frame::read(bytes, SMALL_LIMIT),
            Some(tag) => Err(Notice::violation(format!("invalid frontend message type {tag}"))),
        }
    }

    pub(crate) fn of_server(bytes: &'a [u8]) -> Result<Option<Frame<'a>>, Notice> {
        Frame::read(bytes, i32::MAX as usize)
    }

    pub fn body(&self) -> &'a [u8] {
        &self.bytes[HEADER..]
    }
}

pub fn message(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length = 4 + parts.iter().map(|part| part.len()).sum::<usize>();
    let mut bytes = Vec::with_capacity(length + 1);
    bytes.push(tag);
    bytes.extend((length as u32).to_be_bytes());
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

pub fn query(sql: &str) -> Vec<u8> {
    message(b'Q', &[sql.as_bytes(), b"\0"])
}

/// A string up to its terminator, and what follows it. The server rejects a missing terminator, so this need not.
pub fn split_string(bytes: &[u8]) -> (&[u8], &[u8]) {
    match std::ffi::CStr::from_bytes_until_nul(bytes) {
        Ok(string) => (string.to_bytes(), &bytes[string.count_bytes() + 1..]),
        Err(_) => (bytes, &[]),
    }
}

/// The first two strings of a body.
pub fn two_strings(body: &[u8]) -> (&[u8], &[u8]) {
    let (first, rest) = split_string(body);
    (first, split_string(rest).0)
}

/// A field of an `ErrorResponse` or `NoticeResponse`; empty if it is missing.
pub fn field(body: &[u8], code: u8) -> &[u8] {
    body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[code])).unwrap_or_default()
}

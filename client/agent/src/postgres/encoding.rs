//! Files and names of the operator in any encoding. PostgreSQL does not mind a Latin-1 comment, so the agent must
//! not either, and must write back what it has read.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// Bytes that are no UTF-8 are read as the characters from here on. Nobody else uses these characters. A file that
/// has them all the same is read byte by byte there.
const FOREIGN: u32 = 0x10_ff00;

pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    fs::read(path).map(|bytes| text(&bytes))
}

pub(crate) fn text(bytes: &[u8]) -> String {
    // Configuration files are read every second. Characters from `FOREIGN` on begin with this byte.
    if let Ok(text) = std::str::from_utf8(bytes)
        && !bytes.contains(&0xf4)
    {
        return text.to_owned();
    }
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

pub(crate) fn text_of_path(path: &Path) -> String {
    text(path.as_os_str().as_encoded_bytes())
}

/// The [`bytes`] of a text, as a path or an argument.
pub(crate) fn os_string(text: &str) -> OsString {
    OsString::from_vec(bytes(text))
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

//! The connection of PostgreSQL's WAL receiver. The relay has the server's part in PostgreSQL's protocol.

use crate::postgres::works_in;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

/// Version 3.0 of the protocol.
const VERSION: u32 = 3 << 16;
/// The type of a column with text.
const TEXT: u32 = 25;

/// A message of the WAL receiver.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    Command(String),
    /// How far it has flushed, or what its queries still need.
    Report(Vec<u8>),
    /// It has received the end of the stream.
    Done,
}

pub(super) struct Receiver {
    pub(super) socket: UnixStream,
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
}

impl Receiver {
    /// Waits for the connection of the server that works in `data_dir`, and completes the login. A copy of that server
    /// on this machine has the same connection string.
    pub(super) fn accept(
        listener: &UnixListener,
        data_dir: &Path,
        parameters: &[(&str, String)],
        until: Instant,
    ) -> Result<Receiver, String> {
        let socket = loop {
            wait(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], until)?;
            let (socket, _) = listener.accept().map_err(|error| error.to_string())?;
            let peer = getsockopt(&socket, PeerCredentials).map_err(|error| error.to_string())?;
            if works_in(peer.pid(), data_dir).unwrap_or_default() {
                break socket;
            }
        };
        socket.set_nonblocking(true).map_err(|error| error.to_string())?;
        let mut receiver = Receiver { socket, incoming: Vec::new(), outgoing: Vec::new() };
        let first = loop {
            if let Some(first) = receiver.take(0) {
                break first;
            }
            receiver.fill(until)?;
        };
        if first.get(..4) != Some(&VERSION.to_be_bytes()) {
            return Err("expected version 3.0 of PostgreSQL's protocol".to_owned());
        }
        receiver.queue(b'R', &[&0_u32.to_be_bytes()]); // logged in: the socket keeps other users away
        for (name, value) in parameters {
            receiver.queue(b'S', &[name.as_bytes(), b"\0", value.as_bytes(), b"\0"]);
        }
        receiver.queue(b'K', &[&[0; 8]]); // it cannot be cancelled
        receiver.queue(b'Z', &[b"I"]);
        Ok(receiver)
    }

    /// Adds a message for the receiver.
    pub(super) fn queue(&mut self, kind: u8, parts: &[&[u8]]) {
        let length = 4 + parts.iter().map(|part| part.len()).sum::<usize>();
        self.outgoing.push(kind);
        self.outgoing.extend((length as u32).to_be_bytes());
        parts.iter().for_each(|part| self.outgoing.extend_from_slice(part));
    }

    /// Adds a result with one row.
    pub(super) fn queue_row(&mut self, columns: &[(&str, Option<&[u8]>)]) {
        let count = (columns.len() as u16).to_be_bytes();
        let (mut described, mut row) = (count.to_vec(), count.to_vec());
        for (name, value) in columns {
            described.extend_from_slice(name.as_bytes());
            described.extend([0; 7]); // the end of the name, and no table
            described.extend(TEXT.to_be_bytes());
            described.extend([0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0]); // any size, no modifier, as text
            let length = value.map_or(-1, |value| value.len() as i32);
            row.extend(length.to_be_bytes());
            row.extend_from_slice(value.unwrap_or_default());
        }
        self.queue(b'T', &[&described]);
        self.queue(b'D', &[&row]);
        self.queue(b'C', &[b"SELECT\0"]);
    }

    /// Sends what is queued, and waits for the next message.
    pub(super) fn next(&mut self, until: Instant) -> Result<Message, String> {
        loop {
            if let Some(message) = self.message()? {
                return Ok(message);
            }
            self.flush()?;
            self.fill(until)?;
        }
    }

    /// The next message, if it is there.
    pub(super) fn message(&mut self) -> Result<Option<Message>, String> {
        let Some(kind) = self.incoming.first().copied() else { return Ok(None) };
        let Some(body) = self.take(1) else { return Ok(None) };
        match kind {
            b'Q' => {
                let text = String::from_utf8_lossy(&body).trim_end_matches('\0').to_owned();
                Ok(Some(Message::Command(text)))
            }
            b'd' => Ok(Some(Message::Report(body))),
            b'c' => Ok(Some(Message::Done)),
            _ => Err(ENDED.to_owned()),
        }
    }

    /// The number of bytes that wait to be sent.
    pub(super) fn waiting(&self) -> usize {
        self.outgoing.len()
    }

    /// Sends as much as the receiver takes now.
    pub(super) fn flush(&mut self) -> Result<(), String> {
        let mut sent = 0;
        while sent < self.outgoing.len() {
            match self.socket.write(&self.outgoing[sent..]) {
                Ok(more) => sent += more,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        self.outgoing.drain(..sent);
        Ok(())
    }

    /// Sends until fewer than so many bytes wait.
    pub(super) fn flush_down_to(&mut self, bytes: usize, until: Instant) -> Result<(), String> {
        while self.waiting() >= bytes {
            self.fill(until)?;
            self.flush()?;
        }
        Ok(())
    }

    /// Reads what the receiver has sent, without waiting.
    pub(super) fn read(&mut self) -> Result<(), String> {
        let mut buffer = [0; 8_192];
        loop {
            match self.socket.read(&mut buffer) {
                Ok(0) => return Err(ENDED.to_owned()),
                Ok(count) => self.incoming.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    /// Waits until something can be read or sent.
    fn fill(&mut self, until: Instant) -> Result<(), String> {
        let wants =
            if self.outgoing.is_empty() { PollFlags::POLLIN } else { PollFlags::POLLIN | PollFlags::POLLOUT };
        wait(&mut [PollFd::new(self.socket.as_fd(), wants)], until)?;
        self.read()
    }

    /// Takes a whole message. Its length stands after `before` bytes.
    fn take(&mut self, before: usize) -> Option<Vec<u8>> {
        let length = self.incoming.get(before..before + 4)?;
        let length = u32::from_be_bytes(length.try_into().ok()?) as usize;
        let end = before + length.max(4);
        let body = self.incoming.get(before + 4..end)?.to_vec();
        self.incoming.drain(..end);
        Some(body)
    }
}

/// Why a stream ends in normal operation.
pub(super) const ENDED: &str = "the WAL receiver has ended the connection";

/// Waits until one of the descriptors is ready.
pub(super) fn wait(descriptors: &mut [PollFd<'_>], until: Instant) -> Result<(), String> {
    let left = until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
    let left = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
    match poll(descriptors, left) {
        Ok(0) => Err("the WAL receiver or the primary did not answer in time".to_owned()),
        Ok(_) | Err(nix::errno::Errno::EINTR) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> (Receiver, UnixStream) {
        let (socket, other) = UnixStream::pair().unwrap();
        socket.set_nonblocking(true).unwrap();
        (Receiver { socket, incoming: Vec::new(), outgoing: Vec::new() }, other)
    }

    #[test]
    fn messages_are_read_whole_however_they_arrive() {
        let (mut receiver, mut other) = pair();
        let sent = b"Q\0\0\0\x07ab\0d\0\0\0\x05rc\0\0\0\x04";
        let mut got = Vec::new();
        for byte in sent {
            other.write_all(&[*byte]).unwrap();
            receiver.read().unwrap();
            got.extend(receiver.message().unwrap());
        }
        let expected = [Message::Command("ab".to_owned()), Message::Report(b"r".to_vec()), Message::Done];
        assert_eq!(got, expected);
        other.write_all(b"X\0\0\0\x04").unwrap();
        receiver.read().unwrap();
        assert_eq!(receiver.message(), Err(ENDED.to_owned()));
    }

    #[test]
    fn a_receiver_that_is_silent_is_not_waited_for_without_end() {
        let (mut receiver, _other) = pair();
        assert!(receiver.next(Instant::now()).unwrap_err().contains("did not answer in time"));
    }
}

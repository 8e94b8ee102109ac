//! A queue of bytes that can be read as one slice.

/// The capacity that an idle session keeps in each buffer.
const IDLE_CAPACITY: usize = 2 << 10;

#[derive(Clone, Default)]
pub struct Buffer {
    bytes: Vec<u8>,
    start: usize,
}

impl Buffer {
    pub fn push(&mut self, bytes: &[u8]) {
        if self.start > self.len() {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Removes bytes from the front.
    pub fn consume(&mut self, count: usize) {
        self.start += count;
        if self.start >= self.bytes.len() {
            self.clear();
        }
    }

    pub(crate) fn push_front(&mut self, bytes: &[u8]) {
        self.bytes.splice(..self.start, bytes.iter().copied());
        self.start = 0;
    }

    /// Removes bytes from the back.
    pub(crate) fn retract(&mut self, count: usize) {
        self.bytes.truncate(self.bytes.len() - count);
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.start = 0;
    }

    pub(crate) fn shrink(&mut self) {
        if self.is_empty() && self.bytes.capacity() > IDLE_CAPACITY {
            *self = Buffer::default();
        }
    }
}

impl std::ops::Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

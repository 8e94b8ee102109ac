//! A value that can change while it is in use, because an operator changes the configuration.

use std::ops::Deref;
use std::sync::OnceLock;

/// Stands for its last value. The earlier ones stay as long as this does, so that references to them remain
/// valid. That takes little memory: operators change a configuration a few times a day.
#[derive(Debug)]
pub(crate) struct Replaceable<T> {
    value: T,
    next: OnceLock<Box<Replaceable<T>>>,
}

impl<T> Replaceable<T> {
    pub fn new(value: T) -> Replaceable<T> {
        Replaceable { value, next: OnceLock::new() }
    }

    /// Makes the next value from the last one. If another thread is faster, `next` is called again.
    pub fn replace(&self, next: impl Fn(&T) -> T) {
        loop {
            let last = self.last();
            if last.next.set(Box::new(Replaceable::new(next(&last.value)))).is_ok() {
                return;
            }
        }
    }

    fn last(&self) -> &Replaceable<T> {
        let mut last = self;
        while let Some(next) = last.next.get() {
            last = next;
        }
        last
    }
}

impl<T> Deref for Replaceable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.last().value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_counts_and_references_to_earlier_ones_stay_valid() {
        let text = Replaceable::new("a".to_owned());
        let first: &str = &text;
        text.replace(|last| format!("{last}b"));
        text.replace(|last| format!("{last}c"));
        assert_eq!((first, text.as_str()), ("a", "abc"));
    }
}

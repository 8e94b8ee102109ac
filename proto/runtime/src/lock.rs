//! A lock that a panic of another thread does not make useless.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub trait Lock<T> {
    /// Code that holds such a lock never panics halfway, so a poisoned lock still guards valid data.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Lock<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

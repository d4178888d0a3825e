//! Mutexes whose content is consistent even if a thread panics.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// For data that every change leaves consistent. Other locks stay poisoned after a panic.
pub trait Lock<T: ?Sized> {
    /// Locks the data, even if a thread panicked while it held the lock.
    fn hold(&self) -> MutexGuard<'_, T>;
}

impl<T: ?Sized> Lock<T> for Mutex<T> {
    fn hold(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! A value that records whether it may have changed.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

/// Every mutable access counts as a change, so no caller can forget to record one. A new value
/// counts as changed.
#[derive(Clone, Default, Debug)]
pub(crate) struct Tracked<T> {
    value: T,
    is_unchanged: Cell<bool>,
}

impl<T> Tracked<T> {
    pub(crate) fn new(value: T) -> Tracked<T> {
        Tracked { value, is_unchanged: Cell::new(false) }
    }

    /// Whether the value may have changed since the last call.
    pub(crate) fn take_changed(&self) -> bool {
        !self.is_unchanged.replace(true)
    }
}

impl<T> Deref for Tracked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Tracked<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.is_unchanged.set(false);
        &mut self.value
    }
}

#[cfg(test)]
mod tests {
    use super::Tracked;

    #[test]
    fn only_mutable_access_counts_as_a_change() {
        let mut numbers = Tracked::new(vec![1]);
        assert!(numbers.take_changed());
        assert_eq!(numbers.len(), 1);
        assert!(!numbers.take_changed());
        numbers.push(2);
        assert!(numbers.take_changed());
    }
}

//! Counts the stored elements that this thread reads, in builds with debug assertions. Tests
//! compare the count with the steps that commands charge.

use std::cell::Cell;

thread_local! {
    static COUNT: Cell<u64> = const { Cell::new(0) };
}

#[inline]
pub(crate) fn note_read() {
    if cfg!(debug_assertions) {
        COUNT.set(COUNT.get() + 1);
    }
}

/// How many keys, fields, members, elements and entries this thread has read. Always 0 without
/// debug assertions.
#[must_use]
pub fn elements_read() -> u64 {
    COUNT.get()
}

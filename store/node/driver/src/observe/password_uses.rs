//! When each password was last used on this node, so that an operator knows when an old one can go.

use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The passwords that were right, by their ids. [`PasswordUses::idle_times`] forgets those that no
/// user has. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct PasswordUses(Arc<Mutex<BTreeMap<u32, LastUse>>>);

#[derive(Debug)]
struct LastUse {
    at: Instant,
    /// Each [`PasswordUse`] has a reference.
    holders: Arc<()>,
}

/// A login with a password. The password is in use until all clones are dropped, so an idle
/// connection or stream counts, too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PasswordUse {
    id: u32,
    _holder: Arc<()>,
}

impl PasswordUse {
    #[must_use]
    pub fn id(&self) -> u32 {
        self.id
    }
}

impl PasswordUses {
    /// Records that a client has proved that it knows this password.
    #[must_use]
    pub fn begin(&self, id: u32) -> PasswordUse {
        let at = Instant::now();
        let mut all = self.0.hold();
        let last = all.entry(id).or_insert_with(|| LastUse { at, holders: Arc::default() });
        last.at = at;
        PasswordUse { id, _holder: last.holders.clone() }
    }

    /// The time since the last use of each password that `is_valid` accepts. It is zero for one in
    /// use, and such a use counts until the last call that saw it.
    #[must_use]
    pub fn idle_times(&self, is_valid: &dyn Fn(u32) -> bool) -> BTreeMap<u32, Duration> {
        let mut all = self.0.hold();
        let now = Instant::now();
        let is_held = |last: &LastUse| Arc::strong_count(&last.holders) > 1;
        all.retain(|id, last| is_held(last) || is_valid(*id));
        for last in all.values_mut().filter(|last| is_held(last)) {
            last.at = now;
        }
        all.iter().map(|(id, last)| (*id, now.saturating_duration_since(last.at))).collect()
    }
}

//! Whether the current thread may do only a little work, because it has other clients.
//!
//! **Invariant:** postponed work stays noted until a step has no allowance. Only a step with an
//! allowance can exhaust it.

#[derive(Default)]
pub(super) struct Allowance {
    is_active: bool,
    /// Whether work waits for a step without an allowance.
    has_postponed: bool,
    /// Whether this step must begin no further entry.
    is_exhausted: bool,
}

impl Allowance {
    /// A step begins, with an allowance or without one.
    pub fn begin(&mut self, is_active: bool) {
        self.is_active = is_active;
        self.has_postponed &= is_active;
        self.is_exhausted = false;
    }

    pub fn is_active(&self) -> bool {
        self.is_active
    }

    pub fn postpone(&mut self) {
        self.has_postponed = true;
    }

    pub fn has_postponed(&self) -> bool {
        self.has_postponed
    }

    /// Uses up the allowance of this step, if it has one.
    pub fn exhaust(&mut self) {
        self.is_exhausted = self.is_active;
    }

    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }
}

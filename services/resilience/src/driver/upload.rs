//! The body of a request that is passed on as it arrives.

use quorate_types::Lock;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// How far such a body has come. The time for an attempt begins anew with each part: an upload may take long, but must
/// not get stuck.
#[derive(Debug)]
pub struct Upload(Mutex<Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The caller has to send the next part, or the last one was invalid.
    is_owed: bool,
    /// When the last part was passed on.
    moved_at: Instant,
}

impl Default for Upload {
    fn default() -> Upload {
        Upload(Mutex::new(Progress { is_owed: false, moved_at: Instant::now() }))
    }
}

impl Upload {
    /// A part was passed on, or the end.
    pub fn on_part(&self) {
        *self.0.hold() = Progress { is_owed: false, moved_at: Instant::now() };
    }

    /// The next part is awaited, or the last one was invalid. If the request fails now, the upstream is not to blame.
    pub fn on_owed(&self) {
        self.0.hold().is_owed = true;
    }

    pub(crate) fn is_owed(&self) -> bool {
        self.0.hold().is_owed
    }

    pub(crate) fn moved_at(&self) -> Instant {
        self.0.hold().moved_at
    }

    /// Until when the upstream has time, if it has `timeout` for each part. The body itself limits how long the next
    /// part may take.
    pub(crate) fn deadline(&self, timeout: Duration) -> Instant {
        let Progress { is_owed, moved_at } = *self.0.hold();
        if is_owed { Instant::now() + timeout } else { moved_at + timeout }
    }
}

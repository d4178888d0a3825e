//! What a record says about a call that has no outcome yet. With it, the saga can wait in the
//! store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The consecutive failures of the current call. Times are Unix times.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CallFailures")]
pub(crate) struct Failures {
    pub(crate) count: u32,
    /// How many of them were calls that a breaker did not allow.
    pub(crate) blocked: u32,
    /// When the first one happened.
    pub(crate) since_ms: u64,
    /// When the service last failed. If it never got the call: when the call was first blocked.
    pub(crate) last_ms: u64,
}

impl Failures {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// How many of them were calls that were made.
    pub(crate) fn made(&self) -> u32 {
        self.count.saturating_sub(self.blocked)
    }

    pub(crate) fn add(&mut self, is_blocked: bool, now_ms: u64) {
        if self.is_empty() {
            self.since_ms = now_ms;
        }
        if self.is_empty() || !is_blocked {
            self.last_ms = now_ms;
        }

        self.count = self.count.saturating_add(1);
        self.blocked = self.blocked.saturating_add(is_blocked.into());
    }
}

/// The place of a saga that waits in the store until it can make its call. Times are Unix times.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "QueuedCall")]
pub(crate) struct Queued {
    /// Its queue: the step, the operation, and `first` or `retry`.
    pub(crate) call: String,
    /// The earliest time for the call.
    pub(crate) due_ms: u64,
    /// Since when the call has been failing or waiting.
    pub(crate) since_ms: u64,
}

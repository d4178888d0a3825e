//! The node that drives a saga, as its record names it.

use serde::{Deserialize, Serialize};

/// After this time, a driver checks whether it has forgotten a saga.
const FORGOTTEN_AFTER_MS: u64 = 30_000;

/// A node that drives sagas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Driver {
    pub node: String,
    /// The revision at which it registered. A restarted node gets a new one.
    pub epoch: i64,
    /// Since when it has driven this saga.
    #[serde(default)]
    pub since_ms: u64,
}

impl Driver {
    /// Whether this driver may have stopped driving its saga; see [`Saga::may_be_orphan`](crate::Saga::may_be_orphan).
    pub(crate) fn may_be_gone(&self, drivers: &[i64], own: i64, now_ms: u64) -> bool {
        match self.epoch == own {
            true => now_ms.saturating_sub(self.since_ms) > FORGOTTEN_AFTER_MS,
            false => !drivers.contains(&self.epoch),
        }
    }
}

//! Memory that the node uses for a Redis client: requests that were read ahead, queued commands,
//! replies, and published messages. It is [charged](crate::accounts) in coarse steps, so that small
//! requests cost nothing.

use crate::accounts::Charge;
use crate::connected::Connected;
use std::sync::Arc;

/// Smaller changes are not counted.
const STEP_LEN_BYTES: usize = 4 << 10;

/// A part of the memory of one connection, which is released when this is dropped.
pub(crate) struct MemoryGuard {
    connected: Arc<Connected>,
    charge: Charge,
}

impl MemoryGuard {
    pub(crate) fn new(connected: Arc<Connected>) -> MemoryGuard {
        MemoryGuard { charge: connected.holder.charge(0), connected }
    }

    /// Updates the size. False if the connection was closed because of that.
    pub(crate) fn set(&mut self, len_bytes: usize) -> bool {
        if len_bytes.abs_diff(self.charge.len_bytes()) < STEP_LEN_BYTES {
            return true;
        }
        self.charge.set(len_bytes);
        !self.connected.is_closed()
    }
}

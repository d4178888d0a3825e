//! When something was written.

use quorate_types::{Dot, NodeId, ReplicaId, Timestamp};

/// Puts all writes into one order, the same on every replica. Each write has its own stamp, which
/// is later than all stamps that its replica had seen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Stamp {
    /// All writes of an update share it. So concurrent transactions do not mix: one of them is last
    /// for all of its keys.
    pub timestamp: Timestamp,
    /// The position of the update among those of its replica.
    pub sequence: u64,
    /// The position of the write in its update, from 1.
    pub position: u32,
}

impl Stamp {
    /// Before every write.
    pub const NEVER: Stamp = Stamp {
        timestamp: Timestamp { time: 0, replica: ReplicaId { node: NodeId(0), incarnation: 0 } },
        sequence: 0,
        position: 0,
    };

    /// Before every write, but not [`Stamp::NEVER`].
    pub const OLDEST: Stamp = Stamp { position: 1, ..Stamp::NEVER };

    /// The update that contains the write.
    pub fn dot(self) -> Dot {
        Dot { replica: self.timestamp.replica, sequence: self.sequence }
    }

    /// The next write of the same update.
    pub fn next(self) -> Stamp {
        Stamp { position: self.position + 1, ..self }
    }

    /// The write before it in the same update.
    pub fn previous(self) -> Stamp {
        Stamp { position: self.position.saturating_sub(1), ..self }
    }
}

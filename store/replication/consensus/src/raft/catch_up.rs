//! The entries that lagging members need, and their progress in catching up.

use quorate_types::{LogIndex, NodeId};

/// The entries that one member still needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Need {
    /// 0 for any member that is not listed.
    pub member: NodeId,
    /// It needs the entries after this one. 0 if the position of the member is unknown.
    pub after: LogIndex,
    /// Whether it has received nothing for a minute. Then less disk space is spent on it.
    pub is_stalled: bool,
}

/// The entries that the log on disk should keep, although the state machine no longer needs them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Retention(pub Vec<Need>);

impl Retention {
    /// The retention after a restart, until a leader sends its own.
    #[must_use]
    pub fn unknown() -> Retention {
        Retention(vec![Need { member: NodeId(0), after: LogIndex(0), is_stalled: true }])
    }

    /// The need of a member that has not responded to a new leader. It is stalled only if an
    /// earlier leader said so.
    pub(super) fn of(&self, member: NodeId) -> Need {
        let listed = self.0.iter().find(|need| need.member == member);
        listed.copied().unwrap_or(Need { member, after: LogIndex(0), is_stalled: false })
    }
}

/// A member that needs a snapshot, or entries that are only on the leader's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CatchUp {
    pub member: NodeId,
    /// The log position of the snapshot that it receives, once that is selected.
    pub snapshot: Option<LogIndex>,
    /// The number of committed entries that it lacks, not counting those in the snapshot.
    pub lag: u64,
    /// The size of the entries and snapshots that it has received since it fell behind.
    pub received_bytes: u64,
    /// How much it received per second in the last measurement. `None` before the first one.
    pub received_bytes_per_s: Option<u64>,
    /// How much the log grew per second in the same time.
    pub written_bytes_per_s: u64,
}

impl CatchUp {
    /// Whether the log grows faster than the member receives it. Then it cannot catch up.
    #[must_use]
    pub fn is_outrun(&self) -> bool {
        self.received_bytes_per_s.is_some_and(|received| received < self.written_bytes_per_s)
    }
}

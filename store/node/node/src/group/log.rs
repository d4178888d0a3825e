//! Writes to the log of the group, and messages that can be sent before the log is on disk.
//!
//! **Invariant:** a message that depends on a write is sent only when the write is acknowledged. No
//! commit index is recorded while writes are acknowledged from memory. The position up to which the
//! log is compacted never decreases.

use super::unsynced::Unsynced;
use crate::coverage_points;
use crate::declaration::Durability;
use crate::input::Effect;
use crate::messages::peer::PeerMessage;
use quorate_consensus::raft::{self, LogWrite, Raft, Retention, WriteId};
use quorate_types::{GroupId, LogIndex, NodeId, Time};
use std::time::Duration;

/// The log gets the commit index this long after an entry is applied. A log without other writes
/// needs a sync for it.
const COMMIT_RECORD_DELAY: Duration = Duration::from_millis(250);

pub(super) struct LogWriter {
    group: GroupId,
    /// Present if entries are acknowledged before they are on disk.
    unsynced: Option<Unsynced>,
    /// The content of the last [`Effect::CompactLog`].
    compacted: (LogIndex, Retention),
    /// When the next [`Effect::RecordCommit`] is due.
    record_commit_at: Option<Time>,
}

impl LogWriter {
    pub fn new(group: GroupId, raft: &Raft) -> LogWriter {
        let compacted = (raft.droppable_index(), raft.retention().clone());
        LogWriter { group, unsynced: None, compacted, record_commit_at: None }
    }

    /// Sets the durability before the first write.
    pub fn set_up(&mut self, durability: Durability) {
        self.unsynced = (durability == Durability::Memory).then(Unsynced::default);
    }

    /// Changes the durability while writes may be under way.
    pub fn declare(&mut self, durability: Durability) {
        self.unsynced = match durability {
            Durability::Memory => {
                self.unsynced.take().or_else(|| Some(Unsynced::after_other_writes()))
            }
            Durability::Disk => None,
        };
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.record_commit_at
    }

    /// Sends a write to the log. If the write is acknowledged immediately, the messages that wait
    /// for it are sent at once.
    pub fn append(
        &mut self,
        now: Time,
        raft: &Raft,
        write: WriteId,
        log: LogWrite,
        then: Vec<(NodeId, raft::Message)>,
        out: &mut Vec<Effect>,
    ) {
        let group = self.group;
        let mut then: Vec<_> =
            then.into_iter().map(|(to, message)| (to, PeerMessage::Raft(message))).collect();

        let has_learners = !raft.configuration().learners().is_empty();
        let is_acknowledged = self
            .unsynced
            .as_mut()
            .is_some_and(|unsynced| unsynced.acknowledges(now, write, &log, has_learners));
        let mut sent = Vec::new();
        if is_acknowledged {
            coverage_points::ACKNOWLEDGED_FROM_MEMORY.reach();
            std::mem::swap(&mut then, &mut sent);
        }

        out.push(Effect::Append { group, is_acknowledged, write, log, then });
        for (to, message) in sent {
            out.push(Effect::Send { to, group, message });
        }
    }

    /// The newest write that was acknowledged from memory since the last call.
    pub fn take_acknowledged(&mut self) -> Option<WriteId> {
        self.unsynced.as_mut().and_then(Unsynced::take_acknowledged)
    }

    /// Whether other members need other entries than at the last compaction.
    pub fn has_old_retention(&self, raft: &Raft) -> bool {
        *raft.retention() != self.compacted.1
    }

    /// Informs the log if its first entries are no longer needed, or if other members need other
    /// ones.
    pub fn compact(&mut self, raft: &Raft, out: &mut Vec<Effect>) {
        let upto = raft.droppable_index().max(self.compacted.0);
        let retention = raft.retention();
        if upto > self.compacted.0 || *retention != self.compacted.1 {
            self.compacted = (upto, retention.clone());
            out.push(Effect::CompactLog { group: self.group, upto, retention: retention.clone() });
        }
    }

    /// Entries were applied. With their commit index in the log, a restart applies them again
    /// without a majority.
    pub fn plan_commit_record(&mut self, now: Time) {
        // A majority can lose what it has acknowledged from memory.
        if self.unsynced.is_none() {
            self.record_commit_at.get_or_insert(now + COMMIT_RECORD_DELAY);
        }
    }

    /// Passes the commit index to the log, if that is due.
    pub fn record_commit(
        &mut self,
        now: Time,
        raft: &Raft,
        disk_failed: bool,
        out: &mut Vec<Effect>,
    ) {
        let is_due = self.record_commit_at.take_if(|at| *at <= now).is_some();
        // After a failure, the log on disk can have other entries. A forced recovery counts only
        // with its snapshot.
        if is_due && self.unsynced.is_none() && !disk_failed && !raft.is_installing() {
            out.push(Effect::RecordCommit { group: self.group, index: raft.commit() });
        }
    }

    /// The log is on disk up to and including `write`.
    pub fn on_synced(&mut self, write: WriteId) {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.on_synced(write);
        }
    }
}

//! Writes to the log of the group, and messages that can be sent before the log is on disk.

use crate::coverage_points;
use crate::group::Group;
use crate::group::unsynced::Unsynced;
use crate::input::Effect;
use crate::messages::peer::PeerMessage;
use quorate_consensus::raft::{self, LogWrite, WriteId};
use quorate_types::{NodeId, Time};
use std::time::Duration;

/// The log gets the commit index this long after an entry is applied. A log without other writes
/// needs a sync for it.
const COMMIT_RECORD_DELAY: Duration = Duration::from_millis(250);

impl Group {
    /// Sends a write to the log. If the write is acknowledged immediately, the messages that wait
    /// for it are sent at once.
    pub(crate) fn append(
        &mut self,
        now: Time,
        write: WriteId,
        log: LogWrite,
        then: Vec<(NodeId, raft::Message)>,
        out: &mut Vec<Effect>,
    ) {
        let group = self.id;
        let mut then: Vec<_> =
            then.into_iter().map(|(to, message)| (to, PeerMessage::Raft(message))).collect();
        let mut sent = Vec::new();
        let has_learners = !self.raft.configuration().learners().is_empty();
        let acknowledges =
            |unsynced: &mut Unsynced| unsynced.acknowledges(now, write, &log, has_learners);
        let is_acknowledged = self.unsynced.as_mut().is_some_and(acknowledges);
        if is_acknowledged {
            coverage_points::ACKNOWLEDGED_FROM_MEMORY.reach();
            std::mem::swap(&mut then, &mut sent);
        }
        self.votes.on_written(now, write, log.hard_state.is_some());
        out.push(Effect::Append { group, is_acknowledged, write, log, then });
        out.extend(sent.into_iter().map(|(to, message)| Effect::Send { to, group, message }));
    }

    /// Informs the core if its newest writes were acknowledged.
    pub(crate) fn report_acknowledged(&mut self, now: Time, out: &mut Vec<Effect>) {
        if let Some(write) = self.unsynced.as_mut().and_then(Unsynced::take_acknowledged) {
            self.raft_step(now, raft::Input::Persisted { write }, out);
        }
    }

    /// Informs the log if its first entries are no longer needed, or if other members need other
    /// ones.
    pub(crate) fn compact_log(&mut self, out: &mut Vec<Effect>) {
        let upto = self.raft.droppable_index().max(self.compacted.0);
        let retention = self.raft.retention();
        if upto > self.compacted.0 || *retention != self.compacted.1 {
            self.compacted = (upto, retention.clone());
            out.push(Effect::CompactLog { group: self.id, upto, retention: retention.clone() });
        }
    }

    /// Entries were applied. With their commit index in the log, a restart applies them again
    /// without a majority.
    pub(super) fn plan_commit_record(&mut self, now: Time) {
        // A majority can lose what it has acknowledged from memory.
        if self.unsynced.is_none() {
            self.record_commit_at.get_or_insert(now + COMMIT_RECORD_DELAY);
        }
    }

    /// Passes the commit index to the log, if that is due.
    pub(super) fn record_commit(&mut self, now: Time, out: &mut Vec<Effect>) {
        let is_due = self.record_commit_at.take_if(|at| *at <= now).is_some();
        // After a failure, the log on disk can have other entries. A forced recovery counts only
        // with its snapshot.
        if is_due && self.unsynced.is_none() && !self.disk_failed && !self.raft.is_installing() {
            out.push(Effect::RecordCommit { group: self.id, index: self.raft.commit() });
        }
    }

    /// The log is on disk up to and including `write`.
    pub(crate) fn on_synced(&mut self, now: Time, write: WriteId, out: &mut Vec<Effect>) {
        self.votes.on_synced(now, write, self.raft.config().election_timeout_min);
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.on_synced(write);
        }
        self.raft_step(now, raft::Input::Persisted { write }, out);
    }
}

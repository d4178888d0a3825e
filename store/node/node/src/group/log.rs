//! Writes to the log of the group, and messages that can be sent before the log is on disk.

use crate::coverage_points;
use crate::group::Group;
use crate::group::unsynced::Unsynced;
use crate::input::Effect;
use crate::peer::PeerMessage;
use quorate_consensus::raft::{self, LogWrite, WriteId};
use quorate_types::{NodeId, Time};

impl Group {
    /// Sends a write to the log. If the write is acknowledged immediately, the messages that wait for it are sent at
    /// once.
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
        let acknowledges = |unsynced: &mut Unsynced| unsynced.acknowledges(now, write, &log, has_learners);
        if self.unsynced.as_mut().is_some_and(acknowledges) {
            coverage_points::ACKNOWLEDGED_FROM_MEMORY.reach();
            std::mem::swap(&mut then, &mut sent);
        }
        out.push(Effect::Append { group, write, log, then });
        out.extend(sent.into_iter().map(|(to, message)| Effect::Send { to, group, message }));
    }

    /// Informs the core if its newest writes were acknowledged.
    pub(crate) fn report_acknowledged(&mut self, now: Time, out: &mut Vec<Effect>) {
        if let Some(write) = self.unsynced.as_mut().and_then(Unsynced::take_acknowledged) {
            self.raft_step(now, raft::Input::Persisted { write }, out);
        }
    }

    /// Informs the log if its first entries are no longer needed, or if other members need other ones.
    pub(crate) fn compact_log(&mut self, out: &mut Vec<Effect>) {
        let (upto, retention) = (self.raft.droppable_index().max(self.compacted.0), self.raft.retention());
        if upto > self.compacted.0 || *retention != self.compacted.1 {
            self.compacted = (upto, retention.clone());
            out.push(Effect::CompactLog { group: self.id, upto, retention: retention.clone() });
        }
    }

    /// The log is on disk up to and including `write`.
    pub(crate) fn on_synced(&mut self, now: Time, write: WriteId, out: &mut Vec<Effect>) {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.on_synced(write);
        }
        self.raft_step(now, raft::Input::Persisted { write }, out);
    }
}

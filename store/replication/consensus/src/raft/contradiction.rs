//! Messages that contradict what this member knows.
//!
//! Problem: if a member forgets votes or entries, for example because an old copy of its data
//! directory was started, it can help to elect a leader that lacks committed entries. Idea: the log
//! of that leader has an entry of a later term at or before an index that is committed here. A
//! member that notices this ignores the message and reports it. It has lost nothing itself, so it
//! continues.

use super::Raft;
use super::message::Body;
use quorate_types::{LogIndex, NodeId, Term};
use std::fmt;

/// What a message contradicts. Some member has lost votes or entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contradiction {
    /// The entry at this index is committed here, but the leader does not have it.
    Committed(LogIndex),
    /// The follower has acknowledged an entry that this leader does not have.
    Acknowledged(LogIndex),
    /// This term has another leader.
    Leader(Term),
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Contradiction::Committed(index) => {
                write!(f, "it leads without entry {index}, which is committed here")
            }
            Contradiction::Acknowledged(index) => {
                write!(f, "it has entry {index}, which this leader lacks")
            }
            Contradiction::Leader(term) => {
                write!(f, "it leads in term {term}, which has another leader")
            }
        }?;
        f.write_str(": a member has lost writes or votes, perhaps because an old copy of its data directory was started")
    }
}

impl Raft {
    /// What a message of the current term or a later one contradicts, if anything.
    pub(super) fn contradiction(
        &self,
        from: NodeId,
        term: Term,
        body: &Body,
    ) -> Option<Contradiction> {
        let is_present = term == self.hard_state.term;
        match body {
            Body::AppendAccepted { matched } if is_present && self.leadership.is_some() => {
                (*matched > self.log.last_index()).then_some(Contradiction::Acknowledged(*matched))
            }
            body if body.is_of_leader()
                && is_present
                && self.leader.is_some_and(|known| known != from) =>
            {
                Some(Contradiction::Leader(term))
            }
            Body::Append { previous_index, previous_term, entries, .. } => {
                let entries = entries.iter().map(|entry| (entry.index, entry.term));
                let positions = std::iter::once((*previous_index, *previous_term)).chain(entries);
                // Terms never decrease within a log. So the last committed index is enough, even if
                // this member has compacted it.
                let (index, term) =
                    positions.take_while(|(index, _)| *index <= self.commit).last()?;
                let differs = match self.log.term_at(index) {
                    Some(own) => own != term,
                    None => self.log.term_at(self.commit).is_some_and(|committed| term > committed),
                };
                differs.then_some(Contradiction::Committed(index))
            }
            _ => None,
        }
    }
}

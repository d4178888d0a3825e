//! Finds one moment for a backup of all parts of a keyspace.
//!
//! **Problem:** the parts have logs of their own. Saved one after the other, they could show a write without an earlier
//! one, or half of a transaction.
//!
//! **Idea:** two rounds. First, each leader logs a *cut*, and pauses. All replicas keep their rows as they are at this
//! entry (`backups`). When all parts have done that, each leader confirms that it has logged nothing since, and
//! resumes. So all parts had exactly these rows at the moment between the rounds (ADR 0031).
//!
//! **Invariant:** only the confirmation decides whether a cut counts. The pause makes it likely, and ends by itself.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::machine::redis::entry::EntryKind;
use crate::marks;
use quorate_redis_data::{CutRequest, Request};
use quorate_resp::Reply;
use quorate_types::{LogIndex, Time, bug};
use std::time::Duration;

/// How long a part waits for the cuts of the others.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl SpeculativeReplica {
    /// The log index of the cut, if it is the last entry that the data contains.
    pub(super) fn cut(&self) -> Option<LogIndex> {
        self.rows.cut().filter(|_| self.in_flight.is_empty())
    }

    /// Executes a step of a backup, and returns its reply. `None` for other requests.
    pub(super) fn execute_cut(&self, request: &Request, batch: &mut Batch) -> Option<Reply> {
        let Request::Cut(request) = request else { return None };
        batch.kind = match request {
            CutRequest::Begin { backup } => EntryKind::Cut(*backup),
            CutRequest::End { backup } => EntryKind::EndCut(*backup),
            CutRequest::Resume { upto } => return Some(self.confirm_cut(*upto)),
            // The machine has looked for the rows.
            CutRequest::Read { .. } => return Some(Reply::Null),
        };
        Some(Reply::OK)
    }

    /// Like all responses, this one is held until it is certain that this node led when it was executed.
    fn confirm_cut(&self, upto: LogIndex) -> Reply {
        let mut cut = self.cut().filter(|cut| *cut <= upto);
        bug!(BackupUnconfirmed, cut = Some(upto));
        if cut.is_none() {
            marks::CUT_TOO_OLD.reach();
        }
        cut.map_or(Reply::Null, |cut| Reply::Integer(cut.0.cast_signed()))
    }

    /// An entry of this kind was proposed.
    pub(super) fn pause_after(&mut self, now: Time, kind: EntryKind) {
        bug!(BackupUnconfirmed, return);
        if matches!(kind, EntryKind::Cut(_)) {
            self.queue.pause_until(now + PAUSE_MAX);
        }
    }
}

//! Acknowledges entries before they are on disk.
//!
//! **Problem:** a keyspace can declare that acknowledged writes only need to be in the memory of a
//! quorum. But terms and votes must always be on disk, and the disk must not fall behind without
//! limit.
//!
//! **Idea:** a write that only contains commands is acknowledged as soon as it is sent to the log,
//! with all earlier ones, unless the log is too slow.
//!
//! **Invariant:** terms, votes, members, snapshots and the steps of cross-shard transactions are on
//! disk before they, or anything after them, are acknowledged. So is the first entry of each
//! leader. Otherwise, a power failure could bring back a decision of an earlier leader, after this
//! one has reported to other shards that there is none.

use crate::machine::redis::RedisEntry;
use quorate_consensus::raft::{Entry, LogWrite, Payload, WriteId};
use quorate_types::{Time, bug};
use std::collections::VecDeque;
use std::time::Duration;

/// If the oldest pending write is older than this, new writes wait for the disk.
const MAX_AGE: Duration = Duration::from_secs(1);
/// If the pending commands are larger than this, new writes wait for the disk.
const MAX_LEN_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct Unsynced {
    under_way: VecDeque<PendingSync>,
    len_bytes: usize,
    /// The newest pending write that must be on disk before it is acknowledged; 0 if there is none.
    waited_for: WriteId,
    /// The newest write that was acknowledged from memory, until the core knows of it.
    acknowledged: Option<WriteId>,
    /// Whether writes from before may be under way. They could contain a vote.
    follows_others: bool,
}

struct PendingSync {
    write: WriteId,
    since: Time,
    len_bytes: usize,
}

impl Unsynced {
    /// For a group that has written to its log without this. Its next write waits for the disk, and
    /// so for those.
    pub(crate) fn after_other_writes() -> Unsynced {
        Unsynced { follows_others: true, ..Unsynced::default() }
    }

    /// Adds a write that is sent to the log. Returns whether it is acknowledged immediately, with
    /// all earlier writes. It is not if the group `has_learners`: they know what is committed but
    /// have no vote, so they could not prevent the election of a leader that has lost committed
    /// entries.
    pub(crate) fn acknowledges(
        &mut self,
        now: Time,
        write: WriteId,
        log: &LogWrite,
        has_learners: bool,
    ) -> bool {
        let keeps_up = self.len_bytes <= MAX_LEN_BYTES
            && self.under_way.front().is_none_or(|oldest| now < oldest.since + MAX_AGE);

        let len_bytes = log.commands_len_bytes();
        self.under_way.push_back(PendingSync { write, since: now, len_bytes });
        self.len_bytes += len_bytes;

        if std::mem::take(&mut self.follows_others) || must_be_on_disk(log) {
            self.waited_for = write;
        }
        let acknowledges = keeps_up && self.waited_for == WriteId(0) && !has_learners;
        if acknowledges {
            self.acknowledged = Some(write);
        }
        acknowledges
    }

    /// The newest write that was acknowledged since the last call.
    pub(crate) fn take_acknowledged(&mut self) -> Option<WriteId> {
        self.acknowledged.take()
    }

    /// The log is on disk up to `write`, inclusive.
    pub(crate) fn on_synced(&mut self, write: WriteId) {
        while self.under_way.front().is_some_and(|oldest| oldest.write <= write) {
            self.len_bytes -= self.under_way.pop_front().map_or(0, |done| done.len_bytes);
        }
        if self.waited_for <= write {
            self.waited_for = WriteId(0);
        }
    }
}

fn must_be_on_disk(log: &LogWrite) -> bool {
    let needs_disk = |entry: &Entry| {
        bug!(
            NEW_TERM_IN_MEMORY,
            if entry.payload == Payload::NoOp {
                return false;
            }
        );
        !matches!(&entry.payload, Payload::Command(command) if !RedisEntry::needs_disk(command))
    };
    log.reset.is_some() || log.hard_state.is_some() || log.entries.iter().any(needs_disk)
}

#[cfg(test)]
mod tests {
    use super::{MAX_AGE, MAX_LEN_BYTES, Unsynced};
    use quorate_consensus::raft::{Configuration, Entry, HardState, LogWrite, Payload, WriteId};
    use quorate_types::{Bytes, LogIndex, Term, Time};

    fn entries(len_bytes: usize) -> LogWrite {
        let payload = Payload::Command(Bytes::from(vec![0; len_bytes]));
        LogWrite {
            entries: vec![Entry { term: Term(1), index: LogIndex(1), payload }],
            ..LogWrite::default()
        }
    }

    #[test]
    fn terms_votes_members_and_transactions_are_on_disk_before_they_are_acknowledged() {
        let vote = LogWrite { hard_state: Some(HardState::default()), ..entries(1) };
        let with = |payload| {
            let mut write = entries(1);
            write.entries[0].payload = payload;
            write
        };
        let members = Payload::Configuration(Configuration::default());
        let step = Bytes::from_static(&[4]);
        for awaited in [vote, with(members), with(Payload::NoOp), with(Payload::Command(step))] {
            let mut unsynced = Unsynced::default();
            assert!(unsynced.acknowledges(Time(0), WriteId(1), &entries(1), false));
            assert!(!unsynced.acknowledges(Time(0), WriteId(2), &awaited, false));
            assert!(!unsynced.acknowledges(Time(0), WriteId(3), &entries(1), false));
            unsynced.on_synced(WriteId(2));
            assert!(
                unsynced.acknowledges(Time(0), WriteId(4), &entries(1), false),
                "the third write is on disk, too"
            );
        }
    }

    #[test]
    fn writes_wait_for_a_slow_log() {
        let mut slow = Unsynced::default();
        assert!(slow.acknowledges(Time(0), WriteId(1), &entries(1), false));
        assert!(!slow.acknowledges(Time(0) + MAX_AGE, WriteId(2), &entries(1), false));
        let mut full = Unsynced::default();
        assert!(full.acknowledges(Time(0), WriteId(1), &entries(MAX_LEN_BYTES + 1), false));
        assert!(!full.acknowledges(Time(0), WriteId(2), &entries(1), false));
        full.on_synced(WriteId(2));
        assert!(full.acknowledges(Time(0), WriteId(3), &entries(1), false));
    }
}

//! Combines the log and the tables on disk into the state with which a group starts.
//!
//! Log and tables are synced at different times, so either can be ahead after a crash. The log is
//! kept until the tables are durable, so missing entries can always be applied again. But the
//! tables can also be ahead of the whole log, because entries are applied as soon as a quorum has
//! them, and a leader's snapshot is installed before the log is reset. For the same reason, the log
//! can still contain entries that were replaced: the write that replaced them was lost.

use crate::coverage_points;
use quorate_consensus::raft::{Entry, HardState, LogWrite, Restored, SnapshotMeta};
use quorate_types::LogIndex;
use quorate_types::bug;

/// The log of a group, as read from disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveredLog {
    pub hard_state: HardState,
    /// The log starts after this position.
    pub snapshot: SnapshotMeta,
    /// The entries after `snapshot`, without gaps.
    pub entries: Vec<Entry>,
    /// The entries up to here are known to be committed.
    pub commit: LogIndex,
}

/// The state with which a core starts, for this log and [the position of the
/// tables](crate::StoredState::at). If there is also a [`LogWrite`], it must be written before the
/// core starts. It resets the log, so the tables must be durable before that.
#[must_use]
pub fn restore(log: RecoveredLog, stored: SnapshotMeta) -> (Restored, Option<LogWrite>) {
    let RecoveredLog { mut hard_state, snapshot, entries, commit } = log;
    let mut applied = stored.index;
    let applied_term = stored.term;
    let agrees = |entry: &Entry| entry.index == applied && entry.term == applied_term;
    // Tables that end before the log starts are lost. The core fetches them.
    if applied <= snapshot.index || entries.iter().any(agrees) {
        bug!(APPLY_TWICE_AFTER_RESTART, applied = snapshot.index);
        // The log and the machine agree up to this position. It is committed, so no leader can
        // replace it.
        let committed = applied.max(commit);
        let restored =
            Restored { hard_state, snapshot, entries, applied, committed, ..Restored::default() };
        return (restored, None);
    }
    coverage_points::LOG_RESET.reach();
    let has_members = !stored.configuration.voters().is_empty();
    let configuration = if has_members { stored.configuration } else { snapshot.configuration };
    let snapshot = SnapshotMeta { configuration, ..stored };
    if applied_term > hard_state.term {
        coverage_points::TERM_ONLY_IN_TABLES.reach();
        // The write with this term was lost, and with it any vote, which was not sent yet.
        hard_state = HardState { term: applied_term, vote: None };
    }
    let reset = LogWrite {
        loss: None,
        reset: Some(snapshot.clone()),
        hard_state: Some(hard_state),
        entries: Vec::new(),
    };
    let restored =
        Restored { hard_state, snapshot, applied, committed: applied, ..Restored::default() };
    (restored, Some(reset))
}

#[cfg(test)]
mod tests {
    use super::{RecoveredLog, restore};
    use quorate_consensus::raft::{
        Configuration, Entry, HardState, LogWrite, Payload, Restored, SnapshotMeta,
    };
    use quorate_types::{LogIndex, NodeId, Term};

    /// The log has term 5 and the entries 11 and 12 of term 3. The tables are at `applied` of term
    /// `term`. Checks the start and the length of the restored log, its term, and whether it is
    /// reset.
    fn check(applied: u64, term: u64, expect: (u64, usize, u64, bool)) {
        let entry = |index| Entry { term: Term(3), index: LogIndex(index), payload: Payload::NoOp };
        let log = RecoveredLog {
            hard_state: HardState { term: Term(5), vote: Some(NodeId(1)) },
            snapshot: SnapshotMeta {
                index: LogIndex(10),
                term: Term(3),
                ..SnapshotMeta::default()
            },
            entries: vec![entry(11), entry(12)],
            commit: LogIndex(11),
        };
        let stored =
            SnapshotMeta { index: LogIndex(applied), term: Term(term), ..SnapshotMeta::default() };
        let (restored, write) = restore(log, stored);
        let Restored {
            hard_state, snapshot, entries, applied: restored_applied, committed, ..
        } = restored;
        assert_eq!((restored_applied, committed), (LogIndex(applied), LogIndex(applied.max(11))));
        assert_eq!(hard_state.vote.is_some(), hard_state.term == Term(5), "a new term has no vote");
        if let Some(write) = &write {
            let expect = LogWrite {
                loss: None,
                reset: Some(snapshot.clone()),
                hard_state: Some(hard_state),
                entries: vec![],
            };
            assert_eq!((write, snapshot.term), (&expect, Term(term)));
        }
        assert_eq!((snapshot.index.0, entries.len(), hard_state.term.0, write.is_some()), expect);
    }

    #[test]
    fn the_log_is_reset_if_it_ends_before_the_tables() {
        check(9, 3, (10, 2, 5, false));
        check(10, 3, (10, 2, 5, false));
        check(12, 3, (10, 2, 5, false));
        check(13, 4, (13, 0, 5, true));
    }

    #[test]
    fn a_log_with_replaced_entries_is_reset() {
        check(12, 4, (12, 0, 5, true));
        check(11, 6, (11, 0, 6, true));
    }

    #[test]
    fn a_reset_log_has_the_members_of_the_tables() {
        let members = Configuration::of_voters(vec![NodeId(7)]);
        let members_of = |configuration| {
            let stored = SnapshotMeta { index: LogIndex(5), term: Term(1), configuration };
            restore(RecoveredLog::default(), stored).0.snapshot.configuration
        };
        assert_eq!(members_of(members.clone()), members);
        assert_eq!(members_of(Configuration::default()), Configuration::default());
    }

    #[test]
    fn a_term_that_only_the_tables_contain_is_restored() {
        check(13, 6, (13, 0, 6, true));
    }
}

//! The rounds of heartbeats with which a leader confirms that it still leads.
//!
//! Problem: a read must not be served by a leader that was replaced, but a round of messages for
//! each read is too expensive.
//!
//! Idea: reads that arrive while a round is unconfirmed share the next one.
//!
//! **Invariant:** the round of a read begins after the read has arrived, and its index is the
//! commit index at that time.

use super::Waiter;
use crate::raft::coverage_points;
use quorate_types::{LogIndex, Time};
use std::collections::VecDeque;

/// Number of rounds whose start times are remembered, for leases. Confirming an older round renews
/// no lease.
const MAX_REMEMBERED_ROUNDS: usize = 256;

struct Round {
    number: u64,
    index: LogIndex,
    reads: Vec<Waiter>,
}

#[derive(Default)]
pub(in crate::raft) struct ReadRounds {
    /// Reads that wait for the next round, or for the first commit of this leadership.
    held: Vec<Waiter>,
    /// Unconfirmed rounds with reads, oldest first.
    open: VecDeque<Round>,
    /// The newest round, also if it has no reads.
    newest: u64,
    /// When the newest rounds began. The last one is `newest`.
    began_at: VecDeque<Time>,
}

impl ReadRounds {
    /// Number of reads.
    pub(in crate::raft) fn len(&self) -> usize {
        self.held.len() + self.open.iter().map(|round| round.reads.len()).sum::<usize>()
    }

    pub(in crate::raft) fn newest(&self) -> u64 {
        self.newest
    }

    /// When `round` began, unless that is long ago.
    pub(in crate::raft) fn began_at(&self, round: u64) -> Option<Time> {
        let age = usize::try_from(self.newest.checked_sub(round)?).ok()?;
        self.began_at.get(self.began_at.len().checked_sub(age + 1)?).copied()
    }

    /// Adds a read, which waits for the next round.
    pub(in crate::raft) fn hold(&mut self, read: Waiter) {
        self.held.push(read);
    }

    /// Whether reads wait for a round that can begin now.
    pub(in crate::raft) fn is_next_due(&self) -> bool {
        self.open.is_empty() && !self.held.is_empty()
    }

    /// Begins a round and returns its number. The waiting reads join it, unless the commit index
    /// may be old (`None`).
    pub(in crate::raft) fn begin(&mut self, now: Time, commit: Option<LogIndex>) -> u64 {
        self.newest += 1;
        if self.began_at.len() == MAX_REMEMBERED_ROUNDS {
            self.began_at.pop_front();
        }
        self.began_at.push_back(now);
        if let Some(index) = commit.filter(|_| !self.held.is_empty()) {
            let reads = std::mem::take(&mut self.held);
            self.open.push_back(Round { number: self.newest, index, reads });
        }
        self.newest
    }

    pub(in crate::raft) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// No read waits for this round or an earlier one.
    pub(in crate::raft) fn served(&self) -> u64 {
        self.open.front().map_or(self.newest, |round| round.number - 1)
    }

    /// Whether reads wait for the confirmation of a round.
    pub(in crate::raft) fn are_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// A quorum has confirmed the rounds up to `confirmed`. Returns their reads with the index of
    /// each one.
    pub(in crate::raft) fn confirm(&mut self, confirmed: u64) -> Vec<(Waiter, LogIndex)> {
        let done = self.open.iter().take_while(|round| round.number <= confirmed).count();
        let mut reads = Vec::new();
        for round in self.open.drain(..done) {
            if round.number < confirmed {
                coverage_points::READ_CONFIRMED_LATER.reach();
            }
            reads.extend(round.reads.into_iter().map(|read| (read, round.index)));
        }
        reads
    }

    /// All reads that are not confirmed, oldest first.
    pub(in crate::raft) fn into_reads(self) -> impl Iterator<Item = Waiter> {
        self.open.into_iter().flat_map(|round| round.reads).chain(self.held)
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_REMEMBERED_ROUNDS, ReadRounds, Waiter};
    use crate::raft::ReadId;
    use quorate_types::{LogIndex, Time};

    fn confirm(rounds: &mut ReadRounds, round: u64) -> Vec<(u64, u64)> {
        let id = |read| match read {
            Waiter::Local(id) | Waiter::Remote(_, id) => id.0,
        };
        rounds.confirm(round).into_iter().map(|(read, index)| (id(read), index.0)).collect()
    }

    #[test]
    fn a_read_waits_for_a_round_that_began_after_it() {
        let mut rounds = ReadRounds::default();
        let hold = |rounds: &mut ReadRounds, id| rounds.hold(Waiter::Local(ReadId(id)));
        hold(&mut rounds, 1);
        assert_eq!(rounds.begin(Time(10), None), 1);
        assert_eq!(confirm(&mut rounds, 1), [], "the commit index was not known");
        assert_eq!(rounds.begin(Time(20), Some(LogIndex(5))), 2);
        hold(&mut rounds, 2);
        assert!(!rounds.is_next_due(), "the next round begins when this one is confirmed");
        assert_eq!(confirm(&mut rounds, 1), []);
        assert_eq!(confirm(&mut rounds, 2), [(1, 5)]);
        assert!(rounds.is_next_due());
        rounds.begin(Time(30), Some(LogIndex(6)));
        hold(&mut rounds, 3);
        rounds.begin(Time(40), Some(LogIndex(7)));
        assert_eq!(rounds.len(), 2);
        assert_eq!(
            confirm(&mut rounds, 4),
            [(2, 6), (3, 7)],
            "a later round also confirms the earlier ones"
        );
    }

    #[test]
    fn only_the_newest_start_times_are_remembered() {
        let mut rounds = ReadRounds::default();
        let last = 2 * MAX_REMEMBERED_ROUNDS as u64;
        (1..=last).for_each(|round| assert_eq!(rounds.begin(Time(round), None), round));
        let oldest = last + 1 - MAX_REMEMBERED_ROUNDS as u64;
        let expect =
            [(last + 1, None), (last, Some(last)), (oldest, Some(oldest)), (oldest - 1, None)];
        for (round, expect) in expect {
            assert_eq!(rounds.began_at(round), expect.map(Time), "{round}");
        }
    }
}

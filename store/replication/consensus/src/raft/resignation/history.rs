//! Remembers the recent resignations in a group. All times are multiples of the commit timeout.

use quorate_types::{NodeId, Term, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// Each resignation in a row gives the next leader this many times as long.
const BACKOFF_BASE: u32 = 4;
/// Further resignations do not increase the backoff.
const IN_A_ROW_MAX: u64 = 3;
/// The backoff ends after this many timeouts without a late entry.
const BACKOFF_TIMEOUTS: u32 = 32;
/// A member is avoided for this many timeouts after it has resigned. That is longer than the
/// backoff, so that a member that is still bad goes as quickly as before.
const AVOIDED_TIMEOUTS: u32 = 50;
/// It is avoided twice as long after each further resignation, up to this limit. After as long
/// without one, it is forgotten.
const AVOIDED_TIMEOUTS_MAX: u32 = 1000;

#[derive(Default)]
pub(in crate::raft) struct Resignations {
    /// **Invariant:** at most [`IN_A_ROW_MAX`]. Only valid before `backoff_until`.
    in_a_row: u64,
    backoff_until: Time,
    others: BTreeMap<NodeId, Resigned>,
}

/// The last resignation of a member.
struct Resigned {
    term: Term,
    avoided_timeouts: u32,
    avoided_until: Time,
}

impl Resignations {
    /// How many leaders have resigned since the group last worked well.
    pub fn in_a_row(&self, now: Time) -> u64 {
        if now < self.backoff_until { self.in_a_row } else { 0 }
    }

    /// The factor for the commit timeout.
    pub fn backoff(&self, now: Time) -> u32 {
        bug!(RESIGNATIONS_WITHOUT_BACKOFF, return 1);
        BACKOFF_BASE.pow(self.in_a_row(now) as u32)
    }

    pub fn avoids(&self, now: Time, id: NodeId) -> bool {
        self.others.get(&id).is_some_and(|resigned| now < resigned.avoided_until)
    }

    /// The group is still slow.
    pub fn keep_backoff(&mut self, now: Time, timeout: Duration) {
        self.raise(now, timeout, 0);
    }

    pub fn on_own(&mut self, now: Time, timeout: Duration) {
        self.raise(now, timeout, self.in_a_row(now) + 1);
    }

    /// `id` has resigned in `term`. Repeated and older messages change nothing.
    pub fn on_other(
        &mut self,
        now: Time,
        timeout: Duration,
        id: NodeId,
        term: Term,
        in_a_row: u64,
    ) {
        let remembered = timeout * AVOIDED_TIMEOUTS_MAX;
        self.others.retain(|_, resigned| now < resigned.avoided_until + remembered);
        let avoided_timeouts = match self.others.get(&id) {
            Some(earlier) if earlier.term >= term => return,
            Some(earlier) => AVOIDED_TIMEOUTS_MAX.min(2 * earlier.avoided_timeouts),
            None => AVOIDED_TIMEOUTS,
        };

        let avoided_until = now + timeout * avoided_timeouts;
        self.others.insert(id, Resigned { term, avoided_timeouts, avoided_until });
        self.raise(now, timeout, in_a_row);
    }

    fn raise(&mut self, now: Time, timeout: Duration, in_a_row: u64) {
        self.in_a_row = self.in_a_row(now).max(in_a_row).min(IN_A_ROW_MAX);
        self.backoff_until = now + timeout * BACKOFF_TIMEOUTS;
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, NodeId, Resignations, Term, Time};

    const TIMEOUT: Duration = Duration::from_millis(1);
    const OTHER: NodeId = NodeId(2);

    #[test]
    fn the_backoff_grows_up_to_a_limit_and_lasts_while_the_group_is_slow() {
        let mut history = Resignations::default();
        let factors = [(); 4].map(|()| {
            history.on_own(Time(0), TIMEOUT);
            history.backoff(Time(0))
        });
        assert_eq!(factors, [4, 16, 64, 64]);

        history.keep_backoff(Time::from_millis(31), TIMEOUT);
        assert_eq!([62, 63].map(|ms| history.backoff(Time::from_millis(ms))), [64, 1]);
        history.keep_backoff(Time::from_millis(63), TIMEOUT);
        assert_eq!(history.backoff(Time::from_millis(63)), 1);

        history.on_other(Time::from_millis(63), TIMEOUT, OTHER, Term(1), u64::MAX);
        assert_eq!(history.backoff(Time::from_millis(63)), 64);
    }

    #[test]
    fn a_member_is_avoided_for_longer_after_each_resignation() {
        let mut history = Resignations::default();
        let mut avoided_until_ms = |at_ms, term| {
            history.on_other(Time::from_millis(at_ms), TIMEOUT, OTHER, Term(term), 1);
            (at_ms..at_ms + 2_000).find(|ms| !history.avoids(Time::from_millis(*ms), OTHER))
        };
        assert_eq!(avoided_until_ms(0, 1), Some(50));
        assert_eq!(avoided_until_ms(10, 1), Some(50), "the message was repeated");

        let later = [2, 3, 4, 5, 6].map(|term| avoided_until_ms(100, term));
        assert_eq!(later, [200, 300, 500, 900, 1_100].map(Some));
        assert_eq!(avoided_until_ms(2_100, 7), Some(2_150), "the earlier ones are forgotten");
    }
}

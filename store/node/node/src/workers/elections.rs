//! Limits the elections that a worker runs at a time.
//!
//! **Problem:** if thousands of groups campaign at once, their votes wait in queues for longer than
//! an election timeout. All of them begin again, and none ever wins.
//!
//! **Idea:** a few groups campaign, and the others wait in line. Each new leader admits the next
//! group. So elections run as fast as the machines can complete them.
//!
//! **Invariant:** a group that cannot win gives up its place after an election timeout. `default`
//! never waits.

use quorate_types::{GroupId, Term, Time};
use std::collections::{BTreeMap, VecDeque};

const RUNNING_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Elections {
    /// Until when each one counts.
    running: BTreeMap<GroupId, Time>,
    line: VecDeque<GroupId>,
    /// The groups in the line, each with the term of its last timeout.
    terms: BTreeMap<GroupId, Term>,
}

impl Elections {
    /// Whether a group may campaign from now `until` then. Otherwise, it waits in line.
    pub fn admit(&mut self, now: Time, group: GroupId, term: Term, until: Time) -> bool {
        self.running.remove(&group);
        let is_admitted = self.line.is_empty() && self.has_room(now);
        if is_admitted {
            self.on_begun(group, until);
        } else if self.terms.insert(group, term).is_none() {
            self.line.push_back(group);
        }
        is_admitted
    }

    /// Takes the first group out of the line, if it may campaign.
    pub fn next(&mut self, now: Time) -> Option<(GroupId, Term)> {
        if self.line.is_empty() || !self.has_room(now) {
            return None;
        }
        self.terms.remove_entry(&self.line.pop_front()?)
    }

    pub fn on_begun(&mut self, group: GroupId, until: Time) {
        self.running.insert(group, until);
    }

    /// The group knows a leader.
    pub fn on_ended(&mut self, group: GroupId) {
        self.running.remove(&group);
    }

    fn has_room(&mut self, now: Time) -> bool {
        self.running.retain(|_, until| now < *until);
        self.running.len() < RUNNING_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::{Elections, GroupId, Term, Time};

    #[test]
    fn groups_campaign_in_order_when_others_win_or_time_out() {
        let mut elections = Elections::default();
        let admitted = (0..35)
            .chain([0, 33])
            .filter(|id| elections.admit(Time(0), GroupId(*id), Term(1), Time(9)));
        assert!(admitted.eq(0..32));
        assert_eq!(elections.next(Time(1)), Some((GroupId(32), Term(1))));
        elections.on_begun(GroupId(32), Time(9));
        assert_eq!(elections.next(Time(1)), None);
        elections.on_ended(GroupId(5));
        assert_eq!(elections.next(Time(1)), Some((GroupId(33), Term(1))));
        elections.on_begun(GroupId(33), Time(9));
        assert!(
            std::iter::from_fn(|| elections.next(Time(9))).map(|(group, _)| group.0).eq([34, 0])
        );
    }
}

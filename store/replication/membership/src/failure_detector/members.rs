//! This member's view of the others, and the updates that it still has to gossip.

use crate::failure_detector::message::{MAX_UPDATES, MemberState, Update};
use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// An update is sent this often, times log₁₀ of the number of members.
const SENDS_FACTOR: u32 = 4;
/// A suspicion lasts at least this many periods, times log₁₀ of the number of members.
const SUSPICION_FACTOR: u32 = 4;
/// How long a suspicion lasts, in thousandths of the minimum, by the number of members that
/// confirmed it. It falls from 6 times the minimum by 5 · ln(confirmations + 1) ÷ ln 4 (Lifeguard,
/// "Dynamic Suspicion Timeouts").
const SUSPICION_THOUSANDTHS: [u32; 4] = [6_000, 3_500, 2_038, 1_000];
const MAX_CONFIRMATIONS: usize = SUSPICION_THOUSANDTHS.len() - 1;

/// **Invariants:** `unsent` holds exactly the ids of the records with `sends_left > 0`;
/// `suspicions` those of the suspects.
#[derive(Default)]
pub struct Members {
    /// All members in ascending order, this one included.
    ids: Arc<[NodeId]>,
    /// A member without a record is alive and has never refuted.
    records: BTreeMap<NodeId, Record>,
    suspicions: BTreeMap<NodeId, Suspicion>,
    /// Newest first.
    unsent: VecDeque<NodeId>,
}

struct Record {
    update: Update,
    sends_left: u32,
}

struct Suspicion {
    since: Time,
    /// The members whose own probes failed.
    by: Vec<NodeId>,
}

impl Members {
    pub fn set(&mut self, ids: Arc<[NodeId]>) {
        assert!(ids.is_sorted_by(|a, b| a < b), "the list of members is in ascending order");
        self.ids = ids;
        let ids = &self.ids;
        let is_member = |id: &NodeId| ids.binary_search(id).is_ok();
        self.records.retain(|id, _| is_member(id));
        self.suspicions.retain(|id, _| is_member(id));
        self.unsent.retain(is_member);
    }

    pub fn ids(&self) -> &[NodeId] {
        &self.ids
    }

    pub fn contains(&self, id: NodeId) -> bool {
        self.ids.binary_search(&id).is_ok()
    }

    pub fn get(&self, id: NodeId) -> Update {
        let unknown = Update { id, incarnation: 0, state: MemberState::Alive, by: id };
        self.records.get(&id).map_or(unknown, |record| record.update)
    }

    /// Adopts an update if it is new information, and then spreads it. Returns whether the member's
    /// state changed.
    pub fn apply(&mut self, now: Time, update: Update) -> bool {
        if !self.contains(update.id) {
            return false;
        }
        let old = self.get(update.id);
        if (update.incarnation, update.state) > (old.incarnation, old.state) {
            self.suspicions.remove(&update.id);
            if update.state == MemberState::Suspect {
                self.suspicions.insert(update.id, Suspicion { since: now, by: vec![update.by] });
            }
        } else if !self.confirms(update) {
            return false;
        }
        self.spread(update);
        update.state != old.state
    }

    /// Counts `update` if it is another member's confirmation of a present suspicion.
    fn confirms(&mut self, update: Update) -> bool {
        let is_current = update.state == MemberState::Suspect
            && update.incarnation == self.get(update.id).incarnation;
        let suspicion = self.suspicions.get_mut(&update.id).filter(|_| is_current);
        let Some(suspicion) =
            suspicion.filter(|s| s.by.len() <= MAX_CONFIRMATIONS && !s.by.contains(&update.by))
        else {
            return false;
        };
        suspicion.by.push(update.by);
        true
    }

    /// Attaches `update` to the next messages, before all others.
    pub fn spread(&mut self, update: Update) {
        let sends_left = SENDS_FACTOR * (self.ids.len().max(1).ilog10() + 1);
        self.records.insert(update.id, Record { update, sends_left });
        self.unsent.retain(|id| *id != update.id);
        self.unsent.push_front(update.id);
    }

    /// The updates for the next message to `to`. If `to` is not considered alive, that update comes
    /// first, so that it can refute (Lifeguard, "Buddy System").
    pub fn updates_for(&mut self, to: NodeId) -> Vec<Update> {
        let receiver = self.get(to);
        let mut updates = Vec::new();
        if receiver.state != MemberState::Alive {
            updates.push(receiver);
        }
        for _ in 0..self.unsent.len() {
            if updates.len() == MAX_UPDATES {
                break;
            }
            let Some(id) = self.unsent.pop_front() else { break };
            let Some(record) = self.records.get_mut(&id) else { continue };
            if id != to {
                updates.push(record.update);
                record.sends_left -= 1;
            }
            if record.sends_left > 0 {
                self.unsent.push_back(id);
            }
        }
        updates
    }

    /// The suspects whose time to refute is over at `now`.
    pub fn expired(&self, now: Time, period: Duration) -> Vec<NodeId> {
        let minimum =
            period * SUSPICION_FACTOR * log10_thousandths(self.ids.len()).max(1_000) / 1_000;
        // Confirmations that cannot come, because there are too few members, count as given.
        let absent = MAX_CONFIRMATIONS.saturating_sub(self.ids.len().saturating_sub(2));
        let is_expired = |suspicion: &Suspicion| {
            let confirmations = (suspicion.by.len() - 1 + absent).min(MAX_CONFIRMATIONS);
            now.since(suspicion.since) >= minimum * SUSPICION_THOUSANDTHS[confirmations] / 1_000
        };
        let expired = self.suspicions.iter().filter(|(_, suspicion)| is_expired(suspicion));
        expired.map(|(id, _)| *id).collect()
    }

    /// Gives all suspects more time.
    pub fn postpone_expiry(&mut self, by: Duration) {
        self.suspicions.values_mut().for_each(|suspicion| suspicion.since = suspicion.since + by);
    }

    pub fn check_invariants(&self) {
        let unsent = self.records.iter().filter(|(_, record)| record.sends_left > 0);
        assert!(unsent.clone().all(|(id, _)| self.unsent.contains(id)), "what is unsent is queued");
        assert_eq!(unsent.count(), self.unsent.len(), "what is queued is unsent");
        let suspects =
            self.records.iter().filter(|(_, record)| record.update.state == MemberState::Suspect);
        assert!(
            suspects.map(|(id, _)| id).eq(self.suspicions.keys()),
            "each suspect has a suspicion"
        );
    }
}

/// 1000 · log₁₀ of `n`, at most 3 % too low: the binary logarithm is interpolated between powers of
/// two.
fn log10_thousandths(n: usize) -> u32 {
    let n = n.max(1) as u64;
    let whole = n.ilog2();
    let part = ((n - (1 << whole)) * 1_000) >> whole;
    (whole * 1_000 + part as u32) * 301 / 1_000
}

#[cfg(test)]
mod tests {
    use super::{Members, log10_thousandths};
    use crate::failure_detector::message::{MAX_UPDATES, MemberState, Update};
    use quorate_types::{NodeId, Time};
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    fn members(count: u64) -> Members {
        let mut members = Members::default();
        members.set((1..=count).map(NodeId).collect());
        members
    }

    fn update(id: u64, incarnation: u32, state: MemberState, by: u64) -> Update {
        Update { id: NodeId(id), incarnation, state, by: NodeId(by) }
    }

    #[test]
    fn only_news_changes_a_member() {
        use MemberState::{Alive, Dead, Suspect};
        let check = |old: (u32, MemberState), new: (u32, MemberState), adopted: bool| {
            let mut members = members(9);
            members.spread(update(2, old.0, Alive, 2));
            members.apply(Time(0), update(2, old.0, old.1, 3));
            members.apply(Time(0), update(2, new.0, new.1, 3));
            let now = members.get(NodeId(2));
            assert_eq!(
                (now.incarnation, now.state),
                if adopted { new } else { old },
                "{old:?} {new:?}"
            );
            members.check_invariants();
        };
        check((1, Alive), (1, Suspect), true);
        check((1, Alive), (1, Dead), true);
        check((1, Suspect), (1, Dead), true);
        check((1, Suspect), (2, Alive), true);
        check((1, Dead), (2, Alive), true);
        check((1, Suspect), (1, Alive), false);
        check((1, Dead), (1, Alive), false);
        check((1, Dead), (1, Suspect), false);
        check((2, Alive), (1, Dead), false);
    }

    #[test]
    fn members_outside_the_list_are_ignored() {
        let mut members = members(3);
        assert!(!members.apply(Time(0), update(4, 0, MemberState::Dead, 1)));
        members.apply(Time(0), update(3, 0, MemberState::Suspect, 1));
        members.set([NodeId(1), NodeId(2)].into());
        members.check_invariants();
        assert_eq!(members.updates_for(NodeId(2)), []);
    }

    #[test]
    fn confirmations_shorten_a_suspicion() {
        let check = |count: u64, by: &[u64], seconds: u32| {
            let mut members = members(count);
            for by in by {
                members.apply(Time(0), update(2, 0, MemberState::Suspect, *by));
            }
            let last = Time(0) + SECOND * seconds;
            assert!(members.expired(last - SECOND, SECOND).is_empty(), "{count} members, {by:?}");
            assert_eq!(members.expired(last, SECOND).len(), 1, "{count} members, {by:?}");
        };
        check(9, &[1], 24);
        check(9, &[1, 1], 24);
        check(9, &[1, 3], 14);
        check(9, &[1, 3, 4], 9);
        check(9, &[1, 3, 4, 5], 4);
        check(9, &[1, 3, 4, 5, 6], 4);
        // With three members, only one other can confirm; with two, none.
        check(3, &[1], 9);
        check(3, &[1, 3], 4);
        check(2, &[1], 4);
    }

    #[test]
    fn updates_are_sent_a_bounded_number_of_times_newest_first() {
        let mut members = members(50);
        for id in 3..=12 {
            members.apply(Time(0), update(id, 0, MemberState::Dead, 1));
        }
        let first = members.updates_for(NodeId(2));
        assert_eq!(first.len(), MAX_UPDATES);
        assert_eq!(first[0].id, NodeId(12));
        let sent: usize = (0..100).map(|_| members.updates_for(NodeId(2)).len()).sum();
        assert_eq!(first.len() + sent, 10 * 8);
        members.check_invariants();
    }

    #[test]
    fn a_suspect_hears_of_it_at_once_and_always() {
        let mut members = members(5);
        members.apply(Time(0), update(2, 0, MemberState::Suspect, 1));
        for _ in 0..20 {
            assert_eq!(members.updates_for(NodeId(2)), [update(2, 0, MemberState::Suspect, 1)]);
        }
    }

    #[test]
    fn logarithms_are_close() {
        for (n, expect) in
            [(1, 0), (2, 301), (10, 1_000), (100, 2_000), (1_000, 3_000), (10_000, 4_000)]
        {
            let found = log10_thousandths(n);
            assert!(found <= expect && found + 30 >= expect, "{n}: {found}");
        }
    }
}

//! Takes a full replica out of its group, while the others have clearly more room.
//!
//! **Problem:** a replica that takes entries fills its disk, and then its node stops. **Idea:** it
//! ignores all messages of leaders, as if the network had lost them. So a leader treats it as down,
//! and it treats its clients as a node does that is cut off. It starts no election, but still
//! votes. A leader hands over first.
//!
//! **Invariant:** a pause only loses messages and delays elections. So no guarantee of Raft depends
//! on it, even if the members disagree about it.
//!
//! Source: ADR 68.

use crate::room::{Room, Rooms};
use quorate_consensus::raft::{Body, Raft, Role};
use quorate_types::{NodeId, Time, bug, reach};

/// A handover blocks writes for up to an election timeout. So the next attempt waits for this many.
const RETRY_TIMEOUTS: u32 = 2;

#[derive(Default)]
pub(super) struct Pause {
    /// The room of this node.
    room: Room,
    /// Whether the group can do without this replica, and should.
    is_spared: bool,
    /// Whether this replica has no room for the entries that it has missed. Then it pauses even if
    /// the group needs it.
    is_too_far_behind: bool,
    /// How often this node has tried to hand over, and when it may try again.
    attempts: usize,
    retry_at: Time,
}

impl Pause {
    pub fn set_room(&mut self, room: Room) {
        self.room = room;
        self.is_too_far_behind &= room == Room::Exhausted;
    }

    /// Call this when the rooms or the members may have changed.
    pub fn update(&mut self, rooms: &Rooms, raft: &Raft) {
        let replicas = raft.configuration();
        self.is_spared = match self.room {
            Room::Ample => false,
            // Without this margin, the first entries after a pause would begin the next one.
            Room::Tight | Room::AboveLimit | Room::Recovering | Room::Low => {
                self.is_spared && rooms.has_ample_quorum(replicas)
            }
            Room::Full | Room::Exhausted => rooms.pauses(replicas, raft.id()),
        };
        bug!(FULL_REPLICA_NEVER_PAUSES, self.is_spared = false);
    }

    /// Whether this replica pauses, or will after its handover.
    pub fn is_due(&self) -> bool {
        self.is_spared || self.is_too_far_behind
    }

    pub fn is_paused(&self, raft: &Raft) -> bool {
        self.is_due() && raft.role() != Role::Leader
    }

    /// Whether the core must not get this message.
    pub fn ignores(&mut self, raft: &Raft, body: &Body) -> bool {
        if self.room == Room::Exhausted && is_for_catching_up(body) {
            self.is_too_far_behind = true;
        }
        bug!(EXHAUSTED_REPLICA_CATCHES_UP, self.is_too_far_behind = false);

        let is_ignored =
            self.is_paused(raft) && (body.is_of_leader() || matches!(body, Body::TimeoutNow));
        reach!("node: a paused replica ignored its leader", if is_ignored);
        is_ignored
    }

    /// The member that this leader should hand over to now, so that it can pause.
    pub fn successor(&mut self, now: Time, rooms: &Rooms, raft: &Raft) -> Option<NodeId> {
        bug!(FULL_LEADER_STAYS, return None);
        if !self.is_due() || now < self.retry_at {
            return None;
        }

        // They take turns, because one may be unable to campaign.
        let voters = raft.configuration().voters().iter().copied();
        let mut candidates: Vec<NodeId> =
            voters.filter(|id| rooms.can_stand_in(*id) && raft.has_caught_up(*id)).collect();
        // A bad leader would stay: during the pause, the others may be no quorum without it.
        if candidates.iter().any(|id| !raft.has_resigned(*id)) {
            candidates.retain(|id| !raft.has_resigned(*id));
        }
        let successor = candidates[self.attempts.checked_rem(candidates.len())?];
        assert_ne!(successor, raft.id(), "only followers have caught up");

        self.attempts += 1;
        self.retry_at = now + raft.config().election_timeout_max * RETRY_TIMEOUTS;
        Some(successor)
    }
}

/// Whether this is only a part of the committed data that its receiver lacks.
fn is_for_catching_up(body: &Body) -> bool {
    match body {
        Body::Append { entries, commit, .. } => {
            entries.last().is_some_and(|last| last.index < *commit)
        }
        Body::SnapshotChunk { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Pause;
    use crate::Room::{Ample, Exhausted, Full, Low, Recovering, Tight};
    use crate::group::three_voters::{self, ELECTED_AT, hear};
    use crate::{Effect, Group, Input, PeerMessage, Room, Rooms};
    use quorate_consensus::raft::{Body, Entry, Message, Payload, Raft};
    use quorate_types::{GroupId, LogIndex, NodeId, Term, Time};
    use std::sync::Arc;

    const GROUP: GroupId = GroupId(1);

    fn follower() -> Group {
        Group::new(GROUP, three_voters::follower())
    }

    fn set_rooms(group: &mut Group, all: [Room; 3]) {
        let limited = (1..).map(NodeId).zip(all).filter(|(_, room)| *room != Ample).collect();
        let rooms = Arc::new(Rooms { limited, ..Rooms::default() });
        group.step(Time(1), Input::Rooms { rooms }, &mut Vec::new());
    }

    fn receive(group: &mut Group, body: Body) -> Vec<Effect> {
        let message = PeerMessage::Raft(Message { term: Term(1), body });
        let input = Input::Peer { from: NodeId(2), group: GROUP, message, sent_at: Time(1) };
        let mut effects = Vec::new();
        group.step(Time(1), input, &mut effects);
        effects
    }

    /// Whether it takes the next entry, from a leader that has committed this many more.
    fn takes_entry(group: &mut Group, lag: u64) -> bool {
        let previous_index = group.raft().last_index();
        let index = previous_index.next();
        let body = Body::Append {
            previous_index,
            previous_term: group.raft().term_at(previous_index).expect("the log has its end"),
            entries: vec![Entry { index, term: Term(1), payload: Payload::NoOp }],
            commit: LogIndex(index.0 + lag),
        };
        receive(group, body);
        group.raft().last_index() == index
    }

    #[test]
    fn a_replica_resumes_with_a_margin_or_when_it_is_needed() {
        let mut group = follower();
        let mut check = |rooms, expect| {
            set_rooms(&mut group, rooms);
            assert_eq!(takes_entry(&mut group, 0), expect, "{rooms:?}");
        };
        check([Recovering, Ample, Ample], true);
        check([Tight, Ample, Ample], true);
        check([Low, Ample, Ample], true);
        check([Full, Ample, Ample], false);
        check([Tight, Ample, Ample], false);
        check([Ample, Ample, Ample], true);
        check([Exhausted, Ample, Ample], false);
        check([Exhausted, Ample, Tight], true);
    }

    #[test]
    fn a_replica_catches_up_only_from_half_of_its_reserve() {
        let mut group = follower();
        let mut check = |own, lag, expect| {
            set_rooms(&mut group, [own, Full, Full]);
            assert_eq!(takes_entry(&mut group, lag), expect, "{own:?}, {lag}");
        };
        check(Full, 9, true);
        check(Exhausted, 8, false);
        check(Exhausted, 0, false);
        check(Full, 8, true);
    }

    #[test]
    fn a_full_leader_hands_over_to_a_resigned_member_only_if_there_is_no_other() {
        let mut leader = three_voters::leader_after_resignation();
        let successor = |member: &Raft| {
            let mut pause = Pause { is_spared: true, ..Pause::default() };
            pause.successor(ELECTED_AT, &Rooms::default(), member)
        };

        hear(&mut leader, 2, Body::AppendAccepted { matched: LogIndex(1) });
        assert_eq!(successor(&leader), Some(NodeId(2)));
        hear(&mut leader, 3, Body::AppendAccepted { matched: LogIndex(1) });
        assert_eq!(successor(&leader), Some(NodeId(3)));
    }

    #[test]
    fn a_paused_replica_votes_but_starts_no_election() {
        let mut group = follower();
        set_rooms(&mut group, [Full, Ample, Ample]);
        let vote = Body::Vote { last_index: LogIndex(0), last_term: Term(0), transfer: false };
        let effects = receive(&mut group, vote);
        let has_vote =
            |effect: &Effect| matches!(effect, Effect::Append { then, .. } if !then.is_empty());
        assert!(effects.iter().any(has_vote), "{effects:?}");

        let mut group = follower();
        let mut campaigns = |rooms, at_ms| {
            set_rooms(&mut group, rooms);
            let mut effects = Vec::new();
            group.step(Time::from_millis(at_ms), Input::Tick { unix: None }, &mut effects);
            effects.iter().any(|effect| matches!(effect, Effect::Send { .. }))
        };
        assert!(!campaigns([Full, Ample, Ample], 10_000));
        assert!(campaigns([Full, Full, Ample], 20_000));
    }
}

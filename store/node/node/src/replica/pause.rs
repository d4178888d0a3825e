//! Takes a full replica out of its shard, while the others have clearly more room.
//!
//! **Problem:** a replica that takes updates fills its node. But if it stopped all writes instead,
//! it would do more harm than a dead one. **Idea:** it drops its messages, as if the network had
//! lost them. So the others count it as down, and it catches up later like one that was away. It
//! falls silent only when another replica has its own writes.
//!
//! While a replica pauses, nothing becomes stable, and no replica can sweep. So a replica that is
//! full of spilled rows does not pause. Its shard refuses writes instead, until the sweep.
//!
//! **Invariant:** a pause only loses messages and refuses requests. So no guarantee of the data
//! depends on it, even if the members disagree about it.
//!
//! Source: ADR 70.

use crate::room::{Growth, Room, Rooms};
use quorate_consensus::raft::Configuration;
use quorate_leaderless::{Body, Config, Leaderless};
use quorate_types::bug;
use std::sync::Arc;

#[derive(Default)]
pub struct Pause {
    rooms: Arc<Rooms>,
    /// The room of this node.
    room: Room,
    /// Whether the shard can do without this replica, and should.
    is_spared: bool,
    /// Whether this replica has no room for the rows that it has missed. Then it pauses even if the
    /// shard needs it.
    is_too_far_behind: bool,
    /// Whether the quorums need a full replica, although [`Rooms::decide`] admits growth. It does
    /// not know them.
    needs_full_replica: bool,
}

impl Pause {
    pub fn set_rooms(&mut self, rooms: Arc<Rooms>) {
        self.rooms = rooms;
    }

    /// Call this when the rooms, the replicas or the quorums may have changed. `is_merging`: chunks
    /// of another replica wait for their merge. `has_spilled_much`: it exceeds its spill limit.
    pub fn update(
        &mut self,
        core: &Leaderless,
        config: &Config,
        is_merging: bool,
        has_spilled_much: bool,
    ) {
        // A merge can end with many spilled rows. But these end no pause: the live data of any
        // paused replica expires, and its shard would stop again and again.
        let must_stay = (has_spilled_much || is_merging) && !self.is_paused();

        let rooms = &self.rooms;
        self.room = rooms.of(config.node);
        self.is_too_far_behind |= is_merging;
        self.is_too_far_behind &= self.room == Room::Exhausted;
        if rooms.limited.is_empty() {
            self.is_spared = false;
            self.needs_full_replica = false;
            return;
        }

        let replicas = Configuration::of_voters(core.replicas().nodes().collect());
        let needed = if config.is_strict { config.write_quorum.max(config.read_quorum) } else { 1 };
        let has_quorums = core.replicas().has_quorum(|_| needed, |id| rooms.can_stand_in(id));
        let can_continue = has_quorums && rooms.has_stand_ins(&replicas);

        self.is_spared = match self.room {
            Room::Ample => false,
            // Without this margin, the first updates after a pause would begin the next one.
            Room::Tight | Room::AboveLimit | Room::Recovering | Room::Low => {
                self.is_spared && can_continue
            }
            Room::Full | Room::Exhausted => {
                replicas.contains(config.node) && can_continue && !must_stay
            }
        };
        bug!(FULL_REPLICA_TAKES_UPDATES, self.is_spared = false);

        let has_full = replicas.members().any(|id| rooms.of(id).is_full());
        self.needs_full_replica =
            has_full && !has_quorums && rooms.decide(&replicas, false) == Growth::Admitted;
    }

    pub fn is_paused(&self) -> bool {
        self.is_spared || self.is_too_far_behind
    }

    /// Whether this node has no room for more data.
    pub fn is_full(&self) -> bool {
        self.room.is_full()
    }

    /// Whether there is room to merge the rows that this replica has received.
    pub fn can_catch_up(&self) -> bool {
        !self.is_too_far_behind
    }

    /// Whether this replica must refuse writes that add data.
    pub fn refuses_growth(&self) -> bool {
        self.needs_full_replica
    }

    /// Whether the core must not get this message.
    pub fn ignores(&mut self, core: &Leaderless, body: &Body) -> bool {
        if self.room == Room::Exhausted && matches!(body, Body::Rows(_)) {
            self.is_too_far_behind = true;
        }

        match body {
            Body::Updates { .. } | Body::Rows(_) => self.is_paused(),
            // Its sender has no data, and this may be the only copy that is left.
            Body::Fetch(fetch) if fetch.version.is_empty() => false,
            Body::Fetch(_) | Body::Query { .. } => self.is_silent(core),
            // They say whether the others have its writes.
            Body::Acknowledge(_) | Body::Backpressure => false,
        }
    }

    /// Whether this message of the core must not be sent.
    pub fn withholds(&self, core: &Leaderless, body: &Body) -> bool {
        match body {
            Body::Fetch(_) | Body::Backpressure => self.is_paused(),
            // These respond to a request that it has not ignored.
            Body::Rows(_) => false,
            Body::Acknowledge(has) => has.request.is_none() && self.is_silent(core),
            Body::Updates { .. } | Body::Query { .. } => self.is_silent(core),
        }
    }

    /// New replicas wait for the responses of old ones, which cost no room.
    fn is_silent(&self, core: &Leaderless) -> bool {
        self.is_paused() && !core.has_lone_writes() && !core.replicas().is_moving()
    }
}

//! The wall clocks of the hosts. The members of a cluster with leaderless keyspaces compare them, as in the driver.
//!
//! Leaders use the clock of their own node. Leaderless replicas use the time that most clocks show, so some of them can
//! be very wrong.

use super::noise::Topic;
use super::{MS, World};
use crate::violation::Invariant;
use quorate_membership::ClusterVersion;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Input, PeerMessage};
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Time};

/// The wall-clock time at the start of a run: a day in 2023.
const BEGINNING_MS: i64 = 1_700_000_000_000;
/// Maximum skew of a clock that is right.
const SKEW_MAX_MS: u64 = 50;
/// The skew of a wrong clock, in either direction.
const WRONG_MS: (u64, u64) = (2_000, 10_000);
/// In the end, the time of a replica may differ from the right one by this much.
const DIFFERENCE_MAX_MS: u64 = 1_000;

impl World {
    /// The time that the wall clock of `id` shows.
    pub(super) fn unix(&self, id: NodeId) -> UnixMs {
        UnixMs(self.true_unix_ms() + self.hosts[&id].wall_clock_ahead_ms)
    }

    fn true_unix_ms(&self) -> i64 {
        BEGINNING_MS + i64::try_from(self.env.now().0 / MS).unwrap_or(i64::MAX)
    }

    /// How far a node's wall clock is ahead without faults.
    pub(super) fn skew_ms(&self, id: NodeId) -> i64 {
        if let Some(redis) = &self.env.scenario.redis {
            return redis.skew_ms(id.0);
        }
        if !self.env.checks.has_shards() {
            return 0;
        }
        let mut rng = self.env.timeline.noise().of(Topic::WallClock, id.0, 0);
        let skew_ms = rng.below(SKEW_MAX_MS) as i64;
        if !self.has_wrong_clock(id) {
            return skew_ms;
        }
        let wrong_ms = rng.between(WRONG_MS.0, WRONG_MS.1) as i64;
        if rng.chance(1, 2) { wrong_ms } else { -wrong_ms }
    }

    /// Whether the clock of `id` is among the wrong ones: up to a minority of the initial members.
    fn has_wrong_clock(&self, id: NodeId) -> bool {
        let (nodes, mut rng) =
            (self.env.scenario.nodes, self.env.timeline.noise().of(Topic::WallClock, 0, 0));
        let (first, count) = (rng.below(nodes), rng.below(nodes.div_ceil(2)));
        id.0 <= nodes && (id.0 + nodes - 1 - first) % nodes < count
    }

    /// Passes the time to the replicas of `id`.
    pub(super) fn tick_node(&mut self, id: NodeId) {
        let (now, unix) = (self.env.now(), self.unix(id));
        let host = self.host(id);
        let local = host.clock.local(now);
        let unix = host.up().clocks.common(local, unix);
        self.step(id, Input::Tick { unix });
    }

    /// Exchanges the time with the other members.
    pub(super) fn compare_clocks(&mut self, id: NodeId) {
        let now = self.env.now();
        let host = self.host(id);
        let local = host.clock.local(now);
        for (to, asks) in host.up().clocks.receivers(local) {
            self.send_time(id, to, asks);
        }
    }

    fn send_time(&mut self, id: NodeId, to: NodeId, asks: bool) {
        let message = PeerMessage::WallClock { unix: self.unix(id), asks };
        self.send(id, to, DEFAULT_GROUP, &message);
    }

    /// `id` receives the time of another member, which was sent at `sent_at` by its own clock.
    pub(super) fn on_time(&mut self, id: NodeId, sent_at: Time, from: NodeId, (unix, asks): (UnixMs, bool)) {
        let now = self.env.now();
        let host = self.host(id);
        let local = host.clock.local(now);
        // The sender knows the time of this node from an earlier message, which took about as long.
        let earliest = Time(sent_at.0.saturating_sub(local.since(sent_at).as_nanos() as u64));
        host.up().clocks.on_time((earliest, local), from, unix);
        if asks {
            self.send_time(id, from, false);
        }
    }

    /// Checks that the replicas of healed nodes use the right time, if most clocks show it.
    pub(super) fn check_clocks(&mut self, core: &[NodeId]) {
        let members = self.env.checks.members();
        let is_right = |id: &&NodeId| self.hosts[id].wall_clock_ahead_ms.unsigned_abs() <= SKEW_MAX_MS;
        let is_known = 2 * core.iter().filter(is_right).count() > members.present.len();
        if !is_known || members.version < ClusterVersion::WALL_CLOCKS {
            return;
        }
        let times = core.iter().filter_map(|id| {
            let host = &self.hosts[id];
            let replica = host.running.as_ref()?.node.replicas().next()?;
            Some((id, replica.unix(host.clock.local(self.env.now())).0 - self.true_unix_ms()))
        });
        let wrong = times.into_iter().find(|(_, ahead_ms)| ahead_ms.unsigned_abs() > DIFFERENCE_MAX_MS);
        if let Some((id, ahead_ms)) = wrong {
            let words = format!(
                "At the end, the replicas of node {id} use a time that is {ahead_ms} ms ahead, although most clocks are right."
            );
            self.env.break_promise(Invariant::CommonTime, words);
        }
    }
}

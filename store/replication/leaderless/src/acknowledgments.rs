//! What the other replicas have: how many copies an update has, and which updates are stable.
//!
//! Problem: a client wants to know that its write survives. And a tombstone can be deleted only
//! when no older write can arrive any more. Idea: every replica regularly announces its version. An
//! update is *replicated* when enough replicas have it. It is *stable* when all replicas have it,
//! and this replica has everything that they had then. An update that conflicts with a stable one
//! was made before its writer knew the stable one. So its writer had it when it acknowledged the
//! stable one, and so it is here.
//!
//! **Invariant:** an update is stable only if it is on the disk of every replica.
//!
//! Source: Baquero, Almeida, Shoker: "Pure operation-based replicated data types" (2017), causal
//! stability.

use crate::Leaderless;
use crate::config::Durability;
use crate::coverage_points;
use crate::input::Effect;
use crate::message::{Acknowledgment, Body, RequestId};
use crate::replicas::{Epoch, Members};
use quorate_types::{NodeId, Time, VersionVector, bug, reach};
use std::collections::VecDeque;
use std::time::Duration;

/// A write that needs a number of copies is accepted while enough replicas lag by at most this many
/// response timeouts. An overload then slows writes down, and a larger one gets them rejected
/// before clients stop waiting.
pub(crate) const MAX_LAG_TIMEOUTS: u32 = 3;

/// What is known of another replica.
pub(crate) struct Peer {
    pub(crate) last_contact: Time,
    /// The newest epoch in which it announced its version.
    epoch: Option<Epoch>,
    /// This field and the next two are from the peer's [`Acknowledgment`]s.
    pub(crate) version: VersionVector,
    pub(crate) durable: VersionVector,
    unix_ms: i64,
    /// Until when its last [`Body::Backpressure`] counts.
    backpressure_until: Time,
}

impl Peer {
    /// Nothing is known yet. The peer counts as reachable until it has been silent for too long.
    pub(crate) fn new(now: Time) -> Self {
        let version = VersionVector::new();
        let durable = VersionVector::new();
        Peer {
            last_contact: now,
            epoch: None,
            version,
            durable,
            unix_ms: i64::MIN,
            backpressure_until: Time(0),
        }
    }

    /// Whether it has announced its version in this epoch.
    pub(crate) fn announced_in(&self, epoch: Epoch) -> bool {
        self.epoch == Some(epoch)
    }
}

/// What the disks of all replicas had at one moment.
struct DurableVersions {
    /// On every disk.
    version: VersionVector,
    /// On any disk.
    all: VersionVector,
    /// `all` contains every update that was made before this time.
    unix_ms: i64,
}

/// Which updates are stable.
///
/// **Invariant:** `version` never shrinks.
pub(crate) struct StableUpdates {
    /// The updates that were reported as stable, including before a restart.
    version: VersionVector,
    /// The updates that become stable once this replica has everything that the others had.
    next: Option<DurableVersions>,
}

impl StableUpdates {
    pub(crate) fn new(version: VersionVector) -> Self {
        StableUpdates { version, next: None }
    }

    pub(crate) fn version(&self) -> &VersionVector {
        &self.version
    }

    pub(crate) fn raise(&mut self, stable: &VersionVector) {
        self.version.merge(stable);
    }

    /// Discards state that depends on the earlier announcements of other replicas.
    pub(crate) fn restart(&mut self) {
        self.next = None;
    }
}

/// When this replica made its latest updates: the others should have them soon.
///
/// **Invariant:** it contains few entries, however many updates there are.
#[derive(Default)]
pub(crate) struct RecentWrites {
    /// The first time and the last number of updates that were made at about the same time.
    groups: VecDeque<(Time, u64)>,
    /// The last number before these.
    before: u64,
}

impl RecentWrites {
    pub(crate) fn on_written(&mut self, now: Time, upto: u64, interval: Duration) {
        match self.groups.back_mut() {
            Some((since, last)) if now.since(*since) < interval => *last = upto,
            _ => self.groups.push_back((now, upto)),
        }
    }

    /// Forgets when updates were made that are older than `max_age`.
    pub(crate) fn on_time(&mut self, now: Time, max_age: Duration) {
        while self.groups.front().is_some_and(|(since, _)| now.since(*since) >= max_age) {
            (_, self.before) = self.groups.pop_front().expect("it was there");
        }
    }

    /// The last number of the updates that are as old as `age`.
    fn upto(&self, now: Time, age: Duration) -> u64 {
        let old = self.groups.partition_point(|(since, _)| now.since(*since) >= age);
        old.checked_sub(1).map_or(self.before, |last| self.groups[last].1)
    }
}

impl Leaderless {
    pub(crate) fn on_acknowledge(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        has: &Acknowledgment,
        out: &mut Vec<Effect>,
    ) {
        if self.has_lost_data(&has.version, out) {
            return;
        }
        has.version.iter().for_each(|(replica, _)| self.learn(replica));
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.epoch = peer.epoch.max(Some(epoch));
        peer.version.merge(&has.version);
        peer.durable.merge(&has.durable);
        // Not the latest time so far: a clock that was ahead for a moment must not let keys expire
        // later.
        peer.unix_ms = has.unix_ms;
        bug!(STABLE_IN_MEMORY, peer.durable.merge(&has.version));
        if let Some(request) = has.request {
            self.on_response(from, request, &has.version);
            if self.fetcher.take_open(request).is_some() {
                self.on_stable_elsewhere(&has.version);
            }
        }
    }

    /// Announces this replica's version to `to`.
    pub(crate) fn acknowledge(
        &self,
        to: NodeId,
        request: Option<RequestId>,
        out: &mut Vec<Effect>,
    ) {
        let durable = self.log.journal.durable().clone();
        let unix_ms = self.log.journal.durable_until(self.unix_ms);
        let version = self.copied_here().clone();
        self.send(
            to,
            Body::Acknowledge(Acknowledgment { request, version, durable, unix_ms }),
            out,
        );
    }

    pub(crate) fn acknowledge_to_all(&self, out: &mut Vec<Effect>) {
        for node in self.others() {
            self.acknowledge(node, None, out);
        }
    }

    /// Sets whether this replica has no room for more data that is not stable. The others learn of
    /// it with the next announcement. It still takes their updates.
    pub fn set_backpressure(&mut self, has_no_room: bool) {
        self.sends_backpressure = has_no_room;
    }

    /// Whether this replica has no room, or another one has said so lately. This is advice: the
    /// caller should refuse writes that add such data.
    #[must_use]
    pub fn has_backpressure(&self) -> bool {
        self.sends_backpressure
            || self.peers.values().any(|peer| self.now < peer.backpressure_until)
    }

    /// The report outlasts a few lost ones, but a replica that dies stops no writes for long.
    pub(crate) fn on_backpressure(&mut self, from: NodeId) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.backpressure_until = self.now + MAX_LAG_TIMEOUTS * self.config.response_timeout;
    }

    /// Schedules the next announcement soon, because a client waits.
    pub(crate) fn announce_soon(&mut self) {
        self.announce_at = self.announce_at.min(self.now + self.config.retry_interval);
    }

    /// Announces this replica's version to all, repeats requests that may be lost, and reports
    /// stable updates.
    pub(crate) fn announce(&mut self, out: &mut Vec<Effect>) {
        // All replicas of a node wake it at the same moments, so that their messages travel
        // together.
        let interval_ns =
            u64::try_from(self.config.announce_interval.as_nanos()).unwrap_or(u64::MAX);
        self.announce_at = Time((self.now.0 / interval_ns + 1).saturating_mul(interval_ns));
        if !self.has_data() {
            return;
        }
        self.acknowledge_to_all(out);
        if self.sends_backpressure {
            self.others().for_each(|node| self.send(node, Body::Backpressure, out));
        }
        self.repeat_queries(out);
        self.report_stable(out);
        self.limit_recent();
        self.check_arrival(out);
        self.confirm_incarnation(out);
        if self.replicated < self.own_sequence() || self.reads.deadline().is_some() {
            self.announce_soon();
        }
    }

    /// Frees most of the updates that are kept only for silent replicas. After a long absence,
    /// these need rows anyway.
    fn limit_recent(&mut self) {
        let max_silence = MAX_LAG_TIMEOUTS * self.config.response_timeout;
        let is_present = |peer: &&Peer| self.now.since(peer.last_contact) < max_silence;
        let absent = self.peers.values().filter(|peer| !is_present(peer));
        let absent: Vec<&VersionVector> = absent.map(|peer| &peer.version).collect();
        if absent.is_empty() {
            return;
        }

        let mut spread = self.log.version().clone();
        for peer in self.peers.values().filter(is_present) {
            spread.intersect(&peer.durable);
        }
        self.log.on_spread(&spread, &absent);
    }

    /// The updates that have a copy on this replica.
    fn copied_here(&self) -> &VersionVector {
        bug!(COPY_CLAIMED_BEFORE_SYNC, return self.log.version());
        match self.config.durability {
            Durability::Disk => self.log.journal.durable(),
            Durability::Memory => self.log.version(),
        }
    }

    fn copied_to(&self, node: NodeId) -> Option<&VersionVector> {
        if node == self.replica.node {
            return Some(self.copied_here());
        }
        let peer = self.peers.get(&node)?;
        bug!(COPY_CLAIMED_BEFORE_SYNC, return Some(&peer.version));
        reach!(
            "leaderless: a peer had a copy only in memory",
            if self.config.durability == Durability::Disk && peer.durable != peer.version
        );
        // The peer may have missed a change of the durability.
        Some(match self.config.durability {
            Durability::Disk => &peer.durable,
            Durability::Memory => &peer.version,
        })
    }

    /// Whether writes wait for a copy on `node`. They do not wait for one that is active but lacks
    /// an update for too long: it may not hear this replica, its disk may be slow, or it may be
    /// catching up. So no write waits longer than `response_timeout`.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        self.is_keeping_up(node, self.config.response_timeout)
    }

    /// Whether `node` is active, and has every update that this replica made `max_lag` ago. A new
    /// replica takes no copies until it has data; then it announces its version.
    fn is_keeping_up(&self, node: NodeId, max_lag: Duration) -> bool {
        let Some(peer) = self.peers.get(&node) else { return true };
        let has_data = peer.epoch.is_some() || self.replicas.current.contains_key(&node);
        let copied = self.copied_by(node);
        reach!(
            "leaderless: an active replica lagged too much to be awaited",
            if has_data && self.is_active(node) && copied < self.recent_writes.upto(self.now, max_lag)
        );
        bug!(LAGGING_REPLICA_AWAITED, return has_data && self.is_active(node));
        has_data && self.is_active(node) && copied >= self.recent_writes.upto(self.now, max_lag)
    }

    /// Whether a message of `node` has arrived lately.
    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        let is_recent =
            |peer: &Peer| self.now.since(peer.last_contact) < self.config.response_timeout;
        self.peers.get(&node).is_none_or(is_recent)
    }

    /// How many replicas are reachable, including this one.
    #[must_use]
    pub fn reachable_replicas(&self) -> usize {
        self.replicas.nodes().filter(|node| self.is_reachable(*node)).count()
    }

    /// For each replica, this one included: up to which number it has the updates of this one.
    pub fn copied(&self) -> impl Iterator<Item = u64> + '_ {
        self.replicas.nodes().map(|node| self.copied_by(node))
    }

    /// How many updates of this incarnation no other replica has, as far as this one knows.
    #[must_use]
    pub fn uncopied(&self) -> u64 {
        let copied = self.others().map(|node| self.copied_by(node)).max().unwrap_or(0);
        self.own_sequence().saturating_sub(copied)
    }

    fn copied_by(&self, node: NodeId) -> u64 {
        self.copied_to(node).and_then(|version| version.get(self.replica)).unwrap_or(0)
    }

    /// Whether a write can be accepted and replicated now. If not, the caller rejects it before it
    /// evaluates it. `quorum` is the number that the client demands, if it does. Then fewer are not
    /// enough, even if the keyspace is not strict.
    #[must_use]
    pub fn accepts_writes(&self, quorum: Option<usize>) -> bool {
        let is_strict = self.config.is_strict || quorum.is_some();
        let quorum = quorum.unwrap_or(self.config.write_quorum);
        let max_lag = MAX_LAG_TIMEOUTS * self.config.response_timeout;
        let is_replicable =
            || self.replicas.has_quorum(|_| quorum, |node| self.is_keeping_up(node, max_lag));
        // No other replica would receive a write from a node that has left the cluster.
        let is_member = !self.replicas.removed.contains(&self.replica.node);
        let can_write = self.has_data()
            && !self.is_starting()
            && !self.is_stopped
            && is_member
            && self.has_capacity();
        can_write && (!is_strict || is_replicable())
    }

    /// Whether the log keeps up with what is written.
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.log.journal.has_capacity(self.now, self.config.max_unsynced_bytes)
    }

    /// Reports updates of this replica that have enough copies now.
    pub(crate) fn report_replicated(&mut self, out: &mut Vec<Effect>) {
        if self.replicated == self.own_sequence() {
            return;
        }
        let mut write_quorum = self.config.write_quorum;
        bug!(OWN_COPY_COUNTED_TWICE, write_quorum -= 1);
        let needed = |set: &Members| {
            let reachable = set.keys().filter(|node| self.is_reachable(**node)).count();
            write_quorum.min(if self.config.is_strict { usize::MAX } else { reachable })
        };
        let here = self.copied_by(self.replica.node);
        let candidates = self.copied().filter(|sequence| *sequence <= here);
        let replicated = candidates.filter(|sequence| {
            self.replicas.has_quorum(needed, |node| self.copied_by(node) >= *sequence)
        });
        let sequence = replicated.max().unwrap_or(0);
        if sequence > self.replicated {
            self.replicated = sequence;
            out.push(Effect::Replicated { sequence });
        }
    }

    /// No write waits longer than `response_timeout` for copies, unless the keyspace is strict.
    pub(crate) fn check_overdue(&self) {
        let durable = self.copied_here().get(self.replica).unwrap_or(0);
        let overdue = self.recent_writes.upto(self.now, self.config.response_timeout);
        let is_late = self.replicated < overdue.min(durable);
        assert!(self.config.is_strict || !is_late, "a write waits for a replica that lags");
    }

    /// Reports which updates are stable: those that were on every disk at one moment, once
    /// everything is here that was on any disk at that moment. Later updates do not matter.
    /// Otherwise, nothing would ever be stable while others write and one link is slow.
    pub(crate) fn report_stable(&mut self, out: &mut Vec<Effect>) {
        if self.stable_updates.next.is_none() {
            self.stable_updates.next = self.common_now();
        }
        let is_here = |common: &mut DurableVersions| {
            bug!(STABLE_BEFORE_DELIVERED, return true);
            self.log.version().includes(&common.all)
        };
        if self.fetcher.has_rows() {
            return coverage_points::STABLE_UPDATES_WAITED.reach();
        }
        match self.stable_updates.next.take_if(is_here) {
            Some(DurableVersions { version, unix_ms, .. }) => {
                self.stable_updates.raise(&version);
                self.log.on_stable(&version);
                out.push(Effect::Stable { version, unix_ms });
            }
            None => coverage_points::STABLE_UPDATES_WAITED.reach(),
        }
    }

    /// What the disks of all replicas have, as far as this replica knows. `None` if one of them has
    /// not announced it in this epoch, or may still take updates of an earlier incarnation.
    fn common_now(&self) -> Option<DurableVersions> {
        let mut version = self.log.journal.durable().clone();
        let mut all = VersionVector::new();
        let mut unix_ms = self.log.journal.durable_until(self.unix_ms);
        let mut peers = self.peers.values();
        bug!(STABLE_WITHOUT_ONE, _ = peers.next());
        for peer in peers {
            let is_known = |(replica, _)| peer.durable.get(replica).is_some();
            let mut refuses_earlier = self.log.version().iter().all(is_known);
            bug!(STABLE_BEFORE_INCARNATION_KNOWN, refuses_earlier = true);
            let mut is_of_epoch = peer.epoch == Some(self.replicas.epoch);
            bug!(STABLE_IN_EARLIER_EPOCH, is_of_epoch = peer.epoch.is_some());
            if !is_of_epoch || !refuses_earlier {
                return None;
            }
            version.intersect(&peer.durable);
            all.merge(&peer.durable);
            unix_ms = unix_ms.min(peer.unix_ms);
        }
        Some(DurableVersions { version, all, unix_ms })
    }
}

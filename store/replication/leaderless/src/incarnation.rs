//! Chooses a replica's incarnation after a start, and handles a disk that has lost data.
//!
//! Problem: nothing in a data directory shows that it is an old copy, for example from a snapshot
//! of a virtual machine. A replica that starts from one has forgotten updates that others have, and
//! the tombstones that they have deleted since. If it continued to count its updates where the copy
//! ends, two updates would have the same dot. Idea:
//! - It continues its incarnation only after a clean shutdown, and if all others confirm that they
//!   know no more of it. Otherwise it begins one with a number that it has never used.
//! - If it lacks updates that were on every disk, it replaces its state with the rows of another
//!   replica. It keeps only those of its own updates that the other one lacks.
//!
//! **Invariant:** no dot is used twice, and a replica has every update that is stable on another
//! one, or replaces its state.

use crate::coverage_points;
use crate::input::Effect;
use crate::message::{Acknowledgment, RequestId};
use crate::reads::Waiter;
use crate::{Data, Leaderless};
use quorate_types::{NodeId, ReplicaId, VersionVector, bug};

/// The incarnation in which `node` starts, and the one that it may have to begin instead. See
/// [`Recovered`] for the last two arguments.
///
/// [`Recovered`]: crate::Recovered
pub(crate) fn at_start(
    node: NodeId,
    version: &VersionVector,
    may_lack_records: bool,
    min_incarnation: u32,
) -> (ReplicaId, Option<ReplicaId>) {
    let known = version.newest_incarnation(node);
    let next = known.map_or(1, |known| known + 1).max(min_incarnation);
    let next = ReplicaId { node, incarnation: next };
    let mut is_whole = !may_lack_records;
    bug!(SEQUENCE_REUSED, is_whole = true);
    match known.filter(|_| is_whole) {
        Some(incarnation) => (ReplicaId { node, incarnation }, Some(next)),
        None => (next, None),
    }
}

impl Leaderless {
    /// Whether this replica does not know yet how it numbers its updates. It takes no writes until
    /// then, for at most [`crate::Config::response_timeout`] after it has learned of the other
    /// replicas.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.next_incarnation.is_some()
    }

    /// Asks the others what they know of this incarnation.
    pub(crate) fn confirm_incarnation(&mut self, out: &mut Vec<Effect>) {
        if self.is_starting() && self.reads.query_for(&Waiter::Start).is_none() {
            self.start_read(Waiter::Start, out);
        }
    }

    /// Continues the incarnation if all others have confirmed it, or begins the next one if they do
    /// not respond in time.
    pub(crate) fn choose_incarnation(&mut self) {
        let Some(next) = self.next_incarnation else { return };
        let Some(read) = self.reads.query_for(&Waiter::Start) else { return };
        let mut is_confirmed =
            self.has_response(read) && self.log.version().includes(&read.version);
        bug!(INCARNATION_UNCONFIRMED, is_confirmed = true);
        if is_confirmed {
            self.end_start();
        } else if read.deadline <= self.now {
            self.begin_incarnation(next);
        }
    }

    fn end_start(&mut self) {
        self.next_incarnation = None;
        self.reads.cancel(&Waiter::Start);
    }

    fn begin_incarnation(&mut self, next: ReplicaId) {
        self.end_start();
        self.replica = next;
        self.replicated = 0;
        self.log.begin(next);
    }

    /// What to do if `version` contains updates of this incarnation that are not here, or a later
    /// incarnation: the disk has lost durable data. A replica that has not made any updates yet
    /// begins a new incarnation. Otherwise it stops, because its updates may have the dots of
    /// others.
    pub(crate) fn has_lost_data(&mut self, version: &VersionVector, out: &mut Vec<Effect>) -> bool {
        let node = self.replica.node;
        let newest = version.newest_incarnation(node).unwrap_or(0);
        let has_lost = version.get(self.replica) > Some(self.own_sequence())
            || newest > self.replica.incarnation;
        if !has_lost {
            return false;
        }
        let next = self.next_incarnation.or((self.own_sequence() == 0).then_some(self.replica));
        if let Some(next) = next {
            self.begin_incarnation(ReplicaId {
                node,
                incarnation: next.incarnation.max(newest + 1),
            });
            return false;
        }
        self.is_stopped = true;
        out.push(Effect::DataLost);
        true
    }

    /// Whether this replica lacks updates that were on every disk. Others may have deleted
    /// tombstones that it needs, so its state must be replaced before it serves clients again.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.data == Data::Outdated
    }

    /// The disk has lost updates or rows. Like an outdated replica, this one replaces its state
    /// before it serves clients.
    pub fn on_damaged(&mut self) {
        bug!(DAMAGED_REPLICA_SERVES, return);
        self.data = Data::Outdated;
    }

    /// Whether this node has made updates that no other replica is known to have on its disk.
    #[must_use]
    pub fn has_lone_writes(&self) -> bool {
        let mut own = self
            .log
            .version()
            .iter()
            .filter(|(origin, sequence)| origin.node == self.replica.node && *sequence > 0);
        own.any(|(origin, sequence)| {
            self.peers.values().all(|peer| peer.durable.get(origin) < Some(sequence))
        })
    }

    /// Tells a replica that lacks stable updates which ones there are, instead of sending what it
    /// lacks.
    pub(crate) fn stable_here(&self, request: RequestId) -> Acknowledgment {
        let version = self.stable_updates.version().clone();
        let durable = self.stable_updates.version().clone();
        Acknowledgment { request: Some(request), version, durable, unix_ms: i64::MIN }
    }

    /// The response to a request for what is missing here: these updates are stable.
    pub(crate) fn on_stable_elsewhere(&mut self, stable: &VersionVector) {
        if !self.log.version().includes(stable) {
            coverage_points::STATE_OUTDATED.reach();
            if let Some(next) = self.next_incarnation {
                self.begin_incarnation(next);
            }
            self.data = Data::Outdated;
        }
    }
}

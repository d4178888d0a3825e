//! Changing the set of replicas.
//!
//! Problem: while data moves to other nodes, two groups of replicas could each believe that they
//! are a quorum. Idea: each change of the set has an epoch. Until the new replicas have all data,
//! the old and the new set both count, and copies and responses are needed in each of them. A
//! replica ignores acknowledgments and requests from an epoch that it does not know. A new replica
//! starts without data and copies the rows of one old replica. It has arrived when it also has what
//! enough old replicas had after they learned of the change. A smaller set needs the same proof,
//! from a replica that stays.
//!
//! **Invariant:** any two quorums have a replica in common, even if one of them does not know the
//! newest set.

use crate::acknowledgments::Peer;
use crate::input::Effect;
use crate::message::{Body, Record};
use crate::reads::Waiter;
use crate::replicas::{Epoch, Replicas};
use crate::{Data, Leaderless};
use quorate_types::{NodeId, Time, VersionVector, bug, reach};
use std::collections::{BTreeMap, BTreeSet};

/// Time for a removed replica to hand over its updates, in response timeouts.
const REMOVED_TIMEOUTS: u32 = 3;
/// After this many response timeouts, an arrival report may be lost. Each report is an entry in the
/// log that all members share.
const REPORT_TIMEOUTS: u32 = 5;

/// This replica's progress in joining the newest set.
pub(crate) struct Arrival {
    /// When it learned of the set.
    since: Time,
    /// When it last reported its arrival.
    reported_at: Option<Time>,
    /// The nodes that may still use a smaller quorum.
    outdated: BTreeSet<NodeId>,
    /// Those that were outdated at any time in this epoch.
    awaited: BTreeSet<NodeId>,
}

impl Arrival {
    pub(crate) fn new(now: Time, outdated: BTreeSet<NodeId>) -> Self {
        Arrival { since: now, reported_at: None, awaited: outdated.clone(), outdated }
    }

    pub(crate) fn on_reported(&mut self, now: Time) {
        self.reported_at = Some(now);
    }
}

impl Leaderless {
    /// These nodes may still use smaller quorums than this one. So no move completes without their
    /// updates.
    pub fn set_outdated(&mut self, nodes: &BTreeSet<NodeId>) {
        self.arrival.awaited.extend(nodes);
        self.arrival.outdated.clone_from(nodes);
    }

    pub(crate) fn on_replicas(&mut self, replicas: Replicas) {
        let since = replicas.since(self.replica.node);
        let is_known = self.replicas.is_known();
        // A node that has left remembers in which epoch. After a restart, its copy of the list may
        // still be an older one.
        let is_old = replicas.epoch < self.replicas.epoch
            || is_known && replicas.epoch == self.replicas.epoch;
        if !is_old && !is_known && since.is_none() {
            // A damaged disk has lost nothing that this node should have.
            self.data = Data::Missing;
        }
        if is_old || !is_known && since.is_none() {
            return;
        }

        // This node has left, or has left and joined again.
        if is_known && since != self.replicas.since(self.replica.node) {
            self.is_stopped = true;
            return;
        }

        let others = replicas.nodes().filter(|node| *node != self.replica.node);
        let mut peers = BTreeMap::new();
        for node in others {
            // What is known about a node is invalid once it has left and joined again.
            let is_same = replicas.since(node) == self.replicas.since(node);
            let known = self.peers.remove(&node).filter(|_| is_same);
            peers.insert(node, known.unwrap_or_else(|| Peer::new(self.now)));
        }
        self.peers = peers;

        self.stable_updates.restart();
        // Some of these may come from nodes that are no longer replicas. The rest will be fetched
        // again.
        self.log.drop_waiting();

        let mut logged = replicas.clone();
        bug!(EPOCH_UNLOGGED, {
            if is_known {
                logged = self.replicas.clone();
            }
        });
        self.log.journal.stage_before_sending(Record::Replicas(logged));

        self.replicas = replicas;
        self.arrival = Arrival::new(self.now, self.arrival.outdated.clone());
        if self.data == Data::Missing
            && has_data(&self.replicas, self.log.version(), self.replica.node)
        {
            self.data = Data::Present;
        }

        self.reads.restart();
        self.announce_soon();
    }

    /// Whether to accept a message that `from` sent in `epoch`.
    pub(crate) fn admits(&self, from: NodeId, epoch: Epoch, body: &Body) -> bool {
        let is_data = matches!(body, Body::Updates { .. } | Body::Rows(_));
        bug!(LEFT_REPLICA_ACCEPTED, {
            if is_data {
                return true;
            }
        });
        let mut is_known = epoch <= self.replicas.epoch || is_data;
        bug!(LATER_EPOCH_COUNTED, is_known = true);
        is_known && self.replicas.since(from).is_some_and(|since| epoch >= since)
    }

    /// A new replica queries the old ones for their versions, until the set changes again. A
    /// remaining replica does the same if the change only removes replicas.
    pub(crate) fn check_arrival(&mut self, out: &mut Vec<Effect>) {
        let is_due = |at| self.now.since(at) >= REPORT_TIMEOUTS * self.config.response_timeout;
        let must_report = self.replicas.must_report(self.replica.node)
            && self.arrival.reported_at.is_none_or(is_due);
        if must_report && self.reads.query_for(&Waiter::Arrival).is_none() {
            self.start_read(Waiter::Arrival, out);
        }
    }

    /// Whether enough old replicas have responded. The others are then too few to acknowledge a
    /// write or to serve a fresh read without knowing this epoch.
    ///
    /// Replicas that have left the cluster must respond too, because some updates may only be
    /// there. But the wait for them is short: they may never come back.
    pub(crate) fn has_arrival_quorum(&self, responded: &BTreeSet<NodeId>) -> bool {
        let Replicas { current, removed, .. } = &self.replicas;
        let old = current.len();
        let write_quorum = self.config.write_quorum;
        let read_quorum = self.config.read_quorum;
        let reads_are_fresh = write_quorum + read_quorum > old;
        let smallest_quorum =
            if reads_are_fresh { write_quorum.min(read_quorum) } else { write_quorum };
        let count = responded.iter().filter(|node| current.contains_key(node)).count();
        bug!(ARRIVED_FROM_ONE, return count > 0);
        let has_waited =
            self.now.since(self.arrival.since) >= REMOVED_TIMEOUTS * self.config.response_timeout;
        let is_gone = |node: &NodeId| has_waited || !self.is_active(*node);
        // The response of a removed replica does not stand for the updates of a silent one.
        let is_enough = count + smallest_quorum.min(old) > old;
        let mut silent =
            current.keys().filter(|node| !responded.contains(node) && !removed.contains(node));
        reach!(
            "leaderless: a move waited for a node that has missed a higher quorum",
            if is_enough && silent.clone().any(|node| self.arrival.awaited.contains(node))
        );
        reach!(
            "leaderless: a removed replica responded while another one was silent",
            if !is_enough && silent.clone().count() > 0 && removed.iter().any(|node| responded.contains(node))
        );
        silent.all(|node| is_enough && !self.arrival.awaited.contains(node))
            && removed.iter().all(|node| responded.contains(node) || is_gone(node))
    }
}

/// Whether a replica with this version has the data: it was there from the start, or it has copied
/// the data.
pub(crate) fn has_data(replicas: &Replicas, version: &VersionVector, node: NodeId) -> bool {
    let has_copied = || version.iter().any(|(other, _)| other.node != node);
    bug!(NEW_REPLICA_TAKES_UPDATES, return replicas.is_known());
    replicas.is_known() && (replicas.current.contains_key(&node) || has_copied())
}

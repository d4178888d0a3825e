//! Delivering updates in causal order.
//!
//! Problem: messages are lost and reordered, but no replica may show an effect without its cause.
//! Idea: an update lists the updates that its writer had delivered before, and waits until all of
//! them are here. So the delivered updates are always complete up to one number per replica.
//!
//! **Invariant:** `version` contains an update only together with its causes.
//!
//! Source: Birman, Schiper, Stephenson: "Lightweight causal and atomic group multicast" (1991),
//! §5.1. Difference: a missing cause is fetched from the replica that sent the update, because that
//! replica has it.

use crate::config::{Config, Durability};
use crate::coverage_points;
use crate::input::{Effect, NewUpdate};
use crate::journal::Journal;
use crate::message::{Acknowledgment, Body, Record, RequestId, Update};
use crate::recent::Recent;
use crate::{Data, Leaderless};
use quorate_types::{Dot, LogIndex, NodeId, ReplicaId, Timestamp, VersionVector, bug};
use std::collections::{BTreeMap, BTreeSet};

/// Updates whose causes are missing, with the replica that sent each.
#[derive(Default)]
struct Waiting {
    updates: BTreeMap<Dot, (NodeId, Update)>,
    len_bytes: usize,
}

impl Waiting {
    /// Drops the update if the queue is full. It will be fetched later.
    fn insert(&mut self, from: NodeId, update: Update, max_bytes: usize) {
        let len_bytes = self.len_bytes + update.len_bytes();
        if self.updates.contains_key(&update.dot) {
            return;
        }
        if len_bytes > max_bytes {
            return coverage_points::WAITING_FULL.reach();
        }

        self.len_bytes = len_bytes;
        self.updates.insert(update.dot, (from, update));
    }

    /// Takes out an update whose causes are all in `version`.
    fn take_deliverable(&mut self, version: &VersionVector) -> Option<Update> {
        let next = |(replica, sequence): (ReplicaId, u64)| Dot {
            replica,
            sequence: sequence.saturating_add(1),
        };
        let is_deliverable = |dot: &Dot| {
            let waiting = self.updates.get(dot);
            waiting.is_some_and(|(_, update)| version.includes(&update.dependencies))
        };
        let dot = version.iter().map(next).find(is_deliverable)?;
        self.remove(dot)
    }

    fn remove(&mut self, dot: Dot) -> Option<Update> {
        let (_, update) = self.updates.remove(&dot)?;
        self.len_bytes -= update.len_bytes();
        Some(update)
    }

    fn retain(&mut self, keep: impl Fn(NodeId, Dot) -> bool) {
        self.updates.retain(|dot, (from, _)| keep(*from, *dot));
        self.len_bytes = self.updates.values().map(|(_, update)| update.len_bytes()).sum();
    }

    fn check_invariants(&self, version: &VersionVector, max_bytes: usize) {
        assert!(self.len_bytes <= max_bytes, "memory is bounded");
        for (dot, (_, update)) in &self.updates {
            let is_next =
                version.get(dot.replica).is_some_and(|sequence| dot.sequence == sequence + 1);
            assert!(!version.contains(*dot), "{dot} is here and waits");
            assert!(!is_next || !version.includes(&update.dependencies), "{dot} waits for nothing");
        }
    }
}

/// The updates that this replica has.
///
/// **Invariant:** everything that enters `version` also enters `journal` and `recent`.
pub(crate) struct CausalLog {
    pub(crate) journal: Journal,
    version: VersionVector,
    /// `version` as of this replica's last update.
    written: VersionVector,
    recent: Recent,
    waiting: Waiting,
}

impl CausalLog {
    /// The log after a start: the rows have `version` as of `position`, and `records` follow.
    pub(crate) fn recover(
        mut version: VersionVector,
        position: LogIndex,
        records: Vec<Record>,
        config: &Config,
    ) -> Self {
        let last = LogIndex(position.0 + records.len() as u64);
        let mut recent = Recent::new(config.max_recent_bytes, version.clone());

        for record in records {
            match record {
                Record::Update(update) if !version.contains(update.dot) => {
                    version.raise(update.dot.replica, update.dot.sequence);
                    recent.push(update);
                }
                Record::Incarnation(replica) => {
                    version.raise(replica, 0);
                }
                // The rows have the data: the driver has checked it.
                Record::Update(_) | Record::RowsMerged(_) | Record::Replicas(_) => {}
            }
        }

        let journal = Journal::new(last, version.clone());
        CausalLog {
            journal,
            version,
            written: VersionVector::new(),
            recent,
            waiting: Waiting::default(),
        }
    }

    pub(crate) fn version(&self) -> &VersionVector {
        &self.version
    }

    pub(crate) fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Begins an incarnation of this replica.
    pub(crate) fn begin(&mut self, replica: ReplicaId) {
        self.version.raise(replica, 0);
        self.journal.stage_before_sending(Record::Incarnation(replica));
    }

    /// Every replica has the updates in `stable`.
    pub(crate) fn on_stable(&mut self, stable: &VersionVector) {
        self.recent.forget(stable);
    }

    /// Only absent replicas with these versions lack the updates in `spread`.
    pub(crate) fn on_spread(&mut self, spread: &VersionVector, absent: &[&VersionVector]) {
        self.recent.limit_for_absent(spread, absent);
    }

    /// A replica that has the causes of waiting updates.
    pub(crate) fn awaited_source(&self) -> Option<NodeId> {
        self.waiting.updates.values().next().map(|(from, _)| *from)
    }

    /// Drops the waiting updates that `node` has made. It may have forgotten them, and asks what is
    /// known here. If not, they come again.
    pub(crate) fn drop_waiting_of(&mut self, node: NodeId) {
        if self.waiting.updates.keys().any(|dot| dot.replica.node == node) {
            self.waiting.retain(|_, dot| dot.replica.node != node);
        }
    }

    pub(crate) fn drop_waiting(&mut self) {
        self.waiting = Waiting::default();
    }

    /// Delivers an update of another replica, or lets it wait for its causes.
    fn receive(&mut self, from: NodeId, update: Update, max_waiting_bytes: usize) {
        if self.is_deliverable(&update) {
            // An earlier copy of this update may be waiting.
            self.waiting.remove(update.dot);
            self.deliver(update);
            self.deliver_waiting();
        } else {
            self.waiting.insert(from, update, max_waiting_bytes);
        }
    }

    fn is_deliverable(&self, update: &Update) -> bool {
        let is_next = self.version.get(update.dot.replica) == update.dot.sequence.checked_sub(1);
        bug!(DELIVERED_BEFORE_CAUSES, return true);
        bug!(ONLY_OWN_ORDER_KEPT, return is_next);
        is_next && self.version.includes(&update.dependencies)
    }

    /// Delivers waiting updates whose causes have arrived.
    fn deliver_waiting(&mut self) {
        while let Some(update) = self.waiting.take_deliverable(&self.version) {
            self.deliver(update);
        }
    }

    fn deliver(&mut self, update: Update) {
        self.version.raise(update.dot.replica, update.dot.sequence);
        self.recent.push(update.clone());
        self.journal.stage(Record::Update(update));
    }

    fn merge_rows(&mut self, version: &VersionVector) {
        self.version.merge(version);
        self.recent.on_rows_merged(version);
        self.journal.stage(Record::RowsMerged(version.clone()));
        self.waiting.retain(|_, dot| !self.version.contains(dot));
        self.deliver_waiting();
    }

    pub(crate) fn check_invariants(&self, max_waiting_bytes: usize) {
        self.journal.check_invariants(&self.version);
        self.recent.check_invariants(&self.version);
        self.waiting.check_invariants(&self.version, max_waiting_bytes);
        assert!(self.version.includes(&self.written), "a version never shrinks");
    }
}

impl Leaderless {
    /// Numbers updates of this replica, logs them, and sends them to the others.
    pub(crate) fn on_write(&mut self, new: Vec<NewUpdate>, out: &mut Vec<Effect>) {
        assert!(
            self.has_data() && !self.is_starting(),
            "a replica without data or incarnation takes no writes"
        );

        let is_new = |(replica, sequence): &(ReplicaId, u64)| {
            *replica != self.replica && *sequence > self.log.written.get(*replica).unwrap_or(0)
        };
        // The first update names what was delivered since the last write. The later ones follow it,
        // so their dependencies are implied.
        let mut dependencies = self.log.version.iter().filter(is_new).collect();

        let mut updates = Vec::with_capacity(new.len());
        for NewUpdate { time, body } in new {
            let made_at = Timestamp { time, replica: self.replica };
            assert!(
                made_at.unix_ms() >= self.unix_ms,
                "a write's time is not from before the last tick"
            );
            let dependencies = std::mem::take(&mut dependencies);
            let update = Update { dot: self.next_dot(), time, dependencies, body };
            self.log.deliver(update.clone());
            updates.push(update);
        }

        self.log.written.clone_from(&self.log.version);
        self.recent_writes.on_written(self.now, self.own_sequence(), self.config.retry_interval);

        // Each message has at least one update, even if that exceeds the limit.
        let max_bytes = self.config.max_message_bytes;
        while !updates.is_empty() {
            let mut len_bytes = 0;
            let fits = updates.iter().take_while(|update| {
                len_bytes += update.len_bytes();
                len_bytes <= max_bytes
            });
            let rest = updates.split_off(fits.count().max(1));
            for node in self.others() {
                self.send(node, Body::Updates { request: None, updates: updates.clone() }, out);
            }
            updates = rest;
        }
        self.announce_soon();
    }

    pub(crate) fn on_updates(
        &mut self,
        from: NodeId,
        request: Option<RequestId>,
        updates: Vec<Update>,
    ) {
        if request.is_some() {
            self.fetcher.on_response(updates.iter().map(Update::len_bytes).sum());
        }

        if !self.has_capacity() {
            coverage_points::LOG_FULL.reach();
            // The updates are dropped, and requested again soon. Otherwise, a slow disk would stop
            // a replica that catches up until the response counts as lost.
            if let Some(request) = request {
                self.on_fetched(request, false);
            }
            return;
        }

        let before = self.log.version.clone();
        let is_empty = updates.is_empty();
        for update in updates {
            self.learn(update.dot.replica);
            if update.dot.replica == self.replica || self.log.version.contains(update.dot) {
                continue;
            }
            self.log.receive(from, update, self.config.max_waiting_bytes);
        }

        if let Some(request) = request {
            self.on_fetched(request, self.log.version != before);
            if is_empty {
                self.has_everything_of(from);
            }
        }
    }

    /// The state now contains `version`, because rows of another replica were merged.
    pub(crate) fn merge_rows(&mut self, version: &VersionVector) {
        self.data = Data::Present;
        for (replica, _) in version.iter() {
            self.learn(replica);
        }
        self.log.merge_rows(version);
    }

    /// Records that an incarnation exists. Its node may have lost updates of the earlier one. If
    /// another replica has delivered them, they spread from there. Otherwise nobody may deliver
    /// them any more, because tombstones that are newer may be deleted already.
    pub(crate) fn learn(&mut self, replica: ReplicaId) {
        if self.log.version.get(replica).is_some() {
            return;
        }
        if self.log.version.newest_incarnation(replica.node) < Some(replica.incarnation) {
            self.log.waiting.retain(|from, _| from != replica.node);
            if let Some(peer) = self.peers.get_mut(&replica.node) {
                peer.version = peer.durable.clone();
            }
        }

        self.log.version.raise(replica, 0);
        bug!(INCARNATION_UNLOGGED, return);
        self.log.journal.stage(Record::Incarnation(replica));
    }

    /// Writes the records of this step to the log, delivers updates to the state, and acknowledges
    /// them to their writers.
    pub(crate) fn flush(&mut self, out: &mut Vec<Effect>) {
        let Some((position, records)) =
            self.log.journal.flush(self.now, &self.log.version, self.unix_ms)
        else {
            return;
        };

        // The state already has the updates of this replica.
        let others = records.iter().filter_map(|record| match record {
            Record::Update(update) if update.dot.replica != self.replica => Some(update.clone()),
            _ => None,
        });
        let updates: Vec<Update> = others.collect();
        let writers: BTreeSet<NodeId> =
            updates.iter().map(|update| update.dot.replica.node).collect();

        let mut then = Vec::new();
        for writer in writers.into_iter().filter(|node| self.peers.contains_key(node)) {
            match self.config.durability {
                // The acknowledgment is sent when this write is durable, so it can promise the
                // whole version.
                Durability::Disk => {
                    let version = self.log.version.clone();
                    let unix_ms = self.unix_ms;
                    let durable = version.clone();
                    let has = Acknowledgment { request: None, version, durable, unix_ms };
                    then.push((writer, self.message(Body::Acknowledge(has))));
                }
                Durability::Memory => self.acknowledge(writer, None, out),
            }
        }

        out.push(Effect::Append { position, records, then });
        if !updates.is_empty() {
            out.push(Effect::Deliver { updates });
        }
    }
}

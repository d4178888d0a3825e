//! **Causality:** a replica has an update only together with its causes. **Convergence:** it shows
//! exactly the merged state of its updates. So replicas with the same updates show the same data.
//! **Disk durability:** a restart loses no synced data.
//!
//! Each replica logs the updates that it creates and delivers, in order. The oracle reads them from
//! there. The causes of an update are everything that its writer had when it created the update.

use crate::oracle::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_consensus::raft::{LogWrite, Payload};
use quorate_crdt::MergedData;
use quorate_leaderless::{Record, Update};
use quorate_node::declaration::{DATABASES_MAX, Level};
use quorate_node::{Effect, Replica};
use quorate_table::MemoryTables;
use quorate_types::codec::decode_whole;
use quorate_types::{Dot, GroupId, LogIndex, NodeId, ReplicaId, StateHash, VersionVector};
use std::collections::BTreeMap;

/// For 1 of this many sets of updates, the oracle merges them itself and compares the result with
/// the data of the replica.
const MERGED_ONE_OF: usize = 64;

struct KnownUpdate {
    update: Update,
    causes: VersionVector,
}

/// The updates of a node, as sets.
#[derive(Default)]
pub(super) struct Held {
    /// The updates in its replica now.
    now: VersionVector,
    /// The updates that were ever in its replica, at least in memory.
    ever: VersionVector,
    /// The updates that were ever on its disk.
    copied: VersionVector,
    /// The updates that must survive a crash: everything on its disk since it last started to store
    /// the data.
    stored: VersionVector,
    /// The part of `stored` that its synced log contains or refers to.
    logged: VersionVector,
    /// Whether the node stores the data.
    keeps_data: bool,
    left_at: LogIndex,
    /// The updates in the rows that have just become durable.
    rows: Option<VersionVector>,
}

pub(super) struct Updates {
    group: GroupId,
    level: &'static str,
    made: BTreeMap<Dot, KnownUpdate>,
    nodes: BTreeMap<NodeId, Held>,
    /// What the first replica with a given set of updates showed.
    shown: BTreeMap<Vec<(ReplicaId, u64)>, (NodeId, StateHash)>,
}

fn records(write: &LogWrite) -> impl Iterator<Item = (LogIndex, Record)> + '_ {
    write.entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Command(bytes) => Some((entry.index, decode_whole(bytes.clone()).ok()?)),
        _ => None,
    })
}

impl Updates {
    pub(super) fn new(group: GroupId, level: Level) -> Self {
        Updates {
            group,
            level: level.name(),
            made: BTreeMap::new(),
            nodes: BTreeMap::new(),
            shown: BTreeMap::new(),
        }
    }

    /// How many nodes ever had the update on disk, or in memory if `in_memory` is set.
    pub(super) fn copies(&self, dot: Dot, in_memory: bool) -> usize {
        let has = |held: &&Held| (if in_memory { &held.ever } else { &held.copied }).contains(dot);
        self.nodes.values().filter(has).count()
    }

    /// Whether the update was ever on the disk of one of these nodes.
    pub(super) fn were_copied_to(&self, dot: Dot, nodes: &[NodeId]) -> bool {
        nodes.iter().filter_map(|node| self.nodes.get(node)).any(|held| held.copied.contains(dot))
    }

    /// The update with this sequence number from the newest possible incarnation of a node.
    pub(super) fn newest(&self, node: NodeId, sequence: u64) -> Option<Dot> {
        let incarnation = self.now(node).newest_incarnation(node).unwrap_or(0);
        let dot = |incarnation| Dot { replica: ReplicaId { node, incarnation }, sequence };
        (1..=incarnation).rev().map(dot).find(|dot| self.made.contains_key(dot))
    }

    pub(super) fn ever(&self, node: NodeId) -> &VersionVector {
        &self.nodes[&node].ever
    }

    pub(super) fn now(&self, node: NodeId) -> &VersionVector {
        &self.nodes[&node].now
    }

    pub(super) fn stored(&self, node: NodeId) -> &VersionVector {
        &self.nodes[&node].stored
    }

    pub(super) fn on_started(&mut self, node: NodeId, replica: &Replica) -> Check {
        let version = replica.core().version();
        let me = replica.core().replica();
        let held = self.nodes.entry(node).or_default();
        if !version.includes(&held.stored) {
            let description =
                format!("Node {node} starts with {version}, but {} was on its disk.", held.stored);
            return broken(Invariant::DiskDurability, description);
        }
        held.now.clone_from(version);
        held.ever.merge(version);
        held.copied.merge(version);
        held.stored.merge(version);
        held.keeps_data = keeps_data(replica);
        // An update number may be used again only if no other node knows this incarnation.
        let is_lost = |dot: &Dot| dot.replica == me && !version.contains(*dot);
        let lost: Vec<Dot> = self.made.keys().copied().filter(is_lost).collect();
        for dot in lost {
            if let Some((other, _)) =
                self.nodes.iter().find(|(id, held)| **id != node && held.ever.contains(dot))
            {
                let description = format!(
                    "Node {node} has lost its update {dot} and will use this number again, but node {other} has the update."
                );
                return broken(Invariant::Convergence, description);
            }
            self.made.remove(&dot);
            let has = |updates: &[(ReplicaId, u64)]| {
                updates
                    .iter()
                    .any(|(replica, upto)| *replica == dot.replica && *upto >= dot.sequence)
            };
            self.shown.retain(|updates, _| !has(updates));
        }
        Ok(())
    }

    pub(super) fn on_stepped(
        &mut self,
        node: NodeId,
        replica: &Replica,
        effects: &[Effect],
    ) -> Check {
        let own = self.group;
        let appended = effects.iter().filter_map(|effect| match effect {
            Effect::Append { group, log, .. } if *group == own => Some(records(log)),
            _ => None,
        });
        let version = replica.core().version();
        self.on_rows(node, version)?;
        appended.flatten().try_for_each(|(_, record)| self.on_record(node, record))?;
        let held = self.nodes.entry(node).or_default();
        let kept_data = std::mem::replace(&mut held.keeps_data, keeps_data(replica));
        if !held.keeps_data {
            if kept_data {
                // Other nodes store the data now. If this node stores it again later, it starts
                // without any data.
                held.stored.clone_from(version);
                held.logged.clone_from(version);
                held.left_at = replica.core().position();
            }
            held.now.clone_from(version);
            return Ok(());
        }
        if !held.now.includes(version) {
            let description = format!(
                "Node {node} has the updates {version}, but it delivered only {}.",
                held.now
            );
            return broken(Invariant::Causality, description);
        }
        self.check_shown(node, replica)
    }

    /// Rows from another replica may have become durable on `node`. They count when its replica
    /// knows it.
    fn on_rows(&mut self, node: NodeId, version: &VersionVector) -> Check {
        let held = self.nodes.entry(node).or_default();
        let Some(mut rows) = held.rows.take() else { return Ok(()) };
        rows.intersect(version);
        if held.now.includes(&rows) {
            return Ok(());
        }
        held.now.merge(&rows);
        let now = &held.now;
        let lacks =
            |(dot, made): &(&Dot, &KnownUpdate)| now.contains(**dot) && !now.includes(&made.causes);
        match self.made.iter().find(lacks) {
            Some((dot, made)) => without_causes(node, *dot, &made.causes, now),
            None => Ok(()),
        }
    }

    fn on_record(&mut self, node: NodeId, record: Record) -> Check {
        let Record::Update(update) = record else { return Ok(()) };
        let dot = update.dot;
        let held = self.nodes.entry(node).or_default();
        match self.made.get(&dot) {
            Some(made) if made.update != update => {
                let description = format!(
                    "Two different updates have the number {dot}. Node {node} has the second one."
                );
                return broken(Invariant::Convergence, description);
            }
            Some(made) if !held.now.includes(&made.causes) => {
                return without_causes(node, dot, &made.causes, &held.now);
            }
            Some(_) => {}
            None => {
                let causes = held.now.clone();
                self.made.insert(dot, KnownUpdate { update, causes });
            }
        }
        held.now.raise(dot.replica, dot.sequence);
        held.ever.raise(dot.replica, dot.sequence);
        Ok(())
    }

    /// Compares the data of a replica with another one that has the same updates, and sometimes
    /// with the merged updates.
    fn check_shown(&mut self, node: NodeId, replica: &Replica) -> Check {
        let version = replica.core().version();
        let updates: Vec<(ReplicaId, u64)> =
            version.iter().filter(|(_, sequence)| *sequence > 0).collect();
        let hash = replica.state_hash();
        match self.shown.get(&updates) {
            Some((_, shown)) if *shown == hash => Ok(()),
            // The data contains rows from another replica that are not in the version yet, or never
            // will be because the replica has stopped.
            _ if replica.status().is_merging_rows || replica.core().next_deadline().is_none() => {
                Ok(())
            }
            Some((other, _)) => {
                let description = format!(
                    "Nodes {other} and {node} have the same updates {version}, but show different data."
                );
                broken(Invariant::Convergence, description)
            }
            None => {
                self.shown.insert(updates, (node, hash));
                if self.shown.len().is_multiple_of(MERGED_ONE_OF) {
                    self.check_merged(node, replica)
                } else {
                    Ok(())
                }
            }
        }
    }

    fn check_merged(&self, node: NodeId, replica: &Replica) -> Check {
        let version = replica.core().version();
        let mut merged = MergedData::new(DATABASES_MAX, self.level);
        let no_rows = MemoryTables::new();
        for (dot, KnownUpdate { update, .. }) in
            self.made.iter().filter(|(dot, _)| version.contains(**dot))
        {
            if merged.merge(&no_rows, *dot, update.time, &update.body).is_err() {
                return broken(Invariant::Convergence, format!("Update {dot} cannot be decoded."));
            }
        }
        if merged.state_hash() == replica.state_hash() {
            return Ok(());
        }
        broken(
            Invariant::Convergence,
            format!(
                "The data of node {node} differs from the merged state of its updates {version}."
            ),
        )
    }

    pub(super) fn on_rows_persisted(&mut self, node: NodeId, version: VersionVector) {
        let held = self.nodes.entry(node).or_default();
        held.stored.merge(&version);
        held.copied.merge(&version);
        held.ever.merge(&version);
        held.rows = Some(version);
    }

    pub(super) fn on_persisted(&mut self, node: NodeId, write: &LogWrite) -> Check {
        let held = self.nodes.entry(node).or_default();
        for (index, record) in records(write) {
            let is_current = index > held.left_at;
            match record {
                Record::Update(Update { dot, .. }) => {
                    held.copied.raise(dot.replica, dot.sequence);
                    if is_current {
                        held.stored.raise(dot.replica, dot.sequence);
                        held.logged.raise(dot.replica, dot.sequence);
                    }
                }
                Record::RowsMerged(version) if is_current => _ = held.logged.merge(&version),
                _ => {}
            }
        }
        Ok(())
    }

    /// The disk of a node was replaced by an old copy.
    pub(super) fn on_reverted(&mut self, node: NodeId) {
        let held = self.nodes.entry(node).or_default();
        (held.copied, held.stored, held.logged) = Default::default();
        held.left_at = LogIndex(0);
        held.rows = None;
    }

    /// The tables of a node are deleted while it is down. The node must detect this if its log
    /// refers to the lost data. The other updates do not have to survive.
    pub(super) fn on_tables_deleted(&mut self, node: NodeId) {
        let held = self.nodes.entry(node).or_default();
        held.stored.clone_from(&held.logged);
    }

    /// Checks that all replicas have the same updates and, if all nodes are healthy, no tombstones.
    pub(super) fn check_end(&self, replicas: &[(NodeId, &Replica)], is_whole: bool) -> Check {
        let Some((first, other)) = replicas.first() else { return Ok(()) };
        for (node, replica) in replicas {
            replica.check_invariants();
            let ours = replica.core().version();
            let theirs = other.core().version();
            if !(ours.includes(theirs) && theirs.includes(ours)) {
                let description = format!(
                    "At the end, node {first} has the updates {theirs}, and node {node} has {ours}."
                );
                return broken(Invariant::Convergence, description);
            }
            self.check_merged(*node, replica)?;
            let tombstones = replica.data().tombstones();
            if is_whole && tombstones > 0 {
                let description =
                    format!("At the end, node {node} still has {tombstones} tombstones.");
                return broken(Invariant::Convergence, description);
            }
        }
        Ok(())
    }

    /// Checks that members that should not store the data have none of it.
    pub(super) fn check_left(&self, replicas: &[(NodeId, &Replica)]) -> Check {
        match replicas.iter().find(|(_, replica)| replica.data().registers() > 0) {
            Some((node, _)) => {
                let description = format!(
                    "At the end, node {node} still has data that only other nodes should store."
                );
                broken(Invariant::Convergence, description)
            }
            None => Ok(()),
        }
    }
}

/// A replica that has lost updates still has its own new ones.
fn keeps_data(replica: &Replica) -> bool {
    replica.core().has_data() || replica.core().is_outdated()
}

fn without_causes(
    node: NodeId,
    dot: Dot,
    causes: &VersionVector,
    version: &VersionVector,
) -> Check {
    let description =
        format!("Node {node} has the update {dot} without its causes {causes}: it has {version}.");
    broken(Invariant::Causality, description)
}

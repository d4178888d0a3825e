//! The checks of a run: an oracle for the catalog, for each Raft group and for each shard of a
//! leaderless keyspace.
//!
//! **Invariant:** the first violation is kept, and nothing after it counts.

use crate::client::RequestId;
use crate::oracle::{CatalogOracle, LeaderlessOracle, Oracle, Published};
use crate::scenario::{Keyspace, Scenario};
use crate::violation::{Invariant, Violation};
use crate::world::coverage_points;
use crate::world::environment::keyspaces::Keyspaces;
use crate::world::environment::workers::Workers;
use quorate_consensus::raft::{Configuration, LogWrite, SnapshotMeta};
use quorate_kv::{Kv, View};
use quorate_membership::ClusterMetadata;
use quorate_node::declaration::{self, DEFAULT_GROUP};
use quorate_node::{Effect, Input, Origin, PeerMessage, RedisMessage, RedisResponse, ShardWorker};
use quorate_table::MemoryTables;
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, Term, Time};
use std::collections::BTreeMap;

pub struct Checks {
    groups: BTreeMap<GroupId, Oracle>,
    shards: BTreeMap<GroupId, LeaderlessOracle>,
    catalog: CatalogOracle,
    /// The parent and the first position of each shard that a split has created.
    splits: BTreeMap<GroupId, (GroupId, SnapshotMeta)>,
    has_shards: bool,
    violation: Option<Violation>,
}

/// Applies empty entries up to `first`.
fn age_machine(kv: &mut Kv, first: LogIndex) {
    for index in 1..=first.0 {
        kv.apply(LogIndex(index), Term(1), None).expect("tables without faults");
    }
    kv.commit().expect("tables without faults");
}

/// Whether no fault of the scenario changes a clock.
fn clocks_are_true(scenario: &Scenario) -> bool {
    !scenario.faults.iter().any(|fault| fault.kind.moves_clock())
}

impl Checks {
    #[must_use]
    pub fn new(scenario: &Scenario, keyspaces: &Keyspaces) -> Checks {
        let mut checks = Checks {
            groups: BTreeMap::new(),
            shards: BTreeMap::new(),
            splits: BTreeMap::new(),
            catalog: CatalogOracle::new(&keyspaces.declarations),
            has_shards: scenario.has_leaderless(),
            violation: None,
        };
        for keyspace in keyspaces.declarations.iter() {
            checks.add(keyspace, LogIndex(scenario.settings.first_index), scenario, keyspaces);
        }
        checks
    }

    /// Adds the oracles of a keyspace whose logs begin after `first`.
    fn add(
        &mut self,
        keyspace: &declaration::Keyspace,
        first: LogIndex,
        scenario: &Scenario,
        keyspaces: &Keyspaces,
    ) {
        let settings = &scenario.settings;
        let drift_ppm = settings.clocks.iter().map(|clock| clock.drift_ppm.unsigned_abs()).max();
        let clocks_are_true = clocks_are_true(scenario);

        for group in keyspace.shards() {
            if self.groups.contains_key(&group) {
                continue;
            }
            if !keyspace.level.has_leader() {
                let oracle = LeaderlessOracle::new(
                    keyspace,
                    group,
                    scenario.hosts() as usize,
                    clocks_are_true,
                );
                self.shards.insert(group, oracle);
                continue;
            }

            let tables = Box::new(MemoryTables::new());
            let mut kv = Kv::open_with(tables, settings.machine_options()).expect("memory");
            age_machine(&mut kv, first);
            if group == DEFAULT_GROUP && first > LogIndex(0) {
                keyspaces.restore_catalog(&mut kv);
            }

            let mut oracle = Oracle::new(group, kv, clocks_are_true, drift_ppm.unwrap_or_default());
            if keyspace.data == declaration::Data::Redis {
                oracle.expect_redis(keyspace);
                let is_in_memory =
                    |of: Keyspace| of.name() == keyspace.name && scenario.may_be_in_memory(of);
                if Keyspace::ALL.into_iter().any(is_in_memory) {
                    oracle.expect_memory();
                }
            }
            self.groups.insert(group, oracle);
        }
    }

    /// A node is about to apply an entry of the default keyspace, and its oracle has done so.
    /// Passes changes of the catalog to the other oracles, and new keyspaces to `keyspaces`.
    pub fn follow_catalog(&mut self, now: Time, scenario: &Scenario, keyspaces: &mut Keyspaces) {
        let list = self.groups[&DEFAULT_GROUP].members();
        if !self.catalog.is_news(list) {
            return;
        }
        let created = match self.catalog.on_list(list) {
            Ok(created) => created,
            Err(description) => return self.fail(now, Invariant::Catalog, description),
        };
        for keyspace in created {
            coverage_points::KEYSPACE_CREATED.reach();
            keyspaces.on_created(&keyspace);
            self.add(&keyspace, LogIndex(0), scenario, keyspaces);
        }
        for (shard, declared) in self.catalog.shards() {
            self.groups
                .get_mut(&shard)
                .into_iter()
                .for_each(|oracle| oracle.set_declared(declared));
            self.shards
                .get_mut(&shard)
                .into_iter()
                .for_each(|oracle| oracle.set_declared(declared));
        }
    }

    /// The oracle of `parent` has seen an entry. If that was a split, the log of the child begins
    /// after it.
    pub fn follow_split(&mut self, parent: GroupId) {
        let Some(half) = self.group(parent).and_then(Oracle::take_half) else { return };
        let mut kv = Kv::open(Box::new(MemoryTables::new())).expect("memory");
        age_machine(&mut kv, half.at.index);
        let child = parent.keyspace().shard(half.dataset.buckets().start.into());
        self.splits.insert(child, (parent, half.at.clone()));
        self.group(child).expect("the catalog has each child").begin_with(kv, half);
    }

    /// A router sends a request to a shard.
    pub fn on_routed(&mut self, now: Time, id: NodeId, group: GroupId) {
        let entry = self.members().catalog.keyspaces.get(&group.keyspace());
        if entry.is_some_and(|entry| entry.splits.contains(group.number()))
            && !self.splits.contains_key(&group)
        {
            self.fail(
                now,
                Invariant::Liveness,
                format!(
                    "A request at node {id} waits for shard {group}, which does not exist yet."
                ),
            );
        }
    }

    /// The members with which a split has created a group.
    #[must_use]
    pub fn first_members(&self, group: GroupId) -> Option<&Configuration> {
        self.splits
            .get(&group)
            .map(|(_, first)| &first.configuration)
            .filter(|members| !members.voters().is_empty())
    }

    /// The tables of a replica were replaced. They were at `before`.
    pub fn on_replaced(
        &mut self,
        now: Time,
        id: NodeId,
        group: GroupId,
        before: LogIndex,
        at: &SnapshotMeta,
    ) {
        let is_alone = |(child, (parent, split)): &(&GroupId, &(GroupId, SnapshotMeta))| {
            *parent == group
                && before < split.index
                && split.index <= at.index
                && self.groups[child].newest() == split.index
        };
        let differs = |(_, first): &&(GroupId, SnapshotMeta)| {
            first.index == at.index && first != at && !first.configuration.voters().is_empty()
        };
        if let Some((child, _)) = self.splits.iter().find(is_alone) {
            self.fail(
                now,
                Invariant::Durability,
                format!(
                    "Node {id} skips the split that creates shard {child}, although no quorum has its data."
                ),
            );
        } else if let Some((_, first)) = self.splits.get(&group).filter(differs) {
            self.fail(
                now,
                Invariant::ReplicaEquality,
                format!(
                    "Node {id} begins shard {group} at {at:?}, but its split was at {first:?}."
                ),
            );
        }
    }

    #[must_use]
    pub fn catalog(&self) -> &CatalogOracle {
        &self.catalog
    }

    /// A copy that has just begun to serve.
    pub fn take_published(&mut self) -> Option<Published> {
        self.catalog.take_published()
    }

    /// All Raft groups that are not purged.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied().filter(|group| !self.catalog.is_purged(*group))
    }

    /// All shards of leaderless keyspaces.
    pub fn leaderless_shards(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.shards.keys().copied()
    }

    /// Whether the run has leaderless keyspaces, now or later.
    #[must_use]
    pub fn has_shards(&self) -> bool {
        self.has_shards
    }

    /// The oracle of a Raft group; `None` for a leaderless shard.
    pub fn group(&mut self, group: GroupId) -> Option<&mut Oracle> {
        self.groups.get_mut(&group)
    }

    /// The oracle of a leaderless shard; `None` for a Raft group.
    pub fn leaderless_shard(&mut self, shard: GroupId) -> Option<&mut LeaderlessOracle> {
        self.shards.get_mut(&shard)
    }

    /// The newest member list that any node has applied.
    #[must_use]
    pub fn members(&self) -> &ClusterMetadata {
        self.groups[&DEFAULT_GROUP].members()
    }

    /// A node is about to handle an input, at `local` by its own clock.
    pub fn on_input(&mut self, local: Time, workers: &Workers, input: &Input) {
        let Some(group) = input.group() else { return };
        let Some(oracle) = self.shards.get_mut(&group) else { return };
        let Some(replica) = workers.replicas().find(|replica| replica.id() == group) else {
            return;
        };
        match input {
            Input::Peer {
                message: PeerMessage::Redis(RedisMessage::Requests(_)), sent_at, ..
            } => {
                oracle.on_forwarded(local.since(*sent_at), replica);
            }
            Input::Redis { requests, .. } => {
                for request in requests {
                    if let Origin::Here(id) = request.origin {
                        oracle.on_taken(id, &request.body, replica);
                    }
                }
            }
            _ => {}
        }
    }

    /// A node has handled an input of `stepped`, or one that can affect all groups.
    pub fn on_stepped(
        &mut self,
        now: Time,
        id: NodeId,
        workers: &Workers,
        stepped: Option<GroupId>,
        effects: &[Effect],
    ) {
        let is_stepped = |group: GroupId| stepped.is_none_or(|stepped| stepped == group);
        for (group, oracle) in self.groups.iter_mut().filter(|(group, _)| is_stepped(**group)) {
            oracle.on_stepped(now, id, workers.of_group(*group));
        }
        for replica in workers.replicas().filter(|replica| is_stepped(replica.id())) {
            if let Some(oracle) = self.shards.get_mut(&replica.id()) {
                oracle.on_stepped(now, id, replica, effects);
            }
        }
    }

    pub fn on_persisted(&mut self, now: Time, id: NodeId, group: GroupId, write: &LogWrite) {
        if let Some(oracle) = self.groups.get_mut(&group) {
            oracle.on_persisted(now, id, write);
        }
        if let Some(oracle) = self.shards.get_mut(&group) {
            oracle.on_persisted(now, id, write);
        }
    }

    /// A client gets a response. `responder` is the other node that has sent it, if there is one.
    pub fn on_redis_response(
        &mut self,
        now: Time,
        group: GroupId,
        request: RequestId,
        responder: Option<NodeId>,
        response: &Result<RedisResponse, RequestFailure>,
    ) {
        if let Some(oracle) = self.shards.get_mut(&group) {
            let placement = self.groups[&DEFAULT_GROUP].members().replicas.get(&group);
            oracle.on_response(now, request, responder, response, placement);
        } else if let Some(oracle) = self.groups.get_mut(&group) {
            oracle.on_redis_response(now, request, response);
        }
    }

    pub fn on_crashed(&mut self, now: Time, id: NodeId) {
        self.groups.values_mut().for_each(|oracle| oracle.on_crashed(now, id));
        self.shards.values_mut().for_each(|oracle| oracle.on_crashed(id));
    }

    pub fn on_paused(&mut self, now: Time, id: NodeId) {
        self.groups.values_mut().for_each(|oracle| oracle.on_paused(now, id));
        self.shards.values_mut().for_each(|oracle| oracle.on_paused(id));
    }

    pub fn on_slow_disk(&mut self, id: NodeId) {
        self.shards.values_mut().for_each(|oracle| oracle.on_slow_disk(id));
    }

    pub fn on_harmed(&mut self, now: Time, id: NodeId) {
        self.groups.values_mut().for_each(|oracle| oracle.on_harmed(now, id));
    }

    pub fn on_tables_deleted(&mut self, id: NodeId) {
        self.shards.values_mut().for_each(|oracle| oracle.on_tables_deleted(id));
    }

    /// The leaderless replicas of a node continue from an old copy.
    pub fn on_reverted(&mut self, id: NodeId) {
        self.shards.values_mut().for_each(|oracle| oracle.on_reverted(id));
    }

    /// Checks the final state of the nodes that must work.
    pub fn on_end<'a>(
        &mut self,
        now: Time,
        healed_at: Time,
        running: &[(NodeId, &'a Workers)],
        view: impl Fn(NodeId, GroupId) -> &'a View,
    ) {
        for (group, oracle) in
            self.groups.iter_mut().filter(|(group, _)| !self.catalog.is_purged(**group))
        {
            let keeps = |node: &ShardWorker| {
                node.groups()
                    .find(|kept| kept.id() == *group)
                    .is_some_and(|group| !group.is_elsewhere())
            };
            let nodes = running.iter().map(|(id, workers)| (*id, workers.of_group(*group)));
            let nodes = nodes
                .filter(|(_, node)| keeps(node))
                .map(|(id, node)| (id, node, view(id, *group)));
            oracle.on_end(now, healed_at, &nodes.collect::<Vec<_>>());
        }
        let members = self.members().clone();
        for (shard, oracle) in &mut self.shards {
            let replicas = running.iter().filter_map(|(id, workers)| {
                Some((*id, workers.replicas().find(|replica| replica.id() == *shard)?))
            });
            if let Some(placement) = members.replicas.get(shard) {
                oracle.on_end(now, placement, &replicas.collect::<Vec<_>>());
            }
        }
    }

    /// The world itself has noticed a violation.
    pub fn fail(&mut self, now: Time, invariant: Invariant, description: String) {
        self.violation.get_or_insert(Violation { invariant, description, at: now });
    }

    /// Checks whether an oracle has found a violation.
    pub fn poll(&mut self) {
        if self.violation.is_none() {
            let of_shards = || self.shards.values().find_map(LeaderlessOracle::violation);
            self.violation =
                self.groups.values().find_map(Oracle::violation).or_else(of_shards).cloned();
        }
    }

    /// The first violation.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }
}

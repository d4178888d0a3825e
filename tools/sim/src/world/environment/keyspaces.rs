//! The keyspaces of a run. All use the same nodes, logs and disks.

use crate::scenario::{Keyspace, Scenario};
use quorate_kv::Kv;
use quorate_membership::ClusterMetadata;
use quorate_node::declaration::{self, Declarations, Durability};
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::fmt::Write;

#[derive(Clone, Debug)]
pub struct Keyspaces {
    /// Those that the cluster starts with.
    pub declarations: Declarations,
    declared: BTreeMap<Keyspace, declaration::Keyspace>,
    shards: BTreeMap<Keyspace, Vec<GroupId>>,
    lineages: BTreeMap<Keyspace, GroupId>,
}

impl Keyspaces {
    /// The keyspaces of `scenario`.
    ///
    /// # Panics
    /// If the scenario is not valid.
    #[must_use]
    pub fn of(scenario: &Scenario) -> Keyspaces {
        let mut text = String::new();
        let mut declare = |keyspace: Keyspace, level, durability: Durability, more: &str| {
            let name = keyspace.name();
            let durability = durability.name();
            let declared = writeln!(
                text,
                "[[keyspace]]\nname = \"{name}\"\nlevel = \"{level}\"\ndurability = \"{durability}\"\ndata = \"redis\"\n{more}"
            );
            declared.expect("a string takes everything");
        };

        if let Some(redis) = &scenario.redis {
            let staleness = redis.max_staleness_ms.map(|ms| format!("max_staleness = '{ms}ms'\n"));
            let region = redis
                .leader_region
                .map(|region| format!("leader_region = \"{}\"\n", region_name(region)));
            let cache = redis
                .maxmemory
                .map(|bytes| format!("maxmemory = {bytes}\neviction = \"allkeys-lru\"\n"));
            let count = redis.shards.map(|count| format!("shards = {count}\n"));
            let replicas = redis.replicas.map(|replicas| format!("replicas = {replicas}\n"));
            let more: String =
                [staleness, region, cache, count, replicas].into_iter().flatten().collect();
            declare(Keyspace::Redis, redis.level, redis.durability, &more);
        }

        for (select, settings) in (1..).zip(&scenario.leaderless) {
            let reads = if settings.reads > 1 {
                format!("\nreads = {}", settings.reads)
            } else {
                String::new()
            };
            let sharded = settings
                .replicas
                .map(|replicas| format!("\nreplicas = {replicas}\nshards = {}", settings.shards));
            let copies = format!(
                "select = {select}\nwrites = {}{reads}{}",
                settings.writes,
                sharded.unwrap_or_default()
            );
            declare(settings.keyspace(), settings.level, settings.durability, &copies);
        }

        let all = Declarations::parse(&text).expect("the declarations are valid");
        let declared = Keyspace::ALL
            .into_iter()
            .filter_map(|keyspace| Some((keyspace, all.get(keyspace.name())?.clone())));
        let declared: BTreeMap<_, _> = declared.collect();

        let first = declared.iter().filter(|(keyspace, _)| !scenario.is_created_later(**keyspace));
        let declarations = Declarations::of(first.map(|(_, keyspace)| keyspace.clone()).collect())
            .expect("so is a part of them");

        let of_first =
            |name| declarations.get(name).map_or(Vec::new(), declaration::Keyspace::shards);
        let shards: BTreeMap<_, _> =
            declared.keys().map(|keyspace| (*keyspace, of_first(keyspace.name()))).collect();
        let lineage =
            |keyspace: &Keyspace| Some((*keyspace, declarations.get(keyspace.name())?.id));
        let lineages: BTreeMap<_, _> = declared.keys().filter_map(lineage).collect();
        Keyspaces { declarations, declared, shards, lineages }
    }

    /// The declaration with which an operator creates a keyspace of the run.
    #[must_use]
    pub fn declared(&self, keyspace: Keyspace) -> &declaration::Keyspace {
        &self.declared[&keyspace]
    }

    /// A keyspace was added to the catalog, or has a new shard. Clients use it if it is the first
    /// one with its name.
    pub fn on_created(&mut self, created: &declaration::Keyspace) {
        for (keyspace, shards) in &mut self.shards {
            if keyspace.name() == created.name
                && shards.first().is_none_or(|first| *first == created.id)
            {
                *shards = created.shards();
                self.lineages.entry(*keyspace).or_insert(created.id);
            }
        }
    }

    /// A job has published `copy`. If it replaces a keyspace of the clients, they continue there.
    pub fn on_published(&mut self, copy: &declaration::Keyspace) {
        let replaced = self.lineages.iter().find(|(_, lineage)| **lineage == copy.lineage());
        self.shards.extend(replaced.map(|(keyspace, _)| (*keyspace, copy.shards())));
    }

    /// The id with which the keyspace of these clients was created. `None` until then.
    #[must_use]
    pub fn lineage(&self, keyspace: Keyspace) -> Option<GroupId> {
        self.lineages.get(&keyspace).copied()
    }

    /// Whether there are others than the default keyspace.
    #[must_use]
    pub fn has_others(&self) -> bool {
        self.shards.len() > 1
    }

    /// Gives the default keyspace of a cluster that starts with data the catalog of that data, as a
    /// restore does.
    ///
    /// # Panics
    /// If the tables fail.
    pub fn restore_catalog(&self, default: &mut Kv) {
        if self.has_others() {
            let (catalog, _) = Declarations::default().seed(&self.declarations, NodeId(1));
            default.import_members(
                ClusterMetadata::of_backup(&catalog).expect("it is the first change"),
            );
            default.commit().expect("tables without faults");
        }
    }

    /// The group ids of the shards that the clients of a keyspace use. Empty until it is created.
    ///
    /// # Panics
    /// If the run does not have this keyspace.
    #[must_use]
    pub fn shards(&self, keyspace: Keyspace) -> &[GroupId] {
        self.shards.get(&keyspace).expect("only clients of an existing keyspace call this")
    }

    /// The main group. Faults that affect "the leader" affect the leader of this group, and the
    /// trace shows its roles and log positions.
    #[must_use]
    pub fn main(&self) -> GroupId {
        let first = self.shards.get(&Keyspace::Redis).and_then(|shards| shards.first());
        first.copied().unwrap_or(declaration::DEFAULT_GROUP)
    }
}

/// The name of a region in member lists and declarations.
#[must_use]
pub fn region_name(region: u64) -> String {
    format!("r{region}")
}

//! **Catalog:** no member serves a keyspace whose deletion is complete. A node never follows a
//! catalog before the one that it has confirmed, or from before it joined. A purged keyspace leaves
//! no tables, and its id is never used again.
//!
//! This oracle sees the list of members after each log entry, when the first node applies it. A
//! change is complete when [`awaited_members`] is empty, because the operator's command then
//! reports success.

use super::declared::Declared;
use quorate_membership::ClusterMetadata;
use quorate_node::declaration::{
    Declarations, Durability, Keyspace, KeyspaceState, awaited_members,
};
use quorate_table::LaggingEngine;
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeMap;

/// A keyspace that is or was in the catalog.
struct Known {
    declared: Declared<Keyspace>,
    is_serving: bool,
    /// Whether it serves nobody, and the operator has been able to see that no member is awaited.
    is_closed: bool,
    /// Whether a conversion has replaced it. From that entry on, no member may serve it.
    is_replaced: bool,
    /// The version of the catalog that has purged it.
    purged_in: Option<u64>,
}

/// Observes the catalog. Each error is the description of a violation.
pub struct CatalogOracle {
    keyspaces: BTreeMap<GroupId, Known>,
    list: ClusterMetadata,
    /// The version of the first list with members. They count as having confirmed it, although they
    /// have not.
    first_version: Option<u64>,
    /// The version of the first list with each member. The changes up to it have not waited for
    /// that member.
    joined_in: BTreeMap<NodeId, u64>,
    /// The copies that have begun to serve, until the world has checked them.
    published: Vec<Published>,
}

/// A job has published a keyspace with the data of another one.
pub struct Published {
    pub source: Keyspace,
    pub copy: Keyspace,
}

impl Known {
    fn new(keyspace: &Keyspace) -> Known {
        Known {
            declared: Declared::new(keyspace.clone()),
            is_serving: true,
            is_closed: false,
            is_replaced: false,
            purged_in: None,
        }
    }
}

impl CatalogOracle {
    /// The oracle of a cluster that starts with these keyspaces.
    #[must_use]
    pub fn new(first: &Declarations) -> CatalogOracle {
        let keyspaces: BTreeMap<_, _> =
            first.iter().map(|keyspace| (keyspace.id, Known::new(keyspace))).collect();
        CatalogOracle {
            keyspaces,
            list: ClusterMetadata::default(),
            first_version: None,
            joined_in: BTreeMap::new(),
            published: Vec::new(),
        }
    }

    /// Whether `list` has members, and differs from the last one.
    #[must_use]
    pub fn is_news(&self, list: &ClusterMetadata) -> bool {
        !list.present.is_empty() && *list != self.list
    }

    /// Takes the next list. Returns the keyspaces that are new, or have a new shard.
    ///
    /// # Errors
    /// If an id is used again, or a keyspace is gone although it was not purged.
    pub fn on_list(&mut self, list: &ClusterMetadata) -> Result<Vec<Keyspace>, String> {
        let declarations =
            Declarations::of_catalog(&list.catalog).map_err(|error| error.to_string())?;
        let version = list.catalog.version;

        let mut created = Vec::new();
        for keyspace in declarations.hosted() {
            let Keyspace { id, name, .. } = keyspace;
            let known = self.keyspaces.entry(*id).or_insert_with(|| {
                created.push(keyspace.clone());
                Known::new(keyspace)
            });
            if known.declared.newest().splits != keyspace.splits {
                created.push(keyspace.clone());
            }
            if let Some(purged_in) = known.purged_in {
                return Err(format!(
                    "Keyspace {name} has the id {id}, which was purged in version {purged_in}."
                ));
            }
        }

        self.note_published(&declarations);
        for (id, known) in &mut self.keyspaces {
            let hosted = declarations.hosted().find(|keyspace| keyspace.id == *id);
            let state = list.catalog.keyspaces.get(id).map(|entry| entry.state);
            let is_complete = awaited_members(list, *id).is_empty();
            if hosted.is_none() && known.is_serving {
                return Err(format!(
                    "Version {version} of the catalog purges keyspace {id}, which serves clients."
                ));
            }

            let newest = hosted.unwrap_or(known.declared.newest()).clone();
            known.declared.update(newest, is_complete, list.removed.keys().copied().collect());
            known.is_serving = state == Some(KeyspaceState::Serving);
            known.is_replaced &= !known.is_serving;
            // The copy has each write that a replaced keyspace still acknowledges.
            known.is_closed =
                !known.is_serving && !known.is_replaced && (known.is_closed || is_complete);
            known.purged_in = known.purged_in.or(hosted.is_none().then_some(version));
        }

        self.first_version.get_or_insert(version);
        for member in list.present.keys() {
            self.joined_in.entry(*member).or_insert(version);
        }
        self.list = list.clone();
        Ok(created)
    }

    fn note_published(&mut self, declarations: &Declarations) {
        for known in self.keyspaces.values_mut() {
            let source = known.declared.newest();
            let destination = source.restrictions.stage.destination().filter(|_| known.is_serving);
            if let Some(copy) = declarations.iter().find(|copy| Some(copy.id) == destination) {
                known.is_replaced = copy.name == source.name;
                self.published.push(Published { source: source.clone(), copy: copy.clone() });
            }
        }
    }

    /// A copy that the world has not checked yet.
    pub fn take_published(&mut self) -> Option<Published> {
        self.published.pop()
    }

    /// Whether `node` must not begin to serve a request in keyspace `id`, because another one has
    /// its data.
    #[must_use]
    pub fn is_replaced(&self, id: GroupId, node: NodeId) -> bool {
        self.keyspaces
            .get(&id)
            .is_some_and(|known| known.is_replaced && !known.declared.is_removed(node))
    }

    /// Each shard that has ever existed, with the declarations of its keyspace.
    pub fn shards(&self) -> impl Iterator<Item = (GroupId, &Declared<Keyspace>)> {
        let declared = self.keyspaces.values().map(|known| &known.declared);
        declared.flat_map(|declared| {
            declared.newest().shards().into_iter().map(move |shard| (shard, declared))
        })
    }

    /// The newest declaration of the keyspace that serves clients under this name.
    #[must_use]
    pub fn serving(&self, name: &str) -> Option<&Keyspace> {
        let serving = self.keyspaces.values().filter(|known| known.is_serving);
        serving.map(|known| known.declared.newest()).find(|keyspace| keyspace.name == name)
    }

    /// Whether `node` must not serve keyspace `id`, because its deletion is complete.
    #[must_use]
    pub fn is_closed(&self, id: GroupId, node: NodeId) -> bool {
        self.keyspaces
            .get(&id)
            .is_some_and(|known| known.is_closed && !known.declared.is_removed(node))
    }

    #[must_use]
    pub fn is_purged(&self, shard: GroupId) -> bool {
        self.keyspaces
            .range(..=shard)
            .next_back()
            .is_some_and(|(_, known)| known.purged_in.is_some())
    }

    /// The Raft groups in which a member may acknowledge entries before they are on disk.
    pub fn in_memory(&self) -> impl Iterator<Item = GroupId> + '_ {
        let is_in_memory = |declared: &Keyspace| {
            declared.level.has_leader() && declared.durability == Durability::Memory
        };
        let shards =
            self.shards().filter(move |(_, declared)| declared.in_force().iter().any(is_in_memory));
        shards.map(|(shard, _)| shard)
    }

    /// Checks a node that has started with this version of the catalog, or has put it in force.
    ///
    /// # Errors
    /// If it has confirmed a newer version or joined in one, or has tables of a purged keyspace.
    pub fn check_in_force(
        &self,
        node: NodeId,
        version: u64,
        tables: &LaggingEngine,
    ) -> Result<(), String> {
        let confirmed = self.list.catalog.confirmed.get(&node).copied();
        if let Some(confirmed) =
            confirmed.filter(|newer| *newer > version && Some(*newer) > self.first_version)
        {
            return Err(format!(
                "Node {node} has version {version} of the catalog, but had confirmed {confirmed}."
            ));
        }
        let is_later = |joined_in: &&u64| {
            (1..**joined_in).contains(&version) && Some(**joined_in) > self.first_version
        };
        if let Some(joined_in) = self.joined_in.get(&node).filter(is_later) {
            return Err(format!(
                "Node {node} has version {version} of the catalog, but joined in {joined_in}."
            ));
        }
        let purged =
            self.keyspaces.values().filter(|known| known.purged_in.is_some_and(|at| at <= version));
        let mut shards = purged.flat_map(|known| known.declared.newest().shards());
        shards.find(|shard| tables.contains(&shard.0.to_string())).map_or(Ok(()), |shard| {
            Err(format!(
                "Node {node} has put the purge of shard {shard} in force, but still has its tables."
            ))
        })
    }

    /// One of the `healed` members that has not confirmed the newest catalog.
    #[must_use]
    pub fn unconfirmed_among(&self, healed: &[NodeId]) -> Option<NodeId> {
        self.list.unconfirmed(self.list.catalog.version).find(|node| healed.contains(node))
    }
}

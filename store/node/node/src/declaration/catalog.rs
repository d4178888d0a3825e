//! The declarations in the catalog of the cluster.

use super::{DEFAULT_KEYSPACE, Data, Declarations, Keyspace};
use quorate_membership::{Catalog, CatalogChange, CatalogEntry, KeyspaceState, Restrictions};
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeMap;

/// A keyspace that the catalog lists, but that serves no clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hidden {
    pub keyspace: Keyspace,
    /// Never [`KeyspaceState::Serving`].
    pub state: KeyspaceState,
}

/// The catalog has a declaration that this release cannot read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "this release cannot read the declaration {declaration} in the catalog: start a newer release"
)]
pub struct UnreadableCatalog {
    declaration: String,
}

impl Keyspace {
    /// The declaration as the catalog and jobs store it.
    #[must_use]
    pub fn encoded(&self) -> String {
        serde_json::to_string(self).expect("a declaration has only names and numbers")
    }

    /// Reads the result of [`Keyspace::encoded`].
    ///
    /// # Errors
    /// [`UnreadableCatalog`].
    pub fn decode(declaration: &str) -> Result<Keyspace, UnreadableCatalog> {
        serde_json::from_str(declaration)
            .map_err(|_| UnreadableCatalog { declaration: declaration.to_owned() })
    }

    pub(super) fn entry(
        &self,
        state: KeyspaceState,
        awaited_version: u64,
    ) -> (GroupId, CatalogEntry) {
        let entry = CatalogEntry {
            declaration: self.encoded(),
            state,
            shards: self.first_shard_count(),
            splits: self.splits,
            splitting: self.splitting,
            has_leader: self.level.has_leader(),
            is_placeable: self.is_placeable(),
            leader_region: self.leader_region.clone(),
            replication_factor: self.replicas,
            awaited_version,
            restrictions: self.restrictions,
        };
        (self.id, entry)
    }
}

impl Declarations {
    /// The declarations in `catalog`. Before a cluster has one, there is only the default keyspace.
    ///
    /// # Errors
    /// [`UnreadableCatalog`].
    pub fn of_catalog(catalog: &Catalog) -> Result<Declarations, UnreadableCatalog> {
        let mut declared = Declarations { version: catalog.version, ..Declarations::default() };
        declared.last_id = declared.last_id.max(catalog.last_id);
        for (id, CatalogEntry { declaration, state, splits, splitting, restrictions, .. }) in
            &catalog.keyspaces
        {
            let keyspace = Keyspace {
                id: *id,
                splits: *splits,
                splitting: *splitting,
                restrictions: *restrictions,
                ..Keyspace::decode(declaration)?
            };
            match *state {
                KeyspaceState::Serving => {
                    drop(declared.keyspaces.insert(keyspace.name.clone(), keyspace));
                }
                state => declared.hidden.push(Hidden { keyspace, state }),
            }
        }
        declared.find_lost_databases();
        Ok(declared)
    }

    fn find_lost_databases(&mut self) {
        let listed = self
            .keyspaces
            .values_mut()
            .chain(self.hidden.iter_mut().map(|hidden| &mut hidden.keyspace));
        let (holders, others): (Vec<_>, Vec<_>) =
            listed.partition(|keyspace| keyspace.other_databases);
        let taken =
            others.iter().filter_map(|other| other.select).fold(0, |all, number| all | 1 << number);
        holders.into_iter().for_each(|holder| holder.lost_databases = taken);
    }

    /// The version of the catalog that these come from; 0 if they come from a file, or if there is
    /// no catalog yet.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The keyspaces that are being created or were deleted, oldest first.
    #[must_use]
    pub fn hidden(&self) -> &[Hidden] {
        &self.hidden
    }

    /// The keyspaces whose shards run on the nodes: also those that are being created, and those
    /// that were deleted but still have their data.
    pub fn hosted(&self) -> impl Iterator<Item = &Keyspace> {
        let hidden = self.hidden.iter().filter(|hidden| hidden.state != KeyspaceState::Purged);
        self.iter().chain(hidden.map(|hidden| &hidden.keyspace))
    }

    /// The first keyspaces of a cluster. `self` has those of a backup, if any. `file` adds others,
    /// and can change their settings. Also returns the names in `file` that contradict the backup,
    /// and are ignored.
    #[must_use]
    pub fn seed(
        &self,
        file: &Declarations,
        first_candidate: NodeId,
    ) -> (CatalogChange, Vec<String>) {
        let mut all = self.clone();
        let mut ignored = Vec::new();
        let mut declared: Vec<&Keyspace> = file.iter().collect();
        declared.sort_by_key(|keyspace| keyspace.id);
        for keyspace in declared {
            let is_valid = match all.keyspaces.get_mut(&keyspace.name) {
                // A file that says nothing about the default keyspace has it, too.
                Some(_) if *keyspace == Keyspace::plain(DEFAULT_KEYSPACE, Data::Keys) => true,
                Some(was) => keyspace.replacing(was).map(|now| *was = now).is_ok(),
                None => all.add(keyspace.clone()).is_ok(),
            };
            ignored.extend((!is_valid).then(|| keyspace.name.clone()));
        }
        // The logs of a new cluster have no fences, and it has no jobs.
        all.keyspaces
            .values_mut()
            .for_each(|keyspace| keyspace.restrictions = Restrictions::default());
        let keyspaces: BTreeMap<_, _> =
            all.iter().map(|keyspace| keyspace.entry(KeyspaceState::Serving, 0)).collect();
        (
            CatalogChange {
                version: self.version,
                keyspaces,
                first_candidate,
                ..CatalogChange::default()
            },
            ignored,
        )
    }
}

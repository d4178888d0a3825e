//! The changes of the catalog that jobs make. Each one is a single compare-and-set.

use super::change::{Entry, Planner};
use super::{ChangeRefusal, Declarations, Durability, Keyspace, Level};
use quorate_membership::{CatalogEntry, ClusterMetadata, KeyspaceState, Restrictions, Stage};
use quorate_types::{GroupId, bug};

/// One step of a job. `from` is the id of a keyspace that serves clients, and `hidden` that of a
/// reserved one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobStep {
    /// Reserves the name and the database number of a new keyspace. The keyspaces that had the
    /// number lose it.
    Reserve { keyspace: Keyspace },
    /// Adds a hidden keyspace that will be declared like `keyspace`, and lets `from` export its
    /// keys to it.
    Stage { from: GroupId, keyspace: Keyspace },
    /// Adds a hidden keyspace that a command fills. Unless it `replaces` one, it reserves its name
    /// and database number.
    Receive { keyspace: Keyspace, replaces: Option<GroupId> },
    /// Lets `from` export its keys to a hidden keyspace that exists.
    Export { from: GroupId, hidden: GroupId },
    /// Lets a job write the keys of a hidden keyspace into one that serves clients.
    Merge { into: GroupId, hidden: GroupId },
    /// The source stops serving.
    Fence { from: GroupId },
    /// The hidden keyspace begins to serve as `keyspace`. The source serves again.
    Publish { hidden: GroupId, keyspace: Keyspace },
    /// The same, but the source is deleted, and keeps its data until this Unix time in seconds.
    Replace { hidden: GroupId, keyspace: Keyspace, until_s: u64 },
    /// Deletes the hidden keyspace. The source serves again.
    Abandon { hidden: GroupId },
}

impl JobStep {
    /// The entries that make this change to the catalog in `list`. The first one is the subject of
    /// the step.
    ///
    /// # Errors
    /// [`ChangeRefusal`].
    pub fn plan(
        &self,
        list: &ClusterMetadata,
    ) -> Result<Vec<(GroupId, CatalogEntry)>, ChangeRefusal> {
        let planner = Planner::new(list)?;
        let entries = match self {
            JobStep::Reserve { keyspace } => planner.reserve(keyspace)?,
            JobStep::Stage { from, keyspace } => planner.stage(*from, keyspace)?,
            JobStep::Receive { keyspace, replaces } => planner.receive(keyspace, *replaces)?,
            JobStep::Export { from, hidden } => vec![planner.export(*from, *hidden)?],
            JobStep::Merge { into, hidden } => vec![planner.merge(*into, *hidden)?],
            JobStep::Fence { from } => vec![planner.fence(*from)?],
            JobStep::Publish { hidden, keyspace } => {
                let published = planner.published(*hidden, keyspace)?;
                [published].into_iter().chain(planner.reopened(*hidden)).collect()
            }
            JobStep::Replace { hidden, keyspace, until_s } => {
                planner.replace(*hidden, keyspace, *until_s)?
            }
            JobStep::Abandon { hidden } => {
                [planner.purge(*hidden)?].into_iter().chain(planner.reopened(*hidden)).collect()
            }
        };
        entries.iter().for_each(|(id, entry)| planner.assert_transition(*id, entry));
        Ok(entries)
    }
}

impl Declarations {
    /// The keyspaces that may have keys in the database that `keyspace` selects. A deleted one can
    /// return with them.
    pub fn holders_of<'a>(&'a self, keyspace: &'a Keyspace) -> impl Iterator<Item = &'a Keyspace> {
        self.hosted().filter(|holder| holder.other_databases && keyspace.select.is_some())
    }
}

impl Keyspace {
    /// Whether a fence is complete only when all members have confirmed it, because each one serves
    /// reads alone.
    #[must_use]
    pub fn fence_needs_all_members(&self) -> bool {
        self.level != Level::Linearizable
    }

    /// The declaration of a keyspace that gets its data: it starts with as many shards as this one
    /// has now.
    #[must_use]
    pub fn for_new_shards(&self) -> Keyspace {
        let has_split = self.shard_count() != self.first_shard_count();
        let mut keyspace = Keyspace {
            shards: has_split.then(|| self.shard_count()).or(self.shards),
            ..self.clone()
        };
        keyspace.forget_history();
        keyspace
    }

    /// The declaration while a job fills it: it loses no key, and acknowledges only what is on
    /// disk.
    fn while_hidden(&self) -> Keyspace {
        Keyspace {
            // A causal keyspace would not wait for replicas that it cannot reach.
            level: if self.level == Level::Causal { Level::Eventual } else { self.level },
            durability: Durability::Disk,

            eviction: None,
            quota_bytes: None,
            read_only: false,
            ..self.clone()
        }
    }
}

impl Planner<'_> {
    fn with_id(&self, id: GroupId) -> Result<&Keyspace, ChangeRefusal> {
        self.declared.iter().find(|keyspace| keyspace.id == id).ok_or(ChangeRefusal::Overtaken)
    }

    /// The entry of a listed keyspace, with other restrictions.
    fn with_restrictions(&self, keyspace: &Keyspace, restrictions: Restrictions) -> Entry {
        (
            keyspace.id,
            CatalogEntry { restrictions, ..self.list.catalog.keyspaces[&keyspace.id].clone() },
        )
    }

    fn reserve(&self, keyspace: &Keyspace) -> Result<Vec<Entry>, ChangeRefusal> {
        let mut entries = vec![self.added(keyspace)?.entry(KeyspaceState::Creating, 0)];
        entries.extend(self.restricted_holders(keyspace));
        Ok(entries)
    }

    /// The entries of the keyspaces that lose a database to this one.
    fn restricted_holders(&self, keyspace: &Keyspace) -> Vec<Entry> {
        let restricted = |holder: &Keyspace| {
            self.with_restrictions(
                holder,
                Restrictions { version: self.next_version(), ..holder.restrictions },
            )
        };
        self.declared.holders_of(keyspace).map(restricted).collect()
    }

    fn stage(&self, from: GroupId, wanted: &Keyspace) -> Result<Vec<Entry>, ChangeRefusal> {
        let is_conversion = wanted.name == self.with_id(from)?.name;
        let mut entries = self.receive(wanted, is_conversion.then_some(from))?;
        entries.push(self.export(from, entries[0].0)?);
        Ok(entries)
    }

    fn receive(
        &self,
        wanted: &Keyspace,
        replaces: Option<GroupId>,
    ) -> Result<Vec<Entry>, ChangeRefusal> {
        let replaced = replaces.map(|id| self.with_id(id)).transpose()?;
        let added =
            replaced.map_or_else(|| self.added(wanted), |source| self.beside(source, wanted))?;
        let origin = replaced.map(Keyspace::lineage);
        let restrictions = Restrictions {
            stage: Stage::Loading,
            version: self.next_version(),
            is_loaded: true,
            origin,
            returns: 0,
        };
        let mut entries = vec![
            Keyspace { restrictions, ..added.while_hidden() }.entry(KeyspaceState::Creating, 0),
        ];
        if replaces.is_none() {
            entries.extend(self.restricted_holders(wanted));
        }
        Ok(entries)
    }

    /// The keyspace with this id, if its shards can stay the same until the end of a job.
    fn without_split(&self, id: GroupId) -> Result<&Keyspace, ChangeRefusal> {
        let keyspace = self.with_id(id)?;
        assert_eq!(keyspace.restrictions.stage, Stage::Open, "a keyspace has at most one job");
        if keyspace.splitting.is_some() {
            return Err(ChangeRefusal::Splitting { name: keyspace.name.clone() });
        }
        Ok(keyspace)
    }

    fn export(&self, from: GroupId, to: GroupId) -> Result<Entry, ChangeRefusal> {
        let source = self.without_split(from)?;
        Ok(self.with_restrictions(
            source,
            Restrictions { stage: Stage::Copying { to }, ..source.restrictions },
        ))
    }

    fn merge(&self, into: GroupId, from: GroupId) -> Result<Entry, ChangeRefusal> {
        let serving = self.without_split(into)?;
        // With this version, a shard can tell whether its catalog is older than the merge.
        let version = self.next_version();
        Ok(self.with_restrictions(
            serving,
            Restrictions { stage: Stage::Merging { from }, version, ..serving.restrictions },
        ))
    }

    /// `wanted` with a new id, although `source` has its name and its databases.
    fn beside(&self, source: &Keyspace, wanted: &Keyspace) -> Result<Keyspace, ChangeRefusal> {
        let mut declared = self.declared.clone();
        declared.keyspaces.remove(&source.name);
        declared
            .hidden
            .push(super::Hidden { keyspace: source.clone(), state: KeyspaceState::Creating });
        let added = declared.add(wanted.clone())?.clone();
        declared.check_size()?;
        Ok(added)
    }

    fn fence(&self, from: GroupId) -> Result<Entry, ChangeRefusal> {
        let source = self.with_id(from)?;
        let Stage::Copying { to } = source.restrictions.stage else {
            return Err(ChangeRefusal::Overtaken);
        };
        let mut version = self.next_version();
        bug!(FENCE_OF_OLD_VERSION, version = source.restrictions.version);
        Ok(self.with_restrictions(
            source,
            Restrictions { stage: Stage::Fenced { to }, version, ..source.restrictions },
        ))
    }

    fn source_of(&self, hidden: GroupId) -> Option<&Keyspace> {
        self.declared.iter().find(|source| source.restrictions.stage.destination() == Some(hidden))
    }

    fn reopened(&self, hidden: GroupId) -> Option<Entry> {
        let source = self.source_of(hidden)?;
        bug!(FENCE_NEVER_LIFTED, return None);
        Some(
            self.with_restrictions(
                source,
                Restrictions { stage: Stage::Open, ..source.restrictions },
            ),
        )
    }

    fn published(&self, hidden: GroupId, wanted: &Keyspace) -> Result<Entry, ChangeRefusal> {
        let Some((reserved, KeyspaceState::Creating)) = self.hidden(hidden) else {
            return Err(ChangeRefusal::Overtaken);
        };
        assert_eq!(
            reserved.shard_set(),
            wanted.shard_set(),
            "a hidden keyspace has its shards from the start"
        );
        let restrictions = Restrictions { stage: Stage::Open, ..reserved.restrictions };
        Ok(Keyspace { id: hidden, restrictions, ..wanted.clone() }.entry(KeyspaceState::Serving, 0))
    }

    fn replace(
        &self,
        hidden: GroupId,
        wanted: &Keyspace,
        until_s: u64,
    ) -> Result<Vec<Entry>, ChangeRefusal> {
        let source = self.source_of(hidden).ok_or(ChangeRefusal::Overtaken)?;
        assert!(source.restrictions.stage.is_closed(), "only a fenced keyspace is replaced");
        let deleted = source.entry(KeyspaceState::Deleted { until_s }, self.next_version());
        Ok(vec![self.published(hidden, wanted)?, deleted])
    }
}

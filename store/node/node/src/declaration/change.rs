//! Changes of the catalog: whether they are allowed, and whose confirmation they need.
//!
//! **Problem:** nodes learn of a change at different times. Until then, a node serves the old
//! level, and sends the requests for a name or a database number to the old keyspace.
//!
//! **Idea:** a change that clients will rely on is complete only when all members have confirmed
//! it. A name or number gets another keyspace only after all members have stopped accepting writes
//! for it.

use super::{
    DEFAULT_KEYSPACE, Data, DeclarationError, Declarations, Keyspace, Level, Strength,
    UnreadableCatalog,
};
use quorate_membership::{
    CatalogChange, CatalogEntry, ClusterMetadata, JobId, KeyspaceState, Restrictions, Stage,
};
use quorate_types::{GroupId, NodeId, bug, reach};

/// A change of one keyspace. Times are Unix times in seconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds a keyspace. One that takes a database number from [another](Declarations::holders_of)
    /// needs a job.
    Create { keyspace: Keyspace },
    /// Replaces the declaration of the keyspace with this name.
    Alter { keyspace: Keyspace },
    /// The shard that owns bucket `at` gives the buckets from there on to a new shard. Its leader
    /// does that when it learns of this change. The split is complete when [`Keyspace::splitting`]
    /// is `None` again.
    Split { name: String, at: u8 },
    /// The keyspace stops serving, and keeps its data until `until_s`.
    Delete { name: String, until_s: u64 },
    /// The deleted keyspace with this name and this id serves again. By default, it is the newest
    /// one, unless a conversion has replaced that.
    Undelete { name: String, id: Option<GroupId> },
    /// Removes the data of a deleted keyspace.
    Purge { id: GroupId },
}

/// A change that is allowed in one version of the catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedChange {
    /// `None` if the catalog is already as wanted.
    pub change: Option<CatalogChange>,
    /// The keyspace that has the name afterwards.
    pub id: GroupId,
}

/// Why a change is refused. The catalog stays as it was.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeRefusal {
    #[error(transparent)]
    Invalid(#[from] DeclarationError),
    #[error(transparent)]
    Unreadable(#[from] UnreadableCatalog),
    #[error("there is no keyspace {name:?}: `quorate keyspace list` shows all keyspaces")]
    NotFound { name: String },
    #[error(
        "keyspace {name:?} exists with other settings: change it with `quorate keyspace alter`, or use another name"
    )]
    Exists { name: String },
    #[error("keyspace {name:?} is being created: try again in a moment")]
    BeingCreated { name: String },
    #[error(
        "keyspace {name:?} belongs to job {job}: wait until it has ended, or cancel it with `quorate job cancel {job}`"
    )]
    Busy { name: String, job: JobId },
    #[error(
        "keyspace {name:?} takes a database number from another keyspace, so a job must create it"
    )]
    NeedsJob { name: String },
    #[error(
        "no deleted keyspace {name:?} matches: `quorate keyspace list` shows those that still have their data, with their \
         ids. Restore a purged one from a backup"
    )]
    NotDeleted { name: String },
    #[error(
        "the newest deleted keyspace {name:?} has the data from before a conversion, without the writes since then: to serve that, run \
         `quorate keyspace undelete {name} --id {}`", id.0
    )]
    OnlyReplaced { name: String, id: GroupId },
    #[error(
        "keyspace {other:?} is a conversion of the same data, and the two cannot serve at once: delete it first"
    )]
    SameLineage { other: String },
    #[error(
        "keyspace {DEFAULT_KEYSPACE:?} contains the members and the users, so it cannot be deleted"
    )]
    Default,
    #[error(
        "the keyspace was changed by someone else meanwhile: look at `quorate keyspace list`, and try again"
    )]
    Overtaken,
    #[error(
        "{} may still accept writes for keyspace {name:?}: start or reconnect them, or remove them with `quorate member \
         remove`, and try again",
        members.join(", ")
    )]
    Unconfirmed {
        name: String,
        /// The names of the members that have not confirmed an earlier change.
        members: Vec<String>,
    },
    #[error(
        "keyspace {name:?} cannot split: only linearizable keyspaces with Redis data can. An eventual one gets other \
         shards with `quorate keyspace alter --shards`"
    )]
    NotSplittable { name: String },
    #[error(
        "keyspace {name:?} has no shards: first run `quorate keyspace alter {name} --replicas 3`, or use --shards"
    )]
    SplitWithoutShards { name: String },
    #[error("a shard of keyspace {name:?} is being split: try again when that is complete")]
    Splitting { name: String },
    #[error("a shard of keyspace {name:?} begins at bucket {at} already")]
    BoundaryExists { name: String, at: u8 },
}

impl Change {
    /// The entries that make this change to the catalog in `list`. `first_candidate` should lead
    /// new groups.
    ///
    /// # Errors
    /// [`ChangeRefusal`].
    pub fn plan(
        &self,
        list: &ClusterMetadata,
        first_candidate: NodeId,
    ) -> Result<PlannedChange, ChangeRefusal> {
        let planner = Planner::new(list)?;
        let entries = match self {
            Change::Create { keyspace } => vec![planner.create(keyspace)?],
            Change::Alter { keyspace } => vec![planner.alter(keyspace)?],
            Change::Split { name, at } => vec![planner.split(name, *at)?],
            Change::Delete { name, until_s } => {
                let state = KeyspaceState::Deleted { until_s: *until_s };
                let mut awaited_version = planner.next_version();
                bug!(DELETE_UNAWAITED, awaited_version = 0);
                vec![planner.removable(name)?.entry(state, awaited_version)]
            }
            Change::Undelete { name, id } => vec![planner.undelete(name, *id)?],
            Change::Purge { id } => vec![planner.purge(*id)?],
        };
        for (id, entry) in &entries {
            planner.assert_transition(*id, entry);
        }
        let id = entries[0].0;
        let version = list.catalog.version;
        let is_news =
            entries.iter().any(|(id, entry)| list.catalog.keyspaces.get(id) != Some(entry));
        if is_news {
            entries.iter().try_for_each(|(id, entry)| planner.check_idle(*id, entry))?;
        }
        let keyspaces = entries.into_iter().collect();
        Ok(PlannedChange {
            change: is_news.then_some(CatalogChange {
                version,
                keyspaces,
                first_candidate,
                ..CatalogChange::default()
            }),
            id,
        })
    }
}

/// The names of the members without whose confirmation the last change of keyspace `id` is not
/// complete.
#[must_use]
pub fn awaited_members(list: &ClusterMetadata, id: GroupId) -> Vec<String> {
    let version = list.catalog.keyspaces.get(&id).map_or(0, |entry| entry.awaited_version);
    list.unconfirmed(version).map(|member| list.present[&member].name.clone()).collect()
}

pub(super) type Entry = (GroupId, CatalogEntry);

pub(super) struct Planner<'a> {
    pub list: &'a ClusterMetadata,
    pub declared: Declarations,
}

impl Planner<'_> {
    pub fn new(list: &ClusterMetadata) -> Result<Planner<'_>, UnreadableCatalog> {
        Ok(Planner { list, declared: Declarations::of_catalog(&list.catalog)? })
    }

    pub fn next_version(&self) -> u64 {
        self.list.catalog.version + 1
    }

    /// Checks that no job uses the keyspace that gets this entry.
    fn check_idle(&self, id: GroupId, entry: &CatalogEntry) -> Result<(), ChangeRefusal> {
        let name = Keyspace::decode(&entry.declaration)?.name;
        // The old data of an earlier conversion has the same name.
        let is_old = self.hidden(id).is_some_and(|(_, state)| state != KeyspaceState::Creating);
        match self.list.job_of(&name).filter(|_| !is_old || entry.state != KeyspaceState::Purged) {
            Some((job, _)) => Err(ChangeRefusal::Busy { name, job }),
            None => Ok(()),
        }
    }

    fn awaited_version(&self, id: GroupId) -> u64 {
        self.list.catalog.keyspaces.get(&id).map_or(0, |entry| entry.awaited_version)
    }

    /// Asserts what holds for every change of a listed keyspace.
    pub fn assert_transition(&self, id: GroupId, new: &CatalogEntry) {
        let Some(old) = self.list.catalog.keyspaces.get(&id) else { return };
        if new.state == KeyspaceState::Purged {
            assert_ne!(
                old.state,
                KeyspaceState::Serving,
                "a keyspace stops serving before it is purged"
            );
            assert_eq!(
                new.awaited_version, old.awaited_version,
                "a purged keyspace stays listed until all members have stopped serving it"
            );
        } else {
            assert_ne!(old.state, KeyspaceState::Purged, "a purged keyspace never returns");
        }
    }

    fn serving(&self, name: &str) -> Result<&Keyspace, ChangeRefusal> {
        self.declared.get(name).ok_or_else(|| ChangeRefusal::NotFound { name: name.to_owned() })
    }

    fn removable(&self, name: &str) -> Result<&Keyspace, ChangeRefusal> {
        if name == DEFAULT_KEYSPACE { Err(ChangeRefusal::Default) } else { self.serving(name) }
    }

    fn check_confirmed(&self, keyspace: &Keyspace) -> Result<(), ChangeRefusal> {
        match awaited_members(self.list, keyspace.id) {
            members if members.is_empty() => Ok(()),
            members => Err(ChangeRefusal::Unconfirmed { name: keyspace.name.clone(), members }),
        }
    }

    /// Checks that no member uses the name or the databases of `keyspace` for a keyspace that is
    /// hidden.
    fn check_free(&self, keyspace: &Keyspace) -> Result<(), ChangeRefusal> {
        for hidden in
            self.declared.hidden().iter().filter(|hidden| hidden.keyspace.id != keyspace.id)
        {
            let other = &hidden.keyspace;
            let is_same = other.name == keyspace.name || other.shares_databases_with(keyspace);
            // It cannot be fenced any more.
            let is_purged_holder = hidden.state == KeyspaceState::Purged
                && other.other_databases
                && keyspace.select.is_some();
            if is_same && hidden.state == KeyspaceState::Creating {
                return Err(ChangeRefusal::BeingCreated { name: other.name.clone() });
            } else if is_same || is_purged_holder {
                self.check_confirmed(other)?;
            }
        }
        Ok(())
    }

    fn create(&self, keyspace: &Keyspace) -> Result<Entry, ChangeRefusal> {
        let name = keyspace.name.clone();
        if let Some(was) = self.declared.get(&name) {
            // A request can be repeated.
            let is_same = keyspace.replacing(was).is_ok_and(|now| now == *was);
            let entry = was.entry(KeyspaceState::Serving, self.awaited_version(was.id));
            return if is_same { Ok(entry) } else { Err(ChangeRefusal::Exists { name }) };
        }
        let added = self.added(keyspace)?;
        if self.declared.holders_of(keyspace).next().is_some() {
            return Err(ChangeRefusal::NeedsJob { name });
        }
        Ok(added.entry(KeyspaceState::Serving, 0))
    }

    /// A new keyspace with its id, if its name and its databases are free.
    pub fn added(&self, keyspace: &Keyspace) -> Result<Keyspace, ChangeRefusal> {
        let mut declared = self.declared.clone();
        let keyspace = declared.add(keyspace.clone())?.clone();
        assert!(keyspace.id > self.list.catalog.last_id, "an id is never used twice");
        declared.check_size()?;
        self.check_free(&keyspace)?;
        Ok(keyspace)
    }

    pub fn hidden(&self, id: GroupId) -> Option<(&Keyspace, KeyspaceState)> {
        let hidden = self.declared.hidden().iter().find(|hidden| hidden.keyspace.id == id)?;
        Some((&hidden.keyspace, hidden.state))
    }

    fn alter(&self, keyspace: &Keyspace) -> Result<Entry, ChangeRefusal> {
        let was = self.serving(&keyspace.name)?;
        let mut now = keyspace.replacing(was)?;
        if now.read_only && !was.read_only {
            now.restrictions.version = self.next_version();
        }
        let mut is_stronger = was
            .differences(&now)
            .iter()
            .any(|difference| difference.strength == Strength::Stronger);
        // An eventual keyspace always waits for its write quorum. A causal one waits only for
        // reachable nodes.
        let mut is_stricter = (was.level, now.level) == (Level::Causal, Level::Eventual);
        reach!("node: a causal keyspace became eventual", if is_stricter);
        bug!(STRICT_QUORUM_UNAWAITED, is_stricter = false);
        is_stronger |= is_stricter;
        bug!(STRONGER_UNAWAITED, is_stronger = false);
        let awaited_version =
            if is_stronger { self.next_version() } else { self.awaited_version(was.id) };
        Ok(now.entry(KeyspaceState::Serving, awaited_version))
    }

    fn split(&self, name: &str, at: u8) -> Result<Entry, ChangeRefusal> {
        let was = self.serving(name)?;
        let name = name.to_owned();
        if was.level != Level::Linearizable || was.data != Data::Redis {
            return Err(ChangeRefusal::NotSplittable { name });
        } else if !was.may_split() {
            return Err(ChangeRefusal::SplitWithoutShards { name });
        } else if was.splitting.is_some() {
            return Err(ChangeRefusal::Splitting { name });
        } else if was.shard_set().contains(at.into()) {
            return Err(ChangeRefusal::BoundaryExists { name, at });
        }
        let now = Keyspace {
            splits: was.splits.iter().chain([at.into()]).collect(),
            splitting: Some(at),
            ..was.clone()
        };
        let mut declared = self.declared.clone();
        declared.keyspaces.insert(name, now.clone());
        declared.check_size()?;
        Ok(now.entry(KeyspaceState::Serving, self.awaited_version(was.id)))
    }

    fn undelete(&self, name: &str, id: Option<GroupId>) -> Result<Entry, ChangeRefusal> {
        let is_wanted =
            |keyspace: &Keyspace| keyspace.name == name && id.is_none_or(|id| id == keyspace.id);
        let hidden = self.declared.hidden().iter().filter(|hidden| is_wanted(&hidden.keyspace));
        let deleted = hidden.filter(|hidden| matches!(hidden.state, KeyspaceState::Deleted { .. }));
        let newest = deleted.max_by_key(|hidden| self.awaited_version(hidden.keyspace.id));
        let keyspace =
            &newest.ok_or_else(|| ChangeRefusal::NotDeleted { name: name.to_owned() })?.keyspace;
        if id.is_none() && keyspace.restrictions.stage.is_closed() {
            return Err(ChangeRefusal::OnlyReplaced { name: name.to_owned(), id: keyspace.id });
        }
        // They would share their subscribers.
        if let Some(other) =
            self.declared.iter().find(|other| other.lineage() == keyspace.lineage())
        {
            return Err(ChangeRefusal::SameLineage { other: other.name.clone() });
        }
        self.declared.check_conflicts(keyspace)?;
        self.check_free(keyspace)?;
        // A conversion has left it fenced.
        let keyspace = Keyspace {
            restrictions: Restrictions {
                stage: Stage::Open,
                returns: keyspace.restrictions.returns.wrapping_add(1),
                ..keyspace.restrictions
            },
            ..keyspace.clone()
        };
        Ok(keyspace.entry(KeyspaceState::Serving, self.awaited_version(keyspace.id)))
    }

    pub fn purge(&self, id: GroupId) -> Result<Entry, ChangeRefusal> {
        let (keyspace, _) = self.hidden(id).ok_or(ChangeRefusal::Overtaken)?;
        Ok(keyspace.entry(KeyspaceState::Purged, self.awaited_version(id)))
    }
}

#[cfg(test)]
mod tests;

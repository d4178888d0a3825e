//! Puts each version of the catalog in force on this node.
//!
//! The caller repeats four steps, one version at a time:
//! 1. [`CatalogFollower::follow`] makes the catalog durable, and opens new keyspaces.
//! 2. The caller runs these, passes changed declarations to their shards, stops the shards of
//!    purged keyspaces, and lets the log forget them. Clients get the new declarations from here
//!    on.
//! 3. The caller waits until the log has synced all earlier writes. Some may have been acknowledged
//!    from memory.
//! 4. [`CatalogFollower::finish`] deletes tables. Then the controller confirms the version.

use crate::error::OpenError;
use crate::log::Log;
use crate::opened::{OpenedGroup, OpenedReplica};
use crate::opener::{Opener, Shards};
use quorate_membership::ClusterMetadata;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations, Durability, Keyspace};
use quorate_storage::{DataDirError, Disk, DiskError, Gaps};
use quorate_table::Persist;
use quorate_types::{GroupId, LogIndex, Time, bug, reach};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Opens, changes and closes the keyspaces of a running node.
pub struct CatalogFollower {
    opener: Opener,
    /// `None` for a node in memory.
    dir: Option<(Arc<dyn Disk>, PathBuf)>,
    /// The record in the directory; `None` until this run has written it.
    gaps: Option<Gaps>,
    declarations: Arc<Declarations>,
    /// The list that `declarations` come from.
    list: Arc<ClusterMetadata>,
    in_force: u64,
    /// Whether the last update still needs its last step.
    is_unfinished: bool,
    awaited: Option<AwaitedCatalog>,
}

/// What the default keyspace must have again, after its tables were lost, before the node can open
/// other keyspaces.
#[derive(Clone, Debug)]
pub struct AwaitedCatalog {
    pub(crate) index: LogIndex,
    pub(crate) version: u64,
    /// The shards in the log.
    pub(crate) groups: Vec<GroupId>,
}

impl AwaitedCatalog {
    pub(crate) fn is_in(&self, list: &ClusterMetadata) -> bool {
        list.catalog.version >= self.version
            && self.groups.iter().all(|group| list.catalog.has_had(*group))
    }

    /// Whether the node can start again, once the tables with this view are durable.
    #[must_use]
    pub fn has_arrived(&self, view: &quorate_kv::View) -> bool {
        view.applied().0 >= self.index && self.is_in(view.members())
    }
}

/// The differences between two versions of the catalog.
pub struct CatalogUpdate {
    pub declarations: Arc<Declarations>,
    /// The shards of new keyspaces and of splits, by keyspace and in order.
    pub groups: Vec<OpenedGroup>,
    pub replicas: Vec<OpenedReplica>,
    /// The new declarations of keyspaces that run already.
    pub altered: Vec<Keyspace>,
    /// The keyspaces whose data is to be deleted.
    pub purged: Vec<Keyspace>,
}

impl CatalogFollower {
    pub(crate) fn start(
        opener: Opener,
        dir: Option<(Arc<dyn Disk>, PathBuf)>,
        declarations: Declarations,
        list: Arc<ClusterMetadata>,
    ) -> Result<CatalogFollower, OpenError> {
        let declarations = Arc::new(declarations);
        let in_force = opener.gaps.catalog_version;
        let mut follower = CatalogFollower {
            opener,
            dir,
            gaps: None,
            declarations,
            list,
            in_force,
            is_unfinished: true,
            awaited: None,
        };
        follower.try_finish()?;
        Ok(follower)
    }

    /// A follower that opens nothing, and leaves the record of the last run as it is.
    pub(crate) fn awaiting(opener: Opener, awaited: AwaitedCatalog) -> CatalogFollower {
        CatalogFollower {
            opener,
            dir: None,
            gaps: None,
            declarations: Arc::default(),
            list: Arc::default(),
            in_force: 0,
            is_unfinished: false,
            awaited: Some(awaited),
        }
    }

    /// If there is one, the node runs only the default keyspace, and must serve no client.
    #[must_use]
    pub fn awaited(&self) -> Option<&AwaitedCatalog> {
        self.awaited.as_ref()
    }

    /// Writes the record of this run again, because one of its copies is damaged.
    ///
    /// # Errors
    /// [`OpenError::DataDir`]; the call can be repeated.
    pub fn rewrite_record(&mut self) -> Result<(), OpenError> {
        self.gaps = None;
        self.record(false, &self.declarations.clone()).map(drop)
    }

    /// The declarations of the keyspaces that were opened.
    #[must_use]
    pub fn declarations(&self) -> &Arc<Declarations> {
        &self.declarations
    }

    /// Sets whether the cluster has a continuous backup. Then a shard that a split adds keeps its
    /// log for it.
    pub fn set_backed_up(&mut self, is_backed_up: bool) {
        self.opener.is_backed_up = is_backed_up;
    }

    fn is_news(&self, list: &ClusterMetadata) -> bool {
        // A purged keyspace leaves the catalog without a new version. That frees its database
        // number.
        list.catalog.version > self.declarations.version()
            || list.catalog.version == self.declarations.version()
                && list.catalog.keyspaces.len() < self.list.catalog.keyspaces.len()
    }

    /// Begins to put the catalog of `list` in force. `default_tables` contain that list. Returns
    /// `None` if there is nothing to do. For `now` and `seed`, see [`open`](crate::open).
    ///
    /// # Errors
    /// [`OpenError`], for example on a full disk. The old catalog stays in force, and the call can
    /// be repeated.
    pub fn follow(
        &mut self,
        list: &Arc<ClusterMetadata>,
        default_tables: &dyn Persist,
        mut now: impl FnMut() -> Time,
        mut seed: impl FnMut() -> u64,
    ) -> Result<Option<CatalogUpdate>, OpenError> {
        if self.awaited.is_some()
            || !self.is_news(list)
            || !list.is_followed_by(self.opener.plan.me)
        {
            return Ok(None);
        }
        let declarations = Arc::new(Declarations::of_catalog(&list.catalog)?);
        self.opener.hash_secret = list.hash_secret;

        // After a crash, the node must start with every keyspace in which it has voted.
        let mut is_synced = true;
        bug!(CATALOG_UNSYNCED, is_synced = false);
        let failed = |source| OpenError::Tables { keyspace: DEFAULT_KEYSPACE.to_owned(), source };
        if is_synced {
            default_tables.persist().map_err(failed)?;
        }

        let mut before: BTreeMap<GroupId, &Keyspace> =
            self.declarations.hosted().map(|was| (was.id, was)).collect();
        let mut shards = Shards::default();
        let mut altered = Vec::new();
        for keyspace in declarations.hosted() {
            match before.remove(&keyspace.id) {
                Some(was) if was == keyspace => {}
                Some(was) => {
                    if let Some(recorder) = &self.opener.plan.crash_recovery.recorder {
                        recorder.on_open(keyspace);
                    }

                    // Each new split adds a shard.
                    for child in keyspace.splits.iter().filter(|shard| !was.splits.contains(*shard))
                    {
                        let id = keyspace.id.shard(child);
                        let me = self.opener.plan.me;
                        bug!(
                            CHILD_NOT_OPENED,
                            if list.placement(id).is_some_and(|placed| !placed.nodes.contains(&me))
                            {
                                continue;
                            }
                        );
                        shards.groups.push(self.opener.group(
                            keyspace,
                            id,
                            &mut Log::Memory,
                            &mut now,
                            seed(),
                        )?);
                    }
                    altered.push(keyspace.clone());
                }
                // It has never run here, so it has no log to continue.
                None => self.opener.open(
                    &[keyspace],
                    &mut Log::Memory,
                    &mut shards,
                    &mut now,
                    &mut seed,
                )?,
            }
        }
        bug!(DECLARATION_IGNORED, altered.clear());

        // The keyspaces that are left in `before` are no longer in the catalog.
        let purged = before.into_values().cloned().collect();
        self.note_logs_in_memory(&declarations);
        self.record(false, &declarations)?;

        // Nothing can fail from here on.
        self.declarations = declarations.clone();
        self.list = list.clone();
        self.is_unfinished = true;
        let Shards { groups, replicas } = shards;
        Ok(Some(CatalogUpdate { declarations, groups, replicas, altered, purged }))
    }

    /// The shards follow the last update, and the log has synced what they wrote before it.
    ///
    /// # Errors
    /// [`OpenError`]. The version is not in force yet, and the call can be repeated.
    pub fn finish(&mut self) -> Result<(), OpenError> {
        self.try_finish()?.map_or(Ok(()), |full| Err(DataDirError::from(full).into()))
    }

    /// Returns the error of a full disk if the node can run, but must not confirm the version yet.
    fn try_finish(&mut self) -> Result<Option<DiskError>, OpenError> {
        let catalog = &self.list.catalog;
        let in_memory = in_memory(&self.declarations).collect::<Vec<_>>();
        self.opener.logs.retain(|group, gap| {
            gap.is_in_memory &= in_memory.contains(group);
            !catalog.is_purged(*group) && *gap != quorate_storage::Gap::default()
        });
        self.opener.spaces.retain(|id, _| !catalog.is_purged(*id));
        let is_purged = |space: &str| {
            bug!(PURGED_TABLES_KEPT, return false);
            space.parse().is_ok_and(|id| catalog.is_purged(GroupId(id)))
        };
        let failed = |source| OpenError::Tables { keyspace: "that was purged".to_owned(), source };
        self.opener.engine.remove(&is_purged).map_err(failed)?;
        let unwritten = self.record(false, &self.declarations.clone())?;
        // Only this record shows that a node which has lost its tables had confirmed a later
        // version.
        if unwritten.is_some() && self.declarations.version() > self.in_force.max(1) {
            return Ok(unwritten);
        }
        self.in_force = self.declarations.version();
        self.is_unfinished = false;
        Ok(None)
    }

    /// Whether an update waits for [`CatalogFollower::finish`].
    #[must_use]
    pub fn is_unfinished(&self) -> bool {
        self.is_unfinished
    }

    /// The version of the catalog at the last successful [`CatalogFollower::finish`], or at the
    /// start.
    #[must_use]
    pub fn in_force(&self) -> u64 {
        self.in_force
    }

    /// Records that the node shut down cleanly: everything that it has acknowledged is on disk.
    ///
    /// # Errors
    /// [`OpenError::DataDir`]; the next run may assume that this one has crashed.
    pub fn end(mut self) -> Result<(), OpenError> {
        self.record(true, &self.declarations.clone()).map(drop)
    }

    /// From now on, a crash can leave a gap in the logs of the groups that acknowledge from memory.
    fn note_logs_in_memory(&mut self, declarations: &Declarations) {
        for group in in_memory(declarations) {
            reach!(
                "recovery: a log that was on disk began to acknowledge from memory",
                if self.opener.logs.get(&group).is_some_and(|log| !log.is_in_memory)
            );
            bug!(MEMORY_UNRECORDED, break);
            self.opener.logs.entry(group).or_default().is_in_memory = true;
        }
    }

    /// Returns the error of a full disk if the node can run without the record.
    fn record(
        &mut self,
        ended: bool,
        declarations: &Declarations,
    ) -> Result<Option<DiskError>, OpenError> {
        let mut catalog_version = declarations.version();
        bug!(CATALOG_VERSION_UNRECORDED, catalog_version = 0);
        let gaps = Gaps { ended, logs: self.opener.logs.clone(), catalog_version };
        if let Some((disk, dir)) = self.dir.as_ref().filter(|_| self.gaps.as_ref() != Some(&gaps)) {
            // After an error, the directory may have either record.
            let same_logs =
                self.gaps.take().filter(|was| was.ended == ended && was.logs == gaps.logs);
            // A node must start on a full disk, unless a crash could go unnoticed.
            let is_needed = !gaps.logs.is_empty()
                || declarations.hosted().any(|keyspace| !keyspace.level.has_leader());
            match gaps.write(disk.as_ref(), dir) {
                Ok(()) => self.gaps = Some(gaps),
                // The version alone must not delay a catalog, which may be a purge that frees the
                // disk.
                Err(full @ DiskError::Full { .. }) if !is_needed || same_logs.is_some() => {
                    reach!("recovery: a full disk had no room for the version of the catalog");
                    self.gaps = same_logs;
                    return Ok(Some(full));
                }
                Err(error) => return Err(DataDirError::from(error).into()),
            }
        }
        Ok(None)
    }
}

/// The Raft groups that acknowledge entries from memory.
fn in_memory(declarations: &Declarations) -> impl Iterator<Item = GroupId> {
    let is_in_memory = |keyspace: &&Keyspace| {
        keyspace.level.has_leader() && keyspace.durability == Durability::Memory
    };
    declarations.hosted().filter(is_in_memory).flat_map(Keyspace::shards)
}

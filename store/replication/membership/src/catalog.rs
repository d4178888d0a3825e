//! The catalog: which keyspaces the cluster has.
//!
//! **Problem:** all nodes must agree on the keyspaces, also a node that was away when they changed.
//! And some changes are complete only when no node acts on the old state any more.
//!
//! **Idea:** the catalog is part of the list of members. A change names the version that its
//! proposer has checked it against, so replicas need not understand declarations. Each member
//! confirms the version that it has put in force.
//!
//! **Invariant:** an id is never used twice. A purged keyspace stays listed until all members have
//! stopped serving it.

use crate::job::{Job, JobId, MemberStep};
use crate::restrictions::Restrictions;
use quorate_types::{GroupId, NodeId, ShardSet, bug};
use std::collections::BTreeMap;

/// The keyspaces as of some log entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Catalog {
    /// Counts the changes; 0 before the first one.
    pub version: u64,
    /// The highest id that a keyspace has ever had.
    pub last_id: GroupId,
    /// By id, which is the group of the first shard.
    pub keyspaces: BTreeMap<GroupId, CatalogEntry>,
    /// The newest version that each member has put in force. It has it on disk, too.
    pub confirmed: BTreeMap<NodeId, u64>,
}

/// One keyspace in the catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatalogEntry {
    /// Only nodes interpret it.
    pub declaration: String,
    pub state: KeyspaceState,
    /// The number of shards that it started with: 1 to 256.
    pub shards: u16,
    /// The shards that splits have added.
    pub splits: ShardSet,
    /// The one of them whose split is not complete: it may not exist yet, or lack a quorum.
    pub splitting: Option<u8>,
    pub has_leader: bool,
    /// Whether a large cluster keeps it on [a few members](crate::VOTERS_MAX), even without
    /// `replication_factor`.
    pub is_placeable: bool,
    pub leader_region: Option<String>,
    /// The declared number of replicas of each shard.
    pub replication_factor: Option<u8>,
    /// The last change of this keyspace that is complete only when all members have confirmed it; 0
    /// if there is none.
    pub awaited_version: u64,
    pub restrictions: Restrictions,
}

/// Whether clients can use a keyspace. Times are Unix times in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyspaceState {
    /// A job prepares it. Its name and database number are reserved, but it serves nobody yet.
    Creating,
    Serving,
    /// It serves nobody. Its data stays replicated until this time.
    Deleted {
        until_s: u64,
    },
    /// Nodes delete its data.
    Purged,
}

/// New states of some keyspaces, and of the job that changes them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CatalogChange {
    /// The change is refused unless the catalog has this version.
    pub version: u64,
    pub keyspaces: BTreeMap<GroupId, CatalogEntry>,
    /// The voter that campaigns at once in new groups ([`crate::InitialVoters::first_candidate`]).
    pub first_candidate: NodeId,
    /// The members that do not respond. New shards avoid them if there are enough others.
    pub silent: Vec<NodeId>,
    pub job: Option<(JobId, Job)>,
    pub members: Option<MemberStep>,
}

impl Catalog {
    /// The id of the keyspace that follows the one with the id `last`.
    #[must_use]
    pub fn id_after(last: GroupId) -> GroupId {
        GroupId((last.0 / GroupId::PER_KEYSPACE + 1).saturating_mul(GroupId::PER_KEYSPACE))
    }

    /// Whether `group` was a shard of a keyspace whose data is to be deleted.
    #[must_use]
    pub fn is_purged(&self, group: GroupId) -> bool {
        let owner = self.keyspaces.range(..=group).next_back().filter(|(id, entry)| {
            bug!(DATA_PURGED_EARLY, return entry.state == KeyspaceState::Serving);
            entry.state != KeyspaceState::Purged && group.keyspace() == id.keyspace()
        });
        self.has_had(group) && owner.is_none()
    }

    /// Whether `group` is among the ids that were given out.
    #[must_use]
    pub fn has_had(&self, group: GroupId) -> bool {
        self.version > 0 && group < Catalog::id_after(self.last_id)
    }
}

impl CatalogEntry {
    /// The groups of the shards, if the keyspace has this id.
    pub fn groups(&self, id: GroupId) -> impl Iterator<Item = GroupId> + use<> {
        self.shard_set().iter().map(move |shard| id.shard(shard))
    }

    /// The numbers of all shards.
    #[must_use]
    pub fn shard_set(&self) -> ShardSet {
        ShardSet::even(self.shards).iter().chain(self.splits.iter()).collect()
    }

    /// The parent and the child of the split that is not complete, if the keyspace has this id.
    #[must_use]
    pub fn pending_split(&self, id: GroupId) -> Option<(GroupId, GroupId)> {
        let child = self.splitting?;
        Some((id.shard(self.shard_set().owner(child.checked_sub(1)?)), id.shard(child.into())))
    }
}

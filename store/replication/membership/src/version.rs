//! Which formats the members of a cluster may use.
//!
//! **Problem:** during a rolling upgrade, members of two releases work together. An older one cannot read what only the
//! new release writes. **Idea:** the list of members contains the newest version that each member supports. The
//! *version in force* is the lowest of them. A release that writes something new to the log or to its peers does so
//! only once the version in force allows it. **Invariant:** the version in force never falls. A node that does not
//! support it does not serve.
//!
//! **Source:** etcd's cluster version. There, the leader proposes it; here, it follows from the list.

use std::fmt;

/// Counts changes of what members write to the log or send to each other. 0 as long as a member has not said what it
/// supports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct ClusterVersion(pub u32);

/// See [`ClusterVersion::SUPPORTED`]. `docs/upgrades.md` says when it must grow.
const RELEASE: u32 = 7;

impl ClusterVersion {
    /// From this version on, members send each other the time of their wall clocks.
    pub const WALL_CLOCKS: ClusterVersion = ClusterVersion(2);
    /// From this version on, the parts of a keyspace are placed evenly. Before, a hash ring decides.
    pub const EVEN_PLACEMENT: ClusterVersion = ClusterVersion(2);
    /// From this version on, a leader tells other members that it still runs the scripts of their clients.
    pub const LONG_SCRIPTS: ClusterVersion = ClusterVersion(2);
    /// From this version on, transactions can use keys in several parts of a keyspace with leaders.
    pub const ACROSS_PARTS: ClusterVersion = ClusterVersion(3);
    /// From this version on, a few members can keep a group.
    pub const PLACED_GROUPS: ClusterVersion = ClusterVersion(3);
    /// From this version on, a part evaluates commands with the values of others.
    pub const DRY_RUNS: ClusterVersion = ClusterVersion(4);
    /// `CLIENT PAUSE` concerns all nodes.
    pub const PAUSES: ClusterVersion = ClusterVersion(4);
    /// From this version on, an entry of Redis data can demand the disk, or mark the moment of a backup.
    pub const ENTRY_KINDS: ClusterVersion = ClusterVersion(5);
    /// From this version on, a promise to another part can lock all keys, so `FLUSHALL` is a transaction.
    pub const ATOMIC_FLUSH: ClusterVersion = ClusterVersion(6);
    /// From this version on, a follower that is short of memory asks the leader of a cache to evict keys.
    pub const SHRINKING_CACHES: ClusterVersion = ClusterVersion(7);
    /// The newest version that this release supports.
    pub const SUPPORTED: ClusterVersion = ClusterVersion(RELEASE + cfg!(feature = "next-version") as u32);
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The cluster uses a version that this release does not support.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TooOld {
    pub in_force: ClusterVersion,
}

impl fmt::Display for TooOld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this release supports cluster version {}, but the cluster was upgraded to version {}: start a newer release",
            ClusterVersion::SUPPORTED,
            self.in_force
        )
    }
}

impl std::error::Error for TooOld {}

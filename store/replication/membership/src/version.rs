//! Which formats the members of a cluster may use.
//!
//! **Problem:** during a rolling upgrade, members of two releases work together. An older one
//! cannot read what only the new release writes. **Idea:** the list of members contains the newest
//! version that each member supports. The *version in force* is the lowest of them. A release that
//! writes something new to the log or to its peers does so only once the version in force allows
//! it. **Invariant:** the version in force never falls. A node that does not support it does not
//! serve.
//!
//! **Source:** etcd's cluster version. There, the leader proposes it; here, it follows from the
//! list.

use std::fmt;

/// Counts changes of what members write to the log or send to each other. 0 until a member has
/// published what it supports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct ClusterVersion(pub u32);

/// The version of this release. `docs/internals/compatibility.md` says when it must grow.
const RELEASE: u32 = 1;

impl ClusterVersion {
    /// The newest version that this release supports.
    pub const SUPPORTED: ClusterVersion =
        ClusterVersion(RELEASE + cfg!(feature = "next-version") as u32);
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

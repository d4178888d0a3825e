//! Ids, indexes and versions, each a type of its own.

use std::fmt;

macro_rules! newtype {
    ($(#[$doc:meta])* $name:ident($inner:ty), $fmt:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $fmt, self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "(", $fmt, ")"), self.0)
            }
        }
        crate::layout! { struct $name(number) }
    };
}

newtype!(
    /// A member of the cluster. Never 0, and never reused for another member; 0 means "none" in
    /// messages.
    NodeId(u64),
    "{:x}"
);
newtype!(
    /// A cluster, generated when it is created. A node rejects peers and data directories of
    /// another cluster.
    ClusterId(u64),
    "{:x}"
);
newtype!(
    /// A data directory of a member, generated when it is created. 0 means "none".
    DirectoryId(u64),
    "{:x}"
);
newtype!(
    /// One Raft group: a replicated log and the state machine that it feeds.
    GroupId(u32),
    "{}"
);
newtype!(
    /// Raft's term: a logical clock of leaderships. 0 is before any election.
    Term(u64),
    "{}"
);
newtype!(
    /// A position in one group's log. The first entry has index 1; 0 is the empty log.
    LogIndex(u64),
    "{}"
);
newtype!(
    /// A version of one keyspace's whole store. An empty store is at 1; each changing transaction
    /// adds 1.
    Revision(i64),
    "{}"
);
newtype!(
    /// A lease's id; any non-zero number, chosen by the client or by the server.
    LeaseId(i64),
    "{:016x}"
);

newtype!(
    /// A client's session: the log position of the entry that opened it.
    SessionId(u64),
    "{:x}"
);

impl LogIndex {
    /// The position after this one.
    #[must_use]
    pub fn next(self) -> Self {
        LogIndex(self.0 + 1)
    }
    /// The position before this one; 0 stays 0.
    #[must_use]
    pub fn previous(self) -> Self {
        LogIndex(self.0.saturating_sub(1))
    }
}

impl Term {
    /// The next term.
    #[must_use]
    pub fn next(self) -> Self {
        Term(self.0 + 1)
    }
}

impl Revision {
    /// The revision after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Revision(self.0 + 1)
    }
}

/// Identifies a proposal from end to end, so that its outcome can be matched with its request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ProposalId {
    /// The node that proposed it.
    pub origin: NodeId,
    /// Unique among all proposals of this node, even across restarts. [`NO_WAITER`] if nobody waits
    /// for the outcome.
    pub sequence: u64,
}

crate::layout! { struct ProposalId { origin, sequence } }

/// The sequence of a proposal that nobody waits for.
pub const NO_WAITER: u64 = 0;

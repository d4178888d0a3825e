//! What the shards of a keyspace may execute.
//!
//! **Problem:** nodes learn of a change of the catalog at different times, and a shard can get any
//! of them as its leader.
//!
//! **Idea:** a *fence* is an entry in the log of a shard that names a version of the catalog. After
//! it, only a node with that version or a later one serves the shard. So a restriction is in force
//! as soon as the fences are committed, whichever nodes are away. It ends with a later version,
//! which needs no entry.
//!
//! **Invariant:** a fence only ever demands a newer catalog. A late or repeated one does no harm.
//!
//! Source: ADR 50.

use quorate_types::{GroupId, layout};

/// The part of a catalog entry that jobs and fences concern.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Restrictions {
    pub stage: Stage,
    /// The last version of the catalog that has restricted the keyspace. Fences name it.
    pub version: u64,
    /// Whether a job has filled the keyspace. Then a replica serves reads only after the first
    /// fence.
    pub is_loaded: bool,
    /// The first keyspace of those that conversions have replaced by this one.
    pub origin: Option<GroupId>,
    /// How often it has returned after a drop. A restored copy may have served in its place
    /// meanwhile.
    pub returns: u32,
}

/// The role of a keyspace in a job.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Stage {
    #[default]
    Open,
    /// A job fills it. It serves no clients, and its keys do not expire.
    Loading,
    /// It serves clients, and exports its keys to this hidden keyspace.
    Copying { to: GroupId },
    /// It serves no clients, and exports its last changes. It stays so if the other keyspace
    /// replaces it.
    Fenced { to: GroupId },
    /// It serves clients, and a job writes the keys of this hidden keyspace into it. Nodes repeat
    /// the writes that it refuses meanwhile.
    Merging { from: GroupId },
}

layout! {
    struct Restrictions { stage, version, is_loaded, origin, returns }
    enum Stage: "stage" {
        1 = Open,
        2 = Loading,
        3 = Copying { to },
        4 = Fenced { to },
        5 = Merging { from },
    }
}

impl Stage {
    /// The hidden keyspace of its job.
    #[must_use]
    pub fn destination(self) -> Option<GroupId> {
        match self {
            Stage::Open | Stage::Loading => None,
            Stage::Copying { to } | Stage::Fenced { to } => Some(to),
            Stage::Merging { from } => Some(from),
        }
    }

    /// Whether the shards refuse all requests of clients.
    #[must_use]
    pub fn is_closed(self) -> bool {
        matches!(self, Stage::Loading | Stage::Fenced { .. })
    }
}

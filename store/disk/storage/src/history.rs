//! What a data directory remembers of its earlier runs, and of its peers.

use quorate_types::{ClusterId, GroupId, NodeId, VersionVector, layout};
use std::collections::BTreeMap;

/// How many findings of damage are kept.
const DAMAGE_MAX: usize = 16;

/// The time from a start of a node to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Run {
    /// Counts the starts with this directory.
    pub number: u64,
    /// Random, so a copy of the directory has another one for the same number.
    pub token: u64,
    /// The value that [`crate::Wal::next_batch`] has reached in it.
    pub next_batch: u64,
}

/// The part of an [`crate::Identity`] that changes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// The id that follows from the name and token in the settings, if the member has another one
    /// because it rejoined.
    pub configured: Option<NodeId>,
    /// Where peers reach this member. If it is empty, the next start may have any address.
    pub peer_address: String,
    /// The id of the separate cluster that this copy belongs to.
    pub fork: Option<ClusterId>,
    /// The last runs of this directory, oldest first. A restore counts as the first one.
    pub runs: Vec<Run>,
    /// The latest run of each other member.
    pub seen: BTreeMap<NodeId, Run>,
    /// The addresses of the other members.
    pub peers: Vec<String>,
    /// Whether a peer has refused this directory, because it knows a later or another one.
    pub is_superseded: bool,
    /// The last damage that was found, oldest first: the Unix time in seconds, and a description.
    pub damage: Vec<(u64, String)>,
    /// By leaderless shard: the updates that a damaged replica has had, until it has all of them
    /// again.
    pub missing: BTreeMap<GroupId, VersionVector>,
    /// When the last pass over all data ended, as a Unix time in seconds, and how many bytes it
    /// read.
    pub scrubbed: Option<(u64, u64)>,
}

layout! {
    struct Run { number, token, next_batch }
    struct History { configured, peer_address, fork, runs, seen, peers, is_superseded, damage, missing, scrubbed }
}

impl History {
    /// Whether the directory has had a durable log. A run and a fork are both recorded after the
    /// log was opened.
    #[must_use]
    pub fn has_had_log(&self) -> bool {
        !self.runs.is_empty() || self.fork.is_some()
    }

    /// Adds a finding to a list like [`History::damage`]. The start after a finding meets it again,
    /// which does not count.
    pub fn add_damage(damage: &mut Vec<(u64, String)>, unix_s: u64, description: &str) {
        damage.retain(|(_, known)| known != description);
        damage.push((unix_s, description.to_owned()));
        damage.drain(..damage.len().saturating_sub(DAMAGE_MAX));
    }
}

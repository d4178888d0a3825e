//! Workers, and the messages that the groups of a worker share (ADR 58).
//!
//! A *worker* is a part of a node's shards, with one thread and its own connections. The id of a
//! shard determines its worker. So on equal machines, a worker talks only to the same worker of
//! each peer.

use quorate_types::{GroupId, LogIndex, StateHash, Term, layout};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest time for which work waits so that it can share a message. A round that takes longer
/// is not awaited.
pub(crate) const ROUND_MAX: Duration = Duration::from_millis(5);

/// One of the workers of a node. Their number is a power of two, and can differ between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct WorkerId {
    index: u8,
    /// The number of workers, minus 1.
    mask: u8,
}

impl WorkerId {
    /// The maximum number of workers of one kind.
    pub const COUNT_MAX: usize = 8;

    /// All workers of a node that can use up to this many threads for them.
    pub fn all(threads: usize) -> impl ExactSizeIterator<Item = WorkerId> {
        let count = 1 << threads.clamp(1, WorkerId::COUNT_MAX).ilog2();
        (0..count).map(move |index| WorkerId { index, mask: count - 1 })
    }

    #[must_use]
    pub fn index(self) -> u8 {
        self.index
    }

    /// Whether this worker runs the shard.
    #[must_use]
    pub fn has(self, group: GroupId) -> bool {
        // A shard is named after its first bucket, so the shards of a keyspace differ in their
        // highest bits.
        let shard = (group.number() as u8).reverse_bits();
        let keyspace = (group.0 / GroupId::PER_KEYSPACE) as u8;

        shard.wrapping_add(keyspace) & self.mask == self.index
    }

    /// Whether a shard can be in both workers.
    #[must_use]
    pub fn overlaps(self, other: WorkerId) -> bool {
        (self.index ^ other.index) & self.mask & other.mask == 0
    }
}

/// The periodic messages of groups that a shared heartbeat replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    /// Raft's heartbeats, between a leader and its followers.
    Replication,
    /// The announcements of a leader to the nodes without a vote.
    Leaders,
}

impl Topic {
    pub(crate) const ALL: [Topic; 2] = [Topic::Replication, Topic::Leaders];
}

/// What such a message would say. If both ends claim the same, neither has to send it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Claim {
    pub term: Term,
    /// The last log index, or for [`Topic::Leaders`] a hash of the members.
    pub state: u64,
}

/// A round of heartbeats of one group, as in [`quorate_consensus::raft::Body::Heartbeat`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadRound {
    pub group: GroupId,
    pub term: Term,
    pub commit: LogIndex,
    pub round: u64,
}

/// A message for all workers of the receiver that overlap with the sender's.
#[derive(Clone, PartialEq, Debug)]
pub enum WorkerMessage {
    Heartbeat(Heartbeat),
    /// The sender is stalled. Its last claims still count.
    Keepalive,
    /// The sender leads these groups, and has reads.
    Confirm(Vec<ReadRound>),
    /// The sender still follows the receiver in these groups and terms.
    Confirmed(Vec<ReadRound>),
}

/// The sender is alive, and these are its claims about the groups that it shares with the receiver.
#[derive(Clone, PartialEq, Debug)]
pub struct Heartbeat {
    pub topic: Topic,
    /// The hash of all claims.
    pub hash: StateHash,
    /// Only if they have changed, or were requested.
    pub claims: Option<BTreeMap<GroupId, Claim>>,
    /// Whether the sender lacks the claims of the receiver.
    pub wants_claims: bool,
}

layout! {
    struct WorkerId { index if is_small, mask if is_small }
    struct Claim { term, state }
    struct ReadRound { group, term, commit, round }
    struct Heartbeat { topic, hash, claims, wants_claims }
    enum Topic: "topic" {
        1 = Replication,
        2 = Leaders,
    }
    enum WorkerMessage: "worker message kind" {
        1 = Heartbeat(heartbeat),
        2 = Keepalive,
        3 = Confirm(rounds),
        4 = Confirmed(rounds),
    }
}

fn is_small(number: &u8) -> bool {
    usize::from(*number) < WorkerId::COUNT_MAX
}

#[cfg(test)]
mod tests {
    use super::{GroupId, WorkerId};
    use crate::declaration::DEFAULT_GROUP;

    #[test]
    fn shards_and_keyspaces_spread_evenly() {
        let shards: Vec<GroupId> = (0..16).map(|shard| GroupId(512).shard(16 * shard)).collect();
        let keyspaces: Vec<GroupId> = (1..=16).map(|keyspace| GroupId(256 * keyspace)).collect();
        for worker in WorkerId::all(64) {
            assert_eq!(
                [&shards, &keyspaces]
                    .map(|groups| groups.iter().filter(|group| worker.has(**group)).count()),
                [2, 2]
            );
            assert_eq!(worker.has(DEFAULT_GROUP), worker.index() == 0);
        }
    }

    #[test]
    fn workers_overlap_if_they_share_a_shard() {
        let workers = || [0, 3, 4, 8].into_iter().flat_map(WorkerId::all);
        for (one, other) in workers().flat_map(|worker| workers().map(move |other| (worker, other)))
        {
            assert_eq!(
                one.overlaps(other),
                (256..512).map(GroupId).any(|group| one.has(group) && other.has(group))
            );
        }
    }
}

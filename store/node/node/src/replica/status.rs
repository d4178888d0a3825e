use super::Replica;
use quorate_redis_data::UnixMs;
use quorate_types::{GroupId, Time, VersionVector};

/// The status of a leaderless replica, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    pub group: GroupId,
    /// The updates that this replica has.
    pub version: VersionVector,
    /// How many shards of the data this node stores. 0 or 1 if the keyspace is not sharded.
    pub shards: usize,
    /// How many nodes store the data, including this one.
    pub replicas: usize,
    /// How many of them have responded recently, including this one.
    pub reachable: usize,
    /// How many nodes have an acknowledged write in the current state.
    pub write_quorum: usize,
    /// False while a new replica copies the data from others.
    pub has_data: bool,
    /// Whether it lacks the data because its disk was damaged.
    pub is_damaged: bool,
    /// The value of [`quorate_leaderless::Leaderless::has_lone_writes`].
    pub has_lone_writes: bool,
    /// Whether it merges another replica's rows; requests wait until they are durable.
    pub is_merging_rows: bool,
    /// The value of [`Replica::is_paused`].
    pub is_paused: bool,
    /// The value of [`quorate_leaderless::Leaderless::row_rounds`].
    pub row_rounds: u32,
    /// The value of [`quorate_leaderless::Leaderless::copied_len_bytes`].
    pub copied_len_bytes: u64,
    /// Requests that wait for other replicas or for the disk.
    pub pending_requests: usize,
}

/// Catching up normally ends before this many rounds of rows.
const OUTRUN_ROUNDS: u32 = 4;

impl ReplicaStatus {
    /// Whether other nodes write faster than this replica can catch up.
    #[must_use]
    pub fn is_outrun(&self) -> bool {
        self.row_rounds >= OUTRUN_ROUNDS
    }

    /// Combines the states of two shards of a keyspace. Shards that this node does not store have
    /// little influence.
    #[must_use]
    pub fn and(self, other: ReplicaStatus) -> ReplicaStatus {
        let pending_requests = self.pending_requests + other.pending_requests;
        let shards = self.shards + other.shards;
        let (one, other) = if self.shards == 0 { (other, self) } else { (self, other) };
        if other.shards == 0 {
            return ReplicaStatus { shards, pending_requests, ..one };
        }
        ReplicaStatus {
            reachable: one.reachable.min(other.reachable),
            write_quorum: one.write_quorum.min(other.write_quorum),
            has_data: one.has_data && other.has_data,
            is_damaged: one.is_damaged || other.is_damaged,
            has_lone_writes: one.has_lone_writes || other.has_lone_writes,
            is_merging_rows: one.is_merging_rows || other.is_merging_rows,
            is_paused: one.is_paused || other.is_paused,
            row_rounds: one.row_rounds.max(other.row_rounds),
            copied_len_bytes: one.copied_len_bytes + other.copied_len_bytes,
            shards,
            pending_requests,
            ..one
        }
    }
}

impl Replica {
    /// The time by which keys expire here.
    #[must_use]
    pub fn unix(&self, now: Time) -> UnixMs {
        UnixMs(self.wall_clock.unix_ms(now))
    }

    /// The updates that the data contains. While another replica's rows are being stored, these are
    /// more than the core has.
    #[must_use]
    pub fn shown_version(&self) -> VersionVector {
        let mut version = self.core.version().clone();
        if let Some(merging) = self.rows.merging_version() {
            version.merge(merging);
        }
        version
    }
}

//! The inputs and effects of an [`Archiver`](crate::Archiver).

use crate::branch::Branch;
use crate::history::Position;
use crate::segment::Part;
use quorate_consensus::raft::Entry;
use quorate_kv::View;
use quorate_membership::ClusterMetadata;
use quorate_node::StoredState;
use quorate_node::declaration::Keyspace;
use quorate_types::{Bytes, GroupId, LogIndex, Revision, StateHash, Term};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug)]
pub enum Input {
    /// Arrives every few seconds. Everything that has failed is tried again then.
    Round(Round),
    /// A job has ended. The error is a sentence for operators.
    Done(JobId, Result<Outcome, String>),
}

#[derive(Debug)]
pub struct Round {
    pub policy: Policy,
    /// The time since the last round, by a steady clock.
    pub elapsed_ms: i64,
    pub members: Arc<ClusterMetadata>,
    /// The shards that this node believes to lead, with their terms. The leader of the default
    /// keyspace also lists the first shard of each keyspace without a leader.
    pub led: BTreeMap<GroupId, Term>,
    /// Those of them for which a majority has confirmed that.
    pub confirmed: Vec<Confirmed>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Policy {
    /// For how long a moment can be restored.
    pub keep_ms: i64,
    /// The time between two snapshots of a keyspace without a leader.
    pub interval_ms: i64,
    /// Each shard needs a snapshot from after this time.
    pub requested_ms: i64,
    /// The usual maximum size of an object.
    pub object_len_bytes: usize,
}

/// The result of a linearizable read on the leader of a shard.
#[derive(Clone, Debug)]
pub struct Confirmed {
    pub group: GroupId,
    pub term: Term,
    pub keyspace: Arc<Keyspace>,
    /// When the read began and ended.
    pub began_ms: i64,
    pub ended_ms: i64,
    /// Whether the clocks of most members showed these times.
    pub is_time_agreed: bool,
    /// `None` without a leader.
    pub state: Option<ShardState>,
}

#[derive(Clone, Debug)]
pub struct ShardState {
    pub applied: LogIndex,
    pub hash: StateHash,
    /// The tables, at `applied` or a little before.
    pub stored: StoredState,
    /// The revision of the tables; 0 with Redis data.
    pub revision: Revision,
}

impl ShardState {
    /// The state of a shard with etcd keys.
    #[must_use]
    pub fn of_view(view: &View) -> ShardState {
        let stored = StoredState { rows: view.rows_for_backup(), ..view.into() };
        ShardState {
            applied: view.applied().0,
            hash: view.state_hash(),
            stored,
            revision: view.revision(),
        }
    }

    pub(crate) fn stored_at(&self) -> Position {
        Position { index: self.stored.at.index, term: self.stored.at.term }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct JobId(pub u64);

#[derive(Debug)]
pub enum Effect {
    /// Run a job beside the others. It must end with [`Input::Done`].
    Run(JobId, Job),
    /// The log need not keep the entries up to this index any longer.
    Archived { group: GroupId, upto: LogIndex },
    /// Pass the leadership of the shard to another member, whose log may have the entries that
    /// this one lacks.
    HandOver { group: GroupId },
    /// Report that the log lacks entries that the backup needs. A new snapshot follows.
    Gap { group: GroupId, since_ms: i64 },
}

/// Each job ends with [`Outcome::Done`], unless it names another outcome.
#[derive(Debug)]
pub enum Job {
    /// Merges the manifests of all nodes: [`Outcome::Manifest`].
    ReadManifests,
    /// Creates or replaces a manifest of this node.
    WriteManifest {
        slot: u64,
        content: Bytes,
    },
    /// Reads the local log: [`Outcome::Log`].
    ReadLog {
        group: GroupId,
        first: LogIndex,
        last: LogIndex,
        max_bytes: usize,
    },
    /// Reads the first or the next rows of a keyspace without a leader: [`Outcome::Rows`], or
    /// `Done` at their end.
    ReadRows {
        keyspace: GroupId,
        is_first: bool,
    },
    Put {
        name: String,
        content: Bytes,
    },
    /// Checks that an object exists: [`Outcome::Missing`] if not.
    Check {
        name: String,
    },
    /// Deletes the objects in the folder of this name that sort before it.
    Delete {
        before: String,
    },
}

impl Job {
    /// Whether it sends so little data that even a slow network needs only seconds.
    pub(crate) fn is_short(&self) -> bool {
        match self {
            Job::ReadManifests
            | Job::WriteManifest { .. }
            | Job::ReadLog { .. }
            | Job::Check { .. } => true,
            Job::ReadRows { .. } | Job::Put { .. } | Job::Delete { .. } => false,
        }
    }
}

#[derive(Debug)]
pub enum Outcome {
    Done,
    Missing,
    Manifest(Branch),
    Log(LogRead),
    Rows(Part),
}

#[derive(Debug)]
pub enum LogRead {
    /// The first entries of the request. None if the log no longer has them.
    Entries(Vec<Entry>),
    /// They are not on the disk yet.
    Unwritten,
}

//! The records of jobs: operations of the cluster that take several steps.
//!
//! **Invariant:** a job and the keyspaces that it changes are updated in one
//! [`CatalogChange`](crate::CatalogChange). So whoever reads the record knows what is left to do or
//! to undo.

use crate::load::{KeyChanges, Load, Preview};
use crate::member::Member;
use quorate_types::{GroupId, NodeId, layout};
use std::collections::BTreeSet;

/// Identifies a job: the version of the catalog that has added it.
pub type JobId = u64;

/// How many jobs can run at once.
pub const RUNNING_JOBS_MAX: usize = 16;

/// One job. Times are Unix times in seconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Job {
    pub task: Task,
    /// The names of the keyspaces that nobody else may change meanwhile. The first one is its
    /// subject.
    pub keyspaces: Vec<String>,
    /// Who has started it; empty without access control.
    pub user: String,
    pub phase: Phase,
    /// Counts the attempts.
    pub epoch: u32,
    /// A random number of the runner that has begun the current attempt. No other one continues it.
    pub runner: u64,
    /// The hidden keyspace of the current attempt.
    pub hidden: Option<GroupId>,
    pub progress: Progress,
    pub started_s: u64,
    /// When it last made progress, or has ended.
    pub advanced_s: u64,
}

/// What a job does. Declarations are encoded as in [`CatalogEntry`](crate::CatalogEntry).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// Creates a keyspace that takes a database number from another one.
    Create { declaration: String },
    /// Creates a keyspace with the data that `from` has at one moment.
    Copy { from: GroupId, declaration: String, leaves_keys: bool },
    /// Replaces `from` by a keyspace with its data and another declaration.
    Convert {
        from: GroupId,
        declaration: String,
        /// Whether keys that the new keyspace cannot hold are left behind. Otherwise, they end the
        /// job.
        leaves_keys: bool,
    },
    /// Removes a member, and adds one with these peer URLs in its place.
    Replace {
        old: NodeId,
        new: NodeId,
        peer_urls: Vec<String>,
        /// Whether writes that only the old member has may be lost, if it does not respond.
        accepts_loss: bool,
        /// Whether shards may be left with too few replicas.
        is_forced: bool,
    },
    /// Gives up members, and continues the shards that have lost their majority with them.
    Recover { lost: BTreeSet<NodeId>, allows_empty: bool },
    /// Creates or changes a keyspace, with data that a command sends.
    Load(Box<Load>),
}

/// How far a job is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Nothing was changed yet.
    Checking,
    /// It fills its hidden keyspace, or waits for its new member.
    Loading,
    /// Requests of clients wait, or are refused.
    Fencing,
    /// It has passed its commit point, and only goes forward.
    Finishing,
    Done,
    /// All its changes were undone, unless it had passed its commit point. [`Progress::note`] says
    /// why.
    Failed,
    /// All its changes were undone.
    Canceled,
}

/// What a runner reports. No decision depends on it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Progress {
    /// The keys of the source.
    pub keys: u64,
    pub loaded: u64,
    pub compared: u64,
    /// The keys that were left out.
    pub skipped: u64,
    /// What a load would change in a serving keyspace, and what it has changed.
    pub preview: Preview,
    pub changes: KeyChanges,
    /// When that keyspace last had none of them: for Redis data in milliseconds since 1970, for
    /// etcd keys as a revision.
    pub unchanged_ms: Option<i64>,
    pub unchanged_revision: Option<i64>,
    /// For how long requests had to wait, in milliseconds.
    pub pause_ms: u64,
    /// What the job waits for, why it began again, or why it has failed. Empty if there is nothing
    /// to say.
    pub note: String,
    /// Whether the job waits for a decision that the note describes.
    pub needs_operator: bool,
}

/// A change of the members that a job makes together with one of its record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberStep {
    Add {
        member: Member,
    },
    /// With `abandons`, [`Abandon`](crate::MemberCommand::Abandon) comes first.
    Remove {
        id: NodeId,
        abandons: bool,
    },
    Lose {
        ids: BTreeSet<NodeId>,
        abandons: bool,
    },
}

layout! {
    struct Job { task, keyspaces, user, phase, epoch, runner, hidden, progress, started_s, advanced_s }
    struct Progress { keys, loaded, compared, skipped, preview, changes, unchanged_ms, unchanged_revision, pause_ms, note, needs_operator }
    enum MemberStep: "change of the members" {
        1 = Add { member },
        2 = Remove { id, abandons },
        3 = Lose { ids, abandons },
    }
    enum Task: "task" {
        1 = Create { declaration },
        2 = Copy { from, declaration, leaves_keys },
        3 = Convert { from, declaration, leaves_keys },
        4 = Replace { old, new, peer_urls, accepts_loss, is_forced },
        5 = Recover { lost, allows_empty },
        6 = Load(load),
    }
    enum Phase: "phase" {
        1 = Checking,
        2 = Loading,
        3 = Fencing,
        4 = Finishing,
        5 = Done,
        6 = Failed,
        7 = Canceled,
    }
}

impl Phase {
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, Phase::Done | Phase::Failed | Phase::Canceled)
    }
}

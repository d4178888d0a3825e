//! The requests to the state machine and its responses, with the terms of etcd.

use crate::auth::AuthCommand;
use crate::requests::alarm::{Alarm, AlarmCommand};

pub use crate::keys::KeyRange;
use quorate_membership::{ClusterMetadata, MemberCommand, MemberRefusal, Merge};
use quorate_types::{Bytes, LeaseId, Revision, SessionId};
use std::fmt;
use std::sync::Arc;

/// A key with its value and versions at some revision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyValue {
    /// In the event of a deletion, only the key and `mod_revision` are set.
    pub key: Bytes,
    /// The revision that created the key, after its last deletion if there was one.
    pub create_revision: Revision,
    /// The revision of the last write.
    pub mod_revision: Revision,
    /// The number of writes since the creation; 1 at creation.
    pub version: i64,
    pub value: Bytes,
    /// The key is deleted when this lease ends.
    pub lease: Option<LeaseId>,
}

/// The order of the pairs in a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SortOrder {
    /// By key, or ascending by another target if the request names one.
    #[default]
    None,
    Ascend,
    Descend,
}

/// The field that determines the order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// Reads a range. Filters and sorting apply before `limit`. `count` ignores both the filters and
/// the limit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RangeRequest {
    pub range: KeyRange,
    /// Maximum number of pairs; 0 or less means all.
    pub limit: i64,
    /// 0 or less means the current revision. (In a transaction, a negative revision is compared as
    /// it is.)
    pub revision: i64,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    /// Omits the values.
    pub keys_only: bool,
    pub count_only: bool,
    /// Inclusive limits of the revisions; 0 means no limit.
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    pub min_create_revision: i64,
    pub max_create_revision: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RangeResponse {
    pub kvs: Vec<KeyValue>,
    /// Whether there are more pairs than `limit`.
    pub more: bool,
    /// The number of keys in the range at that revision.
    pub count: i64,
}

/// Writes one key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PutRequest {
    /// Must not be empty.
    pub key: Bytes,
    pub value: Bytes,
    /// The lease to attach; `None` detaches the key from its lease.
    pub lease: Option<LeaseId>,
    /// Returns the old pair.
    pub prev_kv: bool,
    /// Keeps the old value. The key must exist, and `value` must be empty.
    pub ignore_value: bool,
    /// Keeps the old lease. The key must exist, and `lease` must be `None`.
    pub ignore_lease: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeleteRequest {
    pub range: KeyRange,
    /// Returns the old pairs.
    pub prev_kv: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompareResult {
    /// `=`
    Equal,
    /// `>`
    Greater,
    /// `<`
    Less,
    /// `!=`
    NotEqual,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CompareTarget {
    /// The version; 0 for a missing key.
    Version(i64),
    /// The create revision; 0 for a missing key.
    Create(i64),
    /// The mod revision; 0 for a missing key.
    Mod(i64),
    /// The value. Always false for a missing key.
    Value(Bytes),
    /// The id of the lease; 0 for a missing key or no lease.
    Lease(i64),
}

/// A condition, which must hold for every key in the range. An empty range counts as one missing
/// key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Compare {
    pub range: KeyRange,
    pub result: CompareResult,
    pub target: CompareTarget,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRequest),
    /// A nested transaction with its own conditions.
    Txn(TxnRequest),
}

/// Executes `success` if all conditions in `compare` hold, and `failure` otherwise. Atomic, in one
/// revision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TxnRequest {
    pub compare: Vec<Compare>,
    /// Executed in order. Each operation sees the previous ones.
    pub success: Vec<Operation>,
    pub failure: Vec<Operation>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OperationResponse {
    Range(RangeResponse),
    Put { prev_kv: Option<KeyValue> },
    Delete { deleted: i64, prev_kvs: Vec<KeyValue> },
    Txn(TxnResponse),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TxnResponse {
    /// Whether all conditions were true.
    pub succeeded: bool,
    /// One response for each operation of the executed branch.
    pub responses: Vec<OperationResponse>,
}

/// A command for this state machine in the replicated log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Writes one key.
    Put(PutRequest),
    /// Deletes a range.
    Delete(DeleteRequest),
    /// Executes a transaction that contains at least one write.
    Txn(TxnRequest),
    /// Removes the history before `revision`.
    Compact { revision: Revision },
    /// Creates a lease. The proposer has chosen `id` if the client did not.
    LeaseGrant {
        id: LeaseId,
        /// Time to live in seconds.
        ttl_s: i64,
    },
    /// Ends a lease and deletes its keys.
    LeaseRevoke { id: LeaseId },
    /// Restarts the time to live of these leases.
    LeaseRenew { ids: Vec<LeaseId> },
    /// The leader of `term` found that these leases have expired. This has an effect only if the
    /// entry itself is in that term, and only on leases that were not renewed since. So a late
    /// command or one of a former leader does nothing.
    LeaseExpire {
        /// Each lease with the renewal number that the leader saw.
        leases: Vec<(LeaseId, u64)>,
        term: u64,
    },
    /// Only advances the log time (see [`Envelope`](crate::Envelope)).
    Tick,
    /// Opens a session of a client. Its writes are numbered and executed only once.
    SessionOpen,
    /// Closes a session. Later writes in it are rejected.
    SessionClose { id: SessionId },
    /// Stores pairs of another keyspace, with their revisions.
    Copy(Copied),
    /// Replaces the [settings of the continuous backup](crate::View::backup_settings).
    BackupSettings(Bytes),
    /// From here on, a command that [changes data](Command::changes_data) is refused if its node
    /// had an older catalog. A late or repeated fence changes nothing.
    Fence { version: u64 },
    /// A step of the job with this id, which writes loaded keys into this keyspace. It can be
    /// repeated.
    Merge { job: u64, step: Box<MergeStep> },
    /// Raises or ends an alarm.
    Alarm(AlarmCommand),
    /// Changes the list of members.
    Members(MemberCommand),
    /// Changes users or roles.
    Auth(AuthCommand),
}

/// The result of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Response to [`Command::Put`].
    Put { prev_kv: Option<KeyValue> },
    /// Response to [`Command::Delete`].
    Delete { deleted: i64, prev_kvs: Vec<KeyValue> },
    /// Response to [`Command::Txn`].
    Txn(TxnResponse),
    /// Response to [`Command::Compact`].
    Compacted,
    /// Response to [`Command::LeaseGrant`].
    LeaseGranted {
        id: LeaseId,
        /// Time to live in seconds.
        ttl_s: i64,
    },
    /// Response to [`Command::LeaseRevoke`].
    LeaseRevoked,
    /// Response to [`Command::LeaseRenew`]: the time to live of each lease in seconds, in order.
    /// `None` if the lease does not exist.
    LeaseRenewed { ttls_s: Vec<Option<i64>> },
    /// Response to [`Command::LeaseExpire`], [`Command::Tick`], [`Command::SessionClose`] and
    /// [`Command::Auth`]. Also stands for a response that nobody waits for.
    Done,
    /// Response to [`Command::SessionOpen`].
    SessionOpened { id: SessionId },
    /// Response to a repeated write in a session, if the first response was too large to keep.
    DoneBefore,
    /// Response to [`Command::Alarm`].
    Alarms {
        /// The alarm that was raised, even if it was already active, or the ones that were ended.
        alarms: Vec<Alarm>,
    },
    /// Response to [`Command::Members`]: the new list.
    Members(Arc<ClusterMetadata>),
}

/// Why a request was rejected. It has had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    EmptyKey,
    /// `ignore_value` or `ignore_lease` for a missing key, or an empty operation.
    KeyNotFound,
    /// `ignore_value` together with a value.
    ValueProvided,
    /// `ignore_lease` together with a lease.
    LeaseProvided,
    /// Too many conditions or operations.
    TooManyOperations,
    /// The same key can be written twice in one execution.
    DuplicateKey,
    /// The sort order or target is unknown.
    InvalidSort,
    /// The history of the revision was compacted.
    Compacted {
        at: Revision,
    },
    /// The revision does not exist yet.
    FutureRevision,
    LeaseNotFound,
    /// The id of the lease is in use.
    LeaseExists,
    /// The time to live is over the limit of 9,000,000,000 seconds.
    LeaseTtlTooLarge,
    /// The request is larger than allowed.
    TooLarge,
    /// The request needs more memory or work than any request may. See [`crate::Cost`].
    OverBudget,
    /// The request needs more than its caller has reserved. It can be repeated with more.
    NeedsLargerBudget,
    /// The keyspace has become read-only, and the proposing node did not know that.
    Fenced,
    /// A job is changing these keys. The request can be repeated when that has ended.
    Held,
    /// The session was never opened, was closed, or was replaced because it was idle for the
    /// longest time.
    SessionNotFound,
    /// The client has already acknowledged this number, or the number is too far ahead.
    SessionSequence {
        /// The client has acknowledged all responses up to this number.
        acknowledged: u64,
    },
    /// Sessions do not support this command.
    NotForSessions,
    /// There is no space left; see [`crate::AlarmKind::NoSpace`].
    NoSpace,
    /// Replicas have different data; see [`crate::AlarmKind::Corrupt`].
    Corrupt,
    /// There are already [`crate::ALARMS_MAX`] active alarms.
    TooManyAlarms,
    /// The list of members does not allow the change.
    Members(MemberRefusal),
    /// Access control is enabled, but the request has no user. Or the name of a new user is empty.
    UserNameEmpty,
    /// The name of a new role is empty.
    RoleNameEmpty,
    PermissionDenied,
    /// The access rules have changed since the user was authenticated.
    AuthRevisionOld,
    UserExists,
    UserNotFound,
    /// The user logs in only with a certificate, so it has no password to rotate.
    NoPassword,
    /// The user would have more than [`PASSWORDS_MAX`](crate::PASSWORDS_MAX) passwords.
    TooManyPasswords,
    /// The user does not have two passwords.
    NoOldPassword,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    PermissionNotGranted,
    /// Access control cannot be enabled without the user `root`.
    RootUserMissing,
    /// The user `root` does not have the role `root`.
    RootRoleMissing,
    /// The change would leave no root user, or a permission covers no key.
    InvalidAuthManagement,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::EmptyKey => "the key is empty",
            Refusal::NoPassword => "the user has no password",
            Refusal::TooManyPasswords => "the user already has two passwords",
            Refusal::NoOldPassword => "the user has only one password",
            Refusal::KeyNotFound => "the key does not exist",
            Refusal::ValueProvided => "the request both keeps and sets the value",
            Refusal::LeaseProvided => "the request both keeps and sets the lease",
            Refusal::TooManyOperations => "the transaction has too many operations",
            Refusal::DuplicateKey => "the transaction writes a key twice",
            Refusal::InvalidSort => "the sort order is unknown",
            Refusal::Compacted { .. } => "the revision was compacted",
            Refusal::FutureRevision => "the revision does not exist yet",
            Refusal::LeaseNotFound => "the lease does not exist",
            Refusal::LeaseExists => "the lease already exists",
            Refusal::LeaseTtlTooLarge => "the time to live is too long",
            Refusal::TooLarge => "the request is too large",
            Refusal::OverBudget => "the request needs too much memory or work",
            Refusal::NeedsLargerBudget => "the request needs more memory than was reserved",
            Refusal::Fenced => "the keyspace is read-only",
            Refusal::Held => "a job is changing these keys",
            Refusal::SessionNotFound => "the write session does not exist",
            Refusal::SessionSequence { .. } => "the number of the write is out of range",
            Refusal::NotForSessions => "write sessions do not support this request",
            Refusal::NoSpace => "the keyspace has the alarm NOSPACE",
            Refusal::Corrupt => "the keyspace has the alarm CORRUPT",
            Refusal::TooManyAlarms => "too many alarms are active",
            Refusal::Members(refusal) => return write!(f, "{refusal}"),
            Refusal::UserNameEmpty => "the user name is missing",
            Refusal::RoleNameEmpty => "the role name is missing",
            Refusal::PermissionDenied => "permission denied",
            Refusal::AuthRevisionOld => "users or roles have changed since the login",
            Refusal::UserExists => "the user already exists",
            Refusal::UserNotFound => "the user does not exist",
            Refusal::RoleExists => "the role already exists",
            Refusal::RoleNotFound => "the role does not exist",
            Refusal::RoleNotGranted => "the user does not have the role",
            Refusal::PermissionNotGranted => "the role does not have the permission",
            Refusal::RootUserMissing => "the user root does not exist",
            Refusal::RootRoleMissing => "the user root does not have the role root",
            Refusal::InvalidAuthManagement => "the change leaves no root user, or covers no key",
        })
    }
}

/// A lease at some revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseStatus {
    pub id: LeaseId,
    /// The granted time to live, in seconds.
    pub granted_ttl_s: i64,
    /// The remaining time to live, in seconds.
    pub remaining_ttl_s: i64,
    /// The keys of the lease, if the request asks for them.
    pub keys: Vec<Bytes>,
}

/// A part of another keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Copied {
    /// The revision of the source.
    pub revision: Revision,
    /// Leases with their granted times to live in seconds. They do not expire until a merge ends.
    pub leases: Vec<(LeaseId, i64)>,
    pub pairs: Vec<KeyValue>,
    /// Keys that the source does not have.
    pub deleted: Vec<Bytes>,
    /// Leases that have ended in the source. Their keys are deleted, too.
    pub revoked: Vec<LeaseId>,
}

/// What [`Command::Merge`] does. Before `Begin` and after `End`, the other steps do nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MergeStep {
    /// An import does not begin if the keyspace has keys or leases.
    Begin(Merge),
    /// Gives these keys, which are in order, these values in one revision. `None` deletes a key.
    /// `is_last` says that no other key differs.
    Write {
        changes: Vec<(Bytes, Option<Bytes>)>,
        is_last: bool,
    },
    /// Adds the pairs of an import.
    Copy(Copied),
    End,
    /// Ends the merge as refused, unless it has changed a key.
    Refuse,
}

//! etcd's codes and texts. Clients compare them character by character.

use crate::call_error::CallError;
use crate::failure::{Cause, Effect};
use quorate_driver::{RequestFailure, TableError};
use quorate_kv::{ReadError, Refusal};
use quorate_membership::MemberRefusal;
use quorate_node::RefusalCause;
use quorate_types::Revision;
use tonic::Code;

/// Names an error that etcd does not have, so that no client must compare its text.
const ERROR_NAME: &str = "quorate-error";
/// The metadata with what Quorate would add to a text of etcd.
pub const ADVICE: &str = "quorate-advice";

/// A status with etcd's prefix.
fn status(code: Code, text: &str) -> CallError {
    CallError::new(code, format!("etcdserver: {text}"))
}

/// The status of a rejected request. Nothing was changed.
pub fn refusal(refusal: Refusal) -> CallError {
    let error = refusal_status(refusal).with_refusal(refusal);
    match refusal {
        // etcd has the code of an invalid request for a client without a login.
        Refusal::UserNameEmpty => error.caused_by(Cause::Denied),
        Refusal::SessionNotFound => error.with_metadata(ERROR_NAME, "write-session-not-found"),
        _ => error,
    }
}

fn refusal_status(refusal: Refusal) -> CallError {
    let (code, text) = match refusal {
        Refusal::EmptyKey => (Code::InvalidArgument, "key is not provided"),
        Refusal::KeyNotFound => (Code::InvalidArgument, "key not found"),
        Refusal::ValueProvided => (Code::InvalidArgument, "value is provided"),
        Refusal::LeaseProvided => (Code::InvalidArgument, "lease is provided"),
        Refusal::TooManyOperations => (Code::InvalidArgument, "too many operations in txn request"),
        Refusal::DuplicateKey => (Code::InvalidArgument, "duplicate key given in txn request"),
        Refusal::InvalidSort => (Code::InvalidArgument, "invalid sort option"),
        Refusal::TooLarge => (Code::InvalidArgument, "request is too large"),
        Refusal::OverBudget => (
            Code::InvalidArgument,
            "the request needs too much memory or work, and nothing was changed: split it into smaller transactions, \
             or read and delete fewer keys at once",
        ),

        Refusal::NeedsLargerBudget => return overloaded(),
        Refusal::Held => return failure(RequestFailure::Fenced, false),
        Refusal::Fenced => return failure(RequestFailure::ReadOnly, false),
        Refusal::NoSpace => {
            return status(Code::ResourceExhausted, "mvcc: database space exceeded")
                .caused_by(RefusalCause::Quota);
        }
        Refusal::TooManyAlarms => {
            (Code::ResourceExhausted, "too many alarms are raised: disarm some first")
        }
        Refusal::Corrupt => (Code::DataLoss, "corrupt cluster"),
        Refusal::Members(refusal) => {
            return member_refusal(refusal).caused_by(RefusalCause::Client);
        }

        Refusal::Compacted { .. } => {
            (Code::OutOfRange, "mvcc: required revision has been compacted")
        }
        Refusal::FutureRevision => {
            (Code::OutOfRange, "mvcc: required revision is a future revision")
        }

        Refusal::LeaseTtlTooLarge => (Code::OutOfRange, "too large lease TTL"),
        Refusal::LeaseNotFound => (Code::NotFound, "requested lease not found"),
        Refusal::LeaseExists => (Code::FailedPrecondition, "lease already exists"),

        Refusal::SessionNotFound => (
            Code::FailedPrecondition,
            "no such write session; it is unknown whether the write was applied before",
        ),
        Refusal::SessionSequence { .. } => (
            Code::OutOfRange,
            "the write's number is already acknowledged, or too far above the last acknowledged one",
        ),

        Refusal::UserNameEmpty => (Code::InvalidArgument, "user name is empty"),
        Refusal::RoleNameEmpty => (Code::InvalidArgument, "role name is empty"),
        Refusal::InvalidAuthManagement => (Code::InvalidArgument, "invalid auth management"),
        Refusal::AuthRevisionOld => (Code::InvalidArgument, "revision of auth store is old"),
        Refusal::PermissionDenied => (Code::PermissionDenied, "permission denied"),
        Refusal::UserExists => (Code::FailedPrecondition, "user name already exists"),
        Refusal::UserNotFound => (Code::FailedPrecondition, "user name not found"),
        Refusal::NoPassword => (
            Code::FailedPrecondition,
            "the user logs in only with a certificate, so no password was added",
        ),
        Refusal::TooManyPasswords => (
            Code::FailedPrecondition,
            "the user already has two passwords, so none was added: remove the old one first",
        ),
        Refusal::NoOldPassword => {
            (Code::FailedPrecondition, "the user does not have two passwords, so none was removed")
        }
        Refusal::RoleExists => (Code::FailedPrecondition, "role name already exists"),
        Refusal::RoleNotFound => (Code::FailedPrecondition, "role name not found"),
        Refusal::RoleNotGranted => (Code::FailedPrecondition, "role is not granted to the user"),
        Refusal::PermissionNotGranted => {
            (Code::FailedPrecondition, "permission is not granted to the role")
        }
        Refusal::RootUserMissing => (Code::FailedPrecondition, "root user does not exist"),
        Refusal::RootRoleMissing => (Code::FailedPrecondition, "root user does not have root role"),

        Refusal::NotForSessions => {
            (Code::InvalidArgument, "a write session does not support this call")
        }
    };

    status(code, text)
}

fn member_refusal(refusal: MemberRefusal) -> CallError {
    let (code, text) = match refusal {
        MemberRefusal::NotBootstrapped => (Code::FailedPrecondition, "unhealthy cluster"),
        MemberRefusal::NotFound => (Code::NotFound, "member not found"),
        MemberRefusal::IdExists => (Code::FailedPrecondition, "member ID already exist"),
        MemberRefusal::PeerUrlExists => (Code::FailedPrecondition, "Peer URLs already exists"),
        MemberRefusal::InvalidPeerUrls => return bad_member_urls(),
        MemberRefusal::TooManyLearners => {
            (Code::FailedPrecondition, "too many learner members in cluster")
        }
        MemberRefusal::TooManyMembers => (Code::ResourceExhausted, "too many members in cluster"),
        MemberRefusal::NotALearner => {
            (Code::FailedPrecondition, "can only promote a learner member")
        }
        MemberRefusal::LastVoter => return not_enough_started(),
        MemberRefusal::LastReplica => return last_replica(),
        MemberRefusal::CatalogChanged => (Code::Aborted, "the catalog has changed: try again"),
        MemberRefusal::TooLarge => (Code::InvalidArgument, "request is too large"),
    };
    status(code, text)
}

/// The status of a repeated numbered write that was applied before, but whose response was too
/// large to keep.
pub(crate) fn response_not_kept(revision: Revision) -> CallError {
    let text = format!(
        "the write was done before; its response was too large to keep; the store was at revision {revision} then"
    );
    CallError::new(Code::AlreadyExists, text)
        .with_effect(Effect::Applied)
        .with_metadata(ERROR_NAME, "response-not-kept")
}

/// The status of a request without an outcome. `leader_changed`: while the request waited.
pub fn failure(failure: RequestFailure, leader_changed: bool) -> CallError {
    failure_status(failure, leader_changed)
        .caused_by(RefusalCause::from(failure))
        .with_effect(failure.into())
}

fn failure_status(failure: RequestFailure, leader_changed: bool) -> CallError {
    let (code, text) = match failure {
        RequestFailure::NoLeader | RequestFailure::TooFewReplicas => return no_leader(),
        RequestFailure::NoMajority => {
            let text = "no leader: this member cannot reach a majority, or pauses because it is full, so nothing was done; use another member, or try again";
            return status(Code::Unavailable, text).with_metadata(ERROR_NAME, "no-majority");
        }
        RequestFailure::TimedOut | RequestFailure::NotApplied if leader_changed => {
            (Code::Unavailable, "request timed out, possibly due to previous leader failure")
        }
        RequestFailure::TimedOut | RequestFailure::NotApplied => {
            (Code::Unavailable, "request timed out")
        }
        RequestFailure::Loading => {
            (Code::Unavailable, "this member is new and still copies the data")
        }
        RequestFailure::Overloaded => return overloaded(),
        RequestFailure::DiskFailed => {
            (Code::Unavailable, "this member is full, or its disk failed, so it accepts no writes")
        }
        // Other members can serve the request.
        RequestFailure::Corrupt => (
            Code::Unavailable,
            "this member's data differs from the leader's, so it serves nothing",
        ),
        // The next attempt finds the keyspace that has the name now, or learns that there is none.
        RequestFailure::NoKeyspace => {
            (Code::Unavailable, "the keyspace was deleted, so nothing was done")
        }
        RequestFailure::ReadOnly => {
            (Code::FailedPrecondition, "the keyspace is read-only, so nothing was done")
        }
        RequestFailure::Fenced => {
            (Code::Unavailable, "a job is changing these keys, so nothing was done: try again")
        }
        RequestFailure::Stopped => return stopped(),
    };
    status(code, text)
}

/// The status of a failed read.
pub fn read(error: &ReadError) -> CallError {
    match error {
        ReadError::Refused(refused) => refusal(*refused),
        ReadError::Tables(source) => tables(source),
    }
}

/// This node cannot read its data; another node may be able to.
pub(crate) fn tables(source: &impl std::fmt::Display) -> CallError {
    status(Code::Unavailable, &format!("this member cannot read its data: {source}"))
        .caused_by(RefusalCause::Internal)
}

/// With the free disk space, one delete may remove values of at most `limit_len_bytes`.
pub(crate) fn delete_too_large(limit_len_bytes: u64) -> CallError {
    let text = format!(
        "a delete first needs as much disk space as the deleted values, and too little is free: delete at most {} KiB \
         at once, then compact",
        limit_len_bytes >> 10
    );
    status(Code::ResourceExhausted, &text)
}

/// The request needs more memory than this node gives to one request.
pub(crate) fn needs_too_much_memory(limit_len_bytes: u64) -> CallError {
    let text = format!(
        "the request needs more than the {} MiB of memory that this member allows, and nothing was changed: read in \
         pages (with a limit), or delete fewer keys at once",
        limit_len_bytes >> 20
    );
    status(Code::InvalidArgument, &text)
}

pub(crate) fn defragment_failed(source: &TableError) -> CallError {
    let text = "the disk has no space to defragment, and nothing is lost: free a few megabytes, then try again";
    if matches!(source, TableError::Full) {
        status(Code::ResourceExhausted, text)
    } else {
        tables(source)
    }
}

/// No leader is known, and the client does not want to wait.
pub(crate) fn no_leader() -> CallError {
    status(Code::Unavailable, "no leader")
}

/// The node or its front end is shutting down.
pub fn stopped() -> CallError {
    status(Code::Unavailable, "server stopped")
}

/// A queue is full.
pub fn overloaded() -> CallError {
    status(Code::ResourceExhausted, "too many requests")
}

/// The client's own deadline has passed.
pub fn deadline_exceeded() -> CallError {
    CallError::deadline_exceeded("context deadline exceeded")
}

/// The client's version is not text.
pub(crate) fn invalid_api_version() -> CallError {
    status(Code::InvalidArgument, "invalid client api version")
}

/// A comparison has an unknown target or result. etcd has no text for it, because it treats the
/// comparison as true.
pub(crate) fn invalid_compare() -> CallError {
    status(Code::InvalidArgument, "invalid compare option")
}

pub(crate) fn not_leader() -> CallError {
    status(Code::FailedPrecondition, "not leader")
}

/// The new leader is not a voting member.
pub(crate) fn bad_transferee() -> CallError {
    status(Code::FailedPrecondition, "bad leader transferee")
}

/// The peer URLs of a member are invalid.
pub(crate) fn bad_member_urls() -> CallError {
    status(Code::InvalidArgument, "given member URLs are invalid")
}

/// Without this member, too few would be left for a quorum.
pub(crate) fn not_enough_started() -> CallError {
    let refusal = status(
        Code::FailedPrecondition,
        "re-configuration failed due to not enough started members",
    );
    // The text must stay that of etcd, so the advice is in a header.
    let advice = "too few of the remaining members are connected to form a majority, so writes would stop. Restart a \
                  member first, or add a new one";
    refusal.with_metadata(ADVICE, advice)
}

/// The disk of the member with this name is full. Clients compare the text with that of etcd.
pub(crate) fn disk_full(member: &str) -> CallError {
    let advice = format!("free disk space on {member}, or delete keys");
    refusal(Refusal::NoSpace).with_metadata(ADVICE, &advice)
}

/// The login does not match the users that this node has, but they may be out of date.
pub(crate) fn auth_failed_without_majority() -> CallError {
    let text = "authentication failed: this node reaches no majority, and the name or the password does not match the \
                users that it knows";
    status(Code::Unavailable, text)
}

/// The data of a causal or eventual keyspace would be lost.
pub(crate) fn last_replica() -> CallError {
    let text = "re-configuration failed: no other member has all data of the causal and eventual keyspaces yet; try again \
                when new members have copied it. If all members with some of the data are lost for good, give it up with \
                `quorate member remove --accept-lost-data`";
    status(Code::FailedPrecondition, text)
}

/// A learner must catch up before it gets a vote.
pub(crate) fn learner_not_ready() -> CallError {
    status(
        Code::FailedPrecondition,
        "can only promote a learner member which is in sync with leader",
    )
}

/// A member without a peer address cannot have other members.
pub(crate) fn no_peer_address() -> CallError {
    status(
        Code::FailedPrecondition,
        "a member of this cluster has no peer address: start it with one (--listen-peer, and --cluster NAME=HOST:PORT), and set it with MemberUpdate",
    )
}

pub(crate) fn wrong_downgrade_version() -> CallError {
    status(Code::InvalidArgument, "wrong downgrade target version format")
}

pub(crate) fn invalid_downgrade_version() -> CallError {
    status(Code::InvalidArgument, "invalid downgrade target version")
}

pub(crate) fn no_inflight_downgrade() -> CallError {
    status(Code::FailedPrecondition, "no inflight downgrade job")
}

pub(crate) fn auth_not_enabled() -> CallError {
    status(Code::FailedPrecondition, "authentication is not enabled")
}

/// Unknown user, wrong password, or a user without a password.
pub(crate) fn auth_failed() -> CallError {
    status(Code::InvalidArgument, "authentication failed, invalid user ID or password")
}

/// The request has no permission to grant.
pub(crate) fn permission_not_given() -> CallError {
    status(Code::InvalidArgument, "permission not given")
}

/// The client has not read its watch for a long time. With this code, it knows that it can continue
/// from what it has seen.
pub(crate) fn watch_not_read() -> CallError {
    status(Code::Unavailable, "the client did not read its watch in time")
}

/// The token is forged, expired or invalidated. Clients log in again.
pub fn invalid_token() -> CallError {
    status(Code::Unauthenticated, "invalid auth token")
}

/// The user of a stream was deleted, or has lost a permission that the stream needs.
pub(crate) fn revoked() -> CallError {
    status(Code::Unavailable, "a permission that this stream needs has ended")
}

#[cfg(test)]
mod tests {
    use super::{CallError, failure, read, refusal};
    use quorate_driver::RequestFailure;
    use quorate_kv::{ReadError, Refusal};
    use quorate_types::Revision;
    use tonic::Code;

    fn check(status: &CallError, code: Code, text: &str) {
        assert_eq!((status.code(), status.message()), (code, text));
    }

    #[test]
    fn refusals_have_etcds_texts() {
        let compacted = Refusal::Compacted { at: Revision(5) };
        check(
            &refusal(Refusal::EmptyKey),
            Code::InvalidArgument,
            "etcdserver: key is not provided",
        );
        check(
            &refusal(compacted),
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
        );
        check(
            &refusal(Refusal::LeaseNotFound),
            Code::NotFound,
            "etcdserver: requested lease not found",
        );
        check(
            &refusal(Refusal::LeaseExists),
            Code::FailedPrecondition,
            "etcdserver: lease already exists",
        );
        check(
            &refusal(Refusal::TooLarge),
            Code::InvalidArgument,
            "etcdserver: request is too large",
        );
        let future = ReadError::Refused(Refusal::FutureRevision);
        check(
            &read(&future),
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        );
    }

    #[test]
    fn an_unknown_outcome_never_looks_like_a_refusal() {
        let timed_out = failure(RequestFailure::TimedOut, false);
        check(&timed_out, Code::Unavailable, "etcdserver: request timed out");
        let text = "etcdserver: request timed out, possibly due to previous leader failure";
        check(&failure(RequestFailure::TimedOut, true), Code::Unavailable, text);
        check(
            &failure(RequestFailure::Stopped, false),
            Code::Unavailable,
            "etcdserver: server stopped",
        );
        check(&failure(RequestFailure::NoLeader, true), Code::Unavailable, "etcdserver: no leader");
        check(
            &failure(RequestFailure::Overloaded, false),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        );
        let text = "etcdserver: this member's data differs from the leader's, so it serves nothing";
        check(&failure(RequestFailure::Corrupt, false), Code::Unavailable, text);
    }
}

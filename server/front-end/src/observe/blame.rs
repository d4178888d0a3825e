//! Why a client got an error, for each protocol.
//!
//! **Invariant:** an error counts against the health of the cluster, unless it is declared to be
//! the client's fault. No match on a type has a default. An unknown Redis error is unexpected.

use quorate_http::ErrorCode;
use quorate_node::RefusalCause::{self, *};
use quorate_redis_data::ResourceLimit;
use quorate_redis_server::CommandFailure;
use std::error::Error;
use std::sync::Arc;
use tonic::{Code, Status};

/// The codes of Redis errors that only the client can avoid.
const CLIENT_CODES: [&str; 14] = [
    "ERR",
    "WRONGTYPE",
    "NOPERM",
    "NOSCRIPT",
    "NOGROUP",
    "BUSYGROUP",
    "BUSYKEY",
    "CROSSSLOT",
    "EXECABORT",
    "INVALIDOBJ",
    "NOTBUSY",
    "SESSIONLOST",
    "UNBLOCKED",
    "UNKILLABLE",
];

/// The source of a status, which no client sees.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.text())]
struct Declared(RefusalCause);

/// Adds the cause to a status whose code does not show it.
pub(crate) fn declare(cause: RefusalCause, mut status: Status) -> Status {
    status.set_source(Arc::new(Declared(cause)));
    status
}

pub(crate) fn declared(status: &Status) -> Option<RefusalCause> {
    Some(status.source()?.downcast_ref::<Declared>()?.0)
}

pub(crate) fn of_status(status: &Status) -> RefusalCause {
    declared(status).unwrap_or(match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Unauthenticated => Client,
        Code::Cancelled | Code::DeadlineExceeded => Timeout,
        Code::ResourceExhausted => Overloaded,
        Code::Unavailable => Unavailable,
        Code::DataLoss => NodeFailed,
        Code::Ok | Code::Unknown | Code::Internal => Internal,
    })
}

/// `None` for the result of a rate limit, which is no error.
pub(crate) fn of_http(code: ErrorCode) -> Option<RefusalCause> {
    use ErrorCode as Http;
    Some(match code {
        Http::RateLimited => return None,
        Http::InvalidRequest
        | Http::CommandFailed
        | Http::Unauthenticated
        | Http::PermissionDenied
        | Http::WebPageRefused
        | Http::PathNotFound
        | Http::JobNotFound
        | Http::KeyNotFound
        | Http::LeaderboardNotFound
        | Http::PlayerNotFound
        | Http::DefinitionNotFound
        | Http::SagaNotFound
        | Http::InstanceNotFound
        | Http::RulesNotFound
        | Http::MethodNotAllowed
        | Http::Conflict
        | Http::SessionLost
        | Http::WrongType
        | Http::InProgress
        | Http::Superseded
        | Http::SagaBusy
        | Http::SagaEnded
        | Http::SagaLocked
        | Http::ResponseLost
        | Http::ComparisonFailed
        | Http::TooLarge
        | Http::UnknownHost
        | Http::KeyReused
        | Http::ContextRequired
        | Http::ResponseTooLarge => Client,
        Http::KeyspaceNotFound => NoKeyspace,
        Http::QuotaExceeded | Http::OutOfSpace => Quota,
        Http::Overloaded => Overloaded,
        Http::Unavailable | Http::Interrupted | Http::OutcomeUnknown => Unavailable,
        Http::Internal | Http::StoreRefused => Internal,
    })
}

pub(crate) fn of_failure(failure: CommandFailure) -> RefusalCause {
    match failure {
        CommandFailure::Failed(failure) => failure.into(),
        CommandFailure::TooStale { .. } | CommandFailure::BehindSession => Unavailable,
        CommandFailure::DiskAlmostFull => Disk,
        CommandFailure::OverQuota(_) | CommandFailure::TooManyArguments => Quota,
        CommandFailure::KeyspaceReplaced => NoKeyspace,
        CommandFailure::StalenessUnknown
        | CommandFailure::KeyspaceNotPermitted
        | CommandFailure::CommandNotPermitted { .. }
        | CommandFailure::KeyNotPermitted
        | CommandFailure::ChannelNotPermitted => Client,
    }
}

/// The cause of an error reply of a shard, and a text without data of clients. A script can return
/// any error.
pub(crate) fn of_reply(error: &str, is_of_script: bool) -> (RefusalCause, &str) {
    let error = error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error);
    let code = error.split(' ').next().unwrap_or_default();
    let [memory, disk] = [ResourceLimit::Memory, ResourceLimit::Disk].map(ResourceLimit::reason);
    match code {
        // A script can forge these, so they are at most a warning. A full node has a finding of its
        // own.
        _ if is_of_script && error.starts_with(memory) => (Quota, memory),
        _ if is_of_script && error.starts_with(disk) => (Quota, disk),
        _ if error.starts_with(memory) => (Memory, memory),
        _ if error.starts_with(disk) => (Disk, disk),
        _ if error.starts_with("BUSY Redis is busy running a script.") => {
            (Overloaded, "BUSY Redis is busy running a script")
        }
        _ if CLIENT_CODES.contains(&code) => (Client, code),
        _ if is_of_script => (Client, "an error of a script"),
        "OOM" => (Memory, error),
        "TRYAGAIN" => (Unavailable, error),
        _ => (Internal, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_counts_unless_it_is_declared_to_be_the_fault_of_the_client() {
        assert_eq!(of_reply("NOGROUP No such key 'secret'", false), (Client, "NOGROUP"));
        assert_eq!(of_reply("NEWCODE it has failed", false), (Internal, "NEWCODE it has failed"));
        assert_eq!(of_reply("NEWCODE secret", true), (Client, "an error of a script"));
        assert_eq!(of_reply(ResourceLimit::Memory.reason(), false).0, Memory);
        assert_eq!(
            of_reply(&format!("NOGROUP {}", ResourceLimit::Memory.reason()), false).0,
            Client
        );
        assert_eq!(of_status(&Status::internal("new")), Internal);
        assert_eq!(of_status(&declare(Client, Status::internal("bad message"))), Client);
    }
}

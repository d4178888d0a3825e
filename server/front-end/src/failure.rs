//! Why a request has failed, in one form for all protocols.
//!
//! **Invariant:** an error counts against the health of the cluster, unless it is declared to be
//! the client's fault. No match on a type has a default. An unknown Redis error is unexpected.

use quorate_http::ErrorCode;
use quorate_node::RefusalCause::{self, *};
use quorate_redis_data::{ResourceLimit, errors};
use quorate_redis_server::{CommandFailure, ReplyCode, is_maxmemory, root_error};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure};
use std::borrow::Cow;

/// A finding quotes at most this much of an unexpected error.
const QUOTE_LEN_MAX_BYTES: usize = 1024;

/// A failed request. `outcome::record` counts and audits it.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub cause: Cause,
    pub effect: Effect,
    /// Whether working applications get it, too, such as "not found".
    pub is_result: bool,
    /// The keys that the audit log names. For HTTP, it is the path.
    pub keys: Vec<Bytes>,
    /// The error as findings show it. It contains no keys or values.
    pub quote: Cow<'static, str>,
    /// The error as the audit log shows it. It contains no values.
    pub audit_text: Cow<'static, str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// The name or the password is wrong.
    LoginFailed,
    /// The client has not logged in, or lacks a permission.
    Denied,
    Other(RefusalCause),
}

/// What a failed write has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    None,
    /// It may have been applied, or may still be.
    Unknown,
    /// It was applied, and only its response is missing.
    Applied,
}

impl Cause {
    /// Whether the request has failed because of who its client is.
    pub fn is_denial(self) -> bool {
        matches!(self, Cause::LoginFailed | Cause::Denied)
    }

    pub fn for_health(self) -> RefusalCause {
        match self {
            Cause::LoginFailed | Cause::Denied => Client,
            Cause::Other(cause) => cause,
        }
    }
}

impl From<RefusalCause> for Cause {
    fn from(cause: RefusalCause) -> Cause {
        Cause::Other(cause)
    }
}

impl From<RequestFailure> for Effect {
    fn from(failure: RequestFailure) -> Effect {
        if failure.may_be_done() { Effect::Unknown } else { Effect::None }
    }
}

impl Failure {
    /// A request that has changed nothing.
    pub fn refused(cause: impl Into<Cause>, text: &'static str) -> Failure {
        Failure {
            cause: cause.into(),
            effect: Effect::None,
            is_result: false,
            keys: Vec::new(),
            quote: text.into(),
            audit_text: text.into(),
        }
    }

    /// A Redis command that was refused, because the process has reached its memory limit.
    pub fn out_of_memory() -> Failure {
        Failure::refused(Memory, ResourceLimit::Memory.reason())
    }

    /// `None` for the result of a rate limit, which is no error.
    pub fn of_http(code: ErrorCode) -> Option<Failure> {
        let effect = match code {
            ErrorCode::Interrupted | ErrorCode::OutcomeUnknown | ErrorCode::Internal => {
                Effect::Unknown
            }
            ErrorCode::ResponseLost | ErrorCode::ResponseTooLarge => Effect::Applied,
            _ => Effect::None,
        };
        let is_result = matches!(
            code,
            ErrorCode::KeyNotFound
                | ErrorCode::PlayerNotFound
                | ErrorCode::ComparisonFailed
                | ErrorCode::InProgress
        );
        Some(Failure { effect, is_result, ..Failure::refused(cause_of_http(code)?, code.title()) })
    }

    /// A Redis command that no shard has replied to.
    pub fn of_command(failure: CommandFailure) -> Failure {
        let quote = failure.to_string();
        Failure {
            cause: cause_of_command(failure),
            effect: match failure {
                CommandFailure::Failed(failure) => failure.into(),
                _ => Effect::None,
            },
            is_result: false,
            keys: Vec::new(),
            audit_text: audited_code(ReplyCode::parse(quote.as_bytes())).into(),
            quote: quote.into(),
        }
    }

    /// The error reply of a shard. A script can return any error.
    pub fn of_reply(error: &[u8], is_of_script: bool) -> Failure {
        let (cause, quote) = cause_of_reply(root_error(error), is_of_script);
        let code = ReplyCode::parse(error);
        Failure {
            cause: cause.into(),
            // A script is not undone when it fails.
            effect: if is_of_script { Effect::Unknown } else { Effect::None },
            // Clients find out with this error that their group exists.
            is_result: code == Some(ReplyCode::BusyGroup),
            keys: Vec::new(),
            quote,
            audit_text: audited_code(code).into(),
        }
    }

    /// The denial in the reply of a connection command, a server command or a script.
    pub fn of_denial(reply: &Reply) -> Option<Failure> {
        match ReplyCode::of(reply)? {
            code @ (ReplyCode::NoPermission | ReplyCode::NoAuth) => {
                Some(Failure::refused(Cause::Denied, code.name()))
            }
            _ => None,
        }
    }

    /// The field `outcome` of its line in the audit log.
    pub fn audit_outcome(&self) -> String {
        match self.effect {
            Effect::None => self.audit_text.to_string(),
            Effect::Unknown => format!("unknown: {}", self.audit_text),
            Effect::Applied => format!("applied: {}", self.audit_text),
        }
    }
}

/// What the audit log shows of a Redis error. Its text can repeat a value, and a script chooses its
/// own code.
pub(crate) fn audited_code(code: Option<ReplyCode>) -> &'static str {
    code.unwrap_or(ReplyCode::Generic).name()
}

fn cause_of_http(code: ErrorCode) -> Option<RefusalCause> {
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
        Http::QuotaExceeded => TrafficQuota,
        Http::OutOfSpace => Quota,
        Http::Overloaded => Overloaded,
        Http::Unavailable | Http::Interrupted | Http::OutcomeUnknown => Unavailable,
        Http::Internal | Http::StoreRefused => Internal,
    })
}

fn cause_of_command(failure: CommandFailure) -> Cause {
    Cause::Other(match failure {
        CommandFailure::KeyspaceNotPermitted
        | CommandFailure::CommandNotPermitted { .. }
        | CommandFailure::KeyNotPermitted
        | CommandFailure::ChannelNotPermitted => return Cause::Denied,
        CommandFailure::Failed(failure) => failure.into(),
        CommandFailure::TooStale { .. } | CommandFailure::BehindSession => Unavailable,
        CommandFailure::DiskAlmostFull => Disk,
        CommandFailure::OverQuota(_) => TrafficQuota,
        CommandFailure::TooManyArguments => Quota,
        CommandFailure::NoMemory => Memory,
        CommandFailure::KeyspaceReplaced => NoKeyspace,
        CommandFailure::StalenessUnknown => Client,
    })
}

/// The cause of an error reply, and a text without data of clients.
fn cause_of_reply(error: &[u8], is_of_script: bool) -> (RefusalCause, Cow<'static, str>) {
    use ReplyCode as Redis;
    let whole = || {
        let start = &error[..error.len().min(QUOTE_LEN_MAX_BYTES)];
        Cow::Owned(String::from_utf8_lossy(start).into_owned())
    };
    // A script can forge a full node, so that is at most a warning. A node that is full has a
    // finding of its own.
    let full = |cause, limit: ResourceLimit| {
        (if is_of_script { Quota } else { cause }, Cow::Borrowed(limit.reason()))
    };

    // The scripts of applications use codes such as `BUSY` for their own errors.
    let is_ours = |text: &str| !is_of_script || error.starts_with(text.as_bytes());

    match ReplyCode::parse(error) {
        Some(Redis::OutOfMemory) if is_maxmemory(error) => full(Memory, ResourceLimit::Memory),
        Some(Redis::Misconfigured) if is_ours(ResourceLimit::Disk.reason()) => {
            full(Disk, ResourceLimit::Disk)
        }
        Some(Redis::Busy) if is_ours(errors::SCRIPT_RUNS) => {
            (Overloaded, "BUSY Redis is busy running a script".into())
        }
        Some(
            code @ (Redis::BusyGroup
            | Redis::BusyKey
            | Redis::CrossSlot
            | Redis::ExecAbort
            | Redis::Generic
            | Redis::IdReused
            | Redis::InvalidObject
            | Redis::NoGroup
            | Redis::NoLeaderboard
            | Redis::NoPermission
            | Redis::NoScript
            | Redis::NoStrict
            | Redis::NotBusy
            | Redis::SessionLost
            | Redis::Spread
            | Redis::TooLarge
            | Redis::Unblocked
            | Redis::Unkillable
            | Redis::WrongType),
        ) => (Client, code.name().into()),
        _ if is_of_script => (Client, "an error of a script".into()),
        Some(Redis::OutOfMemory) => (Memory, whole()),
        Some(Redis::TryAgain) => (Unavailable, whole()),
        // `BUSY` and `MISCONF` have matched above. The node has the others as a `CommandFailure`,
        // so no shard should send them.
        Some(
            Redis::Busy
            | Redis::ClusterDown
            | Redis::Loading
            | Redis::Misconfigured
            | Redis::NoAuth
            | Redis::Quota
            | Redis::ReadOnly
            | Redis::Unknown
            | Redis::WrongPassword,
        )
        | None => (Internal, whole()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_counts_unless_it_is_declared_to_be_the_fault_of_the_client() {
        let check = |error: &str, is_of_script, cause, quote: &str| {
            let failure = Failure::of_reply(error.as_bytes(), is_of_script);
            assert_eq!((failure.cause, &*failure.quote), (Cause::Other(cause), quote));
        };
        check("SPREAD the players are in several shards", false, Client, "SPREAD");
        let memory = ResourceLimit::Memory.reason();
        check("NOGROUP No such key 'secret'", false, Client, "NOGROUP");
        check("NEWCODE it has failed", false, Internal, "NEWCODE it has failed");
        check("NEWCODE secret", true, Client, "an error of a script");
        check("BUSY the lock is held", true, Client, "an error of a script");
        check("MISCONF no such tenant", true, Client, "an error of a script");
        check(errors::SCRIPT_RUNS, true, Overloaded, "BUSY Redis is busy running a script");
        check(memory, false, Memory, memory);
        check(&format!("{memory} secret"), true, Quota, memory);
        check(&format!("NOGROUP {memory}"), false, Client, "NOGROUP");
    }
}

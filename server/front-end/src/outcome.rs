//! The end of each request, for all protocols.
//!
//! **Problem:** if each protocol counts and audits by itself, the same failure has different
//! consequences over gRPC, HTTP and Redis, or with and without a login.
//!
//! **Idea:** a protocol only describes the [`Request`] and its [`Outcome`]. [`record`] decides what
//! is counted and audited. After that, the protocol encodes the response.
//!
//! | protocol | its caller of [`record`] | its errors |
//! |---|---|---|
//! | gRPC and JSON | `requests/exchange.rs` | `CallError` |
//! | HTTP | `Arrival::record` in `requests/gate.rs` | `ErrorCode` |
//! | Redis, also over HTTP | `redis/session/recording.rs` | `CommandFailure`, `ReplyCode` |
//!
//! **Invariant:** no other code counts a response, or writes a refusal to the audit log. A success
//! allocates nothing, unless it is a sample.
//!
//! Source: ADR 67.

use crate::access::Principal;
use crate::failure::{Cause, Failure};
use quorate_driver::{
    AuditEvent, AuditKind, CLIENT_SAMPLED_ONE_IN, Handle, Keyspace, UserMeter, audit_name,
    is_counted, is_error_counted,
};
use quorate_node::RefusalCause;
use quorate_tls::{ClientAddress, HandshakeError};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A request that has ended.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub handle: &'a Handle,
    /// Its name in metrics.
    pub command: &'static str,
    /// The keyspace that it counts for. `None` if its client was not admitted, because an anonymous
    /// client must not cause a finding about a keyspace. It is audited in any case.
    pub keyspace: Option<&'a Keyspace>,
    /// `None` if the node does not know it, as for a connection that it refuses.
    pub principal: Option<&'a Principal>,
    /// The meter of its user, if the connection keeps that.
    pub meter: Option<&'a UserMeter>,
    pub address: &'a Option<ClientAddress>,
    /// Its name in the audit log.
    pub action: &'a str,
    /// The keyspace in the audit log. It need not exist.
    pub keyspace_name: Option<&'a [u8]>,
}

/// How a request has ended.
#[derive(Clone, Copy)]
pub(crate) enum Outcome<'a> {
    Succeeded {
        is_read: bool,
        /// More than 1 for equal commands in a pipeline.
        count: usize,
        /// `None` if it may have waited on purpose.
        took: Option<Duration>,
    },
    Failed(&'a Failure),
}

impl<'a> Request<'a> {
    /// A request whose client is not known.
    #[inline]
    pub fn new(handle: &'a Handle, command: &'static str, keyspace: Option<&'a Keyspace>) -> Self {
        Request {
            handle,
            command,
            keyspace,
            principal: None,
            meter: None,
            address: &None,
            action: command,
            keyspace_name: None,
        }
    }

    /// A wrong password counts for the user that it was meant for.
    fn find_meter(&self) -> Arc<UserMeter> {
        self.handle.meters().users.of(self.principal.and_then(Principal::claimed_name))
    }
}

/// Counts a request for metrics and health, and audits it if its client was denied.
#[inline]
pub(crate) fn record(request: Request<'_>, outcome: Outcome<'_>) {
    match outcome {
        Outcome::Succeeded { is_read, count, took } => {
            let Some(keyspace) = request.keyspace else { return };
            let found;
            let meter = if let Some(meter) = request.meter {
                meter
            } else {
                found = request.find_meter();
                &found
            };

            let is_sample = keyspace.count_successes(meter, request.command, is_read, count, took);
            if is_sample {
                add_to_client(request, keyspace, count as u64 * CLIENT_SAMPLED_ONE_IN);
            }
        }
        Outcome::Failed(failure) => record_failure(request, failure),
    }
}

/// Counts a command that uses no data, such as `PUBLISH` or `INFO`, only for its user. The errors
/// of the cluster are left out, because they are recorded where they occur.
pub(crate) fn record_without_data(
    handle: &Handle,
    meter: &UserMeter,
    command: &str,
    failure: Option<&Failure>,
) {
    if !is_counted() {
        return;
    }

    match failure {
        None => {
            meter.succeeded(None, 1);
            handle.default_keyspace().count_without_data();
        }
        Some(failure) if failure.cause.for_health() == RefusalCause::Client => {
            meter.failed(RefusalCause::Client, command, &failure.quote);
            handle.default_keyspace().count_rejection(RefusalCause::Client);
        }
        Some(_) => {}
    }
}

/// Records a connection that was closed at once, because too many are open.
pub(crate) fn record_refused_connection(handle: &Handle, keyspace: &Keyspace, quote: &'static str) {
    record_connection(handle, None, keyspace, &Failure::refused(RefusalCause::Connections, quote));
}

/// Records a connection that has failed in its TLS handshake.
pub(crate) fn record_failed_handshake(handle: &Handle, error: &HandshakeError) {
    // Load balancers open a connection, and close it again.
    let is_closed = |error: &io::Error| {
        matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
    };
    if matches!(error, HandshakeError::Failed(error) if is_closed(error)) {
        return;
    }

    let failure = Failure::refused(RefusalCause::Handshake, "");
    let failure = Failure { quote: error.to_string().into(), ..failure };
    record(Request::new(handle, "", None), Outcome::Failed(&failure));
}

/// Records a connection that was refused at its login, because its user has too many.
///
/// For a tenant, that is a quota of its home. It must not cause a finding for other tenants.
#[cold]
pub(crate) fn record_refused_user(handle: &Handle, name: &str) {
    let default = handle.default_keyspace();
    let users = default.local_view();
    let tenant = users.auth().user(name).filter(|user| user.is_tenant());
    let home = tenant.and_then(|user| user.homes.iter().find_map(|home| handle.keyspace(home)));
    let cause =
        if tenant.is_some() { RefusalCause::TrafficQuota } else { RefusalCause::Connections };
    let failure = Failure::refused(cause, "the user has its share of the connections");
    record_connection(handle, Some(name), home.as_ref().unwrap_or(&default), &failure);
}

fn record_connection(handle: &Handle, user: Option<&str>, keyspace: &Keyspace, failure: &Failure) {
    handle.default_keyspace().responses().add_refused_connection();

    let meter = handle.meters().users.of(user);
    let request =
        Request { meter: Some(&meter), ..Request::new(handle, "connect", Some(keyspace)) };
    record(request, Outcome::Failed(failure));
}

#[cold]
fn add_to_client(request: Request<'_>, keyspace: &Keyspace, count: u64) {
    let Some(principal) = request.principal else { return };
    let requester = principal.requester(request.address, keyspace);
    request.handle.meters().clients.add_requests(requester, count);
}

fn count_failed_login(request: Request<'_>) {
    // Users belong to the default keyspace.
    let keyspace = request.handle.default_keyspace();
    keyspace.responses().add_failed_login();

    let count = keyspace.responses().failed_logins();
    if is_logged(count) {
        let user = request.principal.and_then(Principal::claimed_name);
        tracing::info!(user, count, "login failed: wrong password; the audit log has the others");
    }
}

/// Whether the failed login with this number gets a line in the node's log. Anybody can cause
/// thousands in a second, so these lines become ever rarer.
fn is_logged(count: u64) -> bool {
    count.is_power_of_two()
}

/// Why a request has failed, as its user sees it. `None` if it is no request for data: then
/// [`record_without_data`] counts it, or its success would not count either.
fn cause_for_user(request: Request<'_>, failure: &Failure) -> Option<RefusalCause> {
    let is_anonymous = request.principal.and_then(Principal::name).is_none();
    match failure.cause {
        Cause::LoginFailed => Some(RefusalCause::Login),
        Cause::Denied if is_anonymous => Some(RefusalCause::Login),
        Cause::Denied => (!request.command.is_empty()).then_some(RefusalCause::Client),
        Cause::Other(cause) => {
            (request.keyspace.is_some() || cause.is_before_login()).then_some(cause)
        }
    }
}

fn count_for_user(request: Request<'_>, failure: &Failure) {
    let cause = cause_for_user(request, failure).filter(|cause| is_error_counted(*cause));
    let Some(cause) = cause else { return };

    let found = request.find_meter();
    let meter = request.meter.unwrap_or(&found);
    if failure.is_result {
        meter.succeeded(None, 1);
    } else {
        meter.failed(cause, request.command, &failure.quote);
    }

    match request.keyspace {
        // Errors are not sampled, because a finding about them leads to the list of clients.
        Some(keyspace) => add_to_client(request, keyspace, 1),
        None => request.handle.default_keyspace().count_rejection(cause),
    }
}

fn record_failure(request: Request<'_>, failure: &Failure) {
    count_for_user(request, failure);
    if failure.cause == Cause::LoginFailed {
        count_failed_login(request);
    } else if let Some(keyspace) = request.keyspace {
        keyspace.count_errors(request.command, failure.cause.for_health(), 1, &failure.quote);
    }

    if failure.cause.is_denial()
        && let Some(principal) = request.principal
    {
        request.handle.audit().record(AuditKind::Refusal, || AuditEvent {
            keyspace: request.keyspace_name.map(audit_name),
            targets: failure.keys.iter().map(|key| audit_name(key)).collect(),
            outcome: failure.audit_outcome(),
            ..principal.audit_event(request.action)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::is_logged;

    #[test]
    fn failed_logins_cannot_flood_the_log() {
        assert!(is_logged(1));
        assert_eq!((1..=1_000_000).filter(|count| is_logged(*count)).count(), 20);
    }
}

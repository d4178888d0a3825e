//! Records how a gRPC call ends, also if its client gives up.
//!
//! **Invariant:** only the call of an admitted client counts, and only the time after its request
//! has arrived. So neither an anonymous client nor a slow sender can cause a finding.

use crate::access::{Principal, Proof};
use crate::call_error::CallError;
use crate::failure::Cause;
use crate::observe::counters::Method;
use crate::observe::slow_log::{self, Ended};
use crate::outcome::{self, Outcome, Request};
use crate::requests::call::KEYSPACE;
use crate::requests::credentials;
use crate::server::Server;
use http::HeaderMap;
use quorate_driver::Keyspace;
use quorate_node::RefusalCause;
use quorate_types::Bytes;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// A call that times out sooner had a deadline that its client has chosen too short.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

pub(crate) struct Exchange {
    server: Arc<Server>,
    method: Method,
    pub principal: Principal,
    /// From the admission until the call is counted.
    pub keyspace: Option<Keyspace>,
    pub first_key: Option<Arc<OnceLock<Bytes>>>,
    /// Since when the client waits for the node. `None` while the node waits for the client.
    pub waits_since: Option<Instant>,
}

impl Exchange {
    pub fn new(server: Arc<Server>, method: Method, now: Instant) -> Exchange {
        let principal = credentials::anonymous(&server);
        Exchange {
            server,
            method,
            principal,
            keyspace: None,
            first_key: None,
            waits_since: Some(now),
        }
    }

    /// `None` for a call that waits for its turn, which says nothing about the node.
    fn took(&self) -> Option<Duration> {
        self.waits_since
            .filter(|_| !matches!(self.method, Method::Lock | Method::Campaign))
            .map(|since| since.elapsed())
    }

    fn request<'a>(&'a self, keyspace: Option<&'a Keyspace>) -> Request<'a> {
        Request {
            principal: Some(&self.principal),
            address: &self.server.client_address,
            ..Request::new(&self.server.handle, self.method.name(), keyspace)
        }
    }

    /// `len_bytes` is the length of request and response together.
    pub fn succeeded(&mut self, len_bytes: usize) {
        let Some(keyspace) = self.keyspace.take() else { return };
        // These use no data, so they prove nothing about the keyspace.
        if self.method.is_about_cluster() || self.method == Method::Status {
            return;
        }

        let took = self.took();
        let outcome = Outcome::Succeeded { is_read: !is_write(self.method), count: 1, took };
        outcome::record(self.request(Some(&keyspace)), outcome);
        self.note_if_slow(&keyspace, took, len_bytes);
    }

    /// `headers` are those of the request.
    pub fn failed(&mut self, error: &CallError, headers: &HeaderMap) {
        // `Authenticate` has its credentials in its message, so the gate has not seen them.
        if let Some(user) = error.claimed_user() {
            self.principal.proof = Proof::WrongPassword(Some(user.to_owned()));
        }
        let failure = if self.is_caused_by_client(error) {
            error.clone().caused_by(RefusalCause::Client).failure()
        } else {
            error.failure()
        };

        let keyspace = self.keyspace.take();
        let keyspace_name = headers.get(KEYSPACE).map(|name| name.as_bytes());
        let request = Request { keyspace_name, ..self.request(keyspace.as_ref()) };
        outcome::record(request, Outcome::Failed(&failure));

        if let Some(keyspace) = keyspace {
            self.note_if_slow(&keyspace, self.took(), 0);
        }
    }

    /// Whether the client has caused an error that looks like one of the node: it has not sent its
    /// request, or its deadline was too short.
    fn is_caused_by_client(&self, error: &CallError) -> bool {
        let Cause::Other(cause) = error.cause() else { return false };
        if self.waits_since.is_none() && !error.has_declared_cause() {
            return true;
        }

        // A call that waits for its turn can still time out in one of its writes.
        let waited = if error.has_declared_cause() {
            self.waits_since.map(|since| since.elapsed())
        } else {
            self.took()
        };
        cause == RefusalCause::Timeout && waited.is_none_or(|waited| waited < TIMEOUT_MIN)
    }

    fn note_if_slow(&self, keyspace: &Keyspace, took: Option<Duration>, len_bytes: usize) {
        let Some(took) = took.filter(|took| *took >= self.server.options.slow_call) else { return };
        let key = self.first_key.as_ref().and_then(|key| key.get()).map(|key| &key[..]);
        let ended =
            Ended { command: self.method.name(), key, took, executed: Duration::ZERO, len_bytes };
        let requester = self.principal.requester(&self.server.client_address, keyspace);
        slow_log::record(&self.server.handle, requester, &ended);
    }
}

fn is_write(method: Method) -> bool {
    use Method::{DeleteRange, LeaseGrant, LeaseRevoke, Lock, Put, Txn, Unlock};
    matches!(method, Put | Txn | DeleteRange | LeaseGrant | LeaseRevoke | Lock | Unlock)
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.keyspace.is_some() {
            let error = CallError::cancelled("the client gave up before the response");
            self.failed(&error, &HeaderMap::new());
        }
    }
}

//! Counts how a gRPC call ends, also if its client gives up.
//!
//! **Invariant:** only the call of an admitted client counts, and only the time after its request
//! has arrived. So neither a stranger nor a slow sender can cause a finding.

use crate::access::Principal;
use crate::observe::blame;
use crate::observe::counters::Method;
use crate::observe::slow_log::{self, Ended};
use crate::requests::credentials;
use crate::server::Server;
use quorate_driver::{CLIENT_SAMPLED_ONE_IN, Keyspace, Requester};
use quorate_node::RefusalCause;
use quorate_types::Bytes;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tonic::Status;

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

    fn requester(&self, keyspace: &Keyspace) -> Requester {
        self.principal.requester(&self.server.client_address, keyspace)
    }

    /// `len_bytes` is the length of request and response together.
    pub fn succeeded(&mut self, len_bytes: usize) {
        let Some(keyspace) = self.keyspace.take() else { return };
        // These use no data, so they prove nothing about the keyspace.
        if self.method.is_about_cluster() || self.method == Method::Status {
            return;
        }
        let took = self.took();
        if keyspace.count_successes(self.method.name(), !is_write(self.method), 1, took) {
            self.server
                .handle
                .meters()
                .clients
                .add_requests(self.requester(&keyspace), CLIENT_SAMPLED_ONE_IN);
        }
        self.note_if_slow(&keyspace, took, len_bytes);
    }

    pub fn failed(&mut self, status: &Status) {
        let Some(keyspace) = self.keyspace.take() else { return };
        let took = self.took();
        // A call that waits for its turn can still time out in one of its writes.
        let waited = if blame::declared(status).is_some() {
            self.waits_since.map(|since| since.elapsed())
        } else {
            took
        };
        let cause = match blame::of_status(status) {
            _ if self.waits_since.is_none() && blame::declared(status).is_none() => {
                RefusalCause::Client
            }
            RefusalCause::Timeout if waited.is_none_or(|waited| waited < TIMEOUT_MIN) => {
                RefusalCause::Client
            }
            cause => cause,
        };
        // The message of a client's own error can contain its data.
        let error = if cause == RefusalCause::Client {
            &format!("{:?}", status.code())
        } else {
            status.message()
        };
        keyspace.count_errors(self.method.name(), cause, 1, error);
        self.note_if_slow(&keyspace, took, 0);
    }

    fn note_if_slow(&self, keyspace: &Keyspace, took: Option<Duration>, len_bytes: usize) {
        let Some(took) = took.filter(|took| *took >= self.server.options.slow_call) else { return };
        let key = self.first_key.as_ref().and_then(|key| key.get()).map(|key| &key[..]);
        let ended =
            Ended { command: self.method.name(), key, took, executed: Duration::ZERO, len_bytes };
        slow_log::record(&self.server.handle, self.requester(keyspace), &ended);
    }
}

fn is_write(method: Method) -> bool {
    use Method::{DeleteRange, LeaseGrant, LeaseRevoke, Lock, Put, Txn, Unlock};
    matches!(method, Put | Txn | DeleteRange | LeaseGrant | LeaseRevoke | Lock | Unlock)
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.keyspace.is_some() {
            self.failed(&Status::cancelled("the client gave up before the response"));
        }
    }
}

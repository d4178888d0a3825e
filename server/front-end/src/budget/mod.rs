//! Limits the memory of requests in progress, and shares it fairly among clients.
//!
//! **Problem.** Some reads of all data can use up the memory, and occupy the threads that serve
//! small requests. A client with many writes can delay the writes of all others. And a client can
//! request everything in a loop, or not read the responses. **Idea.** Each request takes its
//! estimated size from a budget, and returns it once it has its response or its client has
//! disconnected. Large reads and writes have separate budgets. Waiting clients take turns, and no
//! client gets more than its share, even if no others wait. A client can open many connections,
//! each of which counts as a client if it has no certificate. So addresses take turns as well, and
//! none gets everything.
//!
//! A response keeps its part of the budget until its last byte was written to the client's socket
//! ([`Permit::hold`]), because HTTP/2 may buffer it until the client reads. While others wait,
//! connections whose clients have not read for some time are closed. **Invariant.** The requests in
//! progress use no more than the budget, or there is only one. A client uses no more than its
//! share, or it has only one request, and so does an address. A waiting address gets its turn
//! before any other one gets two, and so do the clients of an address. If a response is larger than
//! expected, the budget becomes negative, and no request is admitted until it is positive again.
//! The exception is [`Budget::with_minimum`].

mod inbox;
mod state;

use crate::client::ClientId;
use crate::connections::Connection;
pub use inbox::{Inbox, Requests, SHORT_LEN_BYTES};
use quorate_redis_server::Charge;
use quorate_types::{Bytes, Lock};
use state::BudgetState;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// The memory of a response besides its own bytes.
const RESPONSE_OVERHEAD_LEN_BYTES: u64 = 1 << 10;
/// The memory of a call whose response is not read.
const UNREAD_LEN_BYTES: usize = 4 << 10;
/// The assumed size of a small read, until its length is known.
pub const UNKNOWN_LEN_BYTES: usize = 1 << 20;
/// Shorter messages of streams do not wait, so that clients that do not read cannot delay the
/// leases of others.
const PROMPT_LEN_BYTES: usize = 4 << 10;
/// How often waiting requests check for clients that do not read.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client may take to read a response.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The additional time for each MiB that its connection must send first.
const READ_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Clones share the budget.
#[derive(Clone)]
pub struct Budget {
    state: Arc<Mutex<BudgetState>>,
}

/// A part of the budget, which is returned when this is dropped.
pub struct Permit {
    budget: Budget,
    client: ClientId,
    len_bytes: u64,
    /// The number of the response that holds it.
    unread: Option<u64>,
    /// Lets the response's stream send its next message when this one was read.
    turn: Option<OwnedSemaphorePermit>,
}

/// An encoded response or a request with its part of the budget.
struct ChargedMessage {
    bytes: Bytes,
    _permit: Permit,
    _charge: Option<Charge>,
}

/// The budget for the responses of one connection.
#[derive(Clone)]
pub(crate) struct Outbox {
    budget: Budget,
    client: ClientId,
    connection: Arc<Connection>,
}

struct Waiting {
    len_bytes: u64,
    granted: oneshot::Sender<Permit>,
}

impl Budget {
    pub fn new(len_bytes: usize) -> Self {
        Budget { state: Arc::new(Mutex::new(BudgetState::new(len_bytes))) }
    }

    /// A budget that each user can exceed by one small request. So unread responses of others
    /// cannot stop a user.
    pub fn with_minimum(len_bytes: usize) -> Self {
        let budget = Budget::new(len_bytes);
        budget.state.hold().minimum_len_bytes = UNKNOWN_LEN_BYTES as u32;
        budget
    }

    /// Takes a part of the budget if it need not wait.
    pub fn take_now(&self, client: ClientId, len_bytes: u64) -> Option<Permit> {
        let mut state = self.state.hold();
        let len_bytes = len_bytes.clamp(1, state.all_len_bytes);
        state.take_at_once(client, len_bytes).then(|| self.permit(client, len_bytes))
    }

    /// Waits for a part of the budget. A request for more than the whole budget waits for all of
    /// it. The limit on open calls bounds the number of waiting requests.
    pub async fn take(&self, client: ClientId, len_bytes: u64) -> Permit {
        let (granted, mut grant) = oneshot::channel();
        {
            let mut state = self.state.hold();
            let len_bytes = len_bytes.clamp(1, state.all_len_bytes);
            if state.take_at_once(client, len_bytes) {
                return self.permit(client, len_bytes);
            }
            state.wait(client, Waiting { len_bytes, granted });
        }
        self.admit_waiting(|_| {});
        loop {
            if let Ok(granted) = tokio::time::timeout(STALL_CHECK_INTERVAL, &mut grant).await {
                return granted.expect(
                    "every permit is returned, so a waiting request is eventually admitted",
                );
            }
            self.close_stalled(Instant::now());
            // The next one may have given up.
            self.admit_waiting(|_| {});
        }
    }

    /// Takes a part without waiting. The budget can become negative.
    pub fn charge(&self, client: ClientId, len_bytes: u64) -> Permit {
        self.state.hold().take(client, len_bytes);
        self.permit(client, len_bytes)
    }

    /// This budget for the responses of one connection.
    pub(crate) fn outbox(&self, client: ClientId, connection: Arc<Connection>) -> Outbox {
        Outbox { budget: self.clone(), client, connection }
    }

    /// How much is in use; can exceed the budget.
    pub fn held_len_bytes(&self) -> u64 {
        let state = self.state.hold();
        (state.all_len_bytes.cast_signed() - state.free_len_bytes).cast_unsigned()
    }

    fn permit(&self, client: ClientId, len_bytes: u64) -> Permit {
        Permit { budget: self.clone(), client, len_bytes, unread: None, turn: None }
    }

    /// Changes the state, then admits waiting requests in turns.
    fn admit_waiting(&self, change: impl FnOnce(&mut BudgetState)) {
        let granted = {
            let mut state = self.state.hold();
            change(&mut state);
            state.grants()
        };
        for (client, Waiting { len_bytes, granted }) in granted {
            // If the client has disconnected, the permit returns its part immediately.
            drop(granted.send(self.permit(client, len_bytes)));
        }
    }

    /// Closes the connections of clients that should have read a response before `now`.
    fn close_stalled(&self, now: Instant) {
        let stalled = self.state.hold().stalled(now);
        stalled.iter().for_each(|connection| connection.close_stalled());
    }
}

impl Permit {
    /// Adjusts the permit to the size of the encoded response and attaches it. It is released with
    /// the last copy of the bytes, when the client's socket has them or the connection has ended.
    pub fn hold(mut self, response: Bytes, connection: &Arc<Connection>) -> Bytes {
        let len_bytes = response.len() as u64 + RESPONSE_OVERHEAD_LEN_BYTES;
        let client = self.client;
        let before = std::mem::replace(&mut self.len_bytes, len_bytes);
        let budget = self.budget.clone();
        budget.admit_waiting(|state| {
            state.take(client, len_bytes);
            state.give_back(client, before);
            self.unread = Some(state.sent(client.origin, len_bytes, connection));
        });
        // The budget bounds long responses, and the account their number.
        let charge =
            connection.holder.charge(UNREAD_LEN_BYTES + response.len().min(PROMPT_LEN_BYTES));
        Bytes::from_owner(ChargedMessage { bytes: response, _permit: self, _charge: Some(charge) })
    }

    /// Attaches the permit to a received request.
    pub fn keep(mut self, request: Bytes) -> Bytes {
        self.received();
        Bytes::from_owner(ChargedMessage { bytes: request, _permit: self, _charge: None })
    }

    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// The client has sent a request completely, so its connection is no longer late.
    pub fn received(&mut self) {
        let unread = self.unread.take();
        self.budget.state.hold().passed(unread, self.len_bytes);
    }
}

impl AsRef<[u8]> for ChargedMessage {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Outbox {
    /// Waits like [`Budget::take`], for the message with this `turn`. A short message does not
    /// wait.
    pub async fn take(&self, len_bytes: usize, turn: OwnedSemaphorePermit) -> Permit {
        let mut permit = if len_bytes <= PROMPT_LEN_BYTES {
            self.budget.charge(self.client, 1)
        } else {
            self.budget.take(self.client, len_bytes as u64).await
        };
        permit.turn = Some(turn);
        permit
    }

    /// Calls [`Permit::hold`] for this connection.
    pub fn hold(&self, permit: Permit, response: Bytes) -> Bytes {
        permit.hold(response, &self.connection)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        drop(self.turn.take());
        self.budget.admit_waiting(|state| {
            state.give_back(self.client, self.len_bytes);
            state.passed(self.unread, self.len_bytes);
        });
    }
}

#[cfg(test)]
mod tests;

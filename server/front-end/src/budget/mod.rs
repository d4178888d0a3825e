//! Queues in which requests wait for their turn to use the node's pool.
//!
//! **Problem.** Some reads of all data can use up the memory, and occupy the threads that serve
//! small requests. A client with many writes can delay the writes of all others. And a client can
//! request everything in a loop, or not read the responses.
//!
//! **Idea.** A request waits for its estimated size before it uses it. Each of its [`Stages`] has a
//! queue. A queue has no memory of its own: its *budget* is half of what everything else leaves of
//! the pool. Waiting clients take turns, and no client gets more than its share, even if no others
//! wait. A client can open many connections, each of which counts as a client if it has no
//! certificate. So addresses take turns as well, and none gets everything.
//!
//! A response counts for its client's share until its last byte was written to the socket
//! ([`Permit::hold`]). While others wait, connections whose clients have not read for some time are
//! closed.
//!
//! **Invariants.** A queue admits no more than its budget, or it has only one request. So requests
//! that hold the memory of one stage cannot keep each other from the next. A client uses no more
//! than its share, or it has only one request, and so does an address. A waiting address gets its
//! turn before any other one gets two, and so do the clients of an address. The exception is
//! [`Budget::with_minimum`].

mod state;

use crate::client::ClientId;
use crate::connections::Connection;
use crate::unread_input::INCLUDED_LEN_BYTES;
use quorate_redis_server::{Accounts, Charge, Purpose, WRITE_COPIES};
use quorate_types::{Bytes, Lock};
use state::{BudgetState, LEN_MAX_BYTES};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// The memory of a response besides its own bytes.
const RESPONSE_OVERHEAD_LEN_BYTES: u64 = 1 << 10;
/// A longer request waits for memory. Anybody can begin thousands of requests and finish none,
/// which must not delay short ones, even from the same address.
pub const SHORT_LEN_BYTES: usize = 64 << 10;
/// Large reads run on separate threads. This bounds their number on a large node.
const READS_LEN_MAX_BYTES: usize = 256 << 20;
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

/// The queues of a port. A request never waits in one while it holds memory from a later one.
#[derive(Clone)]
pub struct Stages {
    /// For requests that do not arrive at once.
    pub(crate) requests: Budget,
    /// For requests that are large when they are decoded.
    pub decoded: Budget,
    /// For the messages of streams.
    pub(crate) streams: Budget,
    /// For single responses that are probably small.
    pub responses: Budget,
    /// For large reads.
    pub reads: Budget,
    /// For writes in progress.
    pub writes: Budget,
}

impl Stages {
    /// Queues for the pool of these accounts. At most `writes_len_bytes` of writes are in progress.
    pub(crate) fn new(accounts: &Arc<Accounts>, writes_len_bytes: usize) -> Stages {
        let stage = |len_max_bytes| Budget::of(len_max_bytes, Some(accounts.clone()));
        Stages {
            requests: stage(usize::MAX),
            decoded: stage(usize::MAX),
            streams: stage(usize::MAX),
            responses: stage(usize::MAX).with_minimum(),
            reads: stage(READS_LEN_MAX_BYTES),
            writes: stage(writes_len_bytes).with_copies(WRITE_COPIES),
        }
    }
}

/// A queue. Clones share it.
#[derive(Clone)]
pub struct Budget {
    state: Arc<Mutex<BudgetState>>,
    /// How many times its size a request needs of the pool.
    copies: usize,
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
    /// Its part of the pool, until the message exists and has a charge of its own.
    charge: Option<Charge>,
}

/// An encoded response or a request with its part of the budget.
struct ChargedMessage {
    bytes: Bytes,
    _permit: Permit,
}

/// The budget for the responses of one connection.
#[derive(Clone)]
pub(crate) struct Outbox {
    budget: Budget,
    client: ClientId,
    connection: Arc<Connection>,
}

/// The budget for the requests of one connection.
#[derive(Clone)]
pub struct Inbox {
    budget: Budget,
    client: ClientId,
    connection: Arc<Connection>,
}

struct Waiting {
    len_bytes: u64,
    granted: oneshot::Sender<Permit>,
}

impl Budget {
    /// A queue with a fixed budget, which does not depend on a pool.
    pub fn new(len_bytes: usize) -> Self {
        Budget::of(len_bytes, None)
    }

    fn of(len_max_bytes: usize, accounts: Option<Arc<Accounts>>) -> Self {
        Budget { state: Arc::new(Mutex::new(BudgetState::new(len_max_bytes, accounts))), copies: 1 }
    }

    /// Lets each user exceed the budget by one small request. So unread responses of others cannot
    /// stop a user.
    #[must_use]
    pub fn with_minimum(self) -> Self {
        self.state.hold().minimum_len_bytes = UNKNOWN_LEN_BYTES as u32;
        self
    }

    fn with_copies(self, copies: usize) -> Self {
        self.state.hold().copies = copies as u64;
        Budget { copies, ..self }
    }

    /// Takes a part of the budget if it need not wait.
    pub fn take_now(&self, client: ClientId, len_bytes: u64) -> Option<Permit> {
        let len_bytes = len_bytes.clamp(1, LEN_MAX_BYTES);
        self.state.hold().take_at_once(client, len_bytes).then(|| self.permit(client, len_bytes))
    }

    /// Waits for a part of the budget. A request for more than the whole budget runs alone.
    /// The limit on open calls bounds the number of waiting requests.
    pub async fn take(&self, client: ClientId, len_bytes: u64) -> Permit {
        let (granted, mut grant) = oneshot::channel();
        {
            let mut state = self.state.hold();
            let len_bytes = len_bytes.clamp(1, LEN_MAX_BYTES);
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
            // The next one may have given up, or the pool may have more now.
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

    /// This budget for the requests of one connection.
    pub fn inbox(&self, client: ClientId, connection: Arc<Connection>) -> Inbox {
        Inbox { budget: self.clone(), client, connection }
    }

    /// How much is in use; can exceed the budget.
    pub fn held_len_bytes(&self) -> u64 {
        self.state.hold().held_len_bytes
    }

    fn permit(&self, client: ClientId, len_bytes: u64) -> Permit {
        Permit { budget: self.clone(), client, len_bytes, unread: None, turn: None, charge: None }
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
    /// Takes the memory from the pool, for the user of this connection. An estimate must close no
    /// connection, so it leaves a quarter of what is free for the requests that arrive next.
    #[must_use]
    pub fn paid_by(mut self, connection: &Connection) -> Permit {
        let free_bytes = connection.holder.pool().free_bytes();
        let len_bytes = usize::try_from(self.len_bytes).unwrap_or(usize::MAX);
        let len_bytes = len_bytes.saturating_mul(self.budget.copies).min(free_bytes / 4 * 3);
        self.charge = Some(connection.holder.charge_for(Purpose::Messages, len_bytes));
        self
    }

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
            self.unread = Some(state.sent(len_bytes, connection));
        });

        // The transport charges the response.
        self.charge = None;
        Bytes::from_owner(ChargedMessage { bytes: response, _permit: self })
    }

    /// Attaches the permit to a received request.
    pub fn keep(mut self, request: Bytes) -> Bytes {
        self.received();
        Bytes::from_owner(ChargedMessage { bytes: request, _permit: self })
    }

    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// The client has sent a message completely, and the message has a charge of its own.
    pub(crate) fn complete(&mut self) {
        self.received();
        self.charge = None;
    }

    /// The client has sent a request completely, so its connection is no longer late.
    fn received(&mut self) {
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
            self.budget.take(self.client, len_bytes as u64).await.paid_by(&self.connection)
        };
        permit.turn = Some(turn);
        permit
    }

    /// Calls [`Permit::hold`] for this connection.
    pub fn hold(&self, permit: Permit, response: Bytes) -> Bytes {
        permit.hold(response, &self.connection)
    }
}

impl Inbox {
    /// Waits for the memory of a request, if it is long. While others wait, its client has as much
    /// time to send it as to read a response.
    pub(crate) async fn receive(&self, len_bytes: usize) -> Permit {
        let Inbox { budget, client, connection } = self;
        let mut permit = if len_bytes <= SHORT_LEN_BYTES {
            let mut permit = budget.charge(*client, len_bytes as u64);
            permit.charge = Some(connection.holder.charge(len_bytes));
            permit
        } else {
            budget.take(*client, len_bytes as u64).await.paid_by(connection)
        };

        permit.unread = Some(budget.state.hold().sent(permit.len_bytes, connection));
        permit
    }

    /// Charges a message that was copied or decompressed, until its last slice is dropped.
    pub(crate) fn charged(&self, message: Bytes) -> Bytes {
        let purpose = match message.len() {
            ..=INCLUDED_LEN_BYTES => return message,
            // It has not waited for its memory. So it can make further requests fail instead.
            len_bytes if len_bytes <= SHORT_LEN_BYTES => Purpose::Requests,
            _ => Purpose::Messages,
        };
        self.connection.holder.charge_for(purpose, message.len()).attach(message)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        drop((self.turn.take(), self.charge.take()));
        self.budget.admit_waiting(|state| {
            state.give_back(self.client, self.len_bytes);
            state.passed(self.unread, self.len_bytes);
        });
    }
}

#[cfg(test)]
mod tests;

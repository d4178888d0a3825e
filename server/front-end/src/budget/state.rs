//! Decides which request gets memory next.
//!
//! There are two levels: addresses take turns, and so do the clients of an address. So an attacker
//! who opens thousands of connections gets one turn, like everybody else.

use super::{READ_TIMEOUT, READ_TIMEOUT_PER_MIB, STALL_CHECK_INTERVAL, Waiting};
use crate::client::{ClientId, Origin};
use crate::connections::Connection;
use quorate_redis_server::Accounts;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// A client's share is the budget divided by this. An address can have all but one such share.
pub(super) const SHARES: u64 = 4;

/// No budget or request is larger, so their sums cannot overflow.
pub(super) const LEN_MAX_BYTES: u64 = 1 << 48;

pub(super) struct BudgetState {
    /// The budget, unless the pool has less.
    len_max_bytes: u64,
    /// Those of the pool.
    accounts: Option<Arc<Accounts>>,
    /// How many times its size a request needs of the pool.
    pub(super) copies: u64,
    /// It exceeds the budget if responses were larger than expected, or the pool has less now.
    pub(super) held_len_bytes: u64,
    /// What a user who holds nothing can take, even if nothing is free.
    pub(super) minimum_len_bytes: u32,
    /// The origins of the clients that use the budget or wait for it.
    pub(super) origins: BTreeMap<Origin, Clients>,
    /// Origins with waiting clients, each once, in the order of their turns.
    turns: VecDeque<Origin>,
    /// In the order in which they were sent.
    pub(super) unread: BTreeMap<u64, Unread>,
    next_unread: u64,
    next_stall_check: Instant,
}

/// The clients of one origin.
#[derive(Default)]
pub(super) struct Clients {
    held_len_bytes: u64,
    clients: BTreeMap<u64, Usage>,
    /// Waiting clients, each once, in the order of their turns.
    turns: VecDeque<u64>,
}

#[derive(Default)]
struct Usage {
    held_len_bytes: u64,
    waiting: VecDeque<Waiting>,
}

/// A response that the client has not read, or a request that it has not sent completely.
pub(super) struct Unread {
    sent_at: Instant,
    /// How many bytes the client had read on this connection before.
    read_before_len_bytes: u64,
    connection: Arc<Connection>,
}

/// How much may be in use.
#[derive(Clone, Copy)]
struct Limits {
    client_len_bytes: u64,
    /// Negative if too much is in use.
    free_len_bytes: i64,
}

/// The result of an origin's turn.
enum Turn {
    Granted(u64, Waiting),
    /// The waiting clients already use their shares, or the origin uses its own.
    ShareUsed,
    /// More memory must be returned first.
    TooLittleFree,
    NobodyWaits,
}

/// Whether a request would exceed this share. A single request can have any size.
fn would_exceed(share_len_bytes: u64, held_len_bytes: u64, len_bytes: u64) -> bool {
    held_len_bytes > 0 && held_len_bytes + len_bytes > share_len_bytes
}

impl Unread {
    /// When the client should have read it. The responses of a connection are sent concurrently, so
    /// each may take as long as all of them.
    fn due(&self) -> Instant {
        let ahead = self.connection.responses.sent_len_bytes.load(Ordering::Relaxed)
            - self.read_before_len_bytes;
        self.sent_at + READ_TIMEOUT + READ_TIMEOUT_PER_MIB.saturating_mul((ahead >> 20) as u32)
    }
}

impl Clients {
    /// What this origin may hold. It leaves a part of what the others have left, so a few together
    /// cannot take all.
    fn share(&self, limits: Limits) -> u64 {
        let left = self.held_len_bytes.saturating_add_signed(limits.free_len_bytes);
        left - left / SHARES
    }

    /// Whether this client can take `len_bytes` without waiting.
    fn allows(&self, client: u64, limits: Limits, len_bytes: u64) -> bool {
        let held_len_bytes = self.clients.get(&client).map_or(0, |holding| holding.held_len_bytes);
        !would_exceed(self.share(limits), self.held_len_bytes, len_bytes)
            && !would_exceed(limits.client_len_bytes, held_len_bytes, len_bytes)
    }

    /// Admits the next waiting request, if the limits allow it.
    fn next(&mut self, limits: Limits) -> Turn {
        let share_len_bytes = self.share(limits);
        let mut passed_over = Vec::new();
        let turn = loop {
            let Some(client) = self.turns.pop_front() else {
                break if passed_over.is_empty() { Turn::NobodyWaits } else { Turn::ShareUsed };
            };
            let Some(holding) = self.clients.get_mut(&client) else { continue };
            while holding.waiting.front().is_some_and(|waiting| waiting.granted.is_closed()) {
                holding.waiting.pop_front();
            }
            let Some(wanted) = holding.waiting.front().map(|waiting| waiting.len_bytes) else {
                self.forget_idle(client);
                continue;
            };
            if would_exceed(limits.client_len_bytes, holding.held_len_bytes, wanted) {
                passed_over.push(client);
                continue;
            }
            // Wait until enough is free for this one. Otherwise, a large request might wait
            // forever.
            let is_share_used = would_exceed(share_len_bytes, self.held_len_bytes, wanted);
            if is_share_used || wanted.cast_signed() > limits.free_len_bytes {
                self.turns.push_front(client);
                break if is_share_used { Turn::ShareUsed } else { Turn::TooLittleFree };
            }
            holding.held_len_bytes += wanted;
            self.held_len_bytes += wanted;
            let granted = holding.waiting.pop_front().expect("its length is known");
            if !holding.waiting.is_empty() {
                self.turns.push_back(client);
            }
            break Turn::Granted(client, granted);
        };
        passed_over.into_iter().rev().for_each(|client| self.turns.push_front(client));
        turn
    }

    fn forget_idle(&mut self, client: u64) {
        let is_idle = |holding: &Usage| holding.held_len_bytes == 0 && holding.waiting.is_empty();
        if self.clients.get(&client).is_some_and(is_idle) {
            self.clients.remove(&client);
        }
    }
}

impl BudgetState {
    pub(super) fn new(len_max_bytes: usize, accounts: Option<Arc<Accounts>>) -> Self {
        BudgetState {
            len_max_bytes: (len_max_bytes as u64).min(LEN_MAX_BYTES),
            accounts,
            copies: 1,
            held_len_bytes: 0,
            minimum_len_bytes: 0,
            origins: BTreeMap::new(),
            turns: VecDeque::new(),
            unread: BTreeMap::new(),
            next_unread: 0,
            next_stall_check: Instant::now(),
        }
    }

    fn limits(&self) -> Limits {
        let held_len_bytes = self.held_len_bytes;
        let half = |accounts: &Arc<Accounts>| {
            held_len_bytes.midpoint(accounts.pool().free_bytes() as u64 / self.copies)
        };
        let all_len_bytes = self.accounts.as_ref().map_or(u64::MAX, half).min(self.len_max_bytes);

        // A request that is alone can have any size.
        let free_len_bytes = match held_len_bytes {
            0 => LEN_MAX_BYTES.cast_signed(),
            _ => all_len_bytes.cast_signed() - held_len_bytes.cast_signed(),
        };
        Limits { client_len_bytes: all_len_bytes / SHARES, free_len_bytes }
    }

    /// Takes a part if nobody waits and enough is left. Returns whether it did.
    pub(super) fn take_at_once(&mut self, client: ClientId, len_bytes: u64) -> bool {
        let limits = self.limits();
        let is_free = self.turns.is_empty()
            && len_bytes.cast_signed() <= limits.free_len_bytes
            && self
                .origins
                .get(&client.origin)
                .is_none_or(|clients| clients.allows(client.number, limits, len_bytes));
        if is_free {
            self.take(client, len_bytes);
        }
        is_free
    }

    pub(super) fn take(&mut self, client: ClientId, len_bytes: u64) {
        let clients = self.origins.entry(client.origin).or_default();
        clients.held_len_bytes += len_bytes;
        clients.clients.entry(client.number).or_default().held_len_bytes += len_bytes;
        self.held_len_bytes += len_bytes;
    }

    /// Adds a request that waits for its turn.
    pub(super) fn wait(&mut self, client: ClientId, waiting: Waiting) {
        let clients = self.origins.entry(client.origin).or_default();
        let holding = clients.clients.entry(client.number).or_default();
        holding.waiting.push_back(waiting);
        if holding.waiting.len() == 1 {
            clients.turns.push_back(client.number);
            if clients.turns.len() == 1 {
                self.turns.push_back(client.origin);
            }
        }
    }

    /// Removes the waiting requests that are admitted now.
    pub(super) fn grants(&mut self) -> Vec<(ClientId, Waiting)> {
        let mut granted = Vec::new();
        let mut passed_over = Vec::new();
        // What is free is kept for an earlier request, which needs more.
        let mut is_kept = false;
        while let Some(origin) = self.turns.pop_front() {
            let mut limits = self.limits();
            let Some(clients) = self.origins.get_mut(&origin) else { continue };

            // Anonymous clients can have many addresses, but only an administrator creates users.
            let has_minimum = matches!(origin, Origin::User(_)) && clients.held_len_bytes == 0;
            let free_len_bytes = if is_kept { 0 } else { limits.free_len_bytes };
            if has_minimum {
                limits.free_len_bytes = free_len_bytes.max(self.minimum_len_bytes.into());
            } else if is_kept {
                passed_over.push(origin);
                continue;
            }

            match clients.next(limits) {
                Turn::Granted(number, mut waiting) => {
                    let client = ClientId { origin, number };
                    self.held_len_bytes += waiting.len_bytes;
                    if !clients.turns.is_empty() {
                        self.turns.push_back(origin);
                    }
                    // Only its response counts. Its reservation would use up what earlier requests
                    // wait for.
                    if waiting.len_bytes.cast_signed() > free_len_bytes {
                        self.give_back(client, waiting.len_bytes - 1);
                        waiting.len_bytes = 1;
                    }
                    granted.push((client, waiting));
                }
                Turn::ShareUsed => passed_over.push(origin),
                Turn::TooLittleFree => {
                    passed_over.push(origin);
                    if self.minimum_len_bytes == 0 {
                        break;
                    }
                    is_kept = true;
                }
                Turn::NobodyWaits => self.forget_idle(origin),
            }
        }

        // These keep their places in the queue.
        for origin in passed_over.into_iter().rev() {
            self.turns.push_front(origin);
        }
        granted
    }

    pub(super) fn give_back(&mut self, client: ClientId, len_bytes: u64) {
        self.held_len_bytes = self
            .held_len_bytes
            .checked_sub(len_bytes)
            .expect("nobody gives back more than it took");
        if let Some(clients) = self.origins.get_mut(&client.origin) {
            clients.held_len_bytes -= len_bytes;
            if let Some(holding) = clients.clients.get_mut(&client.number) {
                holding.held_len_bytes -= len_bytes;
            }
            clients.forget_idle(client.number);
        }
        self.forget_idle(client.origin);
    }

    fn forget_idle(&mut self, origin: Origin) {
        if self.origins.get(&origin).is_some_and(|clients| clients.clients.is_empty()) {
            self.origins.remove(&origin);
        }
    }

    /// Records a response that was sent. Returns its number.
    pub(super) fn sent(&mut self, len_bytes: u64, connection: &Arc<Connection>) -> u64 {
        let number = self.next_unread;
        self.next_unread += 1;
        connection.responses.sent_len_bytes.fetch_add(len_bytes, Ordering::Relaxed);
        let read_before_len_bytes = connection.responses.read_len_bytes.load(Ordering::Relaxed);
        let sent_at = Instant::now();
        let connection = connection.clone();
        let unread = Unread { sent_at, read_before_len_bytes, connection };
        self.unread.insert(number, unread);
        number
    }

    /// The client has read this response, or its connection has ended.
    pub(super) fn passed(&mut self, number: Option<u64>, len_bytes: u64) {
        if let Some(response) = number.and_then(|number| self.unread.remove(&number)) {
            response.connection.responses.read_len_bytes.fetch_add(len_bytes, Ordering::Relaxed);
        }
    }

    /// The connections with a response that should have been read before `now`; none if that was
    /// checked a moment ago.
    pub(super) fn stalled(&mut self, now: Instant) -> Vec<Arc<Connection>> {
        if now < self.next_stall_check {
            return Vec::new();
        }
        self.next_stall_check = now + STALL_CHECK_INTERVAL;
        let late = self.unread.values().filter(|unread| unread.due() <= now);
        late.map(|unread| unread.connection.clone()).collect()
    }
}

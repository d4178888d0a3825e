//! The one pool for the memory of a node that is not data.
//!
//! It only counts. Its size follows from the data (see [`Footprint`]), and the
//! [accounts](crate::Accounts) decide who gives way when it is full.
//!
//! Source: ADR 75.
//!
//! [`Footprint`]: quorate_redis_data::Footprint

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A write is copied into its log entry, a batch of the log, a row, and a page.
pub const WRITE_COPIES: usize = 4;

/// What a part of the pool is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Connections without any request. They are limited when they open.
    Connections,
    /// Open requests and streams, watchers, subscriptions, and the buffers of Redis clients.
    Requests,
    /// Responses until they are written, and the memory for which a request has waited.
    Messages,
    /// Redis commands, scripts and bulk work. They belong to no connection.
    Work,
}

impl Purpose {
    pub const ALL: [Purpose; 4] =
        [Purpose::Connections, Purpose::Requests, Purpose::Messages, Purpose::Work];

    /// Its label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Purpose::Connections => "connections",
            Purpose::Requests => "requests",
            Purpose::Messages => "messages",
            Purpose::Work => "work",
        }
    }
}

/// A number of bytes for each [`Purpose`].
#[derive(Default, Debug)]
pub(crate) struct Tally([AtomicUsize; Purpose::ALL.len()]);

impl Tally {
    pub(crate) fn of(&self, purpose: Purpose) -> usize {
        self.0[purpose as usize].load(Relaxed)
    }

    pub(crate) fn sum(&self) -> usize {
        Purpose::ALL.into_iter().map(|purpose| self.of(purpose)).sum()
    }

    /// What closing connections can free, apart from the connections themselves.
    pub(crate) fn active(&self) -> usize {
        self.of(Purpose::Requests) + self.of(Purpose::Messages)
    }

    /// Replaces a part of `before` bytes.
    pub(crate) fn change(&self, purpose: Purpose, before: usize, after: usize) {
        // Atomic sums wrap, so this also subtracts.
        self.0[purpose as usize].fetch_add(after.wrapping_sub(before), Relaxed);
    }
}

/// Sizes are in bytes.
#[derive(Debug)]
pub struct Pool {
    len_bytes: AtomicUsize,
    pub(crate) held: Tally,
}

impl Pool {
    pub(crate) fn new(len_bytes: usize) -> Pool {
        Pool { len_bytes: AtomicUsize::new(len_bytes), held: Tally::default() }
    }

    pub(crate) fn resize(&self, len_bytes: usize) {
        self.len_bytes.store(len_bytes, Relaxed);
    }

    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.len_bytes.load(Relaxed)
    }

    #[must_use]
    pub fn held_bytes(&self, purpose: Purpose) -> usize {
        self.held.of(purpose)
    }

    #[must_use]
    pub fn free_bytes(&self) -> usize {
        self.len_bytes().saturating_sub(self.held.sum())
    }

    /// The most that one request may use, of any protocol.
    #[must_use]
    pub fn request_max_bytes(&self) -> usize {
        self.len_bytes() / 3 * 2
    }

    /// The most that idle connections may use.
    pub(crate) fn connections_max_bytes(&self) -> usize {
        self.len_bytes() / 4 * 3
    }

    /// What the connections leave for their requests and messages. If the pool has shrunk, they can
    /// have more than their part, which must not stop all requests.
    pub(crate) fn active_max_bytes(&self) -> usize {
        let len_bytes = self.len_bytes();
        len_bytes - self.held.of(Purpose::Connections).min(len_bytes / 4 * 3)
    }

    /// Takes what `choose` returns for [`Purpose::Work`], unless that is `None`. It gets the free
    /// part, and the part that work holds. Concurrent calls see each other's result.
    pub(crate) fn take_for_work(
        &self,
        choose: impl Fn(usize, usize) -> Option<usize>,
    ) -> Option<usize> {
        let of_clients = self.held.of(Purpose::Connections) + self.held.active();
        let left = self.len_bytes().saturating_sub(of_clients);
        let chosen = |work: usize| choose(left.saturating_sub(work), work);

        let work = &self.held.0[Purpose::Work as usize];
        chosen(work.try_update(Relaxed, Relaxed, |work| Some(work + chosen(work)?)).ok()?)
    }
}

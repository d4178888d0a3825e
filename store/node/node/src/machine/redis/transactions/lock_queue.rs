//! Requests that wait for a lock, and the keys that they need.

use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_types::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// How many requests can wait at a time.
const REQUESTS_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct LockQueue {
    requests: VecDeque<RedisRequest>,
    keys: BTreeSet<Bytes>,
    /// Whether one of them needs all keys.
    needs_all: bool,
    /// Whether one of them has a command such as `DBSIZE`, which waits until no prepared
    /// transaction writes.
    needs_no_prepare: bool,
}

impl LockQueue {
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether a request that waits needs this key.
    pub fn needs(&self, key: &Bytes) -> bool {
        self.needs_all || self.keys.contains(key)
    }

    /// Whether new prepare requests must wait, because a waiting request would starve otherwise.
    pub fn holds_back_prepares(&self) -> bool {
        self.needs_no_prepare || self.needs_all
    }

    /// Adds a request with its keys. Without any, it needs all, unless it only reads.
    ///
    /// # Errors
    /// Its origin, if too many wait.
    pub fn push(&mut self, request: RedisRequest, keys: Vec<Bytes>) -> Result<(), Origin> {
        assert!(!self.is_empty() || self.keys.is_empty(), "only waiting requests hold back others");
        if self.requests.len() >= REQUESTS_MAX {
            return Err(request.origin);
        }
        self.needs_all |= keys.is_empty() && !request.body.is_read();
        self.needs_no_prepare |=
            request.commands().iter().any(|command| command.keys().next().is_none());
        self.keys.extend(keys);
        self.requests.push_back(request);
        Ok(())
    }

    /// Removes all requests, in order of arrival.
    pub fn take_all(&mut self) -> VecDeque<RedisRequest> {
        std::mem::take(self).requests
    }

    pub fn drop_unless(
        &mut self,
        keep: impl FnMut(&RedisRequest) -> bool,
    ) -> VecDeque<RedisRequest> {
        let before = self.len();
        self.requests.retain(keep);
        if self.len() < before { self.take_all() } else { VecDeque::new() }
    }
}

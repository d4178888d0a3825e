//! Counts the requests of this node's clients for each shard, their responses, and samples their
//! keys.
//!
//! **Invariant:** a request costs one atomic addition. Only a sampled one takes a lock, and it
//! never waits for it.

use crate::observe::meters::Activity;
use crate::observe::responses::{ResponseOutcome, Responses};
use crate::observe::user_meters::UserMeter;
use crate::requests::keyspace::Keyspace;
use quorate_node::RefusalCause;
use quorate_types::{Bytes, Lock};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// One of this many requests is sampled.
const SAMPLED_ONE_IN: u64 = 16;
/// The same for finding the busiest clients.
pub const CLIENT_SAMPLED_ONE_IN: u64 = 128;
/// Further samples are dropped until these are taken.
const SAMPLES_MAX: usize = 256;
/// A longer key is shortened.
const KEY_LEN_MAX_BYTES: usize = 100;

tokio::task_local! {
    static IS_COUNTED: bool;
    static IS_OWN: ();
}

/// Runs work whose requests count as load only if `is_counted`. So observers and background work do
/// not appear in rates, latencies and hot keys. Refusals still count, so no client can hide a
/// failure.
pub fn counted_if<F: Future>(is_counted: bool, work: F) -> impl Future<Output = F::Output> {
    IS_COUNTED.scope(is_counted, work)
}

/// Runs work of the node itself, for which no client waits. Its requests count neither as load nor
/// as refusals.
pub fn without_client<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IS_OWN.scope((), counted_if(false, work))
}

/// Whether the requests of the current task count as load. A new task does not inherit it.
#[inline]
#[must_use]
pub fn is_counted() -> bool {
    IS_COUNTED.try_with(|is_counted| *is_counted).unwrap_or(true)
}

/// Whether an error of the current task counts.
#[must_use]
pub fn is_error_counted(cause: RefusalCause) -> bool {
    IS_OWN.try_with(|()| ()).is_err() && (is_counted() || !cause.is_of_client())
}

impl Keyspace {
    fn activity(&self) -> &Activity {
        &self.hosted.shards[0].group.activity
    }

    /// What the clients of this node have got.
    #[inline]
    #[must_use]
    pub fn responses(&self) -> &Responses {
        self.activity().responses.get_or_init(Box::default)
    }

    /// Counts successful responses. `took` is `None` for requests that wait on purpose. Returns
    /// true for one of [`CLIENT_SAMPLED_ONE_IN`] calls.
    #[inline]
    pub fn count_successes(
        &self,
        user: &UserMeter,
        command: &'static str,
        is_read: bool,
        requests: usize,
        took: Option<Duration>,
    ) -> bool {
        if !is_counted() {
            return false;
        }
        let responses = self.responses();
        let succeeded = if is_read { &responses.reads } else { &responses.writes };
        succeeded.fetch_add(requests as u64, Ordering::Relaxed);
        user.succeeded(took, requests);
        self.outcomes().succeeded(took, requests);
        if let Some(took) = took {
            responses.durations.note_many(took, requests as u64);
        }
        is_sampled(
            responses.add(command, ResponseOutcome::Ok, requests as u64) + 1,
            CLIENT_SAMPLED_ONE_IN,
        )
    }

    /// Counts responses with an error. Findings quote `error`, so it must contain no keys or
    /// values.
    pub fn count_errors(
        &self,
        command: &'static str,
        cause: RefusalCause,
        requests: usize,
        error: &str,
    ) {
        if requests == 0 || !is_error_counted(cause) {
            return;
        }
        let outcome = match cause {
            _ if cause.is_of_client() => ResponseOutcome::ClientError,
            RefusalCause::Timeout => ResponseOutcome::Timeout,
            _ => ResponseOutcome::ServerError,
        };
        self.outcomes().failed(cause, requests);
        self.responses().add(command, outcome, requests as u64);
        self.responses().add_refusals(cause, requests as u64, error);
    }

    /// Counts a successful request that uses no data. It appears only in the history.
    pub fn count_without_data(&self) {
        self.outcomes().succeeded(None, 1);
    }

    /// Counts a client that was not admitted. It appears only in the history.
    pub fn count_rejection(&self, cause: RefusalCause) {
        self.outcomes().failed(cause, 1);
    }

    /// Counts a request for this key, in a keyspace with etcd keys.
    pub fn count_key(&self, key: &Bytes) {
        self.count_load(0, 1, |_| Some(key));
    }

    /// Counts requests to a shard. `key_of` returns the key of the request at a position.
    pub(crate) fn count_load<'a>(
        &self,
        shard: usize,
        requests: usize,
        key_of: impl Fn(usize) -> Option<&'a Bytes>,
    ) {
        if !is_counted() {
            return;
        }
        let before = self.hosted.shards[shard]
            .group
            .activity
            .requests
            .fetch_add(requests as u64, Ordering::Relaxed);
        for key in (0..requests)
            .filter(|at| is_sampled(before + *at as u64, SAMPLED_ONE_IN))
            .filter_map(key_of)
        {
            match self.activity().keys.try_lock() {
                Ok(mut keys) if keys.len() < SAMPLES_MAX => {
                    keys.push((shard as u32, printable(key)));
                }
                _ => return,
            }
        }
    }

    /// The number of requests of this node's clients to each shard, since its start.
    #[must_use]
    pub fn request_counts(&self) -> Vec<u64> {
        self.shards().map(|shard| shard.group.activity.requests.load(Ordering::Relaxed)).collect()
    }

    /// The shards and keys of a random part of the requests since the last call.
    #[must_use]
    pub fn take_sampled_keys(&self) -> Vec<(u32, String)> {
        std::mem::take(&mut self.activity().keys.hold())
    }
}

/// Mixes the bits first, because a client may use its keys in turn.
#[inline]
fn is_sampled(number: u64, one_in: u64) -> bool {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) < u64::MAX / one_in
}

/// Different keys get different texts, even if they are shortened.
fn printable(key: &[u8]) -> String {
    if key.len() <= KEY_LEN_MAX_BYTES {
        return key.escape_ascii().to_string();
    }
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    format!("{}... ({:08x})", key[..KEY_LEN_MAX_BYTES].escape_ascii(), hasher.finish() >> 32)
}

#[cfg(test)]
mod tests {
    use super::{KEY_LEN_MAX_BYTES, SAMPLED_ONE_IN, is_sampled, printable};

    #[test]
    fn keys_that_are_used_in_turn_are_sampled_evenly() {
        for keys in [2, 16, 17, 32, 64] {
            let mut counts = vec![0; keys];
            (0..1000 * keys)
                .filter(|number| is_sampled(*number as u64, SAMPLED_ONE_IN))
                .for_each(|at| counts[at % keys] += 1);
            let expect = 1000 / SAMPLED_ONE_IN;
            assert!(
                counts.iter().all(|count| (expect / 2..expect * 2).contains(count)),
                "{counts:?}"
            );
        }
    }

    #[test]
    fn long_keys_are_shortened_and_stay_different() {
        let long = |last| printable(&[vec![b'a'; 10 * KEY_LEN_MAX_BYTES], vec![last]].concat());
        assert!(long(1) != long(2) && long(1).len() < 2 * KEY_LEN_MAX_BYTES);
        assert_eq!(printable(b"a\n\xff"), "a\\n\\xff");
    }
}

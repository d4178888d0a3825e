//! Counts the requests of this node's clients for each shard, the refused ones by cause, and samples their keys.
//!
//! **Invariant:** a request costs one atomic addition. Only a sampled one takes a lock, and it never waits for it.

use crate::keyspace::Keyspace;
use crate::meters::Activity;
use quorate_node::RefusalCause;
use quorate_redis_data::Response;
use quorate_resp::Reply;
use quorate_types::{Bytes, CollectMap, Lock, RequestFailure};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// One of this many requests is sampled.
const SAMPLED_ONE_IN: u64 = 16;
/// Further samples are dropped until these are taken.
const SAMPLES_MAX: usize = 256;
/// A longer key is shortened.
const KEY_LEN_MAX_BYTES: usize = 100;
/// A request that times out sooner had a deadline that its client has chosen too short.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

tokio::task_local! {
    static IS_COUNTED: bool;
    static IS_OWN: ();
}

/// Runs work whose requests count as load only if `is_counted`. So observers and background work do not appear in
/// rates, latencies and hot keys. Refusals still count, so no client can hide a failure.
pub fn counted_if<F: Future>(is_counted: bool, work: F) -> impl Future<Output = F::Output> {
    IS_COUNTED.scope(is_counted, work)
}

/// Runs work of the node itself, for which no client waits. Its requests count neither as load nor as refusals.
pub fn without_client<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IS_OWN.scope((), counted_if(false, work))
}

/// Whether the requests of the current task count as load. A new task does not inherit it.
#[must_use]
pub fn is_counted() -> bool {
    IS_COUNTED.try_with(|is_counted| *is_counted).unwrap_or(true)
}

impl Keyspace {
    fn activity(&self) -> &Activity {
        &self.hosted.shards[0].group.activity
    }

    /// Counts requests that have ended now.
    pub(crate) fn count(&self, took: Duration, requests: usize, failure: Option<RequestFailure>) {
        if failure.is_none() && is_counted() {
            self.outcomes().succeeded(took, requests);
        }
        if let Some(cause) = failure.and_then(|failure| cause_of(failure, took)) {
            self.count_refusals(cause, requests);
        }
    }

    /// Counts requests that this node could not execute, although their clients did nothing wrong. Front ends call this
    /// for those that they refuse themselves.
    pub fn count_refusals(&self, cause: RefusalCause, requests: usize) {
        if IS_OWN.try_with(|()| ()).is_ok() {
            return;
        }
        self.outcomes().refused(requests);
        self.activity().refusals[cause as usize].fetch_add(requests as u64, Ordering::Relaxed);
    }

    /// Counts the replies that refuse a command for lack of resources. Returns their number.
    pub(crate) fn count_refusals_in(&self, response: &Response) -> usize {
        let Response::Replies(replies) = response else { return 0 };
        let causes = replies.iter().filter_map(cause_of_reply);
        causes.map(|cause| self.count_refusals(cause, 1)).count()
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
        let before =
            self.hosted.shards[shard].group.activity.requests.fetch_add(requests as u64, Ordering::Relaxed);
        for key in (0..requests).filter(|at| is_sampled(before + *at as u64)).filter_map(key_of) {
            match self.activity().keys.try_lock() {
                Ok(mut keys) if keys.len() < SAMPLES_MAX => keys.push((shard as u32, printable(key))),
                _ => return,
            }
        }
    }

    /// The number of requests of this node's clients to each shard, since its start.
    #[must_use]
    pub fn request_counts(&self) -> Vec<u64> {
        self.shards().map(|shard| shard.shard().group.activity.requests.load(Ordering::Relaxed)).collect()
    }

    /// The number of refused requests since the last call.
    #[must_use]
    pub fn take_refusals(&self) -> BTreeMap<RefusalCause, u64> {
        let counts = self.activity().refusals.iter().map(|count| count.swap(0, Ordering::Relaxed));
        RefusalCause::ALL.into_iter().zip(counts).filter(|(_, count)| *count > 0).collect_map()
    }

    /// The shards and keys of a random part of the requests since the last call.
    #[must_use]
    pub fn take_sampled_keys(&self) -> Vec<(u32, String)> {
        std::mem::take(&mut self.activity().keys.hold())
    }
}

/// Mixes the bits first, because a client may use its keys in turn.
fn is_sampled(number: u64) -> bool {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) < u64::MAX / SAMPLED_ONE_IN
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

/// `None` if the failure says nothing about the cluster.
fn cause_of(failure: RequestFailure, took: Duration) -> Option<RefusalCause> {
    match failure {
        RequestFailure::NoLeader | RequestFailure::NoMajority => Some(RefusalCause::NoLeader),
        RequestFailure::NotApplied | RequestFailure::TimedOut => {
            (took >= TIMEOUT_MIN).then_some(RefusalCause::Timeout)
        }
        RequestFailure::TooFewReplicas => Some(RefusalCause::TooFewReplicas),
        RequestFailure::Loading => Some(RefusalCause::Loading),
        RequestFailure::Overloaded => Some(RefusalCause::Overloaded),
        RequestFailure::DiskFailed | RequestFailure::Corrupt => Some(RefusalCause::NodeFailed),
        RequestFailure::Stopped | RequestFailure::NoKeyspace | RequestFailure::ReadOnly => None,
        RequestFailure::Fenced => Some(RefusalCause::Timeout),
    }
}

fn cause_of_reply(reply: &Reply) -> Option<RefusalCause> {
    let Reply::Error(error) = reply else { return None };
    let error = error.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(error);
    let causes = [("OOM ", RefusalCause::Memory), ("BUSY ", RefusalCause::Overloaded)];
    causes.into_iter().find(|(code, _)| error.starts_with(code.as_bytes())).map(|(_, cause)| cause)
}

#[cfg(test)]
mod tests {
    use super::{
        KEY_LEN_MAX_BYTES, SAMPLED_ONE_IN, TIMEOUT_MIN, cause_of, cause_of_reply, is_sampled, printable,
    };
    use quorate_node::RefusalCause;
    use quorate_redis_data::ResourceLimit;
    use quorate_resp::Reply;
    use quorate_types::RequestFailure;

    #[test]
    fn keys_that_are_used_in_turn_are_sampled_evenly() {
        for keys in [2, 16, 17, 32, 64] {
            let mut counts = vec![0; keys];
            (0..1000 * keys)
                .filter(|number| is_sampled(*number as u64))
                .for_each(|at| counts[at % keys] += 1);
            let expect = 1000 / SAMPLED_ONE_IN;
            assert!(counts.iter().all(|count| (expect / 2..expect * 2).contains(count)), "{counts:?}");
        }
    }

    #[test]
    fn long_keys_are_shortened_and_stay_different() {
        let long = |last| printable(&[vec![b'a'; 10 * KEY_LEN_MAX_BYTES], vec![last]].concat());
        assert!(long(1) != long(2) && long(1).len() < 2 * KEY_LEN_MAX_BYTES);
        assert_eq!(printable(b"a\n\xff"), "a\\n\\xff");
    }

    #[test]
    fn errors_of_clients_are_no_refusals() {
        let memory = Some(RefusalCause::Memory);
        assert_eq!(cause_of_reply(&ResourceLimit::Memory.refusal()), memory);
        assert_eq!(cause_of_reply(&ResourceLimit::Memory.transaction_refusal()), memory);
        assert_eq!(cause_of_reply(&Reply::error("WRONGTYPE Operation against a key")), None);
        assert_eq!(cause_of_reply(&Reply::error("BUSY Redis is busy")), Some(RefusalCause::Overloaded));
        assert_eq!(cause_of_reply(&Reply::error("BUSYGROUP Consumer Group name already exists")), None);
        assert_eq!(cause_of(RequestFailure::TimedOut, TIMEOUT_MIN), Some(RefusalCause::Timeout));
        assert_eq!(cause_of(RequestFailure::TimedOut, TIMEOUT_MIN / 2), None);
    }
}

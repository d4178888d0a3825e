//! Reports to the leader of a cache which keys clients read on other replicas.
//!
//! **Problem:** the leader evicts the least used keys, but other replicas serve most reads.
//!
//! **Idea:** a replica collects the names of the keys that its clients read, and sends them to the
//! leader about once a second, as a `TOUCH` command. Each key counts once in this time, however
//! often it was read.
//!
//! **Invariant:** the number and size of the collected keys are limited. If a report is lost, the
//! leader only knows older uses.

use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{Command, ShardRequest};
use quorate_types::{Bytes, LogIndex, NO_WAITER, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// How often keys are reported.
const INTERVAL: Duration = Duration::from_secs(1);
/// Keys are reported earlier if there are this many.
const KEYS_MAX: usize = 4_096;
/// Keys are also reported earlier if they have this total size.
const LEN_MAX_BYTES: usize = 256 << 10;
/// Longer keys are not reported.
const KEY_LEN_MAX_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct UsedKeys {
    /// By database.
    keys: BTreeSet<(u16, Bytes)>,
    len_bytes: usize,
    /// When they must be reported.
    due_at: Option<Time>,
}

impl UsedKeys {
    /// A client has read the keys of this command.
    pub fn note(&mut self, now: Time, command: &Command) {
        for key in command.keys().filter(|key| key.len() <= KEY_LEN_MAX_BYTES) {
            let used = (command.database(), key.clone());
            if !self.keys.contains(&used) {
                self.len_bytes += key.len();
                // A copy, because it would keep the whole request in memory.
                self.keys.insert((used.0, Bytes::copy_from_slice(key)));
            }
        }
        let is_full = self.keys.len() >= KEYS_MAX || self.len_bytes >= LEN_MAX_BYTES;
        if is_full {
            self.due_at = Some(now);
        } else if !self.keys.is_empty() {
            self.due_at.get_or_insert(now + INTERVAL);
        }
    }

    /// When the next report must be sent.
    pub fn next_deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// The report for the leader, if it is time. No client waits for the response.
    pub fn take_due(&mut self, now: Time) -> Option<RedisRequest> {
        self.due_at.filter(|at| *at <= now)?;
        let all: Vec<(u16, Bytes)> = std::mem::take(self).keys.into_iter().collect();
        let touch = |keys: &[(u16, Bytes)]| {
            let name = std::iter::once(Bytes::from_static(b"TOUCH"));
            let args = name.chain(keys.iter().map(|(_, key)| key.clone())).collect();
            Command::parse(args, keys[0].0).expect("TOUCH takes any number of keys")
        };
        let commands = all.chunk_by(|previous, next| previous.0 == next.0).map(touch).collect();
        let origin = Origin::Here(NO_WAITER);
        let deadline = now + INTERVAL;
        Some(RedisRequest {
            range_end: None,
            origin,
            body: ShardRequest::Commands(commands),
            deadline,
            seen: LogIndex(0),
            max_staleness: None,
            is_repeated: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL, KEY_LEN_MAX_BYTES, KEYS_MAX, UsedKeys};
    use quorate_redis_data::Command;
    use quorate_types::{Bytes, Time};

    fn get(database: u16, key: &[u8]) -> Command {
        Command::parse(vec![Bytes::from_static(b"GET"), Bytes::copy_from_slice(key)], database)
            .unwrap()
    }

    #[test]
    fn each_key_is_reported_once() {
        let mut used = UsedKeys::default();
        let now = Time::from_millis(5);
        for (database, key) in [(1, b"b"), (0, b"a"), (1, b"b"), (1, b"a")] {
            used.note(now, &get(database, key));
        }
        used.note(now, &get(0, &[b'x'; KEY_LEN_MAX_BYTES + 1]));
        assert_eq!(used.take_due(now), None);
        let due_at = used.next_deadline().expect("there are keys");
        assert_eq!(due_at, now + INTERVAL);
        let report = used.take_due(due_at).expect("it is time");
        let reported = report
            .commands()
            .iter()
            .map(|command| (command.database(), command.arguments().concat()));
        assert_eq!(
            reported.collect::<Vec<_>>(),
            [(0, b"TOUCHa".to_vec()), (1, b"TOUCHab".to_vec())]
        );
        assert_eq!((used.next_deadline(), used.take_due(due_at)), (None, None));
    }

    #[test]
    fn many_keys_do_not_wait() {
        let mut used = UsedKeys::default();
        let now = Time::from_millis(5);
        (0..KEYS_MAX).for_each(|number| used.note(now, &get(0, number.to_string().as_bytes())));
        assert!(used.take_due(now).is_some());
    }
}

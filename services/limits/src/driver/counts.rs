//! Counters in a record store: the value of a key is the time at which the next request is due.
//!
//! Each change costs a transaction. So all requests for a key that arrive during one transaction
//! are decided by the next one. The time is that of the machines that count, whose clocks must
//! agree: if one is ahead by a second, it admits up to a second's worth of requests more.

use crate::driver::limits::{Counter, Uncounted};
use crate::{Count, Limit};
use quorate_idempotency::Leases;
use quorate_record_store::{Commit, Committed, Condition, RecordStore, RecordStoreError, Write};
use quorate_types::{Lock, Time, bug};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Mutex as TurnMutex, oneshot};

/// How many counters are remembered. Others are read again when they are needed.
const KEYS_MAX: usize = 50_000;
/// How often to count again if others change the same key.
const ROUNDS_MAX: u32 = 32;
/// A counter is deleted when it no longer matters, at the latest after the first of these times
/// that is long enough.
const LIFETIMES: [Duration; 5] = [
    Duration::from_secs(60),
    Duration::from_secs(60 * 60),
    Duration::from_secs(24 * 60 * 60),
    Duration::from_secs(100 * 24 * 60 * 60),
    Duration::from_secs(366 * 24 * 60 * 60),
];
/// No key has this revision.
const UNKNOWN: i64 = -1;

pub(crate) struct Counts {
    record_store: Arc<dyn RecordStore>,
    keys: Mutex<BTreeMap<String, Arc<Key>>>,
    leases: [Leases; LIFETIMES.len()],
}

#[derive(Default)]
struct Key {
    waiting: Mutex<Vec<Waiting>>,
    /// The holder of this lock decides all waiting requests.
    known: TurnMutex<CachedCounter>,
}

/// What the record store contained last.
#[derive(Default)]
struct CachedCounter {
    due: Time,
    revision: i64,
    /// A lease for the key, and until when it lasts. A busy counter would otherwise use up many
    /// leases.
    lease: Option<(i64, Time)>,
}

struct Waiting {
    limit: Limit,
    tokens: u32,
    reply: oneshot::Sender<Result<Count, Uncounted>>,
}

fn now() -> Time {
    Time::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

pub(crate) fn uncounted(error: &RecordStoreError) -> Uncounted {
    // A client that sends what the record store refuses must not make this process decide alone.
    Uncounted {
        reason: error.to_string(),
        is_unavailable: !matches!(error, RecordStoreError::Refused(_)),
    }
}

impl Counts {
    pub(crate) fn new(record_store: Arc<dyn RecordStore>) -> Counts {
        Counts { record_store, keys: Mutex::default(), leases: LIFETIMES.map(Leases::new) }
    }

    pub(crate) fn record_store(&self) -> &dyn RecordStore {
        &*self.record_store
    }

    fn key(&self, key: &str) -> Arc<Key> {
        let mut keys = self.keys.hold();
        if keys.len() >= KEYS_MAX {
            // The others are in use.
            keys.retain(|_, key| Arc::strong_count(key) > 1);
        }
        keys.entry(key.to_owned()).or_default().clone()
    }

    async fn decide(
        &self,
        name: &str,
        known: &mut CachedCounter,
        waiting: &[Waiting],
    ) -> Result<Vec<Count>, RecordStoreError> {
        // Such a request saves nothing, so no conflict would show that others have counted.
        if waiting.iter().any(|waiting| waiting.tokens == 0) {
            self.read(name, known).await?;
        }

        for _ in 0..ROUNDS_MAX {
            let now = now();
            let mut due = known.due;
            let count = |Waiting { limit, tokens, .. }: &Waiting| {
                let (count, next) = limit.count(now, due, *tokens);
                due = next;
                count
            };
            let counts: Vec<Count> = waiting.iter().map(count).collect();
            if due == known.due {
                // All are refused. Others make the counter smaller only after the limit was raised.
                return Ok(counts);
            }

            match self.save(name, known, now, due).await {
                Ok(Committed::At(revision)) => {
                    *known = CachedCounter { due, revision, ..*known };
                    return Ok(counts);
                }
                Ok(Committed::Conflict(_)) => self.read(name, known).await?,
                Err(error) => {
                    bug!(UNKNOWN_IS_COUNTED, {
                        if let RecordStoreError::Unknown(_) = error {
                            return Ok(counts);
                        }
                    });
                    // The commit may have taken effect. With this revision, the next one has a
                    // conflict, and the counter is read again.
                    known.revision = UNKNOWN;
                    known.lease = None;
                    return Err(error);
                }
            }
        }

        tracing::debug!(rounds = ROUNDS_MAX, "gave up counting after repeated conflicts");
        Err(RecordStoreError::Unavailable(
            "too many others change the same counter; make the limit `fast`".to_owned(),
        ))
    }

    async fn save(
        &self,
        key: &str,
        known: &mut CachedCounter,
        now: Time,
        due: Time,
    ) -> Result<Committed, RecordStoreError> {
        let leases =
            LIFETIMES.iter().zip(&self.leases).find(|(lifetime, _)| **lifetime >= due.since(now));
        known.lease = match (known.lease.filter(|(_, until)| *until >= due), leases) {
            (None, Some((lifetime, leases))) => {
                Some((leases.take(&*self.record_store).await?, now + *lifetime))
            }
            (lease, _) => lease,
        };
        let lease = known.lease.map(|(id, _)| id);
        let key = key.to_owned();
        let mut conditions = vec![Condition { key: key.clone(), revision: known.revision }];
        bug!(COUNT_OVERWRITTEN, conditions.clear());
        let writes = vec![Write::Put { key, value: due.0.to_string().into(), lease }];
        let committed = self.record_store.commit(Commit { conditions, writes }).await;
        if let (Err(RecordStoreError::Unavailable(_)), Some((_, leases))) = (&committed, leases) {
            leases.forget().await;
        }
        committed
    }

    async fn read(&self, key: &str, known: &mut CachedCounter) -> Result<(), RecordStoreError> {
        let Some(entry) = self.record_store.get(key).await? else {
            *known = CachedCounter::default();
            return Ok(());
        };
        let due = str::from_utf8(&entry.value).ok().and_then(|due| due.parse().ok());
        let due =
            due.ok_or_else(|| RecordStoreError::Refused(format!("{key} contains no counter")))?;
        *known = CachedCounter { due: Time(due), revision: entry.revision, ..*known };
        Ok(())
    }
}

impl Counter for &Counts {
    async fn count(&mut self, name: &str, limit: &Limit, tokens: u32) -> Result<Count, Uncounted> {
        let key = self.key(name);
        loop {
            let (reply, mut result) = oneshot::channel();
            key.waiting.hold().push(Waiting { limit: *limit, tokens, reply });
            let mut known = key.known.lock().await;
            let mut counted = result.try_recv();
            if counted == Err(TryRecvError::Empty) {
                let mut waiting = std::mem::take(&mut *key.waiting.hold());
                waiting.retain(|waiting| !waiting.reply.is_closed());
                let counts = self.decide(name, &mut known, &waiting).await;
                for (at, waiting) in waiting.into_iter().enumerate() {
                    let count = counts.as_ref().map(|counts| counts[at]).map_err(uncounted);
                    // Its client may have left.
                    let _ = waiting.reply.send(count);
                }
                counted = result.try_recv();
            }
            // If the task that decided this request was canceled, the result is unknown.
            if let Ok(counted) = counted {
                return counted;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Counts;
    use crate::Limit;
    use crate::driver::limits::Counter;
    use quorate_record_store::{MemoryRecordStore, RecordStore};
    use std::sync::Arc;
    use std::time::Duration;

    #[tokio::test]
    async fn processes_share_a_counter() {
        let limit = r#"{"unit": "day", "requests_per_unit": 100}"#;
        let limit: Limit = serde_json::from_str(limit).expect("valid");
        let record_store = Arc::new(MemoryRecordStore::default());
        let processes =
            [Counts::new(record_store.clone()), Counts::new(record_store.clone())].map(Arc::new);
        let request = |number: usize| {
            let counts = processes[number % 2].clone();
            tokio::spawn(async move {
                (&*counts).count("k", &limit, 1).await.expect("it works").is_admitted
            })
        };
        let requests: Vec<_> = (0..300).map(request).collect();
        let mut admitted = 0;
        for request in requests {
            admitted += usize::from(request.await.expect("no panic"));
        }
        assert_eq!(admitted, 100);
        // With a higher limit, the next request is due in a millisecond.
        let raised = r#"{"unit": "second", "requests_per_unit": 1000}"#;
        let raised: Limit = serde_json::from_str(raised).expect("valid");
        while !(&*processes[0]).count("k", &raised, 1).await.expect("it works").is_admitted {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let lease = record_store.lease_of("k").expect("the counter is deleted one day");
        assert!(record_store.renew(lease).await.expect("it works"));
    }
}

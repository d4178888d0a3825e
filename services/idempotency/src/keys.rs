//! The records of idempotency keys, and the attempts to carry out their requests.
//!
//! ```text
//! idempotency/keys/SCOPE/KEY  the request's fingerprint, and its response if it has one
//! idempotency/periods/ID      exists as long as the attempts that began in this period may run
//! ```

use crate::group::Group;
use crate::leases::Leases;
use crate::periods::Periods;
use crate::response::{Response, is_kept};
use quorate_record_store::{
    Commit, Committed, Condition, Entry, RecordStore, RecordStoreError, Write,
};
use quorate_types::{Bytes, bug};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The longest key, and the longest scope.
pub const KEY_LEN_MAX_BYTES: usize = 255;
/// All keys start with this, unless [`Keys::with_prefix`] changes it.
const RECORDS: &str = "idempotency/";
/// The shortest timeout of an attempt. A few leases serve all keys, so each longer time is twice
/// the one before, up to 64 minutes.
const ATTEMPT_MIN: Duration = Duration::from_secs(30);
const ATTEMPTS: usize = 8;
/// The shortest retention of a key. Each longer one is twice the one before, up to 32 days.
const RETENTION_MIN: Duration = Duration::from_secs(24 * 60 * 60);
const RETENTIONS: usize = 6;
/// Maximum number of tries if other requests change the same key.
const ROUNDS_MAX: u32 = 16;

/// Idempotency keys in a record store.
pub struct Keys {
    record_store: Arc<dyn RecordStore>,
    commits: Group,
    prefix: &'static str,
    times: Times,
    periods: [Periods; ATTEMPTS],
    retention: [Leases; RETENTIONS],
}

/// How long a key lives. Both times are rounded up: see [`Times::is_valid`] for the longest ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Times {
    /// How long an attempt may take before another one can take its place.
    pub attempt: Duration,
    /// How long a key is remembered.
    pub retention: Duration,
}

impl Default for Times {
    fn default() -> Times {
        Times { attempt: ATTEMPT_MIN, retention: RETENTION_MIN }
    }
}

impl Times {
    /// Whether an attempt takes up to 64 minutes, and the key is kept for up to 32 days.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        place(ATTEMPT_MIN, self.attempt) < ATTEMPTS
            && place(RETENTION_MIN, self.retention) < RETENTIONS
    }
}

/// How often the shortest time must double to reach this one.
fn place(shortest: Duration, time: Duration) -> usize {
    time.as_nanos().div_ceil(shortest.as_nanos()).max(1).next_power_of_two().ilog2() as usize
}

/// What to do with a request. `A` is the right to carry it out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Begun<A = Attempt> {
    /// Carry it out, and then complete the attempt: here with [`Keys::complete`] or
    /// [`Keys::release`].
    Run(A),
    /// It was carried out before. Send this response again.
    Repeated(Response),
    /// The first attempt is still running: HTTP status 409.
    InProgress,
    /// The key belongs to another request: HTTP status 422.
    Mismatch,
}

/// The right to carry out a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Attempt {
    pub scope: String,
    pub key: String,
    pub fingerprint: String,
    /// Grows with each attempt.
    pub epoch: i64,
    /// An earlier attempt was interrupted. Find out how far it got before you repeat anything.
    pub is_recovering: bool,
    /// How long the key is kept.
    #[serde(default)]
    pub retention_s: u64,
}

/// Whether a response was saved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Completed {
    Saved,
    /// The response is a temporary failure. It was not saved, and the next request with this key is
    /// carried out.
    Released,
    /// The attempt took too long, and another one has taken its place. Its response counts.
    Superseded,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Record {
    fingerprint: String,
    /// A random number, by which an attempt recognizes its own record if it got no response from
    /// the record store.
    attempt: u64,
    /// The key of its period. Once this key is gone, the attempt has timed out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    period: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    response: Option<Response>,
}

fn record_key(prefix: &str, scope: &str, key: &str) -> String {
    format!("{prefix}keys/{}/{key}", escaped(scope))
}

/// Without slashes: otherwise, one caller could choose its scope and key so that they name the
/// record of another one.
fn escaped(scope: &str) -> String {
    scope.replace('%', "%25").replace('/', "%2F")
}

fn read(entry: &Entry) -> Result<Record, RecordStoreError> {
    let unreadable =
        |error| RecordStoreError::Refused(format!("cannot read {}: {error}", entry.key));
    serde_json::from_slice(&entry.value).map_err(unreadable)
}

impl Keys {
    #[must_use]
    pub fn new(record_store: Arc<dyn RecordStore>) -> Keys {
        let commits = Group::new(record_store.clone());
        let periods = std::array::from_fn(|place| Periods::new(ATTEMPT_MIN * (1 << place)));
        let retention = std::array::from_fn(|place| Leases::new(RETENTION_MIN * (1 << place)));
        Keys { record_store, commits, prefix: RECORDS, times: Times::default(), periods, retention }
    }

    /// Changes the times for [`Keys::begin`].
    ///
    /// # Panics
    /// If they are too long.
    #[must_use]
    pub fn with_times(self, times: Times) -> Keys {
        assert!(times.is_valid(), "{times:?} is too long");
        Keys { times, ..self }
    }

    /// Keeps the records and the periods under another prefix, so that other permissions apply to
    /// them.
    #[must_use]
    pub fn with_prefix(self, prefix: &'static str) -> Keys {
        Keys { prefix, ..self }
    }

    /// What the keys of all records in a scope start with, and no others. Its user needs a
    /// permission for it.
    #[must_use]
    pub fn prefix_of(&self, scope: &str) -> String {
        record_key(self.prefix, scope, "")
    }

    fn retention(&self, time: Duration) -> &Leases {
        &self.retention[place(RETENTION_MIN, time).min(RETENTIONS - 1)]
    }

    /// Decides what to do with a request. `scope` separates callers that must not see each other's
    /// responses.
    ///
    /// # Errors
    /// If the record store does not respond. The request must not be carried out then.
    pub async fn begin(
        &self,
        scope: &str,
        key: &str,
        fingerprint: &str,
    ) -> Result<Begun, RecordStoreError> {
        self.begin_with(self.times, scope, key, fingerprint).await
    }

    /// As [`Keys::begin`], with times for this request.
    ///
    /// # Errors
    /// As [`Keys::begin`].
    pub async fn begin_with(
        &self,
        times: Times,
        scope: &str,
        key: &str,
        fingerprint: &str,
    ) -> Result<Begun, RecordStoreError> {
        // Most keys are new, so the first round does not read.
        let mut revision = 0;
        let mut is_recovering = false;

        for _ in 0..ROUNDS_MAX {
            let attempt = getrandom::u64()
                .map_err(|error| RecordStoreError::Unavailable(error.to_string()))?;
            if let Some(epoch) =
                self.claim(times, scope, key, revision, fingerprint, attempt).await?
            {
                let scope = scope.to_owned();
                let key = key.to_owned();
                let fingerprint = fingerprint.to_owned();
                let retention_s = times.retention.as_secs();
                return Ok(Begun::Run(Attempt {
                    scope,
                    key,
                    fingerprint,
                    epoch,
                    is_recovering,
                    retention_s,
                }));
            }

            let Some(entry) = self.record_store.get(&record_key(self.prefix, scope, key)).await?
            else {
                // The record does not exist, so the key counts as new.
                revision = 0;
                is_recovering = false;
                continue;
            };

            let record = read(&entry)?;
            if record.fingerprint != fingerprint {
                return Ok(Begun::Mismatch);
            }
            if let Some(response) = record.response {
                return Ok(Begun::Repeated(response));
            }

            let mut is_running =
                !record.period.is_empty() && self.record_store.get(&record.period).await?.is_some();
            bug!(RUNNING_ATTEMPT_IGNORED, is_running = false);
            if is_running {
                return Ok(Begun::InProgress);
            }

            // The earlier attempt has ended without a response. The next round replaces its record.
            tracing::debug!(epoch = entry.revision, "taking over an attempt that has no response");
            revision = entry.revision;
            is_recovering = true;
        }

        // Each round had a conflict, so the client must try again later.
        Ok(Begun::InProgress)
    }

    /// Begins an attempt, if the record has this revision and no other attempt is running. Returns
    /// its epoch.
    async fn claim(
        &self,
        times: Times,
        scope: &str,
        key: &str,
        revision: i64,
        fingerprint: &str,
        attempt: u64,
    ) -> Result<Option<i64>, RecordStoreError> {
        let record_key = record_key(self.prefix, scope, key);
        let periods = &self.periods[place(ATTEMPT_MIN, times.attempt).min(ATTEMPTS - 1)];
        let retention = self.retention(times.retention).take(&*self.record_store).await?;
        let period = periods.take(&*self.record_store, self.prefix).await?;

        let record = Record {
            fingerprint: fingerprint.to_owned(),
            attempt,
            period: period.key.clone(),
            response: None,
        };
        let conditions = vec![Condition { key: record_key.clone(), revision }, period.clone()];
        let writes = vec![Write::Put {
            key: record_key.clone(),
            value: json(&record),
            lease: Some(retention),
        }];

        match self.commit(Commit { conditions, writes }).await {
            Ok(Committed::At(epoch)) => Ok(Some(epoch)),
            Ok(Committed::Conflict(keys)) => {
                // The period has ended, so the next round needs a new one.
                if keys.contains(&period.key) {
                    periods.forget().await;
                }
                Ok(None)
            }
            Err(RecordStoreError::Unknown(_)) => {
                // The commit may have taken effect. The random `attempt` in the record shows that.
                tracing::debug!(
                    "reading the record of an attempt after a commit with an unknown outcome"
                );
                let entry = self.record_store.get(&record_key).await?;
                let is_own = |entry: &Entry| {
                    bug!(UNKNOWN_IS_CLAIMED, return true);
                    read(entry).is_ok_and(|found| found == record)
                };
                Ok(entry.filter(is_own).map(|entry| entry.revision))
            }
            Err(error) => Err(error),
        }
    }

    /// Saves the response of an attempt, if it is final: see [`is_kept`].
    ///
    /// # Errors
    /// If the record store does not respond. Then call this again.
    pub async fn complete(
        &self,
        attempt: &Attempt,
        response: Response,
    ) -> Result<Completed, RecordStoreError> {
        if !is_kept(response.status) {
            // After 500 or 504, nobody knows how far the attempt got. 503 says that it did nothing.
            let was_interrupted = response.status >= 500 && response.status != 503;
            self.free(attempt, attempt.is_recovering || was_interrupted).await?;
            return Ok(Completed::Released);
        }
        let Attempt { scope, key, fingerprint, retention_s, .. } = attempt;
        let record = Record { response: Some(response), ..Record::ended(fingerprint) };
        let lease = Some(
            self.retention(Duration::from_secs(*retention_s)).take(&*self.record_store).await?,
        );
        let save =
            Write::Put { key: record_key(self.prefix, scope, key), value: json(&record), lease };
        if self.finish(attempt, save).await? {
            return Ok(Completed::Saved);
        }
        // If this was called before without a response, it may have succeeded then.
        let saved = self.record_store.get(&record_key(self.prefix, scope, key)).await?;
        let is_own = saved.is_some_and(|entry| read(&entry).is_ok_and(|found| found == record));
        Ok(if is_own { Completed::Saved } else { Completed::Superseded })
    }

    /// The response to an earlier request, if there is one.
    ///
    /// # Errors
    /// If the record store does not respond.
    pub async fn saved(
        &self,
        scope: &str,
        key: &str,
    ) -> Result<Option<Response>, RecordStoreError> {
        let entry = self.record_store.get(&record_key(self.prefix, scope, key)).await?;
        Ok(entry.map(|entry| read(&entry)).transpose()?.and_then(|record| record.response))
    }

    /// Forgets an attempt that changed nothing. The next request with this key starts from scratch,
    /// unless an earlier attempt was interrupted.
    ///
    /// # Errors
    /// If the record store does not respond. The key is released when the attempt's time is over.
    pub async fn release(&self, attempt: &Attempt) -> Result<(), RecordStoreError> {
        self.free(attempt, attempt.is_recovering).await
    }

    /// Ends an attempt without a response.
    async fn free(&self, attempt: &Attempt, next_recovers: bool) -> Result<(), RecordStoreError> {
        let key = record_key(self.prefix, &attempt.scope, &attempt.key);
        let write = if next_recovers {
            let retention = self.retention(Duration::from_secs(attempt.retention_s));
            let lease = Some(retention.take(&*self.record_store).await?);
            Write::Put { key, value: json(&Record::ended(&attempt.fingerprint)), lease }
        } else {
            Write::Delete { key }
        };
        self.finish(attempt, write).await.map(drop)
    }

    async fn commit(&self, commit: Commit) -> Result<Committed, RecordStoreError> {
        let committed = self.commits.commit(commit).await;
        if let Err(RecordStoreError::Unavailable(_)) = committed {
            for periods in &self.periods {
                periods.forget().await;
            }
            for retention in &self.retention {
                retention.forget().await;
            }
        }
        committed
    }

    /// Ends an attempt, unless another one has taken its place.
    async fn finish(&self, attempt: &Attempt, write: Write) -> Result<bool, RecordStoreError> {
        let Attempt { scope, key, epoch, .. } = attempt;
        let mut conditions =
            vec![Condition { key: record_key(self.prefix, scope, key), revision: *epoch }];
        bug!(LATE_RESPONSE_SAVED, conditions.clear());
        Ok(matches!(
            self.commit(Commit { conditions, writes: vec![write] }).await?,
            Committed::At(_)
        ))
    }
}

impl Record {
    /// The record of a request that no attempt carries out.
    fn ended(fingerprint: &str) -> Record {
        Record {
            fingerprint: fingerprint.to_owned(),
            attempt: 0,
            period: String::new(),
            response: None,
        }
    }
}

/// Ends the period of an attempt.
#[cfg(test)]
pub(crate) fn expire(
    record_store: &quorate_record_store::MemoryRecordStore,
    scope: &str,
    key: &str,
) {
    let Some(entry) = record_store.entry(&record_key(RECORDS, scope, key)) else { return };
    let period = read(&entry).expect("a record").period;
    record_store.lease_of(&period).into_iter().for_each(|lease| record_store.expire(lease));
}

fn json(record: &Record) -> Bytes {
    serde_json::to_vec(record).expect("a record is plain data").into()
}

#[cfg(test)]
mod tests {
    use super::{Attempt, Begun, Completed, Keys, Response, Times, place};
    use quorate_record_store::MemoryRecordStore;
    use std::sync::Arc;
    use std::time::Duration;

    fn keys() -> Keys {
        Keys::new(Arc::new(MemoryRecordStore::default()))
    }

    async fn run(keys: &Keys, key: &str) -> Attempt {
        match keys.begin("shop", key, "f").await {
            Ok(Begun::Run(attempt)) => attempt,
            other => panic!("{key}: {other:?}"),
        }
    }

    fn response(body: &str) -> Response {
        Response::text(200, body)
    }

    #[tokio::test]
    async fn a_repeated_request_gets_the_first_response() {
        let keys = keys();
        let attempt = run(&keys, "k").await;
        assert!(!attempt.is_recovering);
        assert_eq!(keys.begin("shop", "k", "f").await, Ok(Begun::InProgress));
        assert_eq!(keys.begin("shop", "k", "other").await, Ok(Begun::Mismatch));
        assert_eq!(keys.complete(&attempt, response("a")).await, Ok(Completed::Saved));
        assert_eq!(keys.begin("shop", "k", "f").await, Ok(Begun::Repeated(response("a"))));
        assert_eq!(keys.begin("shop", "k", "other").await, Ok(Begun::Mismatch));
        assert!(matches!(keys.begin("another shop", "k", "f").await, Ok(Begun::Run(_))));
        run(&keys, "a/k").await;
        assert!(
            matches!(keys.begin("shop/a", "k", "f").await, Ok(Begun::Run(_))),
            "another caller"
        );
    }

    #[tokio::test]
    async fn a_stalled_attempt_cannot_spoil_its_successor() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let keys = Keys::new(record_store.clone());
        let stalled = run(&keys, "k").await;
        super::expire(&record_store, "shop", "k");
        let successor = run(&keys, "k").await;
        assert!(successor.is_recovering && successor.epoch > stalled.epoch);
        assert_eq!(keys.complete(&stalled, response("late")).await, Ok(Completed::Superseded));
        assert_eq!(keys.release(&stalled).await, Ok(()));
        assert_eq!(keys.begin("shop", "k", "f").await, Ok(Begun::InProgress));
        assert_eq!(keys.complete(&successor, response("good")).await, Ok(Completed::Saved));
        assert_eq!(
            keys.complete(&successor, response("good")).await,
            Ok(Completed::Saved),
            "a repetition"
        );
        assert_eq!(keys.complete(&stalled, response("late")).await, Ok(Completed::Superseded));
        assert_eq!(keys.begin("shop", "k", "f").await, Ok(Begun::Repeated(response("good"))));
    }

    #[test]
    fn times_are_rounded_up() {
        let check = |attempt_s, days: u64, expect| {
            let times = Times {
                attempt: Duration::from_secs(attempt_s),
                retention: Duration::from_secs(days * 86_400),
            };
            let places = (
                place(super::ATTEMPT_MIN, times.attempt),
                place(super::RETENTION_MIN, times.retention),
            );
            assert_eq!((places, times.is_valid()), expect, "{attempt_s} s, {days} days");
        };
        check(1, 0, ((0, 0), true));
        check(30, 1, ((0, 0), true));
        check(31, 7, ((1, 3), true));
        check(3840, 32, ((7, 5), true));
        check(3841, 1, ((8, 0), false));
        check(30, 33, ((0, 6), false));
    }

    #[tokio::test]
    async fn a_key_is_kept_for_as_long_as_its_service_wants() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let keys = Keys::new(record_store.clone());
        let week = Times { retention: Duration::from_secs(7 * 86_400), ..Times::default() };
        let lease =
            |key: &str| record_store.lease_of(&super::record_key(super::RECORDS, "shop", key));
        let Ok(Begun::Run(attempt)) = keys.begin_with(week, "shop", "k", "f").await else {
            panic!("it is new")
        };
        let begun = lease("k");
        assert_eq!(keys.complete(&attempt, response("a")).await, Ok(Completed::Saved));
        run(&keys, "other").await;
        assert!(lease("k") == begun && lease("other") != begun);
    }

    #[tokio::test]
    async fn a_temporary_failure_is_not_saved() {
        let keys = keys();
        let did_nothing = [401, 403, 408, 425, 429, 503].map(|status| (status, false));
        for (status, next_recovers) in
            did_nothing.into_iter().chain([(500, true), (502, true), (504, true)])
        {
            let key = status.to_string();
            let failure = Response::text(status, "later");
            let first = run(&keys, &key).await;
            assert_eq!(keys.complete(&first, failure.clone()).await, Ok(Completed::Released));
            let second = run(&keys, &key).await;
            assert_eq!(second.is_recovering, next_recovers, "{status}");
            assert_eq!(
                keys.complete(&first, failure).await,
                Ok(Completed::Released),
                "a late repetition"
            );
            assert_eq!(keys.complete(&second, response("good")).await, Ok(Completed::Saved));
        }
    }

    #[tokio::test]
    async fn a_released_key_starts_from_scratch() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let keys = Keys::new(record_store.clone());
        let attempt = run(&keys, "k").await;
        assert_eq!(keys.release(&attempt).await, Ok(()));
        assert!(!run(&keys, "k").await.is_recovering);
        super::expire(&record_store, "shop", "k");
        let recovering = run(&keys, "k").await;
        assert_eq!(keys.release(&recovering).await, Ok(()));
        assert!(
            run(&keys, "k").await.is_recovering,
            "the interrupted attempt may have changed something"
        );
    }
}

//! The idempotency keys of Redis commands over HTTP.
//!
//! **Problem.** A client that got no response repeats its `INCR`. The commands of a request can be
//! in several shards, so no single log entry can hold both their effects and the key. **Idea.** The
//! request claims its key in the default keyspace first, and saves its response there afterwards.
//! If its node dies in between, nobody knows how far it came, and a repetition gets this as an
//! error. **Invariant.** While a key is kept, at most one of its requests writes.
//!
//! The records of a keyspace count for its quota, although they are stored elsewhere.

use crate::metadata::session;
use crate::services::record_store::NodeRecordStore;
use http::{HeaderValue, header};
use quorate_driver::{Handle, Keyspace};
use quorate_http::{ErrorCode, Response, json_error};
use quorate_idempotency::{Attempt, Begun, Keys, Problem, Response as Saved, fingerprint};
use quorate_kv::{Command, DeleteRequest, KeyRange, deleted_len_bytes};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The keys of the records start with this. They contain Redis data, so they are not below
/// `idempotency/`, which services may read.
pub const RECORDS: &str = "idempotency-commands/";
/// A longer response is not saved.
const SAVED_LEN_MAX_BYTES: usize = 64 << 10;
/// About the size of a record without its response.
const RECORD_LEN_BYTES: usize = 400;
/// How much a user who may not write the records can have saved for one keyspace. Without a limit,
/// any tenant could fill the default keyspace.
const USER_LEN_MAX_BYTES: u64 = 32 << 20;
/// Records are measured again when this node has used this share of the room that they had left.
/// So other nodes, which do the same, can exceed a limit only by a little.
const ROOM_SHARE: u64 = 8;
/// The pause between two measurements is this many times as long as a measurement.
const PAUSE_FACTOR: u32 = 20;
/// An older measurement is forgotten.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(60 * 60);
/// Requests with a key continue without their client, so connections do not limit their number.
const RUNNING_MAX: usize = 4096;
/// How often to try to end an attempt.
const SAVES_MAX: u32 = 5;
const SAVE_PAUSE: Duration = Duration::from_millis(200);

pub struct CommandKeys {
    keys: Keys,
    running: Arc<Semaphore>,
    default: Keyspace,
    /// By the prefix of the records.
    usage: Mutex<BTreeMap<String, Usage>>,
}

/// A request with an idempotency key.
pub struct Keyed {
    /// Empty while access control is off.
    pub user: String,
    /// Whether the user may not write the records.
    pub is_restricted: bool,
    pub keyspace: Keyspace,
    pub key: String,
    pub fingerprint: String,
}

impl Keyed {
    /// It begins with the keyspace, so that the records of all its users have one prefix.
    fn scope(&self) -> String {
        format!("{}:{}", self.keyspace.name(), fingerprint(&[&self.user], b""))
    }
}

/// A limit for the size of some records.
struct Limit {
    prefix: String,
    len_max_bytes: u64,
    /// What the client learns if it is reached.
    advice: &'static str,
}

/// The size of the records with one prefix.
struct Usage {
    measured_bytes: u64,
    /// What this node has saved since the measurement began.
    added_bytes: u64,
    /// The earliest time for the next measurement.
    due_at: Instant,
}

impl Usage {
    /// Returns whether the caller must measure the records now.
    fn begin_measuring(&mut self, now: Instant, len_max_bytes: u64) -> bool {
        let room_bytes = len_max_bytes.saturating_sub(self.measured_bytes);
        let is_due = now >= self.due_at && self.added_bytes >= room_bytes / ROOM_SHARE;
        if is_due {
            self.measured_bytes += std::mem::take(&mut self.added_bytes);
            self.due_at = now + MEASUREMENT_AGE_MAX;
        }
        is_due
    }
}

impl CommandKeys {
    pub fn new(handle: &Handle) -> CommandKeys {
        CommandKeys {
            keys: Keys::new(Arc::new(NodeRecordStore::new(handle.default_keyspace())))
                .with_prefix(RECORDS),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            default: handle.default_keyspace(),
            usage: Mutex::default(),
        }
    }

    /// The right to run a request in a task of its own; `None` if there are too many.
    pub fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.running.clone().try_acquire_owned().ok()
    }

    /// The limits that apply to the record of a request.
    fn limits(&self, request: &Keyed) -> impl Iterator<Item = Limit> + use<> {
        let Keyed { keyspace, is_restricted, .. } = request;
        let of_user = is_restricted.then(|| Limit {
            prefix: self.keys.prefix_of(&request.scope()),
            len_max_bytes: USER_LEN_MAX_BYTES,
            advice: "this user has too many idempotency keys in this keyspace, and nothing was done: wait until \
                     they expire, or allow it to write the keys that start with \"idempotency-commands/\" in the \
                     default keyspace",
        });

        let of_keyspace = keyspace.declaration().hard_quota().map(|quota| {
            let data_bytes: u64 = keyspace.redis_usage().map(|shard| shard.len_bytes).sum();
            let scopes = self.keys.prefix_of(&format!("{}:", keyspace.name()));
            Limit {
                prefix: scopes.trim_end_matches('/').to_owned(),
                len_max_bytes: quota.0.saturating_sub(data_bytes),
                advice: "the data and the idempotency keys of this keyspace have reached its quota, and nothing was \
                         done: delete data in a request without a key, or raise the quota",
            }
        });
        of_user.into_iter().chain(of_keyspace)
    }

    /// Counts bytes that this node saves for a request.
    fn charge(&self, request: &Keyed, len_bytes: usize) {
        for limit in self.limits(request) {
            if let Some(usage) = self.usage.hold().get_mut(&limit.prefix) {
                usage.added_bytes += len_bytes as u64;
            }
        }
    }

    /// The first limit that leaves no room for the record of a request.
    async fn reached_limit(&self, request: &Keyed) -> Option<Limit> {
        for limit in self.limits(request) {
            if self.must_measure(&limit) {
                self.measure(&limit).await;
            }
            let usage = self.usage.hold();
            let used_bytes =
                usage.get(&limit.prefix).map(|used| used.measured_bytes + used.added_bytes);
            if used_bytes >= Some(limit.len_max_bytes) {
                return Some(limit);
            }
        }
        None
    }

    fn must_measure(&self, limit: &Limit) -> bool {
        let now = Instant::now();
        let mut usage = self.usage.hold();
        if let Some(known) = usage.get_mut(&limit.prefix) {
            return known.begin_measuring(now, limit.len_max_bytes);
        }

        usage.retain(|_, known| now < known.due_at + MEASUREMENT_AGE_MAX);
        let due_at = now + MEASUREMENT_AGE_MAX;
        usage.insert(limit.prefix.clone(), Usage { measured_bytes: 0, added_bytes: 0, due_at });
        true
    }

    /// Reads the records, which include those of other nodes and lack those that have expired.
    async fn measure(&self, limit: &Limit) {
        let view = self.default.local_view();
        let len_max_bytes = limit.len_max_bytes;
        let range = KeyRange::prefix(limit.prefix.as_bytes());
        let all = Command::Delete(DeleteRequest { range, prev_kv: false });
        let measure = move || {
            let began = Instant::now();
            // Records that cannot be read count as too many.
            let len_bytes = deleted_len_bytes(&view, &all, len_max_bytes).ok().flatten();
            (len_bytes.unwrap_or(len_max_bytes), began.elapsed())
        };

        let Ok((len_bytes, took)) = tokio::task::spawn_blocking(measure).await else { return };
        if let Some(usage) = self.usage.hold().get_mut(&limit.prefix) {
            usage.measured_bytes = len_bytes;
            usage.due_at = Instant::now() + PAUSE_FACTOR * took;
        }
    }

    /// Claims the key of a request.
    ///
    /// # Errors
    /// The response, if the request must not run: that of its first attempt, or an error.
    pub async fn begin(&self, request: &Keyed) -> Result<Attempt, Response> {
        let scope = request.scope();
        Err(match self.keys.begin(&scope, &request.key, &request.fingerprint).await {
            Ok(Begun::Run(attempt)) if attempt.is_recovering => {
                let response = lost();
                self.end(request, &attempt, Some(&response)).await;
                response
            }
            Ok(Begun::Run(attempt)) => {
                let Some(limit) = self.reached_limit(request).await else {
                    self.charge(request, RECORD_LEN_BYTES + request.key.len());
                    return Ok(attempt);
                };
                self.end(request, &attempt, None).await;
                json_error(ErrorCode::QuotaExceeded, limit.advice)
            }
            Ok(Begun::Repeated(saved)) => {
                let mut response = saved.to_http().map(|_| saved.bytes());
                response
                    .headers_mut()
                    .insert("idempotent-replayed", HeaderValue::from_static("true"));
                response
            }
            Ok(Begun::InProgress) => Problem::InProgress.buffered(),
            Ok(Begun::Mismatch) => Problem::Mismatch.buffered(),
            Err(error) => {
                let text =
                    format!("the idempotency key cannot be checked, and nothing was done: {error}");
                json_error(ErrorCode::Unavailable, &text)
            }
        })
    }

    /// Saves the response of a request that may have written. Without a response, the key is free
    /// again.
    pub async fn end(&self, request: &Keyed, attempt: &Attempt, response: Option<&Response>) {
        let saved = response.map(saved);
        if let Some(saved) = &saved {
            self.charge(request, saved.body.len());
        }
        for _ in 0..SAVES_MAX {
            let ended = match &saved {
                Some(saved) => self.keys.complete(attempt, saved.clone()).await.map(drop),
                None => self.keys.release(attempt).await,
            };
            if ended.is_ok() {
                return;
            }
            tokio::time::sleep(SAVE_PAUSE).await;
        }
        tracing::warn!(
            keyspace = request.keyspace.name(),
            "cannot save the response for an idempotency key"
        );
    }
}

/// A client would repeat a status of 500 or more for ever, so this one is final.
fn lost() -> Response {
    let text = "the first request with this idempotency key may have taken effect, but it was interrupted or its \
                response was too long to keep. Nothing was done now: read the data, and use a new key if necessary";
    json_error(ErrorCode::ResponseLost, text)
}

/// What a repetition gets.
fn saved(response: &Response) -> Saved {
    if response.status().is_server_error() || response.body().len() > SAVED_LEN_MAX_BYTES {
        return saved(&lost());
    }
    let text = |name: &str| {
        Some((name.to_owned(), response.headers().get(name)?.to_str().ok()?.to_owned()))
    };
    let headers =
        [header::CONTENT_TYPE.as_str(), session::HEADER].into_iter().filter_map(text).collect();
    Saved::new(response.status().as_u16(), headers, response.body())
}

#[cfg(test)]
mod tests {
    use super::{ErrorCode, Instant, Usage, json_error, saved};

    #[test]
    fn records_are_measured_more_often_near_their_limit() {
        let now = Instant::now();
        let is_due = |measured_bytes, added_bytes| {
            let mut usage = Usage { measured_bytes, added_bytes, due_at: now };
            let is_due = usage.begin_measuring(now, 8_000);
            assert!(!usage.begin_measuring(now, 8_000), "one request measures at a time");
            is_due
        };
        assert!(!is_due(0, 999) && is_due(0, 1_000));
        assert!(!is_due(7_200, 99) && is_due(7_200, 100));
        assert!(is_due(8_000, 0), "records may have expired");
    }

    #[test]
    fn an_unknown_outcome_is_saved_as_a_final_error() {
        assert_eq!(saved(&json_error(ErrorCode::OutcomeUnknown, "")).status, 410);
        assert_eq!(saved(&json_error(ErrorCode::WrongType, "")).status, 409);
    }
}

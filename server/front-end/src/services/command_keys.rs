//! The idempotency keys of Redis commands over HTTP.
//!
//! **Problem.** A client that got no response repeats its `INCR`. The commands of a request can be
//! in several shards, so no single log entry can hold both their effects and the key. **Idea.** The
//! request claims its key in the default keyspace first, and saves its response there afterwards.
//! If its node dies in between, nobody knows how far it came, and a repetition gets this as an
//! error. **Invariant.** While a key is kept, at most one of its requests writes.

use crate::metadata::session;
use crate::services::record_store::NodeRecordStore;
use http::{HeaderValue, header};
use quorate_driver::Handle;
use quorate_http::{ErrorCode, Response, json_error};
use quorate_idempotency::{Attempt, Begun, Keys, Problem, Response as Saved, fingerprint};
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
/// How much a user who may not write the records can save through one node in a [`PERIOD`]. Without
/// a limit, any tenant could fill the default keyspace.
const QUOTA_LEN_BYTES: usize = 32 << 20;
const PERIOD: Duration = Duration::from_secs(24 * 60 * 60);
/// Requests with a key continue without their client, so connections do not limit their number.
const RUNNING_MAX: usize = 4096;
/// How often to try to end an attempt.
const SAVES_MAX: u32 = 5;
const SAVE_PAUSE: Duration = Duration::from_millis(200);

pub struct CommandKeys {
    keys: Keys,
    running: Arc<Semaphore>,
    usage: Mutex<Usage>,
}

/// A request with an idempotency key.
pub struct Keyed {
    /// Empty while access control is off.
    pub user: String,
    pub has_quota: bool,
    pub keyspace: String,
    pub key: String,
    pub fingerprint: String,
}

/// The bytes that each user has saved in the current period.
struct Usage {
    since: Instant,
    len_bytes: BTreeMap<String, usize>,
}

impl Usage {
    /// Returns false, and counts nothing, if the user's quota was used up before.
    fn charge(&mut self, now: Instant, user: &str, len_bytes: usize) -> bool {
        if now.duration_since(self.since) >= PERIOD {
            *self = Usage { since: now, len_bytes: BTreeMap::new() };
        }
        let used = self.len_bytes.entry(user.to_owned()).or_default();
        let has_room = *used < QUOTA_LEN_BYTES;
        *used += if has_room { len_bytes } else { 0 };
        has_room
    }
}

impl CommandKeys {
    pub fn new(handle: &Handle) -> CommandKeys {
        CommandKeys {
            keys: Keys::new(Arc::new(NodeRecordStore::new(handle.default_keyspace())))
                .with_prefix(RECORDS),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            usage: Mutex::new(Usage { since: Instant::now(), len_bytes: BTreeMap::new() }),
        }
    }

    /// The right to run a request in a task of its own; `None` if there are too many.
    pub fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.running.clone().try_acquire_owned().ok()
    }

    fn charge(&self, request: &Keyed, len_bytes: usize) -> bool {
        !request.has_quota || self.usage.hold().charge(Instant::now(), &request.user, len_bytes)
    }

    /// Claims the key of a request.
    ///
    /// # Errors
    /// The response, if the request must not run: that of its first attempt, or an error.
    pub async fn begin(&self, request: &Keyed) -> Result<Attempt, Response> {
        let scope = fingerprint(&[&request.user, &request.keyspace], b"");
        Err(match self.keys.begin(&scope, &request.key, &request.fingerprint).await {
            Ok(Begun::Run(attempt)) if attempt.is_recovering => {
                let response = lost();
                self.end(request, &attempt, Some(&response)).await;
                response
            }
            Ok(Begun::Run(attempt)) if self.charge(request, 0) => return Ok(attempt),
            Ok(Begun::Run(attempt)) => {
                self.end(request, &attempt, None).await;
                let text = format!(
                    "this user has saved {} MiB of idempotency keys on this node today, and nothing was done: allow \
                     it to write the keys that start with {RECORDS:?} in the default keyspace",
                    QUOTA_LEN_BYTES >> 20
                );
                json_error(ErrorCode::QuotaExceeded, &text)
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
            self.charge(request, RECORD_LEN_BYTES + request.key.len() + saved.body.len());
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
            keyspace = request.keyspace,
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
    use super::{BTreeMap, ErrorCode, Instant, PERIOD, QUOTA_LEN_BYTES, Usage, json_error, saved};

    #[test]
    fn each_user_has_a_quota_for_each_day() {
        let start = Instant::now();
        let mut usage = Usage { since: start, len_bytes: BTreeMap::new() };
        assert!(usage.charge(start, "ann", QUOTA_LEN_BYTES - 1) && usage.charge(start, "ann", 1));
        assert!(!usage.charge(start + PERIOD / 2, "ann", 0));
        assert!(usage.charge(start + PERIOD / 2, "bob", 1));
        assert!(usage.charge(start + PERIOD, "ann", 1));
    }

    #[test]
    fn an_unknown_outcome_is_saved_as_a_final_error() {
        assert_eq!(saved(&json_error(ErrorCode::OutcomeUnknown, "")).status, 410);
        assert_eq!(saved(&json_error(ErrorCode::WrongType, "")).status, 409);
    }
}

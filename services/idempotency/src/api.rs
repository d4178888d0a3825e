//! Idempotency keys as JSON: `/v1/idempotency/SCOPE`, as described in `docs/using/idempotency.md`.

mod routes;

pub use routes::{Action, OPTIONAL_KEY, ROUTES, STORE_ERRORS};

use crate::layer::{Problem, key_of};
use crate::response::Fields;
use crate::{Attempt, Begun, Completed, KEY_LEN_MAX_BYTES, Keys, Response as Saved, Times};
use http::StatusCode;
use quorate_http::{ErrorCode, Request, Response, Route, json_error, json_response};
use quorate_record_store::RecordStoreError;
use quorate_types::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Paths of the API start with this.
pub const PREFIX: &str = "/v1/idempotency/";
/// The longest request body.
pub const BODY_LEN_MAX_BYTES: usize = 1 << 20;

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct Begin {
    fingerprint: String,
    /// How long the attempt may take.
    #[schemars(range(max = 3840))]
    timeout_s: Option<u64>,
    /// How long the key is kept.
    #[schemars(range(max = 2_764_800))]
    retention_s: Option<u64>,
}

impl Begin {
    fn times(&self) -> Times {
        let Times { attempt, retention } = Times::default();
        Times {
            attempt: self.timeout_s.map_or(attempt, Duration::from_secs),
            retention: self.retention_s.map_or(retention, Duration::from_secs),
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct Finish {
    attempt: Attempt,
    /// Without it, the key is released.
    #[schemars(with = "Option<Saved>")]
    response: Option<Fields>,
}

/// Whether the caller carries out a request.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "state", rename_all = "lowercase")]
#[schemars(inline)]
enum Decision {
    Run {
        attempt: Attempt,
    },
    /// It was carried out before.
    Done {
        #[schemars(with = "Saved")]
        response: Fields,
    },
}

/// What has become of a key.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "state", rename_all = "lowercase")]
#[schemars(inline)]
enum Finished {
    Done,
    Released,
}

/// Handles a request for one of the [`ROUTES`]. The caller has checked that the client may send it.
/// A client that may not read the records learns only whether it may run the request.
pub fn respond<'a>(
    keys: &'a Keys,
    route: &'a Route<Action>,
    request: &'a Request,
    may_read: bool,
) -> BoxFuture<'a, Response> {
    Box::pin(async move {
        let Route { action, arguments } = route;
        let scope = &*arguments.text("scope");
        let body = request.body();

        if scope.len() > KEY_LEN_MAX_BYTES {
            return json_error(
                ErrorCode::InvalidRequest,
                &format!("a scope has up to {KEY_LEN_MAX_BYTES} bytes"),
            );
        }
        let Some(key) = key_of(request.headers()) else { return Problem::NoKey.buffered() };

        let invalid = |error: serde_json::Error| {
            json_error(ErrorCode::InvalidRequest, &format!("invalid body: {error}"))
        };
        match action {
            Action::BeginAttempt => match serde_json::from_slice::<Begin>(body) {
                Ok(begin) if begin.fingerprint.len() > KEY_LEN_MAX_BYTES => {
                    let text =
                        format!("a fingerprint has up to {KEY_LEN_MAX_BYTES} bytes: send a hash");
                    json_error(ErrorCode::InvalidRequest, &text)
                }
                Ok(begin) if !begin.times().is_valid() => {
                    let text = "`timeout_s` can be up to 3840 (64 minutes), and `retention_s` up to 2764800 (32 days)";
                    json_error(ErrorCode::InvalidRequest, text)
                }
                Ok(begin) => self::begin(keys, scope, &key, &begin, may_read).await,
                Err(error) => invalid(error),
            },
            Action::FinishAttempt => match serde_json::from_slice::<Finish>(body) {
                Ok(finish) if finish.attempt.scope == scope && finish.attempt.key == key => {
                    self::finish(keys, finish).await
                }
                Ok(_) => {
                    json_error(ErrorCode::InvalidRequest, "the attempt belongs to another key")
                }
                Err(error) => invalid(error),
            },
        }
    })
}

async fn begin(keys: &Keys, scope: &str, key: &str, begin: &Begin, may_read: bool) -> Response {
    match keys.begin_with(begin.times(), scope, key, &begin.fingerprint).await {
        Ok(Begun::Run(attempt)) => json_response(StatusCode::OK, &Decision::Run { attempt }),
        Ok(_) if !may_read => {
            let text =
                "permission denied: this key was used before, and the user may not read its record";
            json_error(ErrorCode::PermissionDenied, text)
        }
        Ok(Begun::Repeated(response)) => {
            json_response(StatusCode::OK, &Decision::Done { response: response.to_json() })
        }
        Ok(Begun::InProgress) => Problem::InProgress.buffered(),
        Ok(Begun::Mismatch) => Problem::Mismatch.buffered(),
        Err(error) => failed(&error),
    }
}

async fn finish(keys: &Keys, finish: Finish) -> Response {
    let Some(response) = finish.response else {
        return match keys.release(&finish.attempt).await {
            Ok(()) => json_response(StatusCode::OK, &Finished::Released),
            Err(error) => failed(&error),
        };
    };
    let response = match Saved::from_json(response) {
        Ok(response) => response,
        Err(error) => {
            return json_error(ErrorCode::InvalidRequest, &format!("invalid response: {error}"));
        }
    };
    match keys.complete(&finish.attempt, response).await {
        Ok(Completed::Saved) => json_response(StatusCode::OK, &Finished::Done),
        Ok(Completed::Released) => json_response(StatusCode::OK, &Finished::Released),
        Ok(Completed::Superseded) => {
            let text = "another attempt has taken the place of this one; its response counts";
            json_error(ErrorCode::Superseded, text)
        }
        Err(error) => failed(&error),
    }
}

/// The response if the record store failed.
#[must_use]
pub fn failed(error: &RecordStoreError) -> Response {
    let advice =
        if matches!(error, RecordStoreError::Refused(_)) { "" } else { "; send the request again" };
    json_error(code_of(error), &format!("{error}{advice}"))
}

#[must_use]
pub fn code_of(error: &RecordStoreError) -> ErrorCode {
    match error {
        RecordStoreError::Refused(_) => ErrorCode::StoreRefused,
        RecordStoreError::Unavailable(_) => ErrorCode::Unavailable,
        RecordStoreError::Unknown(_) => ErrorCode::Interrupted,
    }
}

//! The one form of errors in all JSON APIs.
//!
//! **Problem.** A status says too little: 404 can mean a missing key or a misspelled keyspace. A
//! text can change.
//! **Idea.** Each error has a code, which determines its status. **Invariant.** A code never
//! changes its name or its status.
//!
//! **Source.** RFC 9457, "Problem Details for HTTP APIs". `code` is an extension member.

use crate::response::{Response, response};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value, json};

pub const PROBLEM_JSON: &str = "application/problem+json";
/// The type that IANA has registered for requests over a rate limit.
const QUOTA_EXCEEDED: &str = "https://iana.org/assignments/http-problem-types#quota-exceeded";

macro_rules! codes {
    ($($variant:ident = $status:ident $name:literal $title:literal,)*) => {
        /// The kind of an error.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum ErrorCode {
            $(#[doc = $title] $variant,)*
        }

        impl ErrorCode {
            /// Sorted by status.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$variant,)*];

            fn row(self) -> (StatusCode, &'static str, &'static str) {
                match self {
                    $(ErrorCode::$variant => (StatusCode::$status, $name, $title),)*
                }
            }
        }
    };
}

codes! {
    InvalidRequest = BAD_REQUEST "invalid_request" "The request is invalid",
    CommandFailed = BAD_REQUEST "command_failed" "The Redis command has failed",
    Unauthenticated = UNAUTHORIZED "unauthenticated" "The login is missing, wrong or expired",
    PermissionDenied = FORBIDDEN "permission_denied" "The user lacks a permission",
    WebPageRefused = FORBIDDEN "web_page_refused" "This web page may not use the server",
    PathNotFound = NOT_FOUND "path_not_found" "This port does not serve the path",
    KeyspaceNotFound = NOT_FOUND "keyspace_not_found" "The keyspace or its database does not exist",
    JobNotFound = NOT_FOUND "job_not_found" "The job does not exist, or has ended more than a week ago",
    KeyNotFound = NOT_FOUND "key_not_found" "The key does not exist",
    LeaderboardNotFound = NOT_FOUND "leaderboard_not_found" "The leaderboard does not exist",
    PlayerNotFound = NOT_FOUND "player_not_found" "The player has no score",
    DefinitionNotFound = NOT_FOUND "definition_not_found" "The definition does not exist",
    SagaNotFound = NOT_FOUND "saga_not_found" "The saga does not exist, or its record was deleted",
    InstanceNotFound = NOT_FOUND "instance_not_found" "The choreography has no event with this subject",
    RulesNotFound = NOT_FOUND "rules_not_found" "The domain has no rate limits",
    MethodNotAllowed = METHOD_NOT_ALLOWED "method_not_allowed" "The path does not support the method",
    Conflict = CONFLICT "conflict" "The current state does not allow the request",
    SessionLost = CONFLICT "session_lost" "The session has seen writes that were lost with a node",
    WrongType = CONFLICT "wrong_type" "The key has a value of another type",
    InProgress = CONFLICT "in_progress" "A request with this idempotency key is still running; try again",
    Superseded = CONFLICT "superseded" "Another attempt has replaced this one",
    SagaBusy = CONFLICT "saga_busy" "The saga is changing at this moment; try again",
    SagaEnded = CONFLICT "saga_ended" "The saga has ended",
    SagaLocked = CONFLICT "saga_locked" "Another saga has the same lock; try again",
    ResponseLost = GONE "response_lost" "An earlier request with this key may have taken effect; its response is lost",
    ComparisonFailed = PRECONDITION_FAILED "comparison_failed" "A comparison has failed; nothing was written",
    TooLarge = PAYLOAD_TOO_LARGE "too_large" "The request is too large or incomplete",
    UnknownHost = MISDIRECTED_REQUEST "unknown_host" "The node does not accept this host name",
    KeyReused = UNPROCESSABLE_ENTITY "key_reused" "The idempotency key or the id belongs to another request",
    ContextRequired = PRECONDITION_REQUIRED "context_required" "The request needs the context of a read",
    QuotaExceeded = TOO_MANY_REQUESTS "quota_exceeded" "A quota is used up; nothing was done",
    RateLimited = TOO_MANY_REQUESTS "rate_limited" "The counted request is over its rate limit",
    Internal = INTERNAL_SERVER_ERROR "internal" "The server has failed",
    StoreRefused = INTERNAL_SERVER_ERROR "store_refused" "The store refuses the record, and will do so again",
    Unavailable = SERVICE_UNAVAILABLE "unavailable" "Nothing was done; try again, or try another node",
    Overloaded = SERVICE_UNAVAILABLE "overloaded" "The server is overloaded, and nothing was done; try later",
    Interrupted = SERVICE_UNAVAILABLE "interrupted" "The request may have taken effect; repeat it with the same key or id",
    OutcomeUnknown = GATEWAY_TIMEOUT "outcome_unknown" "The request may have taken effect",
    OutOfSpace = INSUFFICIENT_STORAGE "out_of_space" "The memory or the disk is full; nothing was done",
    ResponseTooLarge = INSUFFICIENT_STORAGE "response_too_large" "The request was executed, but its response is too large",
}

impl ErrorCode {
    #[must_use]
    pub fn status(self) -> StatusCode {
        self.row().0
    }

    /// The value of the field `code`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().1
    }

    #[must_use]
    pub fn title(self) -> &'static str {
        self.row().2
    }
}

/// An error, as in RFC 9457. It can have further fields, and later releases can add codes.
#[derive(Serialize, JsonSchema, Debug)]
pub struct Problem {
    r#type: String,
    title: &'static str,
    status: u16,
    /// What went wrong with this request, and what to do.
    detail: String,
    code: &'static str,
    #[serde(flatten)]
    further: Map<String, Value>,
}

/// An error response. `detail` says what went wrong with this request, and what to do.
#[must_use]
pub fn json_error(code: ErrorCode, detail: &str) -> Response {
    json_error_with(code, detail, json!({}))
}

/// Like [`json_error`], with further fields.
///
/// # Panics
/// If `fields` is not an object.
#[must_use]
pub fn json_error_with(code: ErrorCode, detail: &str, fields: Value) -> Response {
    let Value::Object(further) = fields else { panic!("the fields of an error are an object") };
    let problem = Problem {
        r#type: match code {
            ErrorCode::RateLimited => QUOTA_EXCEEDED.to_owned(),
            _ => format!("urn:quorate:error:{}", code.name()),
        },
        title: code.title(),
        status: code.status().as_u16(),
        detail: detail.to_owned(),
        code: code.name(),
        further,
    };
    let mut response = response(code.status(), PROBLEM_JSON, format!("{}\n", json!(problem)));
    // For the counters of the server.
    response.extensions_mut().insert(code);
    response
}

#[cfg(test)]
mod tests {
    use super::{ErrorCode, json_error};
    use serde_json::{Value, json};
    use std::collections::BTreeSet;

    #[test]
    fn an_error_has_the_fields_of_the_rfc_and_a_code() {
        let response = json_error(ErrorCode::KeyNotFound, "no such key");
        assert_eq!(response.status(), 404);
        assert_eq!(response.headers()["content-type"], "application/problem+json");
        let expect = json!({
            "type": "urn:quorate:error:key_not_found",
            "title": "The key does not exist",
            "status": 404,
            "detail": "no such key",
            "code": "key_not_found",
        });
        assert_eq!(serde_json::from_slice::<Value>(response.body()).expect("JSON"), expect);
    }

    #[test]
    fn codes_are_distinct_and_sorted() {
        let names: BTreeSet<&str> = ErrorCode::ALL.iter().map(|code| code.name()).collect();
        assert_eq!(names.len(), ErrorCode::ALL.len());
        assert!(ErrorCode::ALL.is_sorted_by_key(|code| code.status()));
    }
}

//! What the response of a service means for the step that was called.
//!
//! | response | meaning |
//! |---|---|
//! | 2xx | done; the body is the step's result |
//! | 202 | not done yet: retry |
//! | 4xx that the definition lists in `refusals` | refused: the saga is undone |
//! | 410 with the type `step-undone` | as a refusal, if the step has an `undo` |
//! | 409 | an earlier attempt is still in progress: retry |
//! | 408, 425, 429, 5xx, no response | unknown: retry |
//! | anything else | a bug in the service or the definition: report it to an operator, and meanwhile retry |

use crate::json::Json;
use crate::sizes::{is_longer, shortened};
use quorate_idempotency::is_refusal;
use quorate_resilience::Outcome;
use quorate_types::bug;
use std::time::Duration;

/// The type of the response to an action that comes after its compensation, with status 410.
const STEP_UNDONE: &str = "step-undone";

/// How a call ended.
#[derive(Clone, PartialEq, Debug)]
pub enum CallResult {
    Response {
        status: u16,
        /// From the header `Retry-After`.
        retry_after: Option<Duration>,
        /// Null if it is not JSON.
        body: Json,
    },
    /// The service certainly did not get the request. The text says why.
    Unreached(String),
    /// There was no complete response. The service may or may not have done its work.
    Lost(String),
}

impl CallResult {
    /// Whether the service says that it has undone this step. Only a saga from a backup does not
    /// know that.
    pub(crate) fn is_undone(&self) -> bool {
        let is_meant = |body: &Json| body.get("type").and_then(Json::as_str) == Some(STEP_UNDONE);
        matches!(self, CallResult::Response { status: 410, body, .. } if is_meant(body))
    }

    /// What it says about the state of the service.
    pub(crate) fn outcome(&self) -> Outcome {
        match self {
            CallResult::Response { status: 429, .. } => Outcome::Rejected,
            CallResult::Response { status: 503, retry_after: Some(_), .. } => Outcome::Rejected,
            CallResult::Response { status: 500.., .. } => Outcome::Failed,
            CallResult::Response { .. } => Outcome::Succeeded,
            CallResult::Unreached(_) => Outcome::Unreached,
            CallResult::Lost(_) => Outcome::TimedOut,
        }
    }
}

/// Why the service is to blame for this response, if it is.
pub(crate) fn failure(response: &CallResult) -> Option<String> {
    match response {
        CallResult::Response { status: status @ 500.., body, .. } => Some(describe(*status, body)),
        CallResult::Response { .. } => None,
        CallResult::Unreached(why) | CallResult::Lost(why) => Some(why.clone()),
    }
}

#[derive(PartialEq, Debug)]
pub(crate) enum ResponseKind {
    Done(Json),
    Refused(String),
    /// The outcome is unknown: call again.
    Unknown(Unknown),
}

#[derive(PartialEq, Debug)]
pub(crate) struct Unknown {
    pub(crate) why: String,
    /// How long the service wants the caller to wait.
    pub(crate) retry_after: Option<Duration>,
    /// The service certainly did not get this request.
    pub(crate) is_unreached: bool,
    /// Time alone will probably not help.
    pub(crate) is_bug: bool,
    /// The call was not made, because others fail. `retry_after` is the time until the next probe.
    pub(crate) is_blocked: bool,
}

impl Unknown {
    /// The call was never made, and it cannot be made before somebody repairs something.
    pub(crate) fn impossible(why: String) -> Unknown {
        Unknown { why, retry_after: None, is_unreached: true, is_bug: true, is_blocked: false }
    }

    pub(crate) fn blocked(why: String, retry_after: Duration) -> Unknown {
        Unknown {
            why,
            retry_after: Some(retry_after),
            is_unreached: true,
            is_bug: false,
            is_blocked: true,
        }
    }
}

/// What the response means. `refusals` is empty for calls that may not be refused.
pub(crate) fn meaning(
    response: CallResult,
    refusals: &[String],
    result_len_max_bytes: usize,
) -> ResponseKind {
    let unknown = |why, retry_after, is_unreached, is_bug| {
        ResponseKind::Unknown(Unknown { why, retry_after, is_unreached, is_bug, is_blocked: false })
    };
    let (status, retry_after, body) = match response {
        CallResult::Response { status, retry_after, body } => (status, retry_after, body),
        CallResult::Unreached(why) => return unknown(why, None, true, false),
        CallResult::Lost(why) => {
            bug!(SILENCE_IS_REFUSAL, {
                if !refusals.is_empty() {
                    return ResponseKind::Refused(why);
                }
            });
            return unknown(why, None, false, false);
        }
    };

    let is_refused = is_refusal(status, body.get("type").and_then(Json::as_str), refusals);
    match status {
        202 => unknown("not done yet (HTTP status 202)".to_owned(), retry_after, false, false),
        200..=299 if is_longer(&body, result_len_max_bytes) => {
            let why = format!("the response is longer than {result_len_max_bytes} bytes as JSON");
            unknown(why, None, false, true)
        }
        200..=299 => ResponseKind::Done(body),
        _ if is_refused => ResponseKind::Refused(describe(status, &body)),
        408 | 409 | 425 | 429 | 500..=599 => {
            unknown(describe(status, &body), retry_after, false, false)
        }
        _ => unknown(describe(status, &body), retry_after, false, true),
    }
}

fn describe(status: u16, body: &Json) -> String {
    let field = |name: &str| Some(shortened(body.get(name)?.as_str()?));
    let text = ["detail", "title", "error"].into_iter().find_map(field);
    // RFC 9457 has this type for a problem that says no more than its status.
    match (text, field("type").filter(|kind| *kind != "about:blank")) {
        (Some(text), Some(kind)) => format!("{text} ({kind}, HTTP status {status})"),
        (Some(text), None) | (None, Some(text)) => format!("{text} (HTTP status {status})"),
        (None, None) => format!("HTTP status {status}"),
    }
}

#[cfg(test)]
mod tests {
    use super::{CallResult, ResponseKind, meaning};
    use crate::json::{Json, json};

    fn meaning_of(status: u16, body: Json, refusals: &str) -> &'static str {
        let refusals: Vec<String> = refusals.split_whitespace().map(str::to_owned).collect();
        match meaning(CallResult::Response { status, retry_after: None, body }, &refusals, 99) {
            ResponseKind::Done(_) => "done",
            ResponseKind::Refused(_) => "refused",
            ResponseKind::Unknown(unknown) if unknown.is_bug => "bug",
            ResponseKind::Unknown(unknown) if unknown.why.starts_with("not done yet") => "pending",
            ResponseKind::Unknown(_) => "unknown",
        }
    }

    #[test]
    fn responses_have_the_meaning_that_the_client_packages_give_them() {
        let table: serde_json::Value =
            serde_json::from_str(include_str!("../participant/responses.json")).unwrap();
        for case in table["cases"].as_array().unwrap() {
            let status = case["status"].as_u64().unwrap() as u16;
            let found =
                meaning_of(status, case["body"].clone().into(), case["refusals"].as_str().unwrap());
            assert_eq!(found, case["meaning"], "{case}");
        }
    }

    #[test]
    fn a_result_that_is_too_long_does_not_count() {
        assert_eq!(meaning_of(200, json!("x".repeat(98)), ""), "bug");
    }

    #[test]
    fn reasons_are_readable() {
        let respond = |body| CallResult::Response { status: 402, retry_after: None, body };
        let refused = |body| match meaning(respond(body), &["402".to_owned()], 99) {
            ResponseKind::Refused(why) => why,
            other => panic!("{other:?}"),
        };
        assert_eq!(refused(json!({"title": "card declined"})), "card declined (HTTP status 402)");
        assert_eq!(refused(Json::Null), "HTTP status 402");
    }
}

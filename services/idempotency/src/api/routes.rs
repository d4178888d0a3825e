//! The routes of idempotency keys.

use super::{Begin, Decision, Finish, Finished};
use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic, Values, json_of};

#[derive(Clone, Copy, Debug)]
pub enum Action {
    BeginAttempt,
    FinishAttempt,
}

/// The header, for operations that recognize repeated requests.
pub const OPTIONAL_KEY: Parameter = Parameter::header(
    "Idempotency-Key",
    Values::Text,
    "Requests with the same key take effect once",
);
/// The errors of [`failed`](super::failed).
pub const STORE_ERRORS: &[ErrorCode] = &[
    ErrorCode::KeyspaceNotFound,
    ErrorCode::QuotaExceeded,
    ErrorCode::StoreRefused,
    ErrorCode::Interrupted,
    ErrorCode::OutOfSpace,
];

const PATH: &str = "/v1/idempotency/{scope}";
const PARAMETERS: &[Parameter] = &[
    Parameter::path(
        "scope",
        "payments",
        "Separates callers that must not see each other's responses",
    ),
    OPTIONAL_KEY.required("8e03978e"),
];

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Idempotency keys", page: "using/idempotency.md", errors: STORE_ERRORS },
    table: &[
        (
            Action::BeginAttempt,
            Operation::new("POST", PATH, "Ask whether to carry out a request")
                .parameters(PARAMETERS)
                .body(
                    json_of::<Begin>(),
                    r#"{"fingerprint": "charge-30"}"#,
                )
                .responses(&[(200, json_of::<Decision>())])
                .errors(&[ErrorCode::InProgress, ErrorCode::KeyReused]),
        ),
        (
            Action::FinishAttempt,
            Operation::new("PUT", PATH, "Save the response of an attempt; without one, release its key")
                .parameters(PARAMETERS)
                .body(
                    json_of::<Finish>(),
                    r#"{"attempt": {"scope": "payments", "key": "8e03978e", "fingerprint": "charge-30", "epoch": 7,
                        "is_recovering": false}}"#,
                )
                .responses(&[(200, json_of::<Finished>())])
                .errors(&[ErrorCode::Superseded]),
        ),
    ],
};

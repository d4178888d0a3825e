//! The routes of idempotency keys.

use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic};

#[derive(Clone, Copy, Debug)]
pub enum Action {
    BeginAttempt,
    FinishAttempt,
}

/// The header, for operations that recognize repeated requests.
pub const OPTIONAL_KEY: Parameter =
    Parameter::header("Idempotency-Key", "string", "Requests with the same key take effect once");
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
    Parameter::path("scope", "payments", "Separates callers that must not see each other's responses"),
    OPTIONAL_KEY.required("8e03978e"),
];

const SCHEMAS: &[(&str, &str)] = &[
    (
        "Attempt",
        "{scope: string, key: string, fingerprint: string, epoch: integer, is_recovering: boolean, retention_s?: 0..}",
    ),
    (
        "SavedResponse",
        "{status: 0..65535, headers?: object, body?: any, is_base64?: boolean, is_json?: boolean}",
    ),
];

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Idempotency keys", page: "using/idempotency.md", schemas: SCHEMAS, errors: STORE_ERRORS },
    table: &[
        (
            Action::BeginAttempt,
            Operation::new("POST", PATH, "Ask whether to carry out a request")
                .parameters(PARAMETERS)
                .body(
                    "{fingerprint: string, timeout_s?: 0..3840, retention_s?: 0..2764800}",
                    r#"{"fingerprint": "charge-30"}"#,
                )
                .responses(&[(200, "{state: 'run', attempt: Attempt} | {state: 'done', response: SavedResponse}")])
                .errors(&[ErrorCode::InProgress, ErrorCode::KeyReused]),
        ),
        (
            Action::FinishAttempt,
            Operation::new("PUT", PATH, "Save the response of an attempt; without one, release its key")
                .parameters(PARAMETERS)
                .body(
                    "{attempt: Attempt, response?: SavedResponse | null}",
                    r#"{"attempt": {"scope": "payments", "key": "8e03978e", "fingerprint": "charge-30", "epoch": 7,
                        "is_recovering": false}}"#,
                )
                .responses(&[(200, "{state: 'done' | 'released'}")])
                .errors(&[ErrorCode::Superseded]),
        ),
    ],
};

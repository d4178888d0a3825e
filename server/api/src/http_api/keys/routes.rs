//! The routes for keyspaces with Redis data.

use crate::http_api::commands::{Body as Commands, Outcomes};
use crate::http_api::redis_command::{DATABASE, ERRORS, SESSION, STALENESS};
use crate::http_api::redis_command::{Deleted, Done, StoredValue};
use crate::http_api::siblings::{SiblingWritten, Siblings};
use quorate_http::{Content, ErrorCode, Operation, Parameter, Routes, Topic, Values, json_of};
use quorate_idempotency::api::OPTIONAL_KEY;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    PutKey,
    GetKey,
    DeleteKey,
    RunCommands,
    PutSibling,
    GetSiblings,
    DeleteSiblings,
}

const KEYSPACE: Parameter =
    Parameter::path("keyspace", "redis", "The name of a keyspace with Redis data");
const KEY: Parameter = Parameter::path("key", "greeting", "The key; it can contain slashes");
const READS: Parameter = Parameter::query(
    "reads",
    Values::Between(1, 255),
    "How many nodes a read needs, without a leader",
);
const WRITES: Parameter = Parameter::query(
    "writes",
    Values::Between(1, 255),
    "How many nodes a write needs, without a leader",
);
const CONTEXT: Parameter =
    Parameter::header("quorate-context", Values::Text, "The `context` of an earlier read");
const PARAMETERS: &[Parameter] = &[KEYSPACE, KEY, DATABASE, READS, WRITES, SESSION, STALENESS];

const KEYS: &str = "/v1/keyspaces/{keyspace}/keys/{*key}";
const SIBLINGS: &str = "/v1/keyspaces/{keyspace}/siblings/{*key}";
const WRITTEN: &[(u16, Content)] = &[(200, json_of::<SiblingWritten>())];

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Redis data", page: "using/http.md", errors: ERRORS },
    table: &[
        (
            Action::PutKey,
            Operation::new("PUT", KEYS, "Store a string")
                .parameters(PARAMETERS)
                .body(Content::Bytes, "hello")
                .responses(&[(200, json_of::<Done>())]),
        ),
        (
            Action::GetKey,
            Operation::new("GET", KEYS, "Get a string")
                .parameters(PARAMETERS)
                .responses(&[(200, json_of::<StoredValue>())])
                .errors(&[ErrorCode::KeyNotFound]),
        ),
        (
            Action::DeleteKey,
            Operation::new("DELETE", KEYS, "Delete a key")
                .parameters(PARAMETERS)
                .responses(&[(200, json_of::<Deleted>())]),
        ),
        (
            Action::RunCommands,
            Operation::new("POST", "/v1/keyspaces/{keyspace}/commands", "Run Redis commands")
                .parameters(&[KEYSPACE, DATABASE, READS, WRITES, SESSION, STALENESS, OPTIONAL_KEY])
                .body(json_of::<Commands>(), r#"["INCR", "visits"]"#)
                .responses(&[(200, json_of::<Outcomes<'_>>())])
                .errors(&[
                    ErrorCode::LeaderboardNotFound,
                    ErrorCode::InProgress,
                    ErrorCode::ResponseLost,
                    ErrorCode::ComparisonFailed,
                    ErrorCode::KeyReused,
                ]),
        ),
        (
            Action::PutSibling,
            Operation::new("PUT", SIBLINGS, "Add a value, and replace those in the context")
                .parameters(&[
                    KEYSPACE,
                    KEY,
                    DATABASE,
                    READS,
                    WRITES,
                    SESSION,
                    STALENESS,
                    CONTEXT,
                    OPTIONAL_KEY,
                ])
                .body(Content::Bytes, "apples")
                .responses(WRITTEN)
                .errors(&[ErrorCode::Conflict, ErrorCode::Internal]),
        ),
        (
            Action::GetSiblings,
            Operation::new("GET", SIBLINGS, "Get the concurrent values of a key")
                .parameters(PARAMETERS)
                .responses(&[(200, json_of::<Siblings>())])
                .errors(&[ErrorCode::KeyNotFound]),
        ),
        (
            Action::DeleteSiblings,
            Operation::new("DELETE", SIBLINGS, "Delete the values in the context")
                .parameters(&[
                    KEYSPACE,
                    KEY,
                    DATABASE,
                    READS,
                    WRITES,
                    SESSION,
                    STALENESS,
                    CONTEXT.required("3q2-7wAAAAAAAAAA"),
                ])
                .responses(WRITTEN)
                .errors(&[ErrorCode::ContextRequired]),
        ),
    ],
};

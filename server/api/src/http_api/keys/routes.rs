//! The routes for keyspaces with Redis data.

use crate::http_api::redis_command::{DATABASE, ERRORS, SESSION, STALENESS};
use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic};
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

const KEYSPACE: Parameter = Parameter::path("keyspace", "redis", "The name of a keyspace with Redis data");
const KEY: Parameter = Parameter::path("key", "greeting", "The key; it can contain slashes");
const READS: Parameter = Parameter::query("reads", "1..255", "How many nodes a read needs, without a leader");
const WRITES: Parameter =
    Parameter::query("writes", "1..255", "How many nodes a write needs, without a leader");
const CONTEXT: Parameter = Parameter::header("quorate-context", "string", "The `context` of an earlier read");
const PARAMETERS: &[Parameter] = &[KEYSPACE, KEY, DATABASE, READS, WRITES, SESSION, STALENESS];

const KEYS: &str = "/v1/keyspaces/{keyspace}/keys/{key*}";
const SIBLINGS: &str = "/v1/keyspaces/{keyspace}/siblings/{key*}";
const WRITTEN: &[(u16, &str)] = &[(200, "{ok: boolean, context: string}")];

const SCHEMAS: &[(&str, &str)] = &[
    ("Value", "{value: string} | {value_base64: string}"),
    ("Command", "[string | number | {base64: string}]"),
    ("Outcome", "{result: any} | {error: string}"),
];

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Redis data", page: "using/http.md", schemas: SCHEMAS, errors: ERRORS },
    table: &[
        (
            Action::PutKey,
            Operation::new("PUT", KEYS, "Store a string")
                .parameters(PARAMETERS)
                .body("bytes", "hello")
                .responses(&[(200, "{ok: boolean}")]),
        ),
        (
            Action::GetKey,
            Operation::new("GET", KEYS, "Get a string")
                .parameters(PARAMETERS)
                .responses(&[(200, "Value")])
                .errors(&[ErrorCode::KeyNotFound]),
        ),
        (
            Action::DeleteKey,
            Operation::new("DELETE", KEYS, "Delete a key")
                .parameters(PARAMETERS)
                .responses(&[(200, "{deleted: integer}")]),
        ),
        (
            Action::RunCommands,
            Operation::new("POST", "/v1/keyspaces/{keyspace}/commands", "Run Redis commands")
                .parameters(&[KEYSPACE, DATABASE, READS, WRITES, SESSION, STALENESS, OPTIONAL_KEY])
                .body(
                    "Command | [Command] | {compare: [{command: Command, result: any}], success: [Command]} | \
                     {digest: Command}",
                    r#"["INCR", "visits"]"#,
                )
                .responses(&[(200, "{result: any} | [Outcome]")])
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
                .parameters(&[KEYSPACE, KEY, DATABASE, READS, WRITES, SESSION, STALENESS, CONTEXT, OPTIONAL_KEY])
                .body("bytes", "apples")
                .responses(WRITTEN)
                .errors(&[ErrorCode::Conflict, ErrorCode::Internal]),
        ),
        (
            Action::GetSiblings,
            Operation::new("GET", SIBLINGS, "Get the concurrent values of a key")
                .parameters(PARAMETERS)
                .responses(&[(200, "{siblings: [Value], context: string}")])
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

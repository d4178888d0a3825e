//! The routes of the catalog.

use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    ListKeyspaces,
    CreateKeyspace,
    GetKeyspace,
    AlterKeyspace,
    SplitKeyspace,
    ConvertKeyspace,
    CopyKeyspace,
    CompareKeyspaces,
    SwapKeyspace,
    DropKeyspace,
    UndropKeyspace,
}

const NAME: Parameter = Parameter::path("keyspace", "prices", "The name of the keyspace");
const ID: Parameter = Parameter::query("id", "0..4294967295", "Change only the keyspace with this id");

/// A change responds with its keyspace. With status 202, it is not complete.
const fn change(path: &'static str, summary: &'static str) -> Operation {
    Operation::new("POST", path, summary)
        .parameters(&[NAME, ID])
        .responses(&[(200, "Keyspace"), (202, "Keyspace")])
        .errors(&[ErrorCode::Conflict, ErrorCode::OutcomeUnknown, ErrorCode::OutOfSpace])
}

const SCHEMAS: &[(&str, &str)] = &[
    ("Level", "'linearizable' | 'sequential' | 'causal' | 'eventual'"),
    (
        "Declaration",
        "{name: string, level: Level, durability?: 'disk' | 'memory', data?: 'keys' | 'redis', select?: 0..65535, \
         other_databases?: boolean, max_staleness_ms?: 0..4294967295, writes?: 0..255, reads?: 0..255, \
         replicas?: 0..255, shards?: 0..65535, maxmemory?: 1.. | string, eviction?: string, leader_region?: string, \
         read_only?: boolean, quota_bytes?: 1.. | string, quota_requests_per_s?: 1..4294967295, \
         quota_connections?: 1..4294967295, audit?: 'deletes' | 'writes', split_bytes?: 1.. | string}",
    ),
    (
        "Keyspace",
        "{name: string, level: Level, data: 'keys' | 'redis', databases: [integer], id: integer, \
         state: 'creating' | 'serving' | 'dropped' | 'purged', until_s: integer | null, declaration: Declaration, \
         shards: [integer], splitting: integer | null, behind: [string], awaited: [string]}",
    ),
    (
        "Conversion",
        "{moves_keys: boolean, declaration: Declaration, limits: [string], misfits: integer, \
         examples: [{database: integer, key: string, reason: string}], job: Job | null}",
    ),
    ("ComparePosition", "{part: 0..65535, cursor: string}"),
];

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic {
        name: "Keyspaces",
        page: "operating/keyspaces.md",
        schemas: SCHEMAS,
        errors: &[ErrorCode::KeyspaceNotFound],
    },
    table: &[
        (
            Action::ListKeyspaces,
            Operation::new("GET", "/v1/keyspaces", "List the keyspaces")
                .parameters(&[Parameter::query("fresh", "flag", "Ask a majority, not only this node")])
                .responses(&[(200, "{keyspaces: [Keyspace], hidden: [Keyspace]}")]),
        ),
        (
            Action::CreateKeyspace,
            change("/v1/keyspaces", "Create a keyspace")
                .parameters(&[Parameter::query("keep_rights", "flag", "Homes and permissions may name it already")])
                .body("Declaration", r#"{"name": "prices", "level": "sequential"}"#),
        ),
        (
            Action::GetKeyspace,
            Operation::new("GET", "/v1/keyspaces/{keyspace}", "Get a keyspace")
                .parameters(&[NAME])
                .responses(&[(200, "Keyspace")]),
        ),
        (
            Action::AlterKeyspace,
            change("/v1/keyspaces/{keyspace}/alter", "Change fields of a declaration; null resets one")
                .body("{level?: Level, read_only?: boolean | null, *: any}", r#"{"level": "linearizable"}"#),
        ),
        (
            Action::SplitKeyspace,
            change("/v1/keyspaces/{keyspace}/split", "Begin to split a shard; by default the largest one")
                .optional_body("{shard?: 0..255 | null}", r#"{"shard": 0}"#),
        ),
        (
            Action::ConvertKeyspace,
            change("/v1/keyspaces/{keyspace}/convert", "Plan or start a change of settings that moves all keys")
                .body(
                    "{settings?: {level?: Level, *: any}, leave_keys?: boolean, dry_run?: boolean}",
                    r#"{"settings": {"level": "linearizable"}, "dry_run": true}"#,
                )
                .responses(&[(200, "Conversion"), (202, "Conversion")]),
        ),
        (
            Action::CopyKeyspace,
            change("/v1/keyspaces/{keyspace}/copy", "Start a job that copies a keyspace into a new one")
                .body(
                    "{to: string, settings?: {level?: Level, *: any}, leave_keys?: boolean, keep_rights?: boolean}",
                    r#"{"to": "prices-test"}"#,
                )
                .responses(&[(202, "Job")]),
        ),
        (
            Action::CompareKeyspaces,
            change("/v1/keyspaces/{keyspace}/compare", "Run one step of the comparison before a swap")
                .body(
                    "{from: string, from_id?: 0..4294967295 | null, mode: 'compare' | 'prepare', \
                     position?: ComparePosition | null}",
                    r#"{"from": "default", "mode": "compare"}"#,
                )
                .responses(&[(
                    200,
                    "{next: ComparePosition | null, keys: integer, differences: integer, example: string | null}",
                )])
                .errors(&[ErrorCode::Conflict, ErrorCode::Interrupted]),
        ),
        (
            Action::SwapKeyspace,
            change("/v1/keyspaces/{keyspace}/swap", "Exchange the names of two keyspaces")
                .parameters(&[
                    NAME,
                    Parameter::query("id", "0..4294967295", "The id of the other keyspace").required("7"),
                ])
                .body("{other: string}", r#"{"other": "new-prices"}"#),
        ),
        (
            Action::DropKeyspace,
            change("/v1/keyspaces/{keyspace}/drop", "Drop a keyspace")
                .optional_body("{keep_s?: 0..2592000 | null}", r#"{"keep_s": 3600}"#),
        ),
        (
            Action::UndropKeyspace,
            change("/v1/keyspaces/{keyspace}/undrop", "Restore a dropped keyspace"),
        ),
    ],
};

//! The routes of the catalog.

use super::transfer::{Conversion, ConvertRequest, CopyRequest};
use super::{DeleteOptions, KeyspaceInfo, KeyspaceList, SplitOptions};
use crate::jobs::JobInfo;
use quorate_http::{Content, ErrorCode, Operation, Parameter, Routes, Topic, Values, json_of};
use quorate_node::declaration::{Keyspace, Settings};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    ListKeyspaces,
    CreateKeyspace,
    GetKeyspace,
    AlterKeyspace,
    SplitKeyspace,
    ConvertKeyspace,
    CopyKeyspace,
    DeleteKeyspace,
    UndeleteKeyspace,
}

const NAME: Parameter = Parameter::path("keyspace", "prices", "The name of the keyspace");
const ID: Parameter =
    Parameter::query("id", Values::u32_from(0), "Change only the keyspace with this id");

const CHANGED: &[(u16, Content)] =
    &[(200, json_of::<KeyspaceInfo>()), (202, json_of::<KeyspaceInfo>())];

/// A change responds with its keyspace. With status 202, it is not complete.
const fn change(path: &'static str, summary: &'static str) -> Operation {
    Operation::new("POST", path, summary).parameters(&[NAME, ID]).responses(CHANGED).errors(&[
        ErrorCode::Conflict,
        ErrorCode::OutcomeUnknown,
        ErrorCode::OutOfSpace,
    ])
}

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic {
        name: "Keyspaces",
        page: "operating/keyspaces.md",
        errors: &[ErrorCode::KeyspaceNotFound],
    },
    table: &[
        (
            Action::ListKeyspaces,
            Operation::new("GET", "/v1/keyspaces", "List the keyspaces")
                .parameters(&[Parameter::query(
                    "fresh",
                    Values::Flag,
                    "Ask a majority, not only this node",
                )])
                .responses(&[(200, json_of::<KeyspaceList>())]),
        ),
        (
            Action::CreateKeyspace,
            change("/v1/keyspaces", "Create a keyspace")
                .parameters(&[Parameter::query(
                    "keep_rights",
                    Values::Flag,
                    "Homes and permissions may name it already",
                )])
                .body(json_of::<Keyspace>(), r#"{"name": "prices", "level": "sequential"}"#),
        ),
        (
            Action::GetKeyspace,
            Operation::new("GET", "/v1/keyspaces/{keyspace}", "Get a keyspace")
                .parameters(&[NAME])
                .responses(&[(200, json_of::<KeyspaceInfo>())]),
        ),
        (
            Action::AlterKeyspace,
            change(
                "/v1/keyspaces/{keyspace}/alter",
                "Change fields of a declaration; null resets one",
            )
            .body(json_of::<Settings>(), r#"{"level": "linearizable"}"#),
        ),
        (
            Action::SplitKeyspace,
            change(
                "/v1/keyspaces/{keyspace}/split",
                "Begin to split a shard; by default the largest one",
            )
            .optional_body(json_of::<SplitOptions>(), r#"{"shard": 0}"#),
        ),
        (
            Action::ConvertKeyspace,
            change(
                "/v1/keyspaces/{keyspace}/convert",
                "Plan or start a change of settings that moves all keys",
            )
            .body(
                json_of::<ConvertRequest>(),
                r#"{"settings": {"level": "linearizable"}, "dry_run": true}"#,
            )
            .responses(&[(200, json_of::<Conversion>()), (202, json_of::<Conversion>())]),
        ),
        (
            Action::CopyKeyspace,
            change(
                "/v1/keyspaces/{keyspace}/copy",
                "Start a job that copies a keyspace into a new one",
            )
            .body(json_of::<CopyRequest>(), r#"{"to": "prices-test"}"#)
            .responses(&[(202, json_of::<JobInfo>())]),
        ),
        (
            Action::DeleteKeyspace,
            change("/v1/keyspaces/{keyspace}/delete", "Delete a keyspace")
                .optional_body(json_of::<DeleteOptions>(), r#"{"keep_s": 3600}"#),
        ),
        (
            Action::UndeleteKeyspace,
            change("/v1/keyspaces/{keyspace}/undelete", "Restore a deleted keyspace"),
        ),
    ],
};

//! The bodies of requests and responses.

use crate::definition::StepRequest;
use crate::{Definition, Group, Json, Moment, Saga, Status, Waiting};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Defined<'a> {
    pub name: &'a str,
    pub version: u32,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct DefinitionList<'a> {
    pub definitions: Vec<DefinitionVersions<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct DefinitionVersions<'a> {
    pub name: &'a str,
    pub versions: Vec<u32>,
    /// No further saga can start with these.
    pub deleted: Vec<u32>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct DefinitionInfo<'a> {
    pub name: &'a str,
    pub version: u32,
    pub deleted: bool,
    pub definition: &'a Definition,
}

/// A client gets the whole saga if it has waited for it, and may read it.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(super) enum StartedSaga<'a> {
    Whole(&'a Saga),
    Brief { id: &'a str, status: Status },
}

/// A saga with its events.
#[derive(Serialize, JsonSchema)]
pub(super) struct SagaDetails {
    #[serde(flatten)]
    pub saga: Saga,
    pub timeline: Vec<Moment>,
    /// What the selected step sends, with the current input and results. It is missing if the step
    /// calls nobody, or if a value or the definition is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<StepRequest>,
}

/// A user who may not read the saga gets only its id.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(super) enum ChangedSaga {
    Whole(Box<SagaDetails>),
    Brief { id: String },
}

/// A page of sagas, or their numbers. `next` is null on the last page.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(super) enum SagaList<'a> {
    Listed { sagas: Vec<SagaSummary>, next: Option<String> },
    Counted { count: u64, groups: Vec<Group<'a>>, next: Option<String> },
}

/// A saga without its steps.
#[derive(Serialize, JsonSchema)]
pub(super) struct SagaSummary {
    id: String,
    definition: String,
    version: u32,
    status: Status,
    step: Option<String>,
    reason: Option<String>,
    repeated_because: Option<String>,
    needs_operator: Option<String>,
    paused: bool,
    waiting: Option<Waiting>,
    created_at_ms: u64,
    ended_at_ms: Option<u64>,
}

impl SagaSummary {
    pub fn of(saga: Saga) -> SagaSummary {
        SagaSummary {
            step: saga.current_step().map(|step| step.name.clone()),
            id: saga.id,
            definition: saga.definition,
            version: saga.version,
            status: saga.status,
            reason: saga.reason,
            repeated_because: saga.repeated_because,
            needs_operator: saga.needs_operator,
            paused: saga.paused,
            waiting: saga.waiting,
            created_at_ms: saga.created_at_ms,
            ended_at_ms: saga.ended_at_ms,
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct ChangedSagas {
    pub changed: u64,
    pub refused: Vec<RefusedSaga>,
    pub next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct RefusedSaga {
    pub id: String,
    pub code: &'static str,
    pub detail: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct CancelBody {
    pub reason: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct EditBody {
    pub input: Json,
    pub reason: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct DoneBody {
    pub step: String,
    pub reason: String,
    #[serde(default)]
    pub result: Json,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct NotDoneBody {
    pub step: String,
    pub reason: String,
    /// The steps that the operator has undone.
    #[serde(default)]
    pub undone: Vec<String>,
}

/// Stands for the body of any operation. A parameter says which one it is.
pub(super) enum OrderBody {}

impl JsonSchema for OrderBody {
    fn schema_name() -> Cow<'static, str> {
        "Order".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [
            generator.subschema_for::<CancelBody>(),
            generator.subschema_for::<EditBody>(),
            generator.subschema_for::<DoneBody>(),
            generator.subschema_for::<NotDoneBody>(),
            generator.subschema_for::<quorate_http::Empty>(),
        ] })
    }
}

//! The routes of sagas and choreographies.

use super::bodies::{
    CancelBody, ChangedSaga, ChangedSagas, Defined, DefinitionInfo, DefinitionList, DoneBody,
    EditBody, NotDoneBody, OrderBody, SagaDetails, SagaList, StartedSaga,
};
use crate::driver::choreographies::{EventAdded, InstanceInfo, InstanceList, Named};
use crate::driver::sagas::Deleted;
use crate::driver::services::{Service, ServiceBody, ServiceList};
use crate::{Choreography, Definition, Json};
use quorate_http::{Content, ErrorCode, Operation, Parameter, Routes, Topic, Values, json_of};
use quorate_idempotency::api::{OPTIONAL_KEY, STORE_ERRORS};

#[derive(Clone, Copy, Debug)]
pub enum Action {
    PutChoreography,
    AddEvent,
    ListInstances,
    GetInstance,
    PutDefinition,
    ListDefinitions,
    GetDefinition,
    DeleteDefinition,
    PutService,
    ListServices,
    DeleteService,
    StartSaga,
    GetSaga,
    ListSagas,
    ChangeSagas,
    SignalSaga,
    PauseSaga,
    ResumeSaga,
    RetrySaga,
    UpgradeSaga,
    EditSaga,
    MarkStepDone,
    MarkStepNotDone,
    CancelSaga,
}

const CHOREOGRAPHY: &str = "/v1/sagas/choreographies/{name}";
const DEFINITION: &str = "/v1/sagas/definitions/{name}";
const SERVICE: &str = "/v1/sagas/services/{name}";
/// OpenAPI allows only one name for this parameter, although it is a definition or an id.
const SAGA: &str = "/v1/sagas/{name}";

const NAME: Parameter =
    Parameter::path("name", "order", "The name of a definition or a choreography");
const SERVICE_NAME: Parameter = Parameter::path("name", "payment", "The name of a service");
const ID: Parameter = Parameter::path("id", "order-7", "The id of a saga");
const VERSION: Parameter = Parameter::query("version", Values::u32_from(1), "Only this version");

/// The parameters that select sagas, those of a page, and one more.
const fn selection(other: Parameter) -> [Parameter; 11] {
    [
        other,
        Parameter::query("definition", Values::Text, "Only sagas of this definition"),
        Parameter::query("step", Values::Text, "Only sagas at this step"),
        Parameter::query(
            "status",
            Values::OneOf(&["active", "running", "compensating", "completed", "compensated"]),
            "Only sagas with this status; `active` ones have not ended",
        ),
        Parameter::query("needs_operator", Values::Flag, "Only sagas that need an operator"),
        Parameter::query("because", Values::Text, "Only sagas whose reason contains this"),
        Parameter::query("older_than_s", Values::From(0), "Only sagas that are this old"),
        Parameter::query("newer_than_s", Values::From(0), "Only sagas that are at most this old"),
        Parameter::query(
            "search",
            Values::Text,
            "Only sagas that contain this; the one with this id comes first",
        ),
        Parameter::query("after", Values::Text, "The `next` of the previous page"),
        Parameter::query("limit", Values::Between(1, 1_000), "The size of a page; by default 100"),
    ]
}

const LIST: [Parameter; 11] =
    selection(Parameter::query("count", Values::Flag, "Count the sagas instead"));
const CHANGE: [Parameter; 11] = selection(
    Parameter::query(
        "operation",
        Values::OneOf(&[
            "pause", "resume", "retry", "upgrade", "edit", "done", "not-done", "cancel",
        ]),
        "What to do with each saga",
    )
    .required("retry"),
);

const CHANGED: &[(u16, Content)] = &[(200, json_of::<ChangedSaga>())];

/// A change of one saga. A user who may not read the saga gets only its id.
const fn change(path: &'static str, summary: &'static str) -> Operation {
    Operation::new("POST", path, summary).parameters(&[ID]).responses(CHANGED).errors(&[
        ErrorCode::DefinitionNotFound,
        ErrorCode::SagaNotFound,
        ErrorCode::Conflict,
        ErrorCode::SagaBusy,
        ErrorCode::SagaEnded,
        ErrorCode::OutcomeUnknown,
    ])
}

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Sagas", page: "using/sagas.md", errors: STORE_ERRORS },
    table: &[
        (
            Action::PutChoreography,
            Operation::new("PUT", CHOREOGRAPHY, "Save which events should follow each other; TOML works, too")
                .parameters(&[NAME])
                .body(
                    json_of::<Choreography>(),
                    r#"{"event": [{"name": "paid"}, {"name": "sent", "after": "paid", "within_s": 60}]}"#,
                )
                .responses(&[(200, json_of::<Named<'_>>())]),
        ),
        (
            Action::AddEvent,
            Operation::new("POST", CHOREOGRAPHY, "Report an event in the format of CloudEvents")
                .parameters(&[
                    NAME,
                    Parameter::header("ce-subject", Values::Text, "What the event is about").required("7"),
                    Parameter::header("ce-type", Values::Text, "The name of the event").required("paid"),
                    Parameter::header("ce-id", Values::Text, "Events with the same id count once").required("e1"),
                ])
                .responses(&[(200, json_of::<EventAdded>())]),
        ),
        (
            Action::ListInstances,
            Operation::new("GET", CHOREOGRAPHY, "List the instances that wait for an event")
                .parameters(&[NAME, Parameter::query("late", Values::Flag, "Only those whose event is late")])
                .responses(&[(200, json_of::<InstanceList>())])
                .errors(&[ErrorCode::DefinitionNotFound]),
        ),
        (
            Action::GetInstance,
            Operation::new("GET", "/v1/sagas/choreographies/{name}/{subject}", "Get the events about a subject")
                .parameters(&[NAME, Parameter::path("subject", "7", "The `ce-subject` of the events")])
                .responses(&[(200, json_of::<InstanceInfo>())])
                .errors(&[ErrorCode::InstanceNotFound]),
        ),
        (
            Action::PutDefinition,
            Operation::new("PUT", DEFINITION, "Save a new version of a definition; TOML works, too")
                .parameters(&[NAME])
                .body(
                    json_of::<Definition>(),
                    r#"{"saga": {"name": "order"}, "step": [{"name": "approve", "kind": "wait", "signal": true},
                        {"name": "hold", "kind": "wait", "wait_s": 3600}]}"#,
                )
                .responses(&[(200, json_of::<Defined<'_>>())]),
        ),
        (
            Action::ListDefinitions,
            Operation::new("GET", "/v1/sagas/definitions", "List the definitions")
                .responses(&[(200, json_of::<DefinitionList<'_>>())]),
        ),
        (
            Action::GetDefinition,
            Operation::new("GET", DEFINITION, "Get the newest version of a definition")
                .parameters(&[NAME, VERSION])
                .responses(&[(200, json_of::<DefinitionInfo<'_>>())])
                .errors(&[ErrorCode::DefinitionNotFound]),
        ),
        (
            Action::PutService,
            Operation::new("PUT", SERVICE, "Set the URL that `service://NAME` stands for, for the whole cluster")
                .parameters(&[SERVICE_NAME])
                .body(json_of::<ServiceBody>(), r#"{"url": "https://payments:8443"}"#)
                .responses(&[(200, json_of::<Service>())]),
        ),
        (
            Action::ListServices,
            Operation::new("GET", "/v1/sagas/services", "List the services")
                .responses(&[(200, json_of::<ServiceList>())]),
        ),
        (
            Action::DeleteService,
            Operation::new("DELETE", SERVICE, "Delete a service, if it exists")
                .parameters(&[SERVICE_NAME])
                .responses(&[(200, json_of::<Named<'_>>())]),
        ),
        (
            Action::StartSaga,
            Operation::new("POST", SAGA, "Start a saga; the body is its input")
                .parameters(&[
                    NAME,
                    Parameter::query("id", Values::Text, "The id of the new saga; a repetition finds the same one"),
                    Parameter::query("wait", Values::Between(0, 60), "How many seconds to wait for its end"),
                    OPTIONAL_KEY,
                    Parameter::header("traceparent", Values::Text, "The trace that the saga continues"),
                ])
                .optional_body(json_of::<Json>(), r#"{"amount": 30}"#)
                .responses(&[(200, json_of::<StartedSaga<'_>>()), (202, json_of::<StartedSaga<'_>>())])
                .errors(&[
                    ErrorCode::DefinitionNotFound,
                    ErrorCode::SagaBusy,
                    ErrorCode::SagaLocked,
                    ErrorCode::KeyReused,
                    ErrorCode::OutcomeUnknown,
                ]),
        ),
        (
            Action::GetSaga,
            Operation::new("GET", SAGA, "Get a saga")
                .parameters(&[Parameter::path("name", "order-7", "To get a saga, its id"), Parameter::query("step", Values::Text, "To get a saga: add the `request` of this step")])
                .responses(&[(200, json_of::<SagaDetails>())])
                .errors(&[ErrorCode::SagaNotFound]),
        ),
        (
            Action::ListSagas,
            Operation::new("GET", "/v1/sagas", "List or count sagas").parameters(&LIST).responses(&[(
                200,
                json_of::<SagaList<'_>>(),
            )]),
        ),
        (
            Action::ChangeSagas,
            Operation::new("POST", "/v1/sagas", "Change a page of sagas; the body is as for one saga")
                .parameters(&CHANGE)
                .optional_body(json_of::<OrderBody>(), "{}")
                .responses(&[(
                    200,
                    json_of::<ChangedSagas>(),
                )])
                .errors(&[ErrorCode::OutcomeUnknown]),
        ),
        (
            Action::SignalSaga,
            change("/v1/sagas/{id}/signal/{step}", "Report what a step waits for; the body becomes its result")
                .parameters(&[
                    ID,
                    Parameter::path("step", "approve", "The name of a step"),
                    Parameter::query("refused", Values::Text, "The step has failed, for this reason"),
                ])
                .optional_body(json_of::<Json>(), r#"{"by": "ann"}"#),
        ),
        (Action::PauseSaga, change("/v1/sagas/{id}/pause", "Stop the calls of a saga")),
        (Action::ResumeSaga, change("/v1/sagas/{id}/resume", "Continue a paused saga")),
        (Action::RetrySaga, change("/v1/sagas/{id}/retry", "Repeat the current call now")),
        (Action::UpgradeSaga, change("/v1/sagas/{id}/upgrade", "Continue with the newest definition")),
        (
            Action::EditSaga,
            change("/v1/sagas/{id}/edit", "Replace the input")
                .body(json_of::<EditBody>(), r#"{"input": {"amount": 35}, "reason": "a typo"}"#),
        ),
        (
            Action::MarkStepDone,
            change("/v1/sagas/{id}/done", "Count the current call as successful")
                .body(json_of::<DoneBody>(), r#"{"step": "ship", "reason": "by hand"}"#),
        ),
        (
            Action::MarkStepNotDone,
            change("/v1/sagas/{id}/not-done", "Count the current call as without effect, and undo the saga").body(
                json_of::<NotDoneBody>(),
                r#"{"step": "ship", "reason": "never arrived"}"#,
            ),
        ),
        (
            Action::CancelSaga,
            change("/v1/sagas/{id}/cancel", "Undo a saga").body(json_of::<CancelBody>(), r#"{"reason": "sold out"}"#),
        ),
        (
            Action::DeleteDefinition,
            Operation::new("DELETE", DEFINITION, "Delete the versions of a definition")
                .parameters(&[NAME, VERSION])
                .responses(&[(200, json_of::<Deleted>())])
                .errors(&[ErrorCode::DefinitionNotFound]),
        ),
    ],
};

//! The routes of sagas and choreographies.

use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic};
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
/// OpenAPI allows only one name for this parameter, although it is a definition or an id.
const SAGA: &str = "/v1/sagas/{name}";

const NAME: Parameter = Parameter::path("name", "order", "The name of a definition or a choreography");
const ID: Parameter = Parameter::path("id", "order-7", "The id of a saga");
const VERSION: Parameter = Parameter::query("version", "1..4294967295", "Only this version");

/// The parameters that select sagas, those of a page, and one more.
const fn selection(other: Parameter) -> [Parameter; 10] {
    [
        other,
        Parameter::query("definition", "string", "Only sagas of this definition"),
        Parameter::query("step", "string", "Only sagas at this step"),
        Parameter::query(
            "status",
            "SagaStatus | 'active'",
            "Only sagas with this status; `active` ones have not ended",
        ),
        Parameter::query("needs_operator", "flag", "Only sagas that need an operator"),
        Parameter::query("because", "string", "Only sagas whose reason contains this"),
        Parameter::query("older_than_s", "0..", "Only sagas that are this old"),
        Parameter::query("search", "string", "Only sagas that contain this"),
        Parameter::query("after", "string", "The `next` of the previous page"),
        Parameter::query("limit", "1..1000", "The size of a page; by default 100"),
    ]
}

const LIST: [Parameter; 10] = selection(Parameter::query("count", "flag", "Count the sagas instead"));
const CHANGE: [Parameter; 10] = selection(
    Parameter::query(
        "operation",
        "'pause' | 'resume' | 'retry' | 'upgrade' | 'edit' | 'done' | 'not-done' | 'cancel'",
        "What to do with each saga",
    )
    .required("retry"),
);

/// A change of one saga. A user who may not read the saga gets only its id.
const fn change(path: &'static str, summary: &'static str) -> Operation {
    Operation::new("POST", path, summary).parameters(&[ID]).responses(&[(200, "Saga | {id: string}")]).errors(
        &[
            ErrorCode::DefinitionNotFound,
            ErrorCode::SagaNotFound,
            ErrorCode::Conflict,
            ErrorCode::SagaBusy,
            ErrorCode::SagaEnded,
            ErrorCode::OutcomeUnknown,
        ],
    )
}

const STARTED: &str = "Saga | {id: string, status: SagaStatus}";

const SCHEMAS: &[(&str, &str)] = &[
    (
        "Definition",
        "{saga: {name: string, deadline_ms?: 0.., retention_s?: 0.., locks?: [string]}, step: [StepDefinition]}",
    ),
    (
        "StepDefinition",
        "{name: string, kind?: 'compensatable' | 'pivot' | 'retriable' | 'read-only' | 'wait', call?: string, \
         undo?: string, method?: Method, undo_method?: Method, headers?: {*: string}, body?: any, \
         undo_body?: any, when?: {*: any}, unless?: {*: any}, \
         refusals?: [string], timeout_ms?: 0.., parallel?: boolean, signal?: boolean, replies?: string, \
         reply_types?: [string], wait_s?: 0.. | string, wait_until?: string}",
    ),
    ("Method", "'POST' | 'PUT' | 'PATCH' | 'DELETE' | 'GET'"),
    ("SagaStatus", "'running' | 'compensating' | 'completed' | 'compensated'"),
    (
        "Saga",
        "{id: string, definition: string, version: integer, status: SagaStatus, reason?: string, \
         repeated_because?: string, next_attempt_at_ms?: integer, needs_operator?: string, paused?: boolean, \
         parked?: boolean, restored?: boolean, store?: string, was_restored?: boolean, \
         waiting?: Waiting, user?: string, traceparent?: string, created_at_ms: integer, \
         ended_at_ms?: integer, notes?: [{at_ms: integer, text: string}], \
         drivers: [{node: string, epoch: integer, since_ms: integer, after_wait?: boolean}], epoch: integer, \
         steps: [Step], locks?: [string], signals?: {*: {done: any} | {refused: string}}, input: any, \
         first_input?: any, has_exact_attempts?: boolean, timeline?: [{after_ms: integer, text: string}]}",
    ),
    (
        "Step",
        "{name: string, state: 'planned' | 'ready' | 'started' | 'done' | 'skipped' | 'refused' | 'undone', \
         attempts?: integer, \
         undo_attempts?: integer, started_at_ms?: integer, sent_at_ms?: integer, unanswered?: integer, \
         ended_at_ms?: integer, undone_at_ms?: integer, result?: any}",
    ),
    ("Waiting", "{until_ms: integer | null}"),
    (
        "SagaSummary",
        "{id: string, definition: string, version: integer, status: SagaStatus, step: string | null, \
         reason: string | null, repeated_because: string | null, needs_operator: string | null, paused: boolean, \
         waiting: Waiting | null, created_at_ms: integer, ended_at_ms: integer | null}",
    ),
    (
        "SagaGroup",
        "{count: integer, definition: string, status: string, step: string | null, because: string | null}",
    ),
    (
        "Instance",
        "{id: string, events: [{name: string, id: string, at_ms: integer}], \
         missing: [{name: string, after: string, is_late: boolean}]}",
    ),
];

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Sagas", page: "using/sagas.md", schemas: SCHEMAS, errors: STORE_ERRORS },
    table: &[
        (
            Action::PutChoreography,
            Operation::new("PUT", CHOREOGRAPHY, "Save which events should follow each other; TOML works, too")
                .parameters(&[NAME])
                .body(
                    "{event: [{name: string, after?: string, within_s?: 0.., unless?: [string]}]}",
                    r#"{"event": [{"name": "paid"}, {"name": "sent", "after": "paid", "within_s": 60}]}"#,
                )
                .responses(&[(200, "{name: string}")]),
        ),
        (
            Action::AddEvent,
            Operation::new("POST", CHOREOGRAPHY, "Report an event in the format of CloudEvents")
                .parameters(&[
                    NAME,
                    Parameter::header("ce-subject", "string", "What the event is about").required("7"),
                    Parameter::header("ce-type", "string", "The name of the event").required("paid"),
                    Parameter::header("ce-id", "string", "Events with the same id count once").required("e1"),
                ])
                .responses(&[(200, "{is_new: boolean}")]),
        ),
        (
            Action::ListInstances,
            Operation::new("GET", CHOREOGRAPHY, "List the instances that wait for an event")
                .parameters(&[NAME, Parameter::query("late", "flag", "Only those whose event is late")])
                .responses(&[(200, "{instances: [Instance]}")])
                .errors(&[ErrorCode::DefinitionNotFound]),
        ),
        (
            Action::GetInstance,
            Operation::new("GET", "/v1/sagas/choreographies/{name}/{subject}", "Get the events about a subject")
                .parameters(&[NAME, Parameter::path("subject", "7", "The `ce-subject` of the events")])
                .responses(&[(200, "Instance")])
                .errors(&[ErrorCode::InstanceNotFound]),
        ),
        (
            Action::PutDefinition,
            Operation::new("PUT", DEFINITION, "Save a new version of a definition; TOML works, too")
                .parameters(&[NAME])
                .body(
                    "Definition",
                    r#"{"saga": {"name": "order"}, "step": [{"name": "approve", "kind": "wait", "signal": true},
                        {"name": "hold", "kind": "wait", "wait_s": 3600}]}"#,
                )
                .responses(&[(200, "{name: string, version: integer}")]),
        ),
        (
            Action::ListDefinitions,
            Operation::new("GET", "/v1/sagas/definitions", "List the definitions")
                .responses(&[(200, "{definitions: [{name: string, versions: [integer], deleted: [integer]}]}")]),
        ),
        (
            Action::GetDefinition,
            Operation::new("GET", DEFINITION, "Get the newest version of a definition")
                .parameters(&[NAME, VERSION])
                .responses(&[(200, "{name: string, version: integer, deleted: boolean, definition: Definition}")])
                .errors(&[ErrorCode::DefinitionNotFound]),
        ),
        (
            Action::StartSaga,
            Operation::new("POST", SAGA, "Start a saga; the body is its input")
                .parameters(&[
                    NAME,
                    Parameter::query("id", "string", "The id of the new saga; a repetition finds the same one"),
                    Parameter::query("wait", "0..60", "How many seconds to wait for its end"),
                    OPTIONAL_KEY,
                    Parameter::header("traceparent", "string", "The trace that the saga continues"),
                ])
                .optional_body("any", r#"{"amount": 30}"#)
                .responses(&[(200, STARTED), (202, STARTED)])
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
                .parameters(&[Parameter::path("name", "order-7", "To get a saga, its id")])
                .responses(&[(200, "Saga")])
                .errors(&[ErrorCode::SagaNotFound]),
        ),
        (
            Action::ListSagas,
            Operation::new("GET", "/v1/sagas", "List or count sagas").parameters(&LIST).responses(&[(
                200,
                "{sagas: [SagaSummary], next: string | null} | \
                 {count: integer, groups: [SagaGroup], next: string | null}",
            )]),
        ),
        (
            Action::ChangeSagas,
            Operation::new("POST", "/v1/sagas", "Change a page of sagas; the body is as for one saga")
                .parameters(&CHANGE)
                .optional_body("{reason?: string, step?: string, input?: any, result?: any, undone?: [string]}", "{}")
                .responses(&[(
                    200,
                    "{changed: integer, refused: [{id: string, code: string, detail: string}], next: string | null}",
                )])
                .errors(&[ErrorCode::OutcomeUnknown]),
        ),
        (
            Action::SignalSaga,
            change("/v1/sagas/{id}/signal/{step}", "Report what a step waits for; the body becomes its result")
                .parameters(&[
                    ID,
                    Parameter::path("step", "approve", "The name of a step"),
                    Parameter::query("refused", "string", "The step has failed, for this reason"),
                ])
                .optional_body("any", r#"{"by": "ann"}"#),
        ),
        (Action::PauseSaga, change("/v1/sagas/{id}/pause", "Stop the calls of a saga")),
        (Action::ResumeSaga, change("/v1/sagas/{id}/resume", "Continue a paused saga")),
        (Action::RetrySaga, change("/v1/sagas/{id}/retry", "Repeat the current call now")),
        (Action::UpgradeSaga, change("/v1/sagas/{id}/upgrade", "Continue with the newest definition")),
        (
            Action::EditSaga,
            change("/v1/sagas/{id}/edit", "Replace the input")
                .body("{input: any, reason: string}", r#"{"input": {"amount": 35}, "reason": "a typo"}"#),
        ),
        (
            Action::MarkStepDone,
            change("/v1/sagas/{id}/done", "Count the current call as successful")
                .body("{step: string, reason: string, result?: any}", r#"{"step": "ship", "reason": "by hand"}"#),
        ),
        (
            Action::MarkStepNotDone,
            change("/v1/sagas/{id}/not-done", "Count the current call as without effect, and undo the saga").body(
                "{step: string, reason: string, undone?: [string]}",
                r#"{"step": "ship", "reason": "never arrived"}"#,
            ),
        ),
        (
            Action::CancelSaga,
            change("/v1/sagas/{id}/cancel", "Undo a saga").body("{reason: string}", r#"{"reason": "sold out"}"#),
        ),
        (
            Action::DeleteDefinition,
            Operation::new("DELETE", DEFINITION, "Delete the versions of a definition")
                .parameters(&[NAME, VERSION])
                .responses(&[(200, "{removed: [integer], in_use: [integer]}")])
                .errors(&[ErrorCode::DefinitionNotFound]),
        ),
    ],
};

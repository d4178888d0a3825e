//! What goes in and out of the coordinator.

use super::versions::StoredDefinition;
use crate::definition::{Definition, Method};
use crate::json::Json;
use crate::record::{Origin, Saga};
use crate::response::CallResult;
use crate::signal::{NoSignal, Reply, Signal};
use crate::sizes::{
    INPUT_LEN_MAX_BYTES, ITEM_LEN_BYTES, TEXT_LEN_MAX_BYTES, VALUE_LEN_MAX_BYTES, is_longer,
    memory_len_bytes,
};
use crate::step::{CannotCompensate, Operation};
use crate::template::HeaderPart;
use quorate_record_store::Commit;
use std::time::Duration;

#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// The time returned by [`next_deadline`](super::Coordinator::next_deadline) has come.
    Tick,
    /// A new or changed version of a definition.
    Definition(StoredDefinition),
    /// The store no longer has the version with this key.
    DefinitionRemoved { key: String },
    /// A lease for the records of ended sagas that are kept for this time.
    Retention { time: Duration, lease: i64 },
    /// Start a saga. The response is [`Effect::Saved`] with the same number.
    Start { request: u64, id: Option<String>, definition: String, input: Json, origin: Origin },
    /// Change a saga by hand. The record is the current one, whoever drives it. The response is
    /// [`Effect::Saved`].
    Operate { request: u64, saga: Saga, revision: i64, order: Order },
    /// A saga that needs a driver: it is due, or its driver has stopped.
    Orphan { saga: Saga, revision: i64 },
    /// The response to [`Effect::Call`].
    Responded { saga: String, call: u64, response: CallResult },
    /// A result of [`Effect::Commit`]: it took effect.
    Committed { revision: i64 },
    /// The commit changed nothing, because others have changed these keys.
    Conflict { keys: Vec<String> },
    /// The commit changed nothing, and can be retried.
    NotCommitted,
    /// The commit changed nothing, and the store will refuse it again.
    CommitRefused { why: String },
    /// The commit may take effect, now or later.
    CommitUnknown,
    /// The response to [`Effect::Load`]: the saga, whether it has ended or not.
    Loaded { id: String, found: Option<(Saga, i64)> },
}

#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Save these records. There is only one commit at a time.
    Commit(Commit),
    Call(ServiceCall),
    /// Read the current record of this saga; linearizable.
    Load {
        id: String,
    },
    /// A request is saved; a new saga will reach its end, whatever happens. Or it was refused, and
    /// nothing was changed.
    Saved {
        request: u64,
        id: String,
        refusal: Option<Refusal>,
    },
    Ended(Saga),
    /// This node no longer drives it: it waits in the store, or another node does.
    Released {
        id: String,
    },
}

/// Why a request was refused. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    #[error("there is no such definition: save it first, with `quorate saga definition apply`")]
    UnknownDefinition,
    #[error(
        "an id has up to 128 letters, digits, '-', '_', '.' and ':', and is none of \"definitions\", \"choreographies\" and \"services\""
    )]
    InvalidId,
    #[error(
        "this id belongs to a saga with another definition or input, or to one of another user that you may not read"
    )]
    Exists,
    #[error("another saga changes the same; try again when it has ended")]
    Locked,
    #[error("the input lacks a value for a lock, or it is too long or has a zero byte")]
    NoLock,
    /// The input, or the result that an operator gives, lacks something that a request contains.
    #[error("{0}")]
    NoValue(String),
    #[error(
        "this node has too many unsaved sagas, or too many large ones; try again later, or use another node"
    )]
    Overloaded,
    #[error("the saga is changing at this moment; look at it, and try again if necessary")]
    Busy,
    #[error("the saga has ended")]
    Ended,
    #[error(
        "a step that cannot be undone has started, so the saga can only go forward; if its service was never reached, \
             the node that drives the saga can still cancel it"
    )]
    PastPivot,
    #[error(
        "this parked saga may have called a step that cannot be undone; look at its services, and then use `done` and \
         `not-done` for its steps"
    )]
    MayBePastPivot,
    #[error(
        "this saga was restored from a backup; compare it with its services, and then resume or cancel it"
    )]
    Restored,
    #[error("the saga is at another step")]
    OtherStep,
    #[error(
        "version {version} has steps with other names or kinds, so this saga cannot continue with it"
    )]
    OtherSteps { version: u32 },
    #[error(transparent)]
    CannotCompensate(#[from] CannotCompensate),
    #[error(transparent)]
    NoSignal(#[from] NoSignal),
    #[error(
        "the saga and its requests need too much memory: use an input with fewer objects and values"
    )]
    TooLarge,
    #[error(
        "all definitions together would need too much memory: delete some with `quorate saga definition delete`"
    )]
    TooManyDefinitions,
    #[error("the {what} is longer than {max} bytes as JSON")]
    TooLong { what: &'static str, max: usize },
    /// The reason is that of the store.
    #[error("the store refuses the record of this saga: {0}")]
    Store(String),
}

/// What an operator can do with a saga.
#[derive(Clone, PartialEq, Debug)]
pub enum Order {
    /// Undo it.
    Cancel {
        reason: String,
    },
    /// Call the service again now.
    Retry,
    /// The current call counts as successful, with this result. It must belong to this step.
    Done {
        step: String,
        reason: String,
        result: Json,
    },
    /// The current call never had an effect, and will have none. So the saga is undone.
    NotDone {
        step: String,
        reason: String,
        /// Steps that the saga cannot undo, and that somebody has undone by hand.
        undone: Vec<String>,
    },
    /// What a step waits for has happened.
    Signal {
        step: String,
        signal: Signal,
    },
    /// An event that may be a signal.
    Reply(Reply),
    /// Use this input from now on.
    Edit {
        reason: String,
        input: Json,
    },
    /// Use the newest version of the definition from now on.
    Upgrade,
    /// Call nobody until it is resumed.
    Pause,
    Resume,
}

impl Order {
    /// Whether it is a signal that the saga has already got. Its sender did not get the response.
    pub(super) fn has_come_before(&self, saga: &Saga, definition: &Definition, at_ms: u64) -> bool {
        let Order::Signal { step, signal } = self else { return false };
        let mut after = saga.clone();
        after.on_signal(definition, step, signal.clone(), at_ms).is_ok() && after == *saga
    }

    /// Checks everything that becomes a part of the record.
    pub(super) fn check(&self, result_len_max_bytes: usize) -> Result<(), Refusal> {
        let too_long = |what, max| Err(Refusal::TooLong { what, max });
        match self {
            Order::Cancel { reason }
            | Order::Done { reason, .. }
            | Order::NotDone { reason, .. }
            | Order::Edit { reason, .. }
                if reason.len() > TEXT_LEN_MAX_BYTES =>
            {
                too_long("reason", TEXT_LEN_MAX_BYTES)
            }
            Order::Done { result, .. } if is_longer(result, result_len_max_bytes) => {
                too_long("result", result_len_max_bytes)
            }
            Order::Signal { signal: Signal::Refused(reason), .. }
                if reason.len() > TEXT_LEN_MAX_BYTES =>
            {
                too_long("reason", TEXT_LEN_MAX_BYTES)
            }
            Order::Signal { signal: Signal::Done(result), .. }
                if is_longer(result, result_len_max_bytes) =>
            {
                too_long("result", result_len_max_bytes)
            }
            Order::Edit { input, .. } if is_longer(input, INPUT_LEN_MAX_BYTES) => {
                too_long("input", INPUT_LEN_MAX_BYTES)
            }
            _ if self.memory_len_bytes() > VALUE_LEN_MAX_BYTES => Err(Refusal::TooLarge),
            _ => Ok(()),
        }
    }

    /// Whether it changes the values for placeholders, or the placeholders.
    pub(super) fn has_values(&self) -> bool {
        matches!(
            self,
            Order::Edit { .. } | Order::Done { .. } | Order::Signal { .. } | Order::Upgrade
        )
    }

    /// About how much memory it needs.
    pub(crate) fn memory_len_bytes(&self) -> usize {
        let texts =
            |texts: &[String]| texts.iter().map(|text| ITEM_LEN_BYTES + text.len()).sum::<usize>();
        match self {
            Order::Cancel { reason } => reason.len(),
            Order::Done { step, reason, result } => {
                step.len() + reason.len() + memory_len_bytes(result)
            }
            Order::NotDone { step, reason, undone } => step.len() + reason.len() + texts(undone),
            Order::Edit { reason, input } => reason.len() + memory_len_bytes(input),
            Order::Signal { signal, .. } => signal.memory_len_bytes(),
            Order::Reply(reply) => memory_len_bytes(&reply.payload),
            Order::Upgrade | Order::Retry | Order::Pause | Order::Resume => 0,
        }
    }
}

/// Checks the size of a new saga's input.
pub(super) fn check_input(input: &Json) -> Result<(), Refusal> {
    if is_longer(input, INPUT_LEN_MAX_BYTES) {
        return Err(Refusal::TooLong { what: "input", max: INPUT_LEN_MAX_BYTES });
    }
    if memory_len_bytes(input) > VALUE_LEN_MAX_BYTES { Err(Refusal::TooLarge) } else { Ok(()) }
}

/// A request to a service.
#[derive(Clone, PartialEq, Debug)]
pub struct ServiceCall {
    pub saga: String,
    /// The name of its definition.
    pub definition: String,
    /// See [`Saga::run`].
    pub run: String,
    /// Identifies the call in [`Input::Responded`].
    pub number: u64,
    pub step: String,
    pub operation: Operation,
    /// The responses by which the service may refuse it. The service must repeat such a response,
    /// and no other failure.
    pub refusals: Vec<String>,
    /// The same for all attempts, so that the service can recognize them.
    pub idempotency_key: String,
    /// From 1 on.
    pub attempt: u32,
    /// Larger than that of every earlier driver of this saga.
    pub epoch: i64,
    pub method: Method,
    /// That of a service, a topic or a stream.
    pub url: String,
    pub headers: Vec<(String, Vec<HeaderPart>)>,
    pub body: Option<Json>,
    /// The trace of the saga.
    pub traceparent: Option<String>,
    pub timeout: Duration,
    /// A longer response counts as none.
    pub result_len_max_bytes: usize,
}

//! Definitions of sagas. They are data, and checked before any saga uses them.

mod comparison;
mod conditions;
mod requests;
mod services;
mod waits;

pub use requests::Method;
pub(crate) use requests::{StepRequest, hosts_of, is_broker};
pub(crate) use services::{ServiceUrl, check_service};
pub use waits::Seconds;

use crate::json::Json;
use crate::template::{self, SECRET, Unclosed};
use conditions::Pattern;
use quorate_idempotency::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of steps.
const STEPS_MAX: usize = 32;
const LOCKS_MAX: usize = 8;
const NAME_LEN_MAX_BYTES: usize = 64;
const TIMEOUT_DEFAULT_MS: u64 = 3_000;
const TIMEOUT_MAX_MS: u64 = 120_000;
const ATTEMPTS_MAX: u32 = 100;
/// A year.
const WAIT_MAX_S: u64 = 365 * 24 * 60 * 60;
const RETENTION_DEFAULT_S: u64 = 24 * 60 * 60;
/// A year. While a record is kept, no other saga can have its id.
const RETENTION_MAX_S: u64 = 365 * 24 * 60 * 60;
/// The largest response that is kept as a result, and all results of a saga. With the largest
/// input, and the one that an operator has replaced, they fit into one record: etcd allows 1.5 MiB.
const RESULT_LEN_MAX_BYTES: usize = 64 << 10;
const RESULTS_LEN_MAX_BYTES: usize = 768 << 10;
/// What placeholders call the saga's input. No step can have this name.
pub(crate) const INPUT: &str = "input";

/// The steps of a saga, in order.
///
/// ```
/// let text = r#"
///     [saga]
///     name = "order"
///     [[step]]
///     name = "reserve"
///     call = "http://inventory/reservations"
///     undo = "http://inventory/reservations/{reserve.id}/cancel"
///     [[step]]
///     name = "charge"
///     kind = "pivot"
///     call = "http://payment/charges"
///     refusals = ["402"]
///     [[step]]
///     name = "confirm"
///     kind = "retriable"
///     call = "http://orders/{input.order}/confirm"
/// "#;
/// assert_eq!(quorate_saga::Definition::parse(text).expect("valid").name(), "order");
/// ```
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    saga: DefinitionHeader,
    #[serde(rename = "step")]
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DefinitionHeader {
    name: String,
    /// A saga that has not reached its pivot after this time is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deadline_ms: Option<u64>,
    /// How long records are kept after the end of a saga.
    #[serde(default = "retention_default_s")]
    retention_s: u64,
    /// What a saga changes, such as `account/{input.from}`. No two sagas run at once that name the
    /// same.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    locks: Vec<String>,
}

fn retention_default_s() -> u64 {
    RETENTION_DEFAULT_S
}

/// How a step can end, and whether it can be undone.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "StepKind")]
pub enum Kind {
    /// It can be undone.
    #[default]
    Compensatable,
    /// It cannot be undone. The service may refuse it; once it succeeds, the saga only goes
    /// forward.
    Pivot,
    /// It is called until it succeeds.
    Retriable,
    /// It changes nothing, so there is nothing to undo.
    ReadOnly,
    /// It calls nobody. It waits for a signal, or until a time has passed.
    Wait,
    /// It is called only if the saga fails, after all other steps are undone, and until it
    /// succeeds.
    OnFailure,
}

impl Kind {
    pub(crate) fn has_effect(self) -> bool {
        !matches!(self, Kind::ReadOnly | Kind::Wait)
    }
}

/// One call, and how to undo it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "StepDefinition")]
pub struct Step {
    pub name: String,
    #[serde(default)]
    pub kind: Kind,
    /// The step is skipped unless the input and the earlier results match this.
    #[serde(default, skip_serializing_if = "Pattern::is_empty")]
    pub when: Pattern,
    /// The step is skipped if they match this.
    #[serde(default, skip_serializing_if = "Pattern::is_empty")]
    pub unless: Pattern,
    /// Gets a request, or an event. Empty if the step only waits.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub call: String,
    /// Gets one if the step has to be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<String>,
    /// The methods for `call` and `undo`; POST by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<Method>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_method: Option<Method>,
    /// Further headers of both requests. They can contain `{secret.NAME}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The body of both requests; without it, the saga's input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Value>,
    /// Replaces `body` for `undo`. It can contain the result of this step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_body: Option<Value>,
    /// Responses by which the service refuses: HTTP statuses, types of problems (RFC 9457), or
    /// types of events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<String>,
    /// How long to wait for a response before the next attempt.
    #[serde(default = "timeout_default_ms")]
    pub timeout_ms: u64,
    /// After this many attempts without an outcome, the saga is undone, and so is this step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts_max: Option<u32>,
    /// Whether it runs at the same time as the step before it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub parallel: bool,
    /// Whether a signal ends the step. A step with a call waits for it after the call.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signal: bool,
    /// The topic or stream whose events are such signals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replies: Option<String>,
    /// The types of the events that end the step successfully; without it, all that are no
    /// refusals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reply_types: Vec<String>,
    /// How long the step waits. If no signal has come then, its call is repeated, or else the saga
    /// is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_s: Option<Seconds>,
    /// A placeholder for the time until which it waits instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_until: Option<String>,
}

fn timeout_default_ms() -> u64 {
    TIMEOUT_DEFAULT_MS
}

/// Why a definition is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DefinitionError {
    #[error("the definition is not valid: {0}")]
    Syntax(String),
    #[error("the name {0:?} is not valid: use up to 64 lowercase letters, digits, '-' and '_'")]
    Name(String),
    #[error("`retention_s` must be from 1 to {RETENTION_MAX_S}")]
    Retention,
    #[error("a saga has from 1 to {STEPS_MAX} steps, not {0}")]
    StepCount(usize),
    #[error("lock {0:?}: use up to {LOCKS_MAX} locks, such as \"account/{{input.from}}\"")]
    Lock(String),
    #[error("step \"{step}\": {problem}")]
    Step { step: String, problem: StepProblem },
}

/// Why a step is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StepProblem {
    #[error("two steps have this name, or it is \"{INPUT}\" or \"{SECRET}\"")]
    NameTaken,
    #[error(
        "it needs `undo`, because a later step can still fail; if it changes nothing, use kind = \"read-only\""
    )]
    NoUndo,
    #[error("`undo` is never called for this kind of step")]
    UselessUndo,
    #[error("`undo_body` needs `undo`, with a method that has a body")]
    UselessUndoBody,
    #[error("a saga has only one pivot")]
    SecondPivot,
    #[error(
        "after {0:?}, a saga only goes forward: use kind = \"retriable\", or move this step before it"
    )]
    AfterPivot(String),
    #[error(
        "`refusals` are only possible up to the pivot: from there on, every step is called until it succeeds"
    )]
    RefusalAfterPivot,
    #[error(
        "`refusals` are HTTP statuses or types in printable ASCII without spaces, up to 4 KiB in all"
    )]
    Refusal,
    #[error(
        "{0:?} is not a URL with a fixed host, such as http://inventory:8080/reservations or service://inventory/reservations"
    )]
    Url(String),
    #[error(
        "{0:?} is not a topic or a stream without placeholders, such as kafka://HOST:9092/TOPIC or redis://HOST:6379?stream=KEY"
    )]
    Broker(String),
    #[error(
        "the header {0:?} is not possible: its name or value is invalid, the saga sets it itself, or there are too many"
    )]
    Header(String),
    #[error(
        "the header {0:?} would show a secret to all who read this definition: use \"Bearer {{secret.token}}\", and put the \
         value into the file of --saga-credentials"
    )]
    PlainSecret(String),
    #[error(
        "a method is only possible with an HTTP URL, and a secret only in the headers of such a step"
    )]
    NotHttp,
    #[error("a placeholder has no closing brace")]
    Unclosed,
    #[error("{{{0}}} is neither the input nor an earlier step")]
    UnknownPlaceholder(String),
    #[error(
        "it uses the result of {0:?}, which can be skipped: give both steps the same `when` and `unless`"
    )]
    MayBeSkipped(String),
    #[error(
        "`when` and `unless` compare paths with a text, a number, a boolean or a list of these, as in \
         {{ check.risk = \"high\" }}"
    )]
    Condition,
    #[error(
        "{0:?} is no comparison: use <, <=, > or >= with one number, or == or != with a number or a text. For exactly this \
         text, write \"=={0}\""
    )]
    Comparison(String),
    #[error(
        "a list matches if one of its values does, so `!=` cannot be in one: list the values in `unless`"
    )]
    NegationInList,
    #[error("`timeout_ms` must be from 1 to {TIMEOUT_MAX_MS}")]
    Timeout,
    #[error(
        "`attempts_max` must be from 1 to {ATTEMPTS_MAX}, in a step before the pivot that does not wait. Its `undo` cannot \
         use its result, because there may be none"
    )]
    Attempts,
    #[error(
        "a step with kind = \"on-failure\" comes last, after other steps. It has no `undo`, `refusals`, condition, signal or \
         limit, and its placeholders are the input, {{saga.id}} and, except in headers, {{saga.reason}}"
    )]
    OnFailure,
    #[error(
        "a step with kind = \"wait\" calls nobody, and has `signal = true`, `replies` or a time. The time is either `wait_s` \
         with 1 to {WAIT_MAX_S} seconds or a placeholder, or `wait_until` with a placeholder. A step with a call can have \
         `wait_s` only together with `signal` or `replies`. `reply_types` needs `replies`"
    )]
    Wait,
    #[error(
        "after the pivot, a step cannot wait for a signal in a limited time: the saga could not be undone"
    )]
    WaitAfterPivot,
    #[error(
        "`parallel` is only possible before the pivot, for a step that follows another one, and neither of them waits"
    )]
    Parallel,
}

impl From<Unclosed> for StepProblem {
    fn from(Unclosed: Unclosed) -> Self {
        StepProblem::Unclosed
    }
}

impl Definition {
    /// Reads a definition in TOML or JSON, and checks it.
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(text: &str) -> Result<Definition, DefinitionError> {
        let is_json = text.trim_start().starts_with('{');
        let definition: Result<Definition, String> = if is_json {
            serde_json::from_str(text).map_err(|error| error.to_string())
        } else {
            toml::from_str(text).map_err(|error| error.to_string())
        };
        let definition = definition.map_err(DefinitionError::Syntax)?;
        definition.check()?;
        Ok(definition)
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.saga.name
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.saga.deadline_ms.map(Duration::from_millis)
    }

    pub(crate) fn retention(&self) -> Duration {
        Duration::from_secs(self.saga.retention_s)
    }

    pub(crate) fn result_len_max_bytes(&self) -> usize {
        RESULT_LEN_MAX_BYTES.min(RESULTS_LEN_MAX_BYTES / self.steps.len())
    }

    /// Templates that only use the input.
    pub(crate) fn locks(&self) -> &[String] {
        &self.saga.locks
    }

    /// Checks that the requests of the steps from `first` on can be built, as far as they use
    /// `root`: the input, or the result of a step.
    ///
    /// # Errors
    /// The first placeholder without a value, and the step that needs it.
    pub(crate) fn check_value(&self, first: usize, root: &str, value: &Json) -> Result<(), String> {
        let scope = template::SingleRoot { root, value };
        self.steps[first..].iter().try_for_each(|step| step.check_compared(&scope, root))?;

        let may_run = |step: &&Step| !step.is_skipped(&scope, &|name| name == root);
        self.steps[first..].iter().filter(may_run).try_for_each(|step| {
            let urls = std::iter::once(&step.call).chain(&step.undo);
            let mut urls = urls.filter(|url| url.contains('{'));
            let checked = urls.try_for_each(|url| template::url(url, &scope).map(drop));
            let mut bodies = step.body.iter().chain(&step.undo_body);
            let checked = checked
                .and_then(|()| bodies.try_for_each(|body| template::value(body, &scope).map(drop)));
            let checked = checked.and_then(|()| step.filled_headers(&scope).map(drop));
            let checked = checked.and_then(|()| step.check_time(root, &scope));
            checked.map_err(|why| format!("{why}, and the step {} needs it", step.name))
        })
    }

    /// Checks that a result from an operator decides the conditions that test it. A forgotten field
    /// would skip a step.
    ///
    /// # Errors
    /// The first path without a value, and the step that tests it.
    pub(crate) fn check_conditions(&self, root: &str, value: &Json) -> Result<(), String> {
        let scope = template::SingleRoot { root, value };
        for step in &self.steps {
            if let Some(path) = step.untestable_path(&scope, root) {
                return Err(format!(
                    "{path} has no value, and the condition of the step {} tests it",
                    step.name
                ));
            }
        }
        Ok(())
    }

    /// The first step that cannot be undone; the number of steps if there is none.
    pub(crate) fn pivot(&self) -> usize {
        let is_final = |step: &Step| matches!(step.kind, Kind::Pivot | Kind::Retriable);
        self.steps.iter().position(is_final).unwrap_or(self.steps.len())
    }

    /// Whether the steps after this one can be called without further records. Then an operator who
    /// wants to cancel the saga has to wait until a call has ended, and a deadline may be missed if
    /// another node takes over: so calls must be short, and there is no deadline. From the pivot
    /// on, a saga cannot be canceled anyway.
    pub(crate) fn can_run_ahead(&self, at: usize) -> bool {
        let is_short = |step: &Step| step.timeout_ms <= TIMEOUT_DEFAULT_MS;
        // Another node must know since when a step has waited, and which ones were called at the
        // same time, or not at all. It can give up a step only if no later one was called.
        let needs_records = |step: &Step| {
            step.waits() || step.parallel || step.has_condition() || step.attempts_max.is_some()
        };
        if self.steps.iter().any(needs_records) {
            return false;
        }
        at >= self.pivot()
            || (self.deadline().is_none() && self.steps[..self.pivot()].iter().all(is_short))
    }

    /// Whether a placeholder stands for the id of the saga. A step with the name `saga` hides it.
    pub(crate) fn is_saga_id(&self, path: &str) -> bool {
        path == template::SAGA_ID
            && self.steps.iter().all(|step| step.name != template::root_of(path))
    }

    /// Whether sagas can continue with this version instead of the other one.
    pub(crate) fn has_steps_of(&self, other: &Definition) -> bool {
        let shape = |step: &Step| {
            (step.name.clone(), step.kind, step.undo.is_some(), step.parallel, step.waits())
        };
        self.steps.iter().map(shape).eq(other.steps.iter().map(shape))
    }

    fn first_of_group(&self, position: usize) -> usize {
        (0..=position).rev().find(|at| !self.steps[*at].parallel).unwrap_or(0)
    }

    /// How many steps start with this one, and run at the same time.
    pub(crate) fn group_len(&self, position: usize) -> usize {
        1 + self.steps[position + 1..].iter().take_while(|step| step.parallel).count()
    }

    fn check(&self) -> Result<(), DefinitionError> {
        check_name(self.name())?;
        if !(1..=RETENTION_MAX_S).contains(&self.saga.retention_s) {
            return Err(DefinitionError::Retention);
        }
        if self.steps.is_empty() || self.steps.len() > STEPS_MAX {
            return Err(DefinitionError::StepCount(self.steps.len()));
        }
        let is_valid = |lock: &&String| {
            let is_input = |path: &&str| template::root_of(path) == INPUT;
            template::paths(lock).is_ok_and(|paths| !lock.is_empty() && paths.iter().all(is_input))
        };
        let wrong =
            self.locks().iter().enumerate().find(|(at, lock)| *at >= LOCKS_MAX || !is_valid(lock));
        if let Some((_, lock)) = wrong {
            return Err(DefinitionError::Lock(lock.clone()));
        }
        for (position, step) in self.steps.iter().enumerate() {
            check_name(&step.name)?;
            self.check_step(position)
                .map_err(|problem| DefinitionError::Step { step: step.name.clone(), problem })?;
        }
        Ok(())
    }

    fn check_step(&self, position: usize) -> Result<(), StepProblem> {
        let step = &self.steps[position];
        let earlier = &self.steps[..position];
        if [INPUT, SECRET].contains(&step.name.as_str())
            || earlier.iter().any(|other| other.name == step.name)
        {
            return Err(StepProblem::NameTaken);
        }
        if step.timeout_ms == 0 || step.timeout_ms > TIMEOUT_MAX_MS {
            return Err(StepProblem::Timeout);
        }
        if step.kind == Kind::OnFailure {
            return self.check_on_failure(position);
        }

        let pivot = self.pivot();
        match step.kind {
            Kind::Compensatable if position > pivot => {
                return Err(StepProblem::AfterPivot(self.steps[pivot].name.clone()));
            }
            Kind::Pivot if position > pivot => return Err(StepProblem::SecondPivot),
            Kind::Compensatable if step.undo.is_none() => return Err(StepProblem::NoUndo),
            Kind::Pivot | Kind::Retriable | Kind::ReadOnly if step.undo.is_some() => {
                return Err(StepProblem::UselessUndo);
            }
            _ => {}
        }

        if !step.refusals.is_empty() && (position > pivot || step.kind == Kind::Retriable) {
            return Err(StepProblem::RefusalAfterPivot);
        }
        // A header lists them, with spaces between them.
        let is_word = |refusal: &String| !refusal.is_empty() && !refusal.contains(' ');
        if !step.refusals.iter().all(is_word) || !template::fits_header(&step.refusals.join(" ")) {
            return Err(StepProblem::Refusal);
        }

        self.check_wait(position)?;
        if let Some(attempts) = step.attempts_max {
            let is_possible =
                (1..=ATTEMPTS_MAX).contains(&attempts) && position < pivot && !step.waits();
            // A step that is given up has no result, so its undo must not need one.
            let uses_result = step.check_undo(|path| template::root_of(path) != step.name)
                == Err(StepProblem::UnknownPlaceholder(step.name.clone()));
            if !is_possible || uses_result {
                return Err(StepProblem::Attempts);
            }
        }
        if step.parallel
            && (position == 0 || position >= pivot || earlier[position - 1].waits() || step.waits())
        {
            return Err(StepProblem::Parallel);
        }

        // The results of steps that run at the same time are unknown.
        let earlier = &self.steps[..self.first_of_group(position)];
        let is_earlier = |name: &str| earlier.iter().any(|other| other.name == name);
        step.check_condition(|path| {
            template::root_of(path) == INPUT || is_earlier(template::root_of(path))
        })?;
        let known = |path: &str| {
            let root = template::root_of(path);
            let has_result =
                earlier.iter().any(|other| other.name == root && other.runs_with(step));
            root == INPUT || has_result || self.is_saga_id(path)
        };
        match step.check_placeholders(known) {
            Err(StepProblem::UnknownPlaceholder(name)) if is_earlier(&name) => {
                Err(StepProblem::MayBeSkipped(name))
            }
            checked => checked,
        }
    }

    fn check_on_failure(&self, position: usize) -> Result<(), StepProblem> {
        let step = &self.steps[position];
        let is_last = position > 0 && position + 1 == self.steps.len();
        let can_fail =
            step.undo.is_some() || !step.refusals.is_empty() || step.attempts_max.is_some();
        if !is_last || can_fail || step.has_condition() || step.parallel || step.waits() {
            return Err(StepProblem::OnFailure);
        }
        self.check_wait(position)?;

        // No other step is certain to have a result.
        let is_reason =
            |path: &str| path == template::SAGA_REASON && self.is_saga_id(template::SAGA_ID);
        let known = |path: &str| {
            template::root_of(path) == INPUT || self.is_saga_id(path) || is_reason(path)
        };
        // A reason can have characters that a header cannot.
        let is_in_header = |value: &String| {
            template::paths(value).is_ok_and(|paths| paths.into_iter().any(is_reason))
        };
        match step.check_placeholders(known) {
            _ if step.headers.values().any(is_in_header) => Err(StepProblem::OnFailure),
            Err(StepProblem::UnknownPlaceholder(_)) => Err(StepProblem::OnFailure),
            checked => checked,
        }
    }
}

impl Step {
    /// `known` says whether a placeholder has a value when the step starts.
    fn check_placeholders(&self, known: impl Fn(&str) -> bool) -> Result<(), StepProblem> {
        self.check_requests(&known)?;
        check_paths(self.time_path().as_slice(), &known)?;
        check_paths(&template::paths(&self.call)?, &known)?;
        let body = self.body.as_ref().map(template::paths_of_value).transpose()?;
        check_paths(&body.unwrap_or_default(), &known)?;
        self.check_undo(|path| known(path) || template::root_of(path) == self.name)
    }

    /// `known` says whether a placeholder has a value when the step is done.
    fn check_undo(&self, known: impl Fn(&str) -> bool) -> Result<(), StepProblem> {
        let has_body =
            self.undo.is_some() && !matches!(self.undo_method, Some(Method::Get | Method::Delete));
        if self.undo_body.is_some() && !has_body {
            return Err(StepProblem::UselessUndoBody);
        }
        let Some(undo) = &self.undo else { return Ok(()) };
        check_paths(&template::paths(undo)?, &known)?;
        let in_body = self.undo_body.as_ref().map(template::paths_of_value).transpose()?;
        check_paths(&in_body.unwrap_or_default(), &known)
    }

    /// The template for the body of a request. Without one, the request contains the saga's input.
    pub(crate) fn body_of(&self, operation: Operation) -> Option<&Value> {
        match operation {
            Operation::Action => self.body.as_ref(),
            Operation::Compensation => self.undo_body.as_ref().or(self.body.as_ref()),
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

fn check_name(name: &str) -> Result<(), DefinitionError> {
    let is_plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    let is_valid =
        !name.is_empty() && name.len() <= NAME_LEN_MAX_BYTES && name.bytes().all(is_plain);
    if is_valid { Ok(()) } else { Err(DefinitionError::Name(name.to_owned())) }
}

fn check_paths(paths: &[&str], known: impl Fn(&str) -> bool) -> Result<(), StepProblem> {
    match paths.iter().find(|path| !known(path)) {
        Some(unknown) => {
            Err(StepProblem::UnknownPlaceholder(template::root_of(unknown).to_owned()))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Definition, DefinitionError, StepProblem};

    fn problem(steps: &str) -> Option<StepProblem> {
        match Definition::parse(&format!("[saga]\nname = \"order\"\n{steps}")) {
            Ok(_) => None,
            Err(DefinitionError::Step { problem, .. }) => Some(problem),
            Err(other) => panic!("{steps}: {other}"),
        }
    }

    fn step(name: &str, rest: &str) -> String {
        format!("[[step]]\nname = \"{name}\"\ncall = \"http://a/{name}\"\n{rest}\n")
    }

    #[test]
    fn a_saga_that_could_not_be_undone_is_rejected() {
        let undo = "undo = \"http://a/undo\"";
        let check = |steps: &[(&str, &str)], expect: Option<StepProblem>| {
            let text: String = steps.iter().map(|(name, rest)| step(name, rest)).collect();
            assert_eq!(problem(&text), expect, "{text}");
        };
        check(&[("a", undo), ("b", "kind = \"pivot\""), ("c", "kind = \"retriable\"")], None);
        check(&[("a", "")], Some(StepProblem::NoUndo));
        check(&[("a", "kind = \"read-only\"")], None);
        check(&[("a", undo), ("a", undo)], Some(StepProblem::NameTaken));
        check(&[("input", undo)], Some(StepProblem::NameTaken));
        check(&[("a", &format!("kind = \"pivot\"\n{undo}"))], Some(StepProblem::UselessUndo));
        check(
            &[("a", "kind = \"pivot\""), ("b", "kind = \"pivot\"")],
            Some(StepProblem::SecondPivot),
        );
        check(
            &[("a", "kind = \"pivot\""), ("b", undo)],
            Some(StepProblem::AfterPivot("a".to_owned())),
        );
        check(
            &[("a", "kind = \"retriable\""), ("b", undo)],
            Some(StepProblem::AfterPivot("a".to_owned())),
        );
        let refuses = "kind = \"retriable\"\nrefusals = [\"409\"]";
        check(&[("a", refuses)], Some(StepProblem::RefusalAfterPivot));
        check(&[("a", "kind = \"pivot\"\nrefusals = [\"402\"]")], None);
        let on_failure = "kind = 'on-failure'\nbody = ['{saga.reason}', '{input.x}']";
        check(&[("a", "kind = 'pivot'"), ("b", on_failure)], None);
        let in_header = "kind = 'on-failure'\nheaders = { why = '{saga.reason}' }";
        check(&[("a", undo), ("b", in_header)], Some(StepProblem::OnFailure));
        check(&[("a", undo), ("b", on_failure), ("c", undo)], Some(StepProblem::OnFailure));
        check(
            &[("a", undo), ("b", "kind = 'on-failure'\nbody = '{a.id}'")],
            Some(StepProblem::OnFailure),
        );
        check(&[("a", &format!("{undo}\nattempts_max = 3"))], None);
        check(&[("a", "kind = 'pivot'\nattempts_max = 3")], Some(StepProblem::Attempts));
        check(&[("a", "undo = 'http://a/{a.id}'\nattempts_max = 3")], Some(StepProblem::Attempts));
        check(&[("a", "kind = 'pivot'\nrefusals = ['sold out']")], Some(StepProblem::Refusal));
        check(&[("a", "kind = \"pivot\"\ntimeout_ms = 0")], Some(StepProblem::Timeout));
    }

    #[test]
    fn steps_that_wait_call_nobody() {
        let wait = |rest: &str| format!("kind = \"wait\"\n{rest}");
        let check = |first: &str, rest: &str, expect| {
            let text = format!(
                "[saga]\nname = \"a\"\n[[step]]\nname = \"a\"\n{first}\n[[step]]\nname = \"b\"\n{rest}"
            );
            let found = Definition::parse(&text).err().map(|error| match error {
                DefinitionError::Step { problem, .. } => problem,
                other => panic!("{other}"),
            });
            assert_eq!(found, expect, "{text}");
        };
        let pivot = "kind = \"pivot\"\ncall = \"http://a/\"";
        check(&wait("signal = true\nwait_s = 60"), pivot, None);
        check(&wait("wait_s = 60"), pivot, None);
        check(&wait("signal = true"), pivot, None);
        check(pivot, &wait("wait_s = 60"), None);
        check(&wait(""), pivot, Some(StepProblem::Wait));
        check(&wait("wait_s = 0"), pivot, Some(StepProblem::Wait));
        check(&wait("signal = true\ncall = \"http://a/\""), pivot, Some(StepProblem::Wait));
        check(&format!("{pivot}\nwait_s = 60"), pivot, Some(StepProblem::Wait));
        check(pivot, &wait("signal = true\nwait_s = 60"), Some(StepProblem::WaitAfterPivot));
        check(
            pivot,
            &wait("signal = true\nwait_until = '{input.at}'"),
            Some(StepProblem::WaitAfterPivot),
        );
        check(pivot, &wait("wait_s = '{a.delay}'"), None);
        check(pivot, &wait("wait_s = '60'"), Some(StepProblem::Wait));
        check(pivot, &wait("wait_s = 1\nwait_until = '{input.at}'"), Some(StepProblem::Wait));
        check(
            &wait("wait_until = '{b.at}'"),
            pivot,
            Some(StepProblem::UnknownPlaceholder("b".to_owned())),
        );
        check(
            &format!("{pivot}\nsignal = true\nwait_s = 60"),
            &wait("replies = 'kafka://k/t'"),
            None,
        );
        check(&wait("signal = true\nreply_types = ['Paid']"), pivot, Some(StepProblem::Wait));
        check(&wait("signal = true\nrefusals = ['No']"), pivot, Some(StepProblem::Wait));
    }

    #[test]
    fn placeholders_only_refer_to_what_is_known() {
        let check = |rest: &str, expect: Option<StepProblem>| {
            let text = step("a", "undo = \"http://a/{a.id}\"") + &step("b", rest);
            assert_eq!(problem(&text), expect, "{text}");
        };
        check("kind = \"pivot\"\nbody = { id = \"{a.id}\", all = \"{input}\" }", None);
        let unknown = |name: &str| Some(StepProblem::UnknownPlaceholder(name.to_owned()));
        check("kind = \"pivot\"\nbody = [\"{c.id}\"]", unknown("c"));
        check("kind = \"pivot\"\nbody = [\"{saga.id}\"]", None);
        check("kind = \"pivot\"\nbody = [\"{saga.name}\"]", unknown("saga"));
        check("kind = \"pivot\"\nbody = [\"{b.id}\"]", unknown("b"));
        check("undo = \"http://a/{c}\"", unknown("c"));
        check("undo = 'http://a/'\nundo_body = ['{a.id}', '{b.id}']", None);
        check("undo = 'http://a/'\nundo_body = ['{c.id}']", unknown("c"));
        check("kind = 'pivot'\nundo_body = []", Some(StepProblem::UselessUndoBody));
        check(
            "undo = 'http://a/'\nundo_method = 'GET'\nundo_body = []",
            Some(StepProblem::UselessUndoBody),
        );
        check("undo = \"http://a/{c\"", Some(StepProblem::Unclosed));
    }

    #[test]
    fn json_is_read_as_well() {
        let text = r#"{"saga": {"name": "a"}, "step": [{"name": "b", "kind": "pivot", "call": "http://c"}]}"#;
        let definition = Definition::parse(text).expect("valid");
        let again = serde_json::to_string(&definition).expect("plain data");
        assert_eq!(Definition::parse(&again), Ok(definition));
        assert!(matches!(Definition::parse("{"), Err(DefinitionError::Syntax(_))));
        let bad_name = Definition::parse(r#"{"saga": {"name": "A b"}, "step": []}"#);
        assert_eq!(bad_name, Err(DefinitionError::Name("A b".to_owned())));
        let lock = r#"{"saga": {"name": "a", "locks": ["{b.id}"]}, "step": []}"#;
        assert_eq!(Definition::parse(lock), Err(DefinitionError::StepCount(0)));
        let lock = lock.replace("[]", r#"[{"name": "b", "kind": "pivot", "call": "http://c"}]"#);
        assert_eq!(Definition::parse(&lock), Err(DefinitionError::Lock("{b.id}".to_owned())));
    }

    #[test]
    fn no_request_needs_a_step_that_can_be_skipped() {
        let risky = "kind = 'read-only'\nwhen = { input.risk = ['high'] }";
        let check = |rest: &str, expect| {
            assert_eq!(problem(&(step("a", risky) + &step("b", rest))), expect, "{rest}");
        };
        check(&format!("{risky}\nbody = '{{a.id}}'"), None);
        check("kind = 'pivot'\nunless = { 'a.refused' = true }", None);
        check("kind = 'pivot'\nbody = '{a.id}'", Some(StepProblem::MayBeSkipped("a".to_owned())));
        check(
            "kind = 'pivot'\nwhen = { b.id = 1 }",
            Some(StepProblem::UnknownPlaceholder("b".to_owned())),
        );
        check(
            "kind = 'pivot'\nwhen = { input.n = ['>1', '=>2'] }",
            Some(StepProblem::Comparison("=>2".to_owned())),
        );
        check(
            "kind = 'pivot'\nwhen = { input.n = ['!=DE', '!=AT'] }",
            Some(StepProblem::NegationInList),
        );
        for pattern in ["a.id = []", "a = {}", "a.id = [[1]]", "'{a.id}' = 1"] {
            check(&format!("kind = 'pivot'\nwhen = {{ {pattern} }}"), Some(StepProblem::Condition));
        }
    }
}

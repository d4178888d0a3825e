//! Selects the streaming check for a model and a level.

use super::{CounterCheck, RegisterCheck, Sessions, SetCheck, Stop, Versions, run};
use crate::format::{BadInput, Event, EventKind};
use crate::level::Level;
use crate::limits::Budget;
use crate::model::Kind;
use crate::subject::Subject;
use crate::verdict::Report;

const SESSION_GUARANTEES: [Level; 4] = [
    Level::ReadYourWrites,
    Level::MonotonicReads,
    Level::MonotonicWrites,
    Level::WritesFollowReads,
];

/// Why [`check`] has no report.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error(transparent)]
    Input(#[from] BadInput),
    /// The check could not start.
    #[error(transparent)]
    Stopped(#[from] Stop),
    #[error("no streaming check supports this model and level")]
    Unsupported,
    #[error("values are pairs of a key and a value")]
    KeysInValues,
}

/// Checks events while reading them. Returns the level, which is the model's default without
/// `level`, and the report.
///
/// # Errors
/// [`StreamError`].
pub fn check(
    events: impl Iterator<Item = Result<Event, BadInput>>,
    name: &str,
    model: Option<Subject>,
    level: Option<Level>,
    budget: &Budget<'_>,
) -> Result<(Level, Report), StreamError> {
    let Some(Subject::Objects(kind)) = model else { return Err(StreamError::Unsupported) };
    let mut has_tuples = false;
    let events = events.inspect(|event| has_tuples |= event.as_ref().is_ok_and(names_key_in_tuple));
    let checked = match (kind, level) {
        (Kind::Register, Some(level)) if SESSION_GUARANTEES.contains(&level) => {
            (level, run(events, name, Sessions::new(Versions::Unordered, budget)?, budget)?)
        }
        (Kind::Register, None | Some(Level::Linearizable)) => {
            (Level::Linearizable, run(events, name, RegisterCheck::new(budget)?, budget)?)
        }
        (Kind::Counter, None | Some(Level::Invariant)) => {
            (Level::Invariant, run(events, name, CounterCheck::new(budget)?, budget)?)
        }
        (Kind::Set, None | Some(Level::Invariant)) => {
            (Level::Invariant, run(events, name, SetCheck::new(budget)?, budget)?)
        }
        _ => return Err(StreamError::Unsupported),
    };
    if has_tuples { Err(StreamError::KeysInValues) } else { Ok(checked) }
}

/// Whether this is a read with the input `[k nil]`, as tests with independent keys write it. Whole
/// histories are split by key, single events are not.
fn names_key_in_tuple(event: &Event) -> bool {
    let is_read = matches!(&*event.f, "read" | "r" | "get");
    let is_call = matches!(event.what, EventKind::Invoke | EventKind::Whole(_));
    is_read && is_call && event.value.as_pair().is_some_and(|(_, value)| value.is_nil())
}

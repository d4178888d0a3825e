//! The record of a step.

use crate::definition::Definition;
use crate::json::Json;
pub use quorate_idempotency::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Step")]
pub struct StepRecord {
    pub name: String,
    pub state: StepState,
    /// How often it was called, as far as this was saved.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub attempts: u32,
    /// How often its undo operation was called, as far as this was saved.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub undo_attempts: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at_ms: Option<u64>,
    /// Since when it waits for the reply to its call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_at_ms: Option<u64>,
    /// How often the reply did not come in time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unanswered: u32,
    /// When its outcome was known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_at_ms: Option<u64>,
    /// What the service responded.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub result: Json,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StepState {
    /// It was not called.
    Planned,
    /// It is called as soon as the earlier steps are done, without another record. So it may have
    /// been called.
    Ready,
    /// It may have been called, and its outcome is unknown.
    Started,
    Done,
    /// Its condition did not hold, so it was never called.
    Skipped,
    /// The service refused. There is nothing to undo.
    Refused,
    /// It had no outcome in all of its attempts. It may have had an effect, so it is undone.
    Failed,
    Undone,
}

impl StepState {
    /// Whether its `undo` must be called if the saga is undone.
    pub(crate) fn needs_undo(self) -> bool {
        matches!(self, StepState::Done | StepState::Failed)
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Why a saga cannot be undone after a step that did not happen.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CannotCompensate {
    #[error(
        "{0} was done, and the saga cannot undo it; if somebody has undone it by hand, name it in `undone`, and else \
             use `done` for the current step"
    )]
    NotUndone(String),
    #[error("{0} in `undone` is no step that was done and that the saga cannot undo")]
    NothingToUndo(String),
}

/// The steps in `undone` that the saga cannot undo, and that somebody has undone by hand.
///
/// # Errors
/// If these are not all, or too many.
pub(crate) fn undone_by_hand(
    definition: &Definition,
    steps: &[StepRecord],
    undone: &[String],
) -> Result<Vec<usize>, CannotCompensate> {
    let is_final = |at: &usize| {
        *at >= definition.pivot()
            && steps[*at].state == StepState::Done
            && definition.steps[*at].kind.has_effect()
    };
    let done: Vec<usize> = (0..steps.len()).filter(is_final).collect();
    if let Some(at) = done.iter().find(|at| !undone.contains(&steps[**at].name)) {
        return Err(CannotCompensate::NotUndone(steps[*at].name.clone()));
    }
    match undone.iter().find(|name| !done.iter().any(|at| steps[*at].name == **name)) {
        Some(other) => Err(CannotCompensate::NothingToUndo(other.clone())),
        None => Ok(done),
    }
}

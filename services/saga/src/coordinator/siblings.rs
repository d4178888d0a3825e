//! The calls of steps that run at the same time as the current one.
//!
//! **Idea.** The record of a saga changes step by step, in their order. The services of several
//! steps can be called at once, because the record says that all of them have started. A response
//! waits here until it is the turn of its step. If this node dies, another one calls these services
//! again, one after another.

use crate::response::CallResult;
use std::collections::BTreeMap;

/// The calls by the positions of their steps: their numbers, and their results.
#[derive(Default)]
pub(super) struct Siblings(BTreeMap<usize, (u64, Option<CallResult>)>);

impl Siblings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, step: usize) -> bool {
        self.0.contains_key(&step)
    }

    pub(super) fn on_called(&mut self, step: usize, number: u64) {
        self.0.insert(step, (number, None));
    }

    /// Keeps a response, if it belongs to one of these calls.
    pub(super) fn on_response(&mut self, number: u64, response: CallResult) {
        if let Some((_, kept)) = self.0.values_mut().find(|(sibling, _)| *sibling == number) {
            *kept = Some(response);
        }
    }

    /// It is the turn of this step.
    pub(super) fn take(&mut self, step: usize) -> Option<(u64, Option<CallResult>)> {
        self.0.remove(&step)
    }
}

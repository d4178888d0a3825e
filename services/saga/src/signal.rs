//! Signals: what a step that calls nobody waits for.

use crate::sizes::memory_len_bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a step waits for.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Signal {
    /// The step is done, with this result.
    Done(Value),
    /// The saga is undone, for this reason.
    Refused(String),
}

/// Why a signal was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoSignal {
    #[error("this saga has no step with this name that waits for a signal")]
    Unknown,
    #[error("the step has ended before, with another result")]
    TooLate,
    #[error("a step that cannot be undone comes before this one, so a signal cannot refuse it")]
    PastPivot,
}

impl Signal {
    /// About how much memory it needs.
    pub(crate) fn memory_len_bytes(&self) -> usize {
        match self {
            Signal::Done(result) => memory_len_bytes(result),
            Signal::Refused(why) => why.len(),
        }
    }
}

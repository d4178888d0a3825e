//! Signals: what a step waits for.

use crate::json::Json;
use crate::sizes::memory_len_bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a step waits for.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Signal {
    /// The step is done, with this result.
    Done(Json),
    /// The saga is undone, for this reason.
    Refused(String),
}

/// An event with the id of a saga. The definition says whether it is a signal.
#[derive(Clone, PartialEq, Debug)]
pub struct Reply {
    /// The topic or stream, as the definition names it.
    pub url: String,
    /// The [run](crate::Saga::run) that it answers, if it names one.
    pub run: Option<String>,
    /// The step that it answers, if it names one.
    pub step: Option<String>,
    /// Its type; can be empty.
    pub kind: String,
    pub payload: Json,
}

/// Why a signal was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoSignal {
    #[error("this saga has no step with this name that waits for a signal")]
    Unknown,
    #[error("the step has had another outcome before")]
    TooLate,
    #[error("at this step, the saga only goes forward, so a signal cannot refuse it")]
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

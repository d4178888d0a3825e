//! The node that drives a saga, as its record names it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A node that drives sagas.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Driver {
    pub node: String,
    /// The revision at which it registered. A restarted node gets a new one.
    pub epoch: i64,
    /// Since when it has driven this saga.
    #[serde(default)]
    pub since_ms: u64,
    /// The saga was waiting then, so it took the saga from nobody.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_wait: bool,
}

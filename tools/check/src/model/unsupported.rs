//! Errors for operations that a model does not support.

use super::{Model, UnsupportedOp};
use crate::history::{Op, Value};

impl UnsupportedOp {
    /// The function of `op` is not one of the `known` functions.
    pub fn function<M: Model>(op: &Op, known: &'static str) -> Self {
        UnsupportedOp::UnknownFunction { model: M::NAME, f: op.f.to_string(), known }
    }

    /// The value `given` in `op` is not what the model `wanted`.
    pub fn value<M: Model>(op: &Op, wanted: &'static str, given: &Value) -> Self {
        UnsupportedOp::WrongValue {
            model: M::NAME,
            f: op.f.to_string(),
            wanted,
            given: given.to_string(),
        }
    }
}

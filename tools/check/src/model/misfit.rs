//! Errors for operations that a model does not support.

use super::{Misfit, Model};
use crate::history::{Op, Value};

impl Misfit {
    /// The function of `op` is not one of the `known` functions.
    pub fn function<M: Model>(op: &Op, known: &'static str) -> Self {
        Misfit::UnknownFunction { model: M::NAME, f: op.f.to_string(), known }
    }

    /// The value `given` in `op` is not what the model `wanted`.
    pub fn value<M: Model>(op: &Op, wanted: &'static str, given: &Value) -> Self {
        Misfit::WrongValue { model: M::NAME, f: op.f.to_string(), wanted, given: given.to_string() }
    }
}

//! Steps that run only for certain inputs or results.
//!
//! **Invariant.** A request uses the result of a step with a condition only if it has the same
//! condition. So no placeholder refers to a step that was skipped.

use super::comparison::Comparison;
use super::{Step, StepProblem, check_paths};
use crate::json::Json;
use crate::template::{Scope, root_of};
use serde_json::{Map, Value};

/// Each path must have one of its values: `{ check.risk = ["medium", "high"], input.amount = ">100"
/// }`.
pub type Pattern = Map<String, Value>;

/// The paths of a pattern, with the values that each may have. In TOML, a key with dots is a nested
/// table.
fn tests_of(pattern: &Pattern) -> Vec<(String, &[Value])> {
    let mut tests = Vec::new();
    for (name, expected) in pattern {
        match expected {
            Value::Object(inner) if !inner.is_empty() => {
                tests.extend(
                    tests_of(inner)
                        .into_iter()
                        .map(|(path, values)| (format!("{name}.{path}"), values)),
                );
            }
            Value::Array(values) => tests.push((name.clone(), &values[..])),
            value => tests.push((name.clone(), std::slice::from_ref(value))),
        }
    }
    tests
}

/// Whether a value is the expected one. `None` if that is a comparison with a value of another
/// type.
fn matches(found: &Json, expected: &Value) -> Option<bool> {
    match expected.as_str().and_then(Comparison::parse) {
        Some(comparison) => comparison.holds(found),
        None => Some(*found == Json::from(expected.clone())),
    }
}

/// A path without a value passes no test.
fn passes((path, values): &(String, &[Value]), scope: &impl Scope) -> bool {
    scope
        .find(path)
        .is_some_and(|found| values.iter().any(|value| matches(found, value) == Some(true)))
}

impl Step {
    pub(crate) fn has_condition(&self) -> bool {
        !self.when.is_empty() || !self.unless.is_empty()
    }

    /// Whether the values for which `is_known` holds are enough to say that it does not run.
    /// `is_known` gets the input or a step by its name.
    pub(crate) fn is_skipped(&self, scope: &impl Scope, is_known: &dyn Fn(&str) -> bool) -> bool {
        let fails_when = tests_of(&self.when)
            .iter()
            .any(|test| is_known(root_of(&test.0)) && !passes(test, scope));
        let unless = tests_of(&self.unless);
        let passes_unless =
            unless.iter().all(|test| is_known(root_of(&test.0)) && passes(test, scope));
        fails_when || (!unless.is_empty() && passes_unless)
    }

    /// The first path in `root` that its condition tests, and that has no value.
    pub(crate) fn untestable_path(&self, scope: &impl Scope, root: &str) -> Option<String> {
        let paths =
            tests_of(&self.when).into_iter().chain(tests_of(&self.unless)).map(|(path, _)| path);
        paths.filter(|path| root_of(path) == root).find(|path| scope.find(path).is_none())
    }

    /// Checks that the values in `root` can be compared. Otherwise, an amount such as "1,000" would
    /// skip a review.
    pub(super) fn check_compared(&self, scope: &impl Scope, root: &str) -> Result<(), String> {
        for (path, values) in tests_of(&self.when).iter().chain(&tests_of(&self.unless)) {
            let Some(found) =
                scope.find(path).filter(|found| root_of(path) == root && !found.is_null())
            else {
                continue;
            };

            let results: Vec<Option<bool>> =
                values.iter().map(|value| matches(found, value)).collect();
            if results.contains(&None) && !results.contains(&Some(true)) {
                return Err(format!(
                    "{path} has the wrong type for the comparison in the step {}",
                    self.name
                ));
            }
        }
        Ok(())
    }

    /// Whether it has a result whenever the `later` step runs.
    pub(super) fn runs_with(&self, later: &Step) -> bool {
        !self.has_condition() || (self.when == later.when && self.unless == later.unless)
    }

    /// `known` says whether a path belongs to the input or to an earlier step.
    pub(super) fn check_condition(&self, known: impl Fn(&str) -> bool) -> Result<(), StepProblem> {
        let is_plain =
            |value: &Value| matches!(value, Value::String(_) | Value::Number(_) | Value::Bool(_));
        for (path, values) in tests_of(&self.when).iter().chain(&tests_of(&self.unless)) {
            if values.is_empty() || !values.iter().all(is_plain) || path.contains(['{', '}']) {
                return Err(StepProblem::Condition);
            }

            let mut comparisons =
                values.iter().filter_map(Value::as_str).filter(|text| Comparison::is_meant(text));
            if let Some(wrong) = comparisons.find(|text| Comparison::parse(text).is_none()) {
                return Err(StepProblem::Comparison(wrong.to_owned()));
            }

            let is_negation = |value: &Value| {
                value.as_str().is_some_and(|text| text.trim_start().starts_with("!="))
            };
            if values.len() > 1 && values.iter().any(is_negation) {
                return Err(StepProblem::NegationInList);
            }
            check_paths(&[path], &known)?;
        }
        Ok(())
    }
}

//! Selects sagas for lists, and for operations on many of them at once.

use crate::json::Json;
use crate::keys::{ENDED, RUNNING, STUCK};
use crate::record::{Saga, Status};
use schemars::JsonSchema;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of distinct reasons in a summary. Reasons can contain ids, so there can be as
/// many as sagas.
const GROUPS_MAX: usize = 100;
/// Stands for the reasons beyond that.
const OTHER_REASONS: &str = "(other reasons)";
/// Stands for what differs between the reasons of a group. In [`Filter::because`], it stands for a
/// value of the saga.
const ANY: &str = "…";
/// How many values of a saga are searched in its reason.
const VALUES_MAX: usize = 256;
/// What a reason ends with, if a service has responded.
const STATUS: &str = "HTTP status";

/// The conditions for a saga. Without any, all sagas are selected.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Filter {
    pub definition: Option<String>,
    /// The step that it is at.
    pub step: Option<String>,
    pub status: Option<Status>,
    /// Only sagas that have not ended.
    pub is_active: bool,
    /// Only sagas that need an operator.
    pub needs_operator: bool,
    /// A substring of [`Saga::remark`], or a reason from a [`Summary`].
    pub because: Option<String>,
    /// It was created before this Unix time.
    pub created_before_ms: Option<u64>,
    /// It was created at this Unix time, or later.
    pub created_since_ms: Option<u64>,
    /// A substring of the id, of a lock, or of a value in the input, such as an order number. The
    /// saga with exactly this id comes first in a list.
    pub search: Option<String>,
}

impl Filter {
    /// Whether the saga meets all conditions.
    #[must_use]
    pub fn selects(&self, saga: &Saga) -> bool {
        let is_at = |name: &String| saga.current_step().is_some_and(|step| step.name == *name);
        self.definition.as_ref().is_none_or(|name| *name == saga.definition)
            && self.status.is_none_or(|status| status == saga.status)
            && !(self.is_active && saga.has_ended())
            && (!self.needs_operator || saga.needs_operator.is_some())
            && self.created_before_ms.is_none_or(|before_ms| saga.created_at_ms < before_ms)
            && self.created_since_ms.is_none_or(|since_ms| saga.created_at_ms >= since_ms)
            && self.step.as_ref().is_none_or(is_at)
            && self
                .because
                .as_ref()
                .is_none_or(|text| saga.remark().is_some_and(|why| matches(saga, why, text)))
            && self.search.as_ref().is_none_or(|text| {
                saga.id.contains(text)
                    || saga.locks.iter().any(|lock| lock.contains(text))
                    || contains(&saga.input, text)
            })
    }

    /// The keys that can contain or list such sagas, in the order of lists.
    pub(crate) fn prefixes(&self) -> &'static [&'static str] {
        match self.status {
            _ if self.needs_operator => &[STUCK],
            Some(Status::Running | Status::Compensating) => &[RUNNING],
            Some(Status::Completed | Status::Compensated) => &[ENDED],
            // One that has ended is at no step.
            None if self.is_active || self.step.is_some() => &[RUNNING],
            None => &[RUNNING, ENDED],
        }
    }
}

/// Whether the reason contains this text, in which [`ANY`] stands for a value of this saga.
fn matches(saga: &Saga, why: &str, text: &str) -> bool {
    why.contains(text) || text.contains(ANY) && general(saga, why).contains(text)
}

/// The reason without the values that only this saga has: otherwise, each saga could have a reason
/// of its own.
fn general(saga: &Saga, why: &str) -> String {
    let (text, status) = why.split_at(why.find(STATUS).unwrap_or(why.len()));
    let mut own = vec![saga.id.clone()];
    let results = saga.steps.iter().map(|step| &step.result);
    results.chain([&saga.input]).for_each(|value| add_texts(value, &mut own));
    // A value can be a part of another one.
    own.sort_unstable_by_key(|value| Reverse(value.len()));
    let own = own.iter().filter(|value| (2..=text.len()).contains(&value.len())).take(VALUES_MAX);
    own.fold(text.to_owned(), |text, value| without(&text, value)) + status
}

fn add_texts(value: &Json, texts: &mut Vec<String>) {
    match value {
        Json::String(text) => texts.push(text.clone()),
        Json::Number(number) => texts.push(number.to_string()),
        Json::Array(values) => values.iter().for_each(|value| add_texts(value, texts)),
        Json::Object(fields) => fields.values().for_each(|value| add_texts(value, texts)),
        Json::Null | Json::Bool(_) => {}
    }
}

/// Replaces a value where it is not a part of a longer word.
fn without(text: &str, value: &str) -> String {
    let is_word = |next: Option<char>| next.is_some_and(char::is_alphanumeric);
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(value) {
        out += before;
        let is_whole = !is_word(out.chars().next_back()) && !is_word(after.chars().next());
        out += if is_whole { ANY } else { value };
        rest = after;
    }
    out + rest
}

/// Whether a value in the input contains this text.
fn contains(input: &Json, text: &str) -> bool {
    match input {
        Json::String(value) => value.contains(text),
        Json::Number(digits) => **digits == *text,
        Json::Array(values) => values.iter().any(|value| contains(value, text)),
        Json::Object(fields) => fields.values().any(|value| contains(value, text)),
        Json::Null | Json::Bool(_) => false,
    }
}

/// What sagas of one group have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, JsonSchema)]
struct Kind {
    definition: String,
    status: &'static str,
    step: Option<String>,
    because: Option<String>,
}

/// How many sagas there are, grouped by what is wrong with them.
#[derive(Default, Debug)]
pub struct Summary(BTreeMap<Kind, u64>);

/// A group of sagas, for JSON.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "SagaGroup")]
pub struct Group<'a> {
    count: u64,
    #[serde(flatten)]
    kind: &'a Kind,
}

impl Summary {
    pub(crate) fn add(&mut self, saga: &Saga) {
        let because = saga.remark().map(|why| general(saga, why));
        let step = saga.current_step().map(|step| step.name.clone());
        let mut kind =
            Kind { definition: saga.definition.clone(), status: saga.status.name(), step, because };
        if self.0.len() >= GROUPS_MAX && !self.0.contains_key(&kind) {
            kind.because = Some(OTHER_REASONS.to_owned());
        }
        *self.0.entry(kind).or_default() += 1;
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// The largest groups first.
    #[must_use]
    pub fn groups(&self) -> Vec<Group<'_>> {
        let mut groups: Vec<Group<'_>> =
            self.0.iter().map(|(kind, count)| Group { count: *count, kind }).collect();
        groups.sort_by_key(|group| Reverse(group.count));
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::{Filter, GROUPS_MAX, Summary};
    use crate::record::{Saga, Status};
    use serde_json::json;

    fn stuck(why: &str) -> Saga {
        let saga = json!({
            "id": "order-7", "definition": "order", "version": 1, "status": "running", "needs_operator": why,
            "created_at_ms": 5000, "drivers": [], "input": { "customer": "ann" }, "locks": ["account/12"],
            "steps": [{ "name": "reserve", "state": "done" }, { "name": "charge", "state": "started" }],
        });
        serde_json::from_value(saga).expect("a record")
    }

    #[test]
    fn every_condition_counts() {
        let saga = stuck("charge: HTTP status 400");
        let all = Filter {
            definition: Some("order".to_owned()),
            step: Some("charge".to_owned()),
            status: Some(Status::Running),
            is_active: true,
            needs_operator: true,
            because: Some("400".to_owned()),
            created_before_ms: Some(5001),
            created_since_ms: Some(5000),
            search: Some("ann".to_owned()),
        };
        assert!(Filter::default().selects(&saga) && all.selects(&saga));
        let others = [
            Filter { definition: Some("trip".to_owned()), ..all.clone() },
            Filter { step: Some("reserve".to_owned()), ..all.clone() },
            Filter { status: Some(Status::Compensating), ..all.clone() },
            Filter { because: Some("500".to_owned()), ..all.clone() },
            Filter { created_before_ms: Some(5000), ..all.clone() },
            Filter { created_since_ms: Some(5001), ..all.clone() },
            Filter { search: Some("bob".to_owned()), ..all.clone() },
        ];
        assert!(others.iter().all(|other| !other.selects(&saga)));
        let active = Filter { is_active: true, ..Filter::default() };
        assert!(active.selects(&saga));
        let mut other = saga;
        other.needs_operator = None;
        assert!(!all.selects(&other));
        other.status = Status::Completed;
        assert!(!active.selects(&other));
    }

    #[test]
    fn a_step_that_is_being_undone_is_the_current_one() {
        let mut saga = stuck("undoing reserve: HTTP status 500");
        saga.status = Status::Compensating;
        saga.steps[1].state = crate::step::StepState::Refused;
        assert_eq!(saga.current_step(), None, "nothing was called yet");
        saga.steps[0].undo_attempts = 1;
        assert_eq!(saga.current_step().map(|step| &*step.name), Some("reserve"));
    }

    #[test]
    fn a_summary_is_short_even_if_every_saga_has_its_own_reason() {
        let mut summary = Summary::default();
        (0..1_000).for_each(|id| summary.add(&stuck(&format!("order {id} is unknown"))));
        (0..2_000).for_each(|_| summary.add(&stuck("order 1 is unknown")));
        let groups = summary.groups();
        assert_eq!((summary.count(), groups.len()), (3_000, GROUPS_MAX + 1));
        assert_eq!((groups[0].count, groups[1].count), (2_001, 900));
    }

    #[test]
    fn sagas_with_the_same_problem_are_in_one_group() {
        let check = |why: &str, expect: &str| {
            let saga = stuck(why);
            let mut summary = Summary::default();
            summary.add(&saga);
            assert_eq!(summary.groups()[0].kind.because.as_deref(), Some(expect));
            let alike = Filter { because: Some(expect.to_owned()), ..Filter::default() };
            assert!(alike.selects(&saga), "an operator can copy {expect:?}");
            assert!(!alike.selects(&stuck("no response")));
        };
        check(
            "charge: ann has no money (HTTP status 402)",
            "charge: … has no money (HTTP status 402)",
        );
        check("charge: order-7 of joann is unknown", "charge: … of joann is unknown");
        check("charge: HTTP status 400", "charge: HTTP status 400");
    }
}

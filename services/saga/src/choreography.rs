//! Sagas without a coordinator: services react to each other's events, and nobody sees the whole.
//!
//! **Idea.** Each event names the thing that it is about. With a list of the events that should
//! follow each other, all events about one thing make up an instance, and what is missing can be
//! seen.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of expected events.
const EXPECTED_MAX: usize = 64;
/// How many events an instance lists. Later ones are not saved.
const EVENTS_MAX: usize = 256;
const NAME_LEN_MAX_BYTES: usize = 128;

/// The events that should follow each other.
///
/// ```
/// let text = r#"
///     [[event]]
///     name = "OrderPaid"
///     [[event]]
///     name = "OrderSent"
///     after = "OrderPaid"
///     within_s = 86400
///     unless = ["OrderCanceled"]
/// "#;
/// quorate_saga::Choreography::parse(text).expect("valid");
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Choreography {
    #[serde(rename = "event")]
    events: Vec<Expected>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ExpectedEvent")]
struct Expected {
    name: String,
    /// The event that it should follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    after: Option<String>,
    /// How soon after that event it is due. Without this, it is never late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    within_s: Option<u64>,
    /// After one of these events, it is no longer expected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unless: Vec<String>,
}

/// Why a choreography is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChoreographyError {
    #[error("the choreography is not valid: {0}")]
    Syntax(String),
    #[error("a choreography has from 1 to {EXPECTED_MAX} events, each with a name of its own")]
    Events,
    #[error("{0:?} follows {1:?}, which is no earlier event")]
    After(String, String),
}

/// Something that has happened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ObservedEvent {
    pub name: String,
    /// Recognizes an event that arrives twice.
    pub id: String,
    pub at_ms: u64,
}

/// Everything that has happened to one thing, in the order of arrival.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Instance {
    pub events: Vec<ObservedEvent>,
    /// The Unix time with which the index lists it: see [`Instance::due_ms`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_ms: Option<u64>,
}

/// An event that should come.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, JsonSchema)]
#[schemars(rename = "MissingEvent")]
pub struct Missing {
    pub name: String,
    pub after: String,
    /// The Unix time after which it is late, if it has a limit.
    pub due_ms: Option<u64>,
    pub is_late: bool,
}

impl Choreography {
    /// Reads TOML or JSON.
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(text: &str) -> Result<Choreography, ChoreographyError> {
        let choreography: Result<Choreography, String> = if text.trim_start().starts_with('{') {
            serde_json::from_str(text).map_err(|error| error.to_string())
        } else {
            toml::from_str(text).map_err(|error| error.to_string())
        };
        let choreography = choreography.map_err(ChoreographyError::Syntax)?;
        let mut names = BTreeSet::new();
        for Expected { name, after, .. } in &choreography.events {
            if let Some(after) = after.as_ref().filter(|after| !names.contains(*after)) {
                return Err(ChoreographyError::After(name.clone(), after.clone()));
            }
            if !is_valid(name) || !names.insert(name) {
                return Err(ChoreographyError::Events);
            }
        }
        if !(1..=EXPECTED_MAX).contains(&names.len()) {
            return Err(ChoreographyError::Events);
        }
        Ok(choreography)
    }
}

fn is_valid(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_LEN_MAX_BYTES
}

impl Instance {
    /// Adds an event. Returns false if there is nothing to save, because it is there already or
    /// there are too many.
    pub fn add(&mut self, event: ObservedEvent) -> bool {
        let is_new = self.events.iter().all(|known| known.id != event.id);
        let has_capacity =
            self.events.len() < EVENTS_MAX && is_valid(&event.name) && is_valid(&event.id);
        if is_new && has_capacity {
            self.events.push(event);
        }
        is_new && has_capacity
    }

    /// The events that should come next.
    #[must_use]
    pub fn missing(&self, choreography: &Choreography, now_ms: u64) -> Vec<Missing> {
        let at_ms = |name: &String| {
            self.events.iter().find(|event| event.name == *name).map(|event| event.at_ms)
        };
        let missing = choreography.events.iter().filter_map(|expected| {
            let Expected { name, after, within_s, unless } = expected;
            let after = after.as_ref()?;
            let since_ms = at_ms(after)?;
            let is_open =
                at_ms(name).is_none() && unless.iter().all(|other| at_ms(other).is_none());
            let due_ms =
                within_s.map(|within_s| since_ms.saturating_add(within_s.saturating_mul(1_000)));
            let is_late = due_ms.is_some_and(|due_ms| due_ms < now_ms);
            is_open.then(|| Missing { name: name.clone(), after: after.clone(), due_ms, is_late })
        });
        missing.collect()
    }

    /// The Unix time after which one of the missing events is late.
    #[must_use]
    pub fn due_ms(&self, choreography: &Choreography) -> Option<u64> {
        self.missing(choreography, 0).iter().filter_map(|event| event.due_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::{Choreography, ChoreographyError, Instance, ObservedEvent};

    const DELIVERY: &str = r#"
        [[event]]
        name = "paid"
        [[event]]
        name = "packed"
        after = "paid"
        within_s = 60
        unless = ["canceled"]
        [[event]]
        name = "sent"
        after = "packed"
    "#;

    #[test]
    fn what_should_follow_is_missing() {
        let delivery = Choreography::parse(DELIVERY).expect("valid");
        let check = |events: &[&str], expect: &[(&str, bool)]| {
            let mut instance = Instance::default();
            for (at_ms, name) in events.iter().enumerate() {
                let event = ObservedEvent {
                    name: name.to_string(),
                    id: name.to_string(),
                    at_ms: at_ms as u64,
                };
                assert!(
                    instance.add(event.clone()) && !instance.add(event),
                    "the second one is a repetition"
                );
            }
            let missing = instance.missing(&delivery, 60_001);
            let missing: Vec<_> =
                missing.iter().map(|event| (event.name.as_str(), event.is_late)).collect();
            assert_eq!(missing, expect, "{events:?}");
        };
        check(&[], &[]);
        check(&["paid"], &[("packed", true)]);
        check(&["paid", "canceled"], &[]);
        check(&["paid", "packed"], &[("sent", false)]);
        check(&["other", "paid", "packed", "sent"], &[]);
    }

    #[test]
    fn impossible_orders_are_rejected() {
        let check = |text: &str, expect: ChoreographyError| {
            assert_eq!(Choreography::parse(text), Err(expect), "{text}");
        };
        check("event = []", ChoreographyError::Events);
        check(r#"{"event": [{"name": "a"}, {"name": "a"}]}"#, ChoreographyError::Events);
        let after = ChoreographyError::After("a".to_owned(), "b".to_owned());
        check(r#"{"event": [{"name": "a", "after": "b"}, {"name": "b"}]}"#, after);
    }
}

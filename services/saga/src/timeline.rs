//! A readable timeline of a saga.

use crate::record::{Saga, Status};
use crate::step::{StepRecord, StepState};
use schemars::JsonSchema;
use serde::Serialize;

/// An event with its time after the saga's creation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, JsonSchema)]
pub struct Moment {
    pub after_ms: u64,
    pub text: String,
}

impl Saga {
    /// Its events. Clocks of different nodes can differ, so the order is approximate around a
    /// change of drivers.
    #[must_use]
    pub fn timeline(&self) -> Vec<Moment> {
        let mut events = Vec::new();
        for (position, driver) in self.drivers.iter().enumerate() {
            let what = match position {
                0 => "starts it",
                _ if driver.after_wait => "continues it",
                _ => "takes over",
            };
            events.push((driver.since_ms, format!("{} {what}", driver.node)));
        }
        events.extend(self.notes.iter().map(|note| (note.at_ms, note.text.clone())));
        self.steps.iter().for_each(|step| add_step(step, &mut events));
        if let Some(ended_at_ms) = self.ended_at_ms {
            let reason = self.reason.as_deref().unwrap_or_default();
            let text = match self.status {
                Status::Compensated => format!("everything is undone, because {reason}"),
                _ => "everything is done".to_owned(),
            };
            events.push((ended_at_ms, text));
        }
        events.sort_by_key(|(at_ms, _)| *at_ms);
        let moment = |(at_ms, text): (u64, String)| Moment {
            after_ms: at_ms.saturating_sub(self.created_at_ms),
            text,
        };
        events.into_iter().map(moment).collect()
    }
}

fn add_step(step: &StepRecord, events: &mut Vec<(u64, String)>) {
    let name = &step.name;
    events.extend(step.started_at_ms.map(|at_ms| (at_ms, format!("{name}: started"))));
    if let Some(at_ms) = step.ended_at_ms {
        let outcome = match step.state {
            StepState::Refused => "refused",
            StepState::Skipped => "skipped",
            _ => "done",
        };
        events.push((at_ms, format!("{name}: {outcome}{}", repeated(step.attempts))));
    }
    if let Some(at_ms) = step.undone_at_ms {
        events.push((at_ms, format!("{name}: undone{}", repeated(step.undo_attempts))));
    }
}

fn repeated(attempts: u32) -> String {
    if attempts > 1 { format!(" after {attempts} attempts") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use crate::record::Saga;

    #[test]
    fn events_are_listed_in_order() {
        let text = r#"{
            "id": "1", "definition": "order", "version": 1, "status": "compensated",
            "reason": "charge refused: no money", "created_at_ms": 1000, "ended_at_ms": 1900,
            "drivers": [
                {"node": "n1", "epoch": 1, "since_ms": 1000}, {"node": "n2", "epoch": 2, "since_ms": 1500}
            ],
            "steps": [
                {"name": "reserve", "state": "undone", "attempts": 1, "undo_attempts": 1,
                 "started_at_ms": 1000, "ended_at_ms": 1010, "undone_at_ms": 1900},
                {"name": "charge", "state": "refused", "attempts": 3, "started_at_ms": 1010, "ended_at_ms": 1800}
            ],
            "input": {}
        }"#;
        let saga: Saga = serde_json::from_str(text).expect("a record");
        let lines: Vec<String> = saga
            .timeline()
            .iter()
            .map(|moment| format!("{} {}", moment.after_ms, moment.text))
            .collect();
        let expect = [
            "0 n1 starts it",
            "0 reserve: started",
            "10 reserve: done",
            "10 charge: started",
            "500 n2 takes over",
            "800 charge: refused after 3 attempts",
            "900 reserve: undone",
            "900 everything is undone, because charge refused: no money",
        ];
        assert_eq!(lines, expect);
    }
}

//! The faults of a run, as an experiment that `quorate chaos experiment` repeats in another lab.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Further ones are not recorded.
const ACTIONS_MAX: usize = 1000;
/// The check waits for the nodes to agree, and then judges all requests.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

/// What a click does.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug)]
#[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
pub(super) enum Action {
    Link { between: [usize; 2], cut: bool },
    Delay { ms: u64 },
    Pause { node: usize },
    Resume { node: usize },
    Kill { node: usize },
    Clock { node: usize, ahead_s: u64 },
    Heal,
    Check,
}

/// What was done since the last check.
#[derive(Default)]
pub(super) struct Actions(Vec<(Instant, Action)>);

impl Actions {
    pub(super) fn add(&mut self, action: Action) {
        if self.0.last().is_some_and(|(_, last)| *last == Action::Check) {
            self.0.clear();
        }
        if self.0.len() < ACTIONS_MAX {
            self.0.push((Instant::now(), action));
        }
    }
}

/// The file for `quorate chaos experiment`. It repeats the actions at the same intervals in the lab
/// at `address`, and then lets the checker judge what the clients saw.
pub(super) fn experiment(actions: &Actions, address: &str) -> Value {
    let post = |name: &str, action: &Action, pause: Duration| {
        json!({
            "type": "action",
            "name": name,
            "pauses": { "after": pause.as_millis() as f64 / 1e3 },
            "provider": {
                "type": "http",
                "method": "POST",
                "url": format!("http://{address}/lab/actions"),
                "headers": { "Content-Type": "application/json" },
                "arguments": action,
                "timeout": CHECK_TIMEOUT.as_secs(),
            },
        })
    };

    // Each fault is followed by a pause until the next one. The last pause ends with the final
    // check, or now.
    let faults: Vec<_> = actions.0.iter().filter(|(_, action)| *action != Action::Check).collect();
    let end = actions
        .0
        .last()
        .filter(|(_, last)| *last == Action::Check)
        .map_or_else(Instant::now, |(at, _)| *at);
    let next = faults.iter().skip(1).map(|(at, _)| *at).chain([end]);
    let faults = faults.iter().zip(next);
    let mut method: Vec<Value> = faults
        .map(|((at, action), next)| post(&name(action), action, next.duration_since(*at)))
        .collect();
    method.push(post("check what the clients saw", &Action::Check, Duration::ZERO));

    json!({
        "title": "No client sees what its keyspace forbids",
        "description": "Recorded in the lab. Start it with: quorate up --lab",
        "steady-state-hypothesis": {
            "title": "What the clients saw is allowed",
            "probes": [{
                "type": "probe",
                "name": "verdict",
                "tolerance": 200,
                "provider": { "type": "http", "url": format!("http://{address}/lab/verdict") },
            }],
        },
        "method": method,
        "rollbacks": [post("repair everything", &Action::Heal, Duration::ZERO)],
    })
}

fn name(action: &Action) -> String {
    match action {
        Action::Link { between: [one, other], cut } => {
            let verb = if *cut { "cut" } else { "repair" };
            format!("{verb} the link between nodes {} and {}", one + 1, other + 1)
        }
        Action::Delay { ms } => format!("set the round trip to {ms} ms"),
        Action::Pause { node } => format!("pause node {}", node + 1),
        Action::Resume { node } => format!("let node {} continue", node + 1),
        Action::Kill { node } => format!("kill node {}", node + 1),
        Action::Clock { node, ahead_s } => {
            format!("set the clock of node {} {ahead_s} s ahead", node + 1)
        }
        Action::Heal => "repair everything".to_owned(),
        Action::Check => "check what the clients saw".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Action, Actions, experiment};
    use quorate_chaos::experiment::Experiment;

    #[test]
    fn a_run_becomes_an_experiment_that_ends_with_a_check() {
        let names = |actions: &Actions| {
            let file = experiment(actions, "127.0.0.1:2370");
            Experiment::parse(&file.to_string(), |_| None).expect("it is valid");
            let method = file["method"].as_array().expect("a list").iter();
            method
                .map(|step| step["name"].as_str().unwrap_or_default().to_owned())
                .collect::<Vec<_>>()
        };
        let mut actions = Actions::default();
        actions.add(Action::Link { between: [0, 2], cut: true });
        let run = ["cut the link between nodes 1 and 3", "check what the clients saw"];
        assert_eq!(names(&actions), run);
        actions.add(Action::Check);
        assert_eq!(names(&actions), run);
        actions.add(Action::Kill { node: 1 });
        assert_eq!(
            names(&actions),
            ["kill node 2", "check what the clients saw"],
            "a new run begins"
        );
    }
}

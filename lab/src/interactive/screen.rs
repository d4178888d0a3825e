//! What the page of the lab shows.

use crate::levels::REGIONS;
use crate::levels::keyspaces::KEYSPACES;
use crate::levels::observations::{Observations, Request, Service};
use crate::levels::verdict::Checked;
use crate::regions::Link;
use quorate_check::verdict::VerdictKind;
use serde_json::{Value, json};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// How many results of the past the page shows for each node and keyspace.
const PAST_MAX: usize = 150;
/// A client gets the responses to a read and a write in this time, even if one of them times out.
const RESPONSES: Duration = Duration::from_millis(1100);
const STALE: Duration = Duration::from_secs(1);

/// What each level guarantees, in the order of the keyspaces.
const GUARANTEES: [&str; KEYSPACES.len()] = [
    "one order of all operations; every read is up to date",
    "one order of all writes; reads may be old",
    "every node accepts writes; effects never appear before their causes",
    "two nodes must have a write; they agree in the end",
];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NodeState {
    Running { leads: Vec<String> },
    Paused,
    Stopped,
}

/// The result of the checker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Nothing,
    /// The recording is full, and must be checked.
    Due,
    Running,
    Checked(Vec<Checked>),
    Failed(String),
}

/// What the clients of a node get from a keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ClientResults {
    Responses,
    StaleReads,
    Errors,
}

impl ClientResults {
    /// For the past, in which each result is one letter.
    fn letter(self) -> char {
        match self {
            ClientResults::Responses => 'a',
            ClientResults::StaleReads => 's',
            ClientResults::Errors => 'e',
        }
    }
}

#[derive(Clone, Default, Debug)]
struct Strip {
    past: VecDeque<char>,
    text: String,
}

pub(super) struct Screen {
    urls: Vec<String>,
    nodes: Vec<NodeState>,
    clocks_ahead: [Duration; REGIONS.len()],
    cut: BTreeSet<Link>,
    round_trip: Duration,
    strips: [[Strip; REGIONS.len()]; KEYSPACES.len()],
    recorded: usize,
    /// How the lab has adapted to a busy machine.
    notice: Option<String>,
    pub(super) verdict: Verdict,
}

impl Screen {
    pub(super) fn new(urls: &[String], notice: Option<String>) -> Screen {
        Screen {
            urls: urls.to_vec(),
            nodes: vec![NodeState::Stopped; REGIONS.len()],
            clocks_ahead: [Duration::ZERO; REGIONS.len()],
            cut: BTreeSet::new(),
            round_trip: Duration::ZERO,
            strips: Default::default(),
            recorded: 0,
            notice,
            verdict: Verdict::Nothing,
        }
    }

    /// Without a new `state`, the node keeps its last one.
    pub(super) fn set_node(
        &mut self,
        position: usize,
        state: Option<NodeState>,
        clock_ahead: Duration,
    ) {
        if let Some(state) = state {
            self.nodes[position] = state;
        }
        self.clocks_ahead[position] = clock_ahead;
    }

    pub(super) fn set_network(&mut self, cut: &BTreeSet<Link>, round_trip: Duration) {
        self.cut = cut.clone();
        self.round_trip = round_trip;
    }

    /// A new recording begins.
    pub(super) fn begin(&mut self) {
        self.recorded = 0;
    }

    /// Adds what clients got in their last round. They wait for `pause` after each request.
    pub(super) fn add(&mut self, observations: &Observations, pause: Duration) {
        // Before the end of the first round, a missing response is no error.
        let Some(since) = observations.now().checked_sub(RESPONSES + 2 * pause) else { return };

        let requests = observations.requests();
        self.recorded = requests.len();
        let recent = requests.iter().rev().take_while(|request| request.ended >= since);
        let recent: Vec<&Request> = recent.collect();
        for (keyspace, strips) in self.strips.iter_mut().enumerate() {
            for (region, strip) in strips.iter_mut().enumerate() {
                let is_here =
                    |request: &&&Request| request.keyspace == keyspace && request.region == region;
                let (got, text) = match self.nodes[region] {
                    NodeState::Paused | NodeState::Stopped => {
                        (ClientResults::Errors, "does not respond".to_owned())
                    }
                    NodeState::Running { .. } => result(recent.iter().filter(is_here).copied()),
                };
                strip.past.push_back(got.letter());
                strip.past.drain(..strip.past.len().saturating_sub(PAST_MAX));
                strip.text = text;
            }
        }
    }

    pub(super) fn json(&self) -> String {
        let nodes = self.nodes.iter().zip(REGIONS).zip(&self.urls).zip(&self.clocks_ahead);
        let nodes = nodes.map(|(((node, name), url), ahead)| {
            let (state, leads) = match node {
                NodeState::Running { leads } => ("running", &leads[..]),
                NodeState::Paused => ("paused", &[][..]),
                NodeState::Stopped => ("stopped", &[][..]),
            };
            json!({ "name": name, "state": state, "leads": leads, "url": url, "clock_ahead_s": ahead.as_secs() })
        });
        let links = (0..REGIONS.len())
            .flat_map(|region| (region + 1..REGIONS.len()).map(move |other| [region, other]));
        let links =
            links.map(|link| json!({ "between": link, "is_cut": self.cut.contains(&link) }));
        let keyspaces = KEYSPACES.iter().zip(&self.strips).zip(GUARANTEES).map(|((keyspace, strips), guarantee)| {
            let strips = strips.iter().map(|strip| json!({ "past": strip.past.iter().collect::<String>(), "text": strip.text }));
            json!({ "name": keyspace.name, "level": keyspace.level, "guarantee": guarantee, "nodes": strips.collect::<Vec<_>>() })
        });
        json!({
            "nodes": nodes.collect::<Vec<_>>(),
            "links": links.collect::<Vec<_>>(),
            "round_trip_ms": self.round_trip.as_millis() as u64,
            "keyspaces": keyspaces.collect::<Vec<_>>(),
            "notice": self.notice,
            "recorded": self.recorded,
            "verdict": self.verdict.json(),
        })
        .to_string()
    }
}

impl Verdict {
    /// Whether a client saw something that its keyspace forbids, or nobody could check it.
    pub(super) fn is_bad(&self) -> bool {
        match self {
            Verdict::Nothing | Verdict::Due | Verdict::Running => false,
            Verdict::Checked(all) => !all.iter().all(Checked::holds),
            Verdict::Failed(_) => true,
        }
    }

    fn json(&self) -> Value {
        let (state, text) = match self {
            Verdict::Nothing => return Value::Null,
            Verdict::Due => ("due", "The recording is full. Check it to continue.".to_owned()),
            Verdict::Running => (
                "running",
                "All links work again. The nodes exchange what they missed …".to_owned(),
            ),
            Verdict::Failed(error) => ("bad", error.clone()),
            Verdict::Checked(all) if all.iter().all(Checked::holds) => {
                let operations: usize = all.iter().map(|checked| checked.operations).sum();
                let text = format!(
                    "{operations} operations checked: no client saw anything that its keyspace forbids, and no acknowledged \
                     write is lost."
                );
                ("good", text)
            }
            Verdict::Checked(all) if all.iter().any(Checked::is_violated) => {
                ("bad", "A keyspace violated its guarantee. This is a bug.".to_owned())
            }
            Verdict::Checked(_) => {
                ("bad", "The check took too long, so the result is unknown.".to_owned())
            }
        };
        let checked = if let Verdict::Checked(checked) = self { &checked[..] } else { &[] };
        let details = checked.iter().zip(&KEYSPACES).map(|(checked, keyspace)| {
            let found = match (&checked.loss, checked.verdict_kind) {
                (Some(loss), _) => loss.clone(),
                (None, VerdictKind::Holds) => {
                    format!("{} operations are {}", checked.operations, keyspace.level)
                }
                (None, VerdictKind::Violated) => {
                    format!("the operations are not {}", keyspace.level)
                }
                (None, VerdictKind::Unknown) => "the check took too long".to_owned(),
            };
            json!({ "keyspace": keyspace.name, "text": found })
        });
        json!({ "state": state, "text": text, "details": details.collect::<Vec<_>>() })
    }
}

fn result<'a>(requests: impl Iterator<Item = &'a Request> + Clone) -> (ClientResults, String) {
    let staleness = requests.clone().map(|request| request.staleness).max().unwrap_or_default();
    let old = format!("{:.0} s old", staleness.as_secs_f64());
    match Service::of(requests) {
        Service::Full if staleness < STALE => {
            (ClientResults::Responses, "reads and writes".to_owned())
        }
        Service::Full => (ClientResults::StaleReads, format!("writes; reads {old}")),
        Service::ReadOnly if staleness < STALE => {
            (ClientResults::StaleReads, "reads only".to_owned())
        }
        Service::ReadOnly => (ClientResults::StaleReads, format!("reads only, {old}")),
        Service::Nothing => (ClientResults::Errors, "refuses".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Checked, ClientResults, Verdict, VerdictKind, result};
    use crate::levels::observations::Request;
    use std::time::Duration;

    #[test]
    fn results_say_what_clients_get() {
        let request = |is_write, succeeded, staleness_s| Request {
            keyspace: 0,
            region: 0,
            is_write,
            element: 0,
            sent: Duration::ZERO,
            ended: Duration::ZERO,
            succeeded,
            staleness: Duration::from_secs(staleness_s),
        };
        let check = |requests: &[Request], got: ClientResults, text: &str| {
            assert_eq!(result(requests.iter()), (got, text.to_owned()));
        };
        check(
            &[request(true, true, 0), request(false, true, 0)],
            ClientResults::Responses,
            "reads and writes",
        );
        check(
            &[request(true, true, 0), request(false, true, 4)],
            ClientResults::StaleReads,
            "writes; reads 4 s old",
        );
        check(
            &[request(true, false, 0), request(false, true, 4)],
            ClientResults::StaleReads,
            "reads only, 4 s old",
        );
        check(&[request(true, false, 0)], ClientResults::Errors, "refuses");
        check(&[], ClientResults::Errors, "refuses");
    }

    #[test]
    fn an_undecided_check_is_neither_a_success_nor_a_violation() {
        let cases = [
            (VerdictKind::Holds, None, "the result is unknown"),
            (VerdictKind::Violated, None, "violated its guarantee"),
            (VerdictKind::Unknown, Some("a write is lost".to_owned()), "violated its guarantee"),
        ];
        for (verdict_kind, loss, headline) in cases {
            let undecided =
                Checked { operations: 1, verdict_kind: VerdictKind::Unknown, loss: None };
            let verdict =
                Verdict::Checked(vec![undecided, Checked { operations: 1, verdict_kind, loss }]);
            let shown = verdict.json();
            assert!(verdict.is_bad());
            assert!(shown["text"].as_str().unwrap().contains(headline), "{shown}");
        }
    }
}

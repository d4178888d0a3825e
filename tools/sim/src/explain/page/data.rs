//! The data that the script of the page draws.

use crate::explain::describe_fault;
use crate::explain::pick::{Importance, weight};
use crate::protocols::{Protocol, Words};
use crate::scenario::{Fault, FaultKind, Target};
use crate::trace::{Actor, CallOutcome, Event, EventKind, Explanation};
use quorate_consensus::raft::Role;
use quorate_types::Time;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of events in a page. For longer runs, the earliest messages, log writes and
/// applied entries are omitted.
pub const MAX_DRAWN: usize = 200_000;
/// Maximum length of an event's text, in characters.
const MAX_DESCRIPTION_CHARS: usize = 600;
/// JavaScript represents integers up to this value exactly.
const MAX_EXACT: u64 = 1 << 53;

#[derive(Serialize)]
pub struct Page {
    /// The words of a single protocol. `null` for the product.
    words: Option<&'static Words>,
    /// The ids of the nodes that lie.
    liars: Vec<u64>,
    /// Name, type (0: world, 1: node, 2: client), id.
    tracks: Vec<(String, u8, Value)>,
    /// Kinds of messages, in order of first appearance.
    kinds: Vec<&'static str>,
    /// Time in nanoseconds, track, type (the position in [`EventKind`]), and further values that
    /// depend on the type.
    events: Vec<Value>,
    faults: Vec<Band>,
    violation: Option<Broken>,
    /// The end of the timeline.
    end: Value,
    /// Number of omitted events.
    pub left_out: usize,
}

/// A fault on the timeline.
#[derive(Serialize)]
struct Band {
    /// The position in the scenario.
    fault: usize,
    name: Value,
    description: String,
    from: Value,
    /// `null` if the fault was instantaneous.
    until: Option<Value>,
    /// The affected nodes. Empty if the fault affects the network as a whole.
    tracks: Vec<usize>,
}

#[derive(Serialize)]
struct Broken {
    at: Value,
    guarantee: String,
    description: String,
}

impl Page {
    pub fn of(story: &Explanation<'_>) -> Page {
        let tracks = tracks(story);
        let track_of: BTreeMap<Actor, usize> =
            tracks.iter().copied().enumerate().map(|(at, a)| (a, at)).collect();
        let protocol = story.scenario.protocol;
        let mut kinds = Vec::new();
        let drawn = drawn(story.events, MAX_DRAWN);
        let events =
            drawn.iter().map(|event| row(protocol, event, &track_of, &mut kinds)).collect();
        let last = story.events.last().map_or(Time(0), |event| event.at);
        let end = story.violation.map_or(last, |violation| violation.at.max(last));
        Page {
            words: protocol.map(Protocol::words),
            liars: story.scenario.liars.clone(),
            kinds,
            events,
            faults: bands(story, &track_of, end),
            violation: story.violation.map(|violation| Broken {
                at: number(violation.at.0),
                guarantee: violation.invariant.guarantee_in(protocol),
                description: violation.description.clone(),
            }),
            end: number(end.0),
            left_out: story.events.len() - drawn.len(),
            tracks: tracks.into_iter().map(track).collect(),
        }
    }
}

/// The world, the nodes of the scenario, and all others that appear in events.
fn tracks(story: &Explanation<'_>) -> Vec<Actor> {
    let node = Actor::Node;
    let mut actors = BTreeSet::new();
    actors.extend((1..=story.scenario.hosts().min(64)).map(|id| node(quorate_types::NodeId(id))));
    for event in story.events {
        actors.insert(event.actor);
        match &event.what {
            EventKind::Sent { to, .. } => actors.insert(node(*to)),
            EventKind::Delivered { from, .. } => actors.insert(node(*from)),
            _ => false,
        };
    }
    actors.remove(&Actor::World);
    std::iter::once(Actor::World).chain(actors).collect()
}

fn track(actor: Actor) -> (String, u8, Value) {
    let (sort, id) = match actor {
        Actor::World => (0, 0),
        Actor::Node(id) => (1, id.0),
        Actor::Client(client) => (2, client),
    };
    (actor.to_string(), sort, number(id))
}

/// All events, or at most `most`: those that change the cluster, and the latest of the others.
fn drawn(events: &[Event], most: usize) -> Vec<&Event> {
    let is_bulk = |event: &Event| matches!(weight(&event.what), Importance::Bulk | Importance::Lie);
    let mut surplus = events.len().saturating_sub(most);
    let mut drop = |event: &Event| {
        let drops = surplus > 0 && is_bulk(event);
        surplus -= usize::from(drops);
        drops
    };
    events.iter().filter(|event| !drop(event)).collect()
}

fn row(
    protocol: Option<Protocol>,
    event: &Event,
    track_of: &BTreeMap<Actor, usize>,
    kinds: &mut Vec<&'static str>,
) -> Value {
    let node = |id: &quorate_types::NodeId| track_of[&Actor::Node(*id)];
    let at = number(event.at.0);
    let track = track_of[&event.actor];

    match &event.what {
        EventKind::Sent { message, to, kind, term, description } => {
            let kind = kinds.iter().position(|known| known == kind).unwrap_or_else(|| {
                kinds.push(kind);
                kinds.len() - 1
            });
            json!([
                at,
                track,
                0,
                number(*message),
                node(to),
                kind,
                number(term.0),
                shortened(description)
            ])
        }
        EventKind::Delivered { message, from } => {
            json!([at, track, 1, number(*message), node(from)])
        }
        EventKind::Lost { message, why } => json!([at, track, 2, number(*message), why]),

        EventKind::Became { role, term, leader } => {
            let role = match role {
                Role::Follower => 0,
                Role::PreCandidate => 1,
                Role::Candidate => 2,
                Role::Leader => 3,
                Role::Learner => 4,
            };
            let term = protocol
                .map_or_else(|| number(term.0), |protocol| json!(protocol.leadership(term.0)));
            json!([at, track, 3, role, term, leader.map(|id| number(id.0))])
        }
        EventKind::Persisted { last } => json!([at, track, 4, number(last.0)]),
        EventKind::Applied { index, term } => {
            json!([at, track, 5, number(index.0), number(term.0)])
        }
        EventKind::Installed { index } => json!([at, track, 6, number(index.0)]),
        EventKind::Started { description } => json!([at, track, 7, shortened(description)]),
        EventKind::Crashed { how } => json!([at, track, 8, how]),
        EventKind::Refused { description } => json!([at, track, 9, shortened(description)]),

        EventKind::FaultBegan { fault, description } => {
            json!([at, track, 10, fault, shortened(description)])
        }
        EventKind::FaultEnded { fault } => json!([at, track, 11, fault]),

        EventKind::Invoked { operation, description } => {
            json!([at, track, 12, operation, shortened(description)])
        }
        EventKind::Returned { operation, outcome, description } => {
            let outcome = match outcome {
                CallOutcome::Done => 0,
                CallOutcome::Failed => 1,
                CallOutcome::Unknown => 2,
            };
            json!([at, track, 13, operation, outcome, shortened(description)])
        }
        EventKind::Note { description } => json!([at, track, 14, shortened(description)]),
        EventKind::Lied { description, .. } => json!([at, track, 15, shortened(description)]),
    }
}

/// The faults with the nodes that they affected. For faults of "the leader", earlier events show
/// which node that was.
fn bands(story: &Explanation<'_>, track_of: &BTreeMap<Actor, usize>, end: Time) -> Vec<Band> {
    let mut bands: Vec<Band> = Vec::new();
    let mut leading: BTreeMap<Actor, u64> = BTreeMap::new();

    for event in story.events {
        match &event.what {
            EventKind::Became { role: Role::Leader, term, .. } => {
                leading.insert(event.actor, term.0);
            }
            EventKind::Became { .. } | EventKind::Crashed { .. } => {
                leading.remove(&event.actor);
            }
            EventKind::FaultBegan { fault, description } => {
                let leader = leading.iter().max_by_key(|(_, term)| **term).map(|(actor, _)| *actor);
                let drawn = story.scenario.faults.get(*fault);
                let struck = if let Actor::Node(_) = event.actor {
                    vec![event.actor]
                } else {
                    drawn.map_or_else(Vec::new, |fault| struck(&fault.kind, leader))
                };
                let description = if description.is_empty() {
                    drawn.map_or_else(String::new, |fault| describe_fault(&fault.kind))
                } else {
                    shortened(description)
                };

                bands.push(Band {
                    fault: *fault,
                    name: drawn.map_or(Value::Null, name),
                    description,
                    from: number(event.at.0),
                    until: drawn.filter(|fault| fault.for_us > 0).map(|fault| {
                        let lasts =
                            Time(event.at.0.saturating_add(fault.for_us.saturating_mul(1000)));
                        number(lasts.min(end).0)
                    }),
                    tracks: struck
                        .iter()
                        .filter_map(|actor| track_of.get(actor).copied())
                        .collect(),
                });
            }
            EventKind::FaultEnded { fault } => {
                if let Some(band) = bands.iter_mut().rev().find(|band| band.fault == *fault) {
                    band.until = Some(number(event.at.0));
                }
            }
            _ => {}
        }
    }

    bands
}

/// The nodes that a fault affects.
fn struck(kind: &FaultKind, leader: Option<Actor>) -> Vec<Actor> {
    let node = |id: u64| Actor::Node(quorate_types::NodeId(id));
    match kind {
        FaultKind::Partition { links, .. } | FaultKind::Clog { links } => {
            let ends: BTreeSet<u64> = links.iter().flat_map(|(from, to)| [*from, *to]).collect();
            ends.into_iter().map(node).collect()
        }
        FaultKind::Transfer { to } => vec![node(*to)],
        _ => match kind.target() {
            Some(Target::Node(id)) => vec![node(id)],
            Some(Target::Leader | Target::ChangingLeader) => leader.into_iter().collect(),
            None => Vec::new(),
        },
    }
}

/// The name of a fault in scenario files.
fn name(fault: &Fault) -> Value {
    let mut value = serde_json::to_value(&fault.kind).expect("JSON can represent every fault");
    value["fault"].take()
}

/// A JSON number, or a string if JavaScript cannot represent it exactly.
fn number(number: u64) -> Value {
    if number < MAX_EXACT { json!(number) } else { json!(number.to_string()) }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_DESCRIPTION_CHARS) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_keeps_changes_of_the_cluster_and_the_latest_events() {
        let event = |at: u64, what: EventKind| Event { at: Time(at), actor: Actor::World, what };
        let bulk =
            |at| event(at, EventKind::Delivered { message: at, from: quorate_types::NodeId(1) });
        let note = |at| event(at, EventKind::Note { description: at.to_string() });
        let events = [note(0), bulk(1), bulk(2), note(3), bulk(4)];
        let times = |most| drawn(&events, most).iter().map(|event| event.at.0).collect::<Vec<_>>();
        assert_eq!(times(5), [0, 1, 2, 3, 4]);
        assert_eq!(times(4), [0, 2, 3, 4]);
        assert_eq!(times(3), [0, 3, 4]);
        assert_eq!(times(0), [0, 3], "events that change the cluster are never omitted");
    }
}

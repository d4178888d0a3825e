//! The timeline of the last day.
//!
//! **Invariant:** a node keeps at most [`OF_A_KIND_MAX`] events of each kind, so elections cannot
//! push out a crash.

use crate::cluster::Cluster;
use crate::finding::Finding;
use crate::status::{Event, EventKind};
use std::collections::BTreeMap;

/// Older events are not shown.
pub const EVENTS_KEPT_S: u64 = 86_400;
const OF_A_KIND_MAX: usize = 40;
/// Nodes see the same event at most this far apart.
const SAME_S: u64 = 15;

/// Adds the newest event of a node.
pub fn add(events: &mut Vec<Event>, new: Event) {
    events.retain(|event| event.unix_s.saturating_add(EVENTS_KEPT_S) >= new.unix_s);
    let same_kind: Vec<usize> =
        (0..events.len()).filter(|at| events[*at].kind == new.kind).collect();
    if same_kind.len() >= OF_A_KIND_MAX {
        events.remove(same_kind[0]);
    }
    events.push(new);
}

pub fn of_finding(unix_s: u64, kind: EventKind, finding: &Finding) -> Event {
    let of = &finding.subject;
    let subject = of.parts().into_iter().flatten().map(String::as_str);
    let topic = std::iter::once(finding.kind.name()).chain(subject).collect::<Vec<_>>().join(" ");
    let text = if kind == EventKind::Problem {
        finding.problem.clone()
    } else {
        format!("This problem has ended: {}", finding.problem)
    };
    Event { unix_s, kind, topic, text, keyspaces: of.keyspace.iter().cloned().collect() }
}

/// The events of all nodes, newest first. One that several nodes have seen appears once.
pub fn merged(cluster: &Cluster<'_>) -> Vec<Event> {
    let all = cluster
        .statuses
        .iter()
        .flat_map(|(node, status)| status.events.iter().map(move |event| (*node, event)));
    let mut all: Vec<_> = all
        .filter(|(_, event)| event.unix_s.saturating_add(EVENTS_KEPT_S) >= cluster.unix_s)
        .collect();
    all.sort_by_key(|(_, event)| event.unix_s);
    let mut last_shown: BTreeMap<_, (&str, u64)> = BTreeMap::new();
    let mut events = Vec::new();
    for (node, event) in all {
        let last = last_shown.get(&(event.kind, &event.topic));
        if last.is_none_or(|(witness, unix_s)| *witness == node || event.unix_s - unix_s > SAME_S) {
            last_shown.insert((event.kind, &event.topic), (node, event.unix_s));
            events.push(event.clone());
        }
    }
    events.reverse();
    events
}

#[cfg(test)]
mod tests {
    use super::of_finding;
    use crate::finding::{Finding, Kind, Severity};
    use crate::status::EventKind;

    #[test]
    fn the_end_of_a_finding_repeats_its_problem() {
        let finding = Finding::new(Kind::NodeDown, Severity::Warning, "n2 is down.".to_owned());
        let event = of_finding(0, EventKind::Resolved, &finding);
        assert_eq!(event.text, "This problem has ended: n2 is down.");
    }
}

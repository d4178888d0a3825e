//! The events of the last day, as one entry for each incident.
//!
//! **Problem.** One dead node causes a finding, elections, a start, and the end of the finding.
//! **Idea.** Events belong together if they are close in time, or about the same problem.
//!
//! **Invariant:** each event is in exactly one incident.

use quorate_health::Kind;
use quorate_health::status::{Event, EventKind};
use quorate_health::text::time;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

/// An event belongs to an incident whose last event is at most this much older.
const GAP_MAX_S: u64 = 30;
/// A problem that returns within this time continues its incident.
const RETURN_MAX_S: u64 = 300;

/// Events that belong together.
#[derive(Serialize, Debug, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Incident {
    /// When it began.
    unix_s: u64,
    /// What has happened, and whether it has ended.
    text: String,
    /// Positions in the `events` of `health`, oldest first.
    events: Vec<usize>,
}

/// An incident while its events are collected.
#[derive(Default)]
struct Group<'a> {
    /// Oldest first, with their positions.
    events: Vec<(usize, &'a Event)>,
    last_unix_s: u64,
    /// The topics of its problems, and those among them that have not ended.
    topics: BTreeSet<&'a str>,
    open: BTreeSet<&'a str>,
    ended_unix_s: u64,
}

/// The incidents, newest first. `events` has the same order. `current` has the kinds of the
/// findings that exist now.
pub(crate) fn of(events: &[Event], current: &BTreeSet<&str>) -> Vec<Incident> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for (position, event) in events.iter().enumerate().rev() {
        let at = group_of(&groups, event).unwrap_or_else(|| {
            groups.push(Group::default());
            groups.len() - 1
        });
        groups[at].add(position, event);
    }

    // A node that crashes records no end of its findings. So only the newest incident with a topic
    // can still continue, and only if there is such a finding.
    let mut newer = BTreeSet::new();
    let mut incidents = Vec::new();
    for group in groups.iter().rev() {
        let is_current = |topic: &&str| {
            !newer.contains(topic)
                && topic.split(' ').next().is_some_and(|kind| current.contains(kind))
        };
        incidents.push(group.incident(group.open.iter().any(is_current)));
        newer.extend(group.topics.iter().copied());
    }
    incidents
}

/// The position of the group that an event belongs to.
fn group_of(groups: &[Group<'_>], event: &Event) -> Option<usize> {
    let topic = event.topic.as_str();
    let age_s = |group: &Group<'_>| event.unix_s.saturating_sub(group.last_unix_s);
    let related = match event.kind {
        EventKind::Job => return None,
        EventKind::Election => None,
        EventKind::Resolved => groups.iter().rposition(|group| group.topics.contains(topic)),
        EventKind::Problem => groups
            .iter()
            .rposition(|group| group.topics.contains(topic) && age_s(group) <= RETURN_MAX_S),
        // The topic is the name of a node. Its start ends the wait for it.
        EventKind::Start | EventKind::Crash | EventKind::Rejoin => {
            let absence = format!("{} {topic}", Kind::NodeDown.name());
            groups.iter().rposition(|group| group.open.contains(absence.as_str()))
        }
    };
    let is_near = |group: &Group<'_>| {
        // A problem is not a part of the routine events before it, but it can follow elections.
        let is_routine = group.topics.is_empty() && group.first(EventKind::Start).is_some();
        age_s(group) <= GAP_MAX_S
            && group.first(EventKind::Job).is_none()
            && !(is_routine && event.kind == EventKind::Problem)
    };
    related.or_else(|| groups.iter().rposition(is_near))
}

impl<'a> Group<'a> {
    fn add(&mut self, position: usize, event: &'a Event) {
        self.events.push((position, event));
        self.last_unix_s = event.unix_s;

        let topic = event.topic.as_str();
        if event.kind == EventKind::Problem {
            self.topics.insert(topic);
            self.open.insert(topic);
        } else if event.kind == EventKind::Resolved {
            self.open.remove(topic);
            self.ended_unix_s = event.unix_s;
        }
    }

    fn first(&self, kind: EventKind) -> Option<&'a Event> {
        self.events.iter().map(|(_, event)| *event).find(|event| event.kind == kind)
    }

    fn incident(&self, continues: bool) -> Incident {
        let (_, oldest) = self.events.first().expect("a group has an event");
        let by_weight = [EventKind::Problem, EventKind::Rejoin, EventKind::Crash, EventKind::Start];
        let main = by_weight.into_iter().find_map(|kind| self.first(kind)).unwrap_or(oldest);

        let mut sentences = vec![main.text.clone()];
        if main.kind == EventKind::Start {
            let starts = self.events.iter().filter(|(_, event)| event.kind == EventKind::Start);
            let nodes: BTreeSet<&str> = starts.map(|(_, event)| event.topic.as_str()).collect();
            if nodes.len() > 1 {
                sentences = vec![format!("{} nodes have started.", nodes.len())];
            }
        }
        match self.topics.len() {
            0 | 1 => {}
            2 => sentences.push("Another problem followed.".to_owned()),
            count => sentences.push(format!("{} other problems followed.", count - 1)),
        }
        if continues {
            sentences.push("The incident continues.".to_owned());
        } else if !self.topics.is_empty() && self.open.is_empty() {
            let lasted_s = self.ended_unix_s.saturating_sub(oldest.unix_s).max(1);
            let lasted = time(lasted_s.saturating_mul(1000));
            sentences.push(format!("The incident ended after {lasted}."));
        }

        let events = self.events.iter().map(|(position, _)| *position).collect();
        Incident { unix_s: oldest.unix_s, text: sentences.join(" "), events }
    }
}

#[cfg(test)]
mod tests {
    use quorate_health::status::Event;
    use quorate_health::status::EventKind::{self, Crash, Election, Job, Problem, Resolved, Start};

    /// `events` are the oldest first, and `expect` the newest first.
    fn check(events: &[(u64, EventKind, &str)], current: &[&str], expect: &[&str]) {
        let event = |&(unix_s, kind, topic): &(u64, EventKind, &str)| Event {
            unix_s,
            kind,
            topic: topic.to_owned(),
            text: format!("{} {topic}.", kind.name()),
            keyspaces: Vec::new(),
        };
        let events: Vec<Event> = events.iter().rev().map(event).collect();
        let incidents = super::of(&events, &current.iter().copied().collect());
        let texts: Vec<&str> = incidents.iter().map(|incident| incident.text.as_str()).collect();
        assert_eq!(texts, expect);

        let mut listed: Vec<usize> =
            incidents.into_iter().flat_map(|incident| incident.events).collect();
        listed.sort_unstable();
        assert!(listed.into_iter().eq(0..events.len()));
    }

    #[test]
    fn a_crash_with_its_consequences_is_one_incident() {
        let events = [
            (0, Start, "n1"),
            (1, Start, "n2"),
            (2, Election, "n2"),
            (1000, Election, "n1"),
            (1005, Problem, "node-down n2"),
            (1010, Job, "7"),
            (1600, Crash, "n2"),
            (1601, Resolved, "node-down n2"),
        ];
        let outage = "problem node-down n2. The incident ended after 10 minutes.";
        check(&events, &[], &["job 7.", outage, "2 nodes have started."]);
    }

    #[test]
    fn a_problem_that_returns_soon_is_the_same_incident() {
        let events = [
            (0, Problem, "disk-slow n1"),
            (10, Resolved, "disk-slow n1"),
            (310, Problem, "disk-slow n1"),
            (360, Resolved, "disk-slow n1"),
            (661, Problem, "disk-slow n1"),
        ];
        let first = "problem disk-slow n1. The incident ended after 6 minutes.";
        check(&events, &["disk-slow"], &["problem disk-slow n1. The incident continues.", first]);
    }

    #[test]
    fn a_long_problem_hides_no_later_one() {
        let events = [(0, Problem, "a"), (31, Problem, "b"), (61, Problem, "c"), (99, Start, "n1")];
        let second = "problem b. Another problem followed. The incident continues.";
        check(&events, &["a", "c"], &["start n1.", second, "problem a. The incident continues."]);
    }

    #[test]
    fn an_end_that_nobody_recorded_is_not_claimed() {
        check(&[(0, Problem, "a")], &[], &["problem a."]);
        let twice = [(0, Problem, "a"), (1000, Problem, "a")];
        check(&twice, &["a"], &["problem a. The incident continues.", "problem a."]);
    }
}

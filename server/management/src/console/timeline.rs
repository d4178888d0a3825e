//! The tracks of the timeline: what each node did, and what clients got from each keyspace.

use super::info::Info;
use quorate_driver::{Availability, KeyspaceSample, OutcomeCounts, Sample};
use quorate_types::NodeId;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Reads of this staleness are shown as stale.
const STALE: Duration = Duration::from_secs(1);
/// A gap of this many seconds between two samples means nothing.
const GAP_MAX_S: u64 = 2;

/// A row with spans, oldest first.
#[derive(Serialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Track<K> {
    pub name: String,
    pub spans: Vec<Span<K>>,
}

/// From the start of second `from` until the start of second `to`, as Unix times.
#[derive(Serialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Span<K> {
    pub from: u64,
    pub to: u64,
    #[serde(flatten)]
    pub kind: K,
}

/// What a node did.
#[derive(Serialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Role {
    Leader {
        leads: Vec<String>,
    },
    Follower,
    /// The other nodes got no response.
    Down,
}

/// What clients got from a keyspace.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, JsonSchema)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Served {
    /// There were no requests.
    Idle,
    Succeeded,
    /// Some reads may have been stale.
    Stale,
    /// Some requests were refused, or would have been.
    Refused,
}

/// Joins equal neighbors.
fn spans<K: PartialEq>(seconds: impl IntoIterator<Item = (u64, K)>) -> Vec<Span<K>> {
    let mut spans: Vec<Span<K>> = Vec::new();
    for (second, kind) in seconds {
        match spans.last_mut() {
            Some(last) if last.kind == kind && second <= last.to + GAP_MAX_S => {
                last.to = second + 1;
            }
            Some(last) if second <= last.to + GAP_MAX_S => {
                last.to = second;
                spans.push(Span { from: second, to: second + 1, kind });
            }
            _ => spans.push(Span { from: second, to: second + 1, kind }),
        }
    }
    spans
}

pub(crate) fn nodes(info: &Info) -> Vec<Track<Role>> {
    let mut silent: BTreeMap<NodeId, BTreeMap<u64, Role>> = BTreeMap::new();
    for sample in info.history.values().flatten() {
        for id in &sample.silent {
            silent.entry(*id).or_default().insert(sample.unix_s, Role::Down);
        }
    }
    let track = |member: &super::info::MemberInfo| {
        // The node's own samples are more exact than the view of other nodes.
        let mut seconds = silent.remove(&member.id).unwrap_or_default();
        let own = info.history.get(&member.id).into_iter().flatten();
        seconds.extend(own.map(|sample| (sample.unix_s, role(sample, &info.keyspaces))));
        Track { name: member.name.clone(), spans: spans(seconds) }
    };
    info.members.iter().map(track).collect()
}

/// Only the `visible` keyspaces count, which are sorted.
fn role(sample: &Sample, visible: &[String]) -> Role {
    let led = sample.keyspaces.iter().filter(|keyspace| keyspace.leads > 0);
    let leads: Vec<String> = led
        .map(|keyspace| String::from_utf8_lossy(&keyspace.name).into_owned())
        .filter(|name| visible.binary_search(name).is_ok())
        .collect();
    if leads.is_empty() { Role::Follower } else { Role::Leader { leads } }
}

pub(crate) fn keyspaces(info: &Info) -> Vec<Track<Served>> {
    let track = |name: &String| {
        let mut seconds: BTreeMap<u64, Vec<&KeyspaceSample>> = BTreeMap::new();
        for (second, sample) in samples(info, name) {
            seconds.entry(second).or_default().push(sample);
        }
        let served = seconds.into_iter().map(|(second, samples)| (second, served(&samples)));
        Track { name: name.clone(), spans: spans(served) }
    };
    info.keyspaces.iter().map(track).collect()
}

/// All samples of a keyspace, of one node after the other.
pub(crate) fn samples<'a>(
    info: &'a Info,
    name: &'a str,
) -> impl Iterator<Item = (u64, &'a KeyspaceSample)> {
    info.history.values().flatten().filter_map(move |sample| {
        let found = sample.keyspaces.iter().find(|keyspace| keyspace.name == name.as_bytes())?;
        Some((sample.unix_s, found))
    })
}

/// What clients got in one second, from all nodes together.
fn served(samples: &[&KeyspaceSample]) -> Served {
    let of_node = |sample: &&KeyspaceSample| match (&sample.outcomes, sample.staleness) {
        (OutcomeCounts { refused: 1.., .. }, _) => Served::Refused,
        (OutcomeCounts { succeeded: 0, .. }, _) => Served::Idle,
        (_, Some(staleness)) if staleness > STALE => Served::Stale,
        _ => Served::Succeeded,
    };
    let nobody_serves = samples.iter().all(|sample| sample.availability == Availability::Nothing);
    if nobody_serves {
        Served::Refused
    } else {
        samples.iter().map(of_node).max().unwrap_or(Served::Idle)
    }
}

#[cfg(test)]
mod tests {
    use super::{Role, Served, Span, keyspaces, nodes, spans};
    use crate::console::info::tests::{info, keyspace, sample};
    use quorate_driver::{Availability, KeyspaceSample, OutcomeCounts};
    use quorate_types::NodeId;

    #[test]
    fn equal_seconds_are_one_span() {
        let joined = spans([(1, 'a'), (2, 'a'), (4, 'a'), (5, 'b'), (7, 'a'), (20, 'a')]);
        let expect = [(1, 5, 'a'), (5, 7, 'b'), (7, 8, 'a'), (20, 21, 'a')];
        assert_eq!(joined, expect.map(|(from, to, kind)| Span { from, to, kind }));
    }

    #[test]
    fn a_node_without_samples_is_down_if_others_say_so() {
        let leads = KeyspaceSample { leads: 1, ..keyspace("orders") };
        let mut info = info(&[
            (1, vec![sample(1, [leads.clone()]), sample(2, [leads])]),
            (2, vec![sample(1, [])]),
        ]);
        info.history.get_mut(&NodeId(1)).expect("it has samples")[1].silent = vec![NodeId(2)];
        let tracks = nodes(&info);
        assert_eq!(tracks[0].spans.len(), 1);
        assert_eq!(tracks[0].spans[0].kind, Role::Leader { leads: vec!["orders".to_owned()] });
        let expect = [(1, 2, Role::Follower), (2, 3, Role::Down)];
        assert_eq!(tracks[1].spans, expect.map(|(from, to, kind)| Span { from, to, kind }));
    }

    #[test]
    fn the_worst_response_of_any_node_counts() {
        let check = |samples: [KeyspaceSample; 2], expect: Served| {
            let [one, other] = samples;
            let info = info(&[(1, vec![sample(1, [one])]), (2, vec![sample(1, [other])])]);
            assert_eq!(keyspaces(&info)[0].spans[0].kind, expect);
        };
        let idle = keyspace("orders");
        let outcomes =
            |refused| OutcomeCounts { succeeded: 5, refused, ..OutcomeCounts::default() };
        let succeeded = KeyspaceSample { outcomes: outcomes(0), ..idle.clone() };
        let stale = KeyspaceSample { staleness: Some(2 * super::STALE), ..succeeded.clone() };
        let refused = KeyspaceSample { outcomes: outcomes(1), ..succeeded.clone() };
        let off = KeyspaceSample { availability: Availability::Nothing, ..idle.clone() };
        check([idle.clone(), idle.clone()], Served::Idle);
        check([idle, succeeded.clone()], Served::Succeeded);
        check([succeeded.clone(), stale.clone()], Served::Stale);
        check([refused, stale], Served::Refused);
        check([off.clone(), succeeded], Served::Succeeded);
        check([off.clone(), off], Served::Refused);
    }
}

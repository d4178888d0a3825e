//! The overview of a cluster: what is wrong, what clients got, and what each level means at the moment.

use super::info::{Info, KeyspaceInfo};
use super::messages::{HealthSummary, Now, heading, now};
use super::timeline::{self, Lane, Role, Served};
use quorate_driver::{Handle, KeyspaceSample};
use serde::Serialize;
use std::cmp::Reverse;
use std::time::Duration;

/// The length of the timeline.
const WINDOW_S: u64 = 600;
/// The timeline of a cluster that has just started is shorter, but not shorter than this.
const SHORTEST_S: u64 = 60;
/// The number of points of a chart.
const POINTS: u64 = 60;
/// Current rates and latencies cover this period.
const RECENT_S: u64 = 5;
const EVENTS_MAX: usize = 50;

/// The state of the cluster, as one node knows it.
#[derive(Serialize, Debug)]
pub struct Overview {
    /// The name of the node that knows it.
    node: String,
    /// The Unix time.
    at: u64,
    heading: HealthSummary,
    timeline: Timeline,
    keyspaces: Vec<KeyspaceRow>,
    nodes: Vec<NodeRow>,
    /// Newest first.
    events: Vec<Event>,
}

#[derive(Serialize, Debug)]
struct Timeline {
    from: u64,
    to: u64,
    nodes: Vec<Lane<Role>>,
    keyspaces: Vec<Lane<Served>>,
}

#[derive(Serialize, Debug)]
struct KeyspaceRow {
    name: String,
    level: &'static str,
    now: Now,
    /// Requests per second in equal intervals of the timeline, oldest first.
    rates: Vec<u64>,
    rate: u64,
    median_us: u64,
    p99_us: u64,
    keys: u64,
    len_bytes: u64,
}

#[derive(Serialize, Debug)]
struct NodeRow {
    name: String,
    region: String,
    client_url: Option<String>,
    /// `None` if it responds.
    silent_s: Option<u64>,
    leads: Vec<String>,
    /// From this node; `None` for this node itself.
    round_trip_us: Option<u64>,
    log_sync_us: Option<u64>,
    /// How many log entries or updates the node lacks, over all keyspaces.
    behind: Option<u64>,
    free_disk_len_bytes: Option<u64>,
    clock_ahead_ms: Option<i64>,
}

#[derive(Serialize, PartialEq, Eq, Debug)]
struct Event {
    at: u64,
    text: String,
}

impl Overview {
    /// The overview of the last ten minutes. The samples of other nodes arrive a few seconds after the first call.
    #[must_use]
    pub fn of(node: &Handle) -> Overview {
        Overview::from(&Info::of(node, WINDOW_S))
    }
}

impl From<&Info> for Overview {
    fn from(info: &Info) -> Overview {
        let oldest = info.history.values().filter_map(|samples| samples.first());
        let first_s = oldest.map(|sample| sample.unix_s).min().unwrap_or(info.now_s);
        let timeline = Timeline {
            from: first_s.clamp(info.now_s.saturating_sub(WINDOW_S), info.now_s.saturating_sub(SHORTEST_S)),
            to: info.now_s,
            nodes: timeline::nodes(info),
            keyspaces: timeline::keyspaces(info),
        };
        let keyspaces: Vec<KeyspaceRow> = info.keyspaces.iter().map(|of| keyspace_row(info, of)).collect();
        let states: Vec<(&str, &Now)> = keyspaces.iter().map(|row| (&*row.name, &row.now)).collect();
        Overview {
            node: info.name(info.me).to_owned(),
            at: info.now_s,
            heading: heading(info, &states),
            events: events(&timeline),
            nodes: node_rows(info),
            timeline,
            keyspaces,
        }
    }
}

fn keyspace_row(info: &Info, of: &KeyspaceInfo) -> KeyspaceRow {
    let (start_s, step_s) = (info.now_s.saturating_sub(WINDOW_S) + 1, WINDOW_S / POINTS);
    let mut rates = vec![0; POINTS as usize];
    let (mut recent, mut median, mut p99) = (0, Duration::ZERO, Duration::ZERO);
    for (second, sample) in timeline::samples(info, &of.name) {
        let requests = sample.succeeded + sample.refused;
        if let Some(point) = second.checked_sub(start_s).and_then(|at| rates.get_mut((at / step_s) as usize))
        {
            *point += requests;
        }
        // The newest samples of other nodes may not be here yet.
        if second + RECENT_S >= info.now_s && second < info.now_s {
            recent += requests;
            (median, p99) = (median.max(sample.median), p99.max(sample.p99));
        }
    }
    rates.iter_mut().for_each(|requests| *requests /= step_s);
    let largest = |field: fn(&KeyspaceSample) -> u64| info.newest_of(&of.name).map(field).max().unwrap_or(0);
    KeyspaceRow {
        name: of.name.clone(),
        level: of.level.name(),
        now: now(info, of),
        rates,
        rate: recent / RECENT_S,
        median_us: median.as_micros() as u64,
        p99_us: p99.as_micros() as u64,
        keys: largest(|keyspace| keyspace.keys),
        len_bytes: largest(|keyspace| keyspace.len_bytes),
    }
}

fn node_rows(info: &Info) -> Vec<NodeRow> {
    let own = info.newest(info.me);
    let row = |member: &super::info::MemberInfo| {
        let sample = info.newest(member.id);
        let round_trips = own.into_iter().flat_map(|own| &own.round_trips);
        let round_trip =
            round_trips.filter(|(id, _)| *id == member.id && member.silence.is_none()).map(|(_, time)| time);
        let behind = |sample: &quorate_driver::Sample| {
            let lacks = |keyspace: &KeyspaceSample| {
                let name = str::from_utf8(&keyspace.name).unwrap_or_default();
                // Samples of the same second: the newest ones of some nodes arrive later.
                let others = timeline::samples(info, name).filter(|(second, _)| *second == sample.unix_s);
                let most = others.map(|(_, other)| other.applied).max().unwrap_or(0);
                most.saturating_sub(keyspace.applied)
            };
            sample.keyspaces.iter().map(lacks).sum()
        };
        let led =
            sample.into_iter().flat_map(|sample| &sample.keyspaces).filter(|keyspace| keyspace.leads > 0);
        NodeRow {
            name: member.name.clone(),
            region: member.region.clone(),
            client_url: member.client_url.clone(),
            silent_s: member.silence.map(|silence| silence.as_secs()),
            leads: led.map(|keyspace| String::from_utf8_lossy(&keyspace.name).into_owned()).collect(),
            round_trip_us: round_trip.map(|time| time.as_micros() as u64).next(),
            log_sync_us: sample.map(|sample| sample.log_sync.as_micros() as u64),
            behind: sample.map(behind),
            free_disk_len_bytes: sample.map(|sample| sample.free_disk_len_bytes).filter(|free| *free > 0),
            clock_ahead_ms: member.clock_ahead_ms,
        }
    };
    info.members.iter().map(row).collect()
}

/// What changed in the timeline, newest first.
fn events(timeline: &Timeline) -> Vec<Event> {
    let mut events = Vec::new();
    for lane in &timeline.nodes {
        for (position, span) in lane.spans.iter().enumerate() {
            let before = position.checked_sub(1).map(|before| &lane.spans[before].kind);
            let text = match (&span.kind, before) {
                (Role::Down, _) => format!("{} does not respond", lane.name),
                (_, None) => continue,
                (Role::Leader { leads }, before) => {
                    let led = if let Some(Role::Leader { leads }) = before { &leads[..] } else { &[] };
                    let new: Vec<&str> =
                        leads.iter().filter(|name| !led.contains(name)).map(String::as_str).collect();
                    match new[..] {
                        [] => continue,
                        _ => format!("{} leads {}", lane.name, super::messages::list(&new)),
                    }
                }
                (Role::Follower, Some(Role::Down)) => format!("{} responds again", lane.name),
                (Role::Follower, _) => continue,
            };
            events.push(Event { at: span.from, text });
        }
    }
    for lane in &timeline.keyspaces {
        // No request is refused before a node has started.
        for span in lane.spans.iter().skip(1).filter(|span| span.kind == Served::Refused) {
            let text = match span.to - span.from {
                _ if span.to > timeline.to => format!("{} refuses requests", lane.name),
                1 => format!("{} refused requests for up to a second", lane.name),
                seconds => format!("{} refused requests for {seconds} s", lane.name),
            };
            events.push(Event { at: span.from, text });
        }
    }
    events.sort_by_key(|event| Reverse(event.at));
    events.truncate(EVENTS_MAX);
    events
}

#[cfg(test)]
mod tests {
    use super::{Event, Overview};
    use crate::console::info::tests::{info, keyspace, sample};
    use quorate_driver::KeyspaceSample;
    use std::time::Duration;

    #[test]
    fn the_overview_says_what_happened() {
        let leads = KeyspaceSample { leads: 1, ..keyspace("orders") };
        let fails = KeyspaceSample { refused: 4, ..keyspace("orders") };
        let follows = || [keyspace("orders")];
        let info = info(&[
            (
                1,
                vec![
                    sample(1, follows()),
                    sample(2, [fails]),
                    sample(3, [leads.clone()]),
                    sample(4, [leads.clone()]),
                ],
            ),
            (2, vec![sample(1, [leads]), sample(4, follows())]),
        ]);
        let overview = Overview::from(&info);
        let expect = [(3, "n1 leads orders"), (2, "orders refused requests for up to a second")];
        assert_eq!(overview.events, expect.map(|(at, text)| Event { at, text: text.to_owned() }));
        assert_eq!(overview.nodes[0].leads, ["orders"]);
        assert_eq!((overview.node, overview.at), ("n1".to_owned(), 4));
    }

    #[test]
    fn rates_and_latencies_are_recent() {
        let busy = |succeeded, p99| {
            let p99 = Duration::from_millis(p99);
            KeyspaceSample { succeeded, p99, applied: 10 * succeeded, ..keyspace("orders") }
        };
        let of_node =
            |rate| (1001..=1100).map(|second| sample(second, [busy(rate, 1 + second % 10)])).collect();
        let overview = Overview::from(&info(&[(1, of_node(10)), (2, of_node(20))]));
        let row = &overview.keyspaces[0];
        assert_eq!((row.rate, row.p99_us, row.rates[59], row.rates[0]), (30, 10_000, 30, 0));
        assert_eq!(overview.nodes.iter().map(|node| node.behind).collect::<Vec<_>>(), [Some(100), Some(0)]);
    }
}

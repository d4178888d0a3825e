//! Finds out which links work, and chooses relays.
//!
//! A link *works* if this node is connected to the peer, gets its reports, and these say that the
//! peer gets the reports of this node. So a link that is broken in one direction is avoided in
//! both.
//!
//! Every node has a link to every member, so a report names only the broken ones. Only some nodes
//! have a link to a removed member, so a report names those that work.
//!
//! **Invariant:** only the time in which this node runs counts. After a pause, it does not blame
//! its links.

use crate::coverage_points;
use crate::messages::link_report::Report;
use crate::proximity::Distances;
use quorate_consensus::raft::Configuration;
use quorate_types::{NodeId, Time, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often each peer gets a report. A change is reported at once.
const REPORT_INTERVAL: Duration = Duration::from_millis(300);
/// A link is broken after this time without a report.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// A detour begins once a relay has reached the peer for this long, and this node has not. All
/// nodes notice a crash or a start of the peer within this time, so these cause no detours.
const CONFIRMATION: Duration = Duration::from_millis(500);
/// A detour ends once the link has worked for this long. The time doubles each time that the link
/// breaks again soon.
const HOLD_DOWN: Duration = Duration::from_secs(2);
const HOLD_DOWN_MAX: Duration = Duration::from_secs(16);
/// A link that has worked for this long has the shortest hold-down time again.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// A peer is unreachable after this time without a working link and without a relay.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);
/// The unit of [`Distances`].
const DISTANCE_STEP_MS: u128 = 20;
/// A new peer has this much longer, because the members of a cluster do not start at the same
/// moment.
const START_MAX: Duration = Duration::from_secs(3);

/// What the driver knows about the connections to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Connection {
    /// Whether all of them are open.
    pub is_open: bool,
    pub round_trip: Duration,
}

/// How messages get to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Route {
    /// The relay. `None`: they are sent directly.
    pub via: Option<NodeId>,
    /// The last process of the peer that has sent a report.
    pub incarnation: Option<u64>,
}

/// The link to a peer, for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkStatus {
    /// The time since a report arrived directly from the peer. It sends about three each second.
    pub silent_for: Duration,
    /// The member that relays the messages of this node to the peer.
    pub via: Option<NodeId>,
}

/// All times are those of [`LinkMonitor::running`].
struct Link {
    connection: Connection,
    /// Whether the peer was removed from the cluster.
    is_removed: bool,
    /// Since the connections were opened. Longer ones include queues.
    shortest_round_trip: Duration,
    /// The last report that arrived directly.
    report: Option<Report>,
    heard_at: Time,
    route: Route,
    works: bool,
    /// When `works` last changed.
    changed_at: Time,
    /// Since when the link is broken although a relay reaches the peer.
    avoidable_since: Option<Time>,
    hold_down: Duration,
    /// When the last detour ended because the link worked.
    returned_at: Option<Time>,
    /// When the peer could last be reached in any way.
    reached_at: Time,
}

/// The links of one node.
pub struct LinkMonitor {
    incarnation: u64,
    ticked_at: Time,
    /// For how long this node has run, without its pauses.
    running: Time,
    report_at: Time,
    /// The peers that were not heard, the broken links, and the removed members that were reached,
    /// in the last reports.
    reported: [BTreeSet<NodeId>; 3],
    links: BTreeMap<NodeId, Link>,
}

impl Link {
    fn new(now: Time, connection: Connection) -> Link {
        Link {
            connection,
            is_removed: false,
            shortest_round_trip: connection.round_trip,
            report: None,
            heard_at: now,
            route: Route::default(),
            works: false,
            changed_at: now,
            avoidable_since: None,
            hold_down: HOLD_DOWN,
            returned_at: None,
            reached_at: now + START_MAX,
        }
    }

    fn is_heard(&self, now: Time) -> bool {
        self.report.is_some() && now.since(self.heard_at) < SILENCE_MAX
    }

    fn check(&mut self, now: Time) {
        let mut hears_this_node = self.report.as_ref().is_some_and(|report| report.hears_receiver);
        bug!(ONE_WAY_LINK_TRUSTED, hears_this_node = true);
        let works = self.connection.is_open && self.is_heard(now) && hears_this_node;
        if std::mem::replace(&mut self.works, works) != works {
            self.changed_at = now;
        }
    }

    fn can_relay_to(&self, to: NodeId, is_removed: bool) -> bool {
        let Some(report) = self.report.as_ref().filter(|_| self.works) else { return false };
        if is_removed { report.reached_removed.contains(&to) } else { !report.broken.contains(&to) }
    }

    /// `relay` is the best member that reaches the peer now.
    fn choose_route(&mut self, now: Time, relay: Option<NodeId>) {
        let is_avoidable = !self.works && relay.is_some();
        self.avoidable_since = is_avoidable.then(|| self.avoidable_since.unwrap_or(now));
        if self.route.via.is_some() {
            let is_repaired = self.works && now.since(self.changed_at) >= self.hold_down;
            if is_repaired {
                coverage_points::DETOUR_ENDED.reach();
                self.returned_at = Some(now);
            }
            self.route.via = relay.filter(|_| !is_repaired);
        } else if self.avoidable_since.is_some_and(|since| now.since(since) >= CONFIRMATION) {
            coverage_points::DETOUR_BEGUN.reach();
            let is_flapping = self.returned_at.is_some_and(|at| now.since(at) < STABLE_AFTER);
            self.hold_down =
                if is_flapping { HOLD_DOWN_MAX.min(2 * self.hold_down) } else { HOLD_DOWN };
            self.route.via = relay;
        }
        if self.works || relay.is_some() {
            self.reached_at = now;
        }
    }
}

impl LinkMonitor {
    /// `incarnation` must differ from start to start.
    #[must_use]
    pub fn new(now: Time, incarnation: u64) -> LinkMonitor {
        LinkMonitor {
            incarnation,
            ticked_at: now,
            running: Time::default(),
            report_at: Time::default(),
            reported: Default::default(),
            links: BTreeMap::new(),
        }
    }

    /// Identifies this process in [`Envelope`](super::Envelope)s.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// A report has arrived directly from `from`.
    pub fn on_report(&mut self, from: NodeId, report: Report) {
        if let Some(link) = self.links.get_mut(&from) {
            link.route.incarnation = Some(report.incarnation);
            link.report = Some(report);
            link.heard_at = self.running;
        }
    }

    /// A peer has connected to this node. So it runs, and will probably be reached in a moment.
    pub fn on_visit(&mut self, from: NodeId) {
        if let Some(link) = self.links.get_mut(&from) {
            link.reached_at = link.reached_at.max(self.running);
        }
    }

    /// Chooses the routes to `peers`. `is_removed` says which of them are no longer members.
    /// Call this about ten times a second. Returns the reports to send directly.
    pub fn tick(
        &mut self,
        now: Time,
        peers: &BTreeMap<NodeId, Connection>,
        is_removed: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Report)> {
        let elapsed = now.since(std::mem::replace(&mut self.ticked_at, now));
        self.running = self.running + elapsed.min(REPORT_INTERVAL);
        let now = self.running;

        self.links.retain(|id, _| peers.contains_key(id));
        for (id, connection) in peers {
            let link = self.links.entry(*id).or_insert_with(|| Link::new(now, *connection));
            let earlier = if connection.is_open { link.shortest_round_trip } else { Duration::MAX };
            link.shortest_round_trip = connection.round_trip.min(earlier);
            link.connection = *connection;
            link.is_removed = is_removed(*id);
            link.check(now);
        }

        for id in peers.keys() {
            let relay = self.relay_to(*id);
            self.links.entry(*id).and_modify(|link| link.choose_route(now, relay));
        }

        self.reports_due(now)
    }

    /// A report for each peer, if the interval has passed or a link has changed.
    fn reports_due(&mut self, now: Time) -> Vec<(NodeId, Report)> {
        let state = [
            self.peers(|link| !link.is_heard(now)),
            self.peers(|link| !link.works),
            self.peers(|link| link.works && link.is_removed),
        ];
        if now < self.report_at && state == self.reported {
            return Vec::new();
        }
        self.report_at = now + REPORT_INTERVAL;
        self.reported = state;

        let incarnation = self.incarnation;
        let [unheard, broken, reached_removed] = &self.reported;
        let report = |id| Report {
            incarnation,
            hears_receiver: !unheard.contains(id),
            broken: broken.clone(),
            reached_removed: reached_removed.clone(),
        };
        self.links.keys().map(|id| (*id, report(id))).collect()
    }

    /// The present relay as long as it reaches the peer, otherwise the nearest member that does.
    fn relay_to(&self, to: NodeId) -> Option<NodeId> {
        let Link { route: Route { via, .. }, works, is_removed, .. } = self.links[&to];
        if works && via.is_none() {
            return None;
        }
        let relays =
            self.links.iter().filter(|(id, link)| **id != to && link.can_relay_to(to, is_removed));
        relays
            .min_by_key(|(id, link)| (via != Some(**id), link.connection.round_trip))
            .map(|(id, _)| *id)
    }

    fn peers(&self, is_wanted: impl Fn(&Link) -> bool) -> BTreeSet<NodeId> {
        self.links.iter().filter(|(_, link)| is_wanted(link)).map(|(id, _)| *id).collect()
    }

    #[must_use]
    pub fn routes(&self) -> BTreeMap<NodeId, Route> {
        self.links.iter().map(|(id, link)| (*id, link.route)).collect()
    }

    /// The peers that this node has not reached for seconds, neither directly nor through a relay.
    #[must_use]
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.peers(|link| self.running.since(link.reached_at) >= UNREACHABLE_AFTER)
    }

    #[must_use]
    pub fn distances(&self) -> Distances {
        let steps = |link: &Link| {
            (link.shortest_round_trip.as_millis() / DISTANCE_STEP_MS).try_into().unwrap_or(u32::MAX)
        };
        self.links
            .iter()
            .map(|(id, link)| (*id, steps(link)))
            .filter(|(_, steps)| *steps > 0)
            .collect()
    }

    /// For how long this node has reached no majority of `members`, if too many of them are
    /// unreachable.
    #[must_use]
    pub fn cut_off_for(&self, members: &Configuration) -> Option<Duration> {
        let reached_at = members
            .agreed(|id| self.links.get(&id).map_or(self.running, |link| link.reached_at))?;
        Some(self.running.since(reached_at)).filter(|time| *time >= UNREACHABLE_AFTER)
    }

    #[must_use]
    pub fn status(&self) -> BTreeMap<NodeId, LinkStatus> {
        let status = |link: &Link| LinkStatus {
            silent_for: self.running.since(link.heard_at),
            via: link.route.via,
        };
        self.links.iter().map(|(id, link)| (*id, status(link))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Configuration, Connection, Duration, LinkMonitor, NodeId, Time};

    /// Nodes with the ids from 1 on. Those with higher ids are nearer to all others.
    #[derive(Default)]
    struct Cluster {
        nodes: Vec<LinkMonitor>,
        now_ms: u64,
        cut: Vec<(u64, u64)>,
        paused: Vec<u64>,
        removed: Vec<u64>,
        /// The first node has no link to the second one.
        unlinked: Vec<(u64, u64)>,
        reports: usize,
    }

    impl Cluster {
        fn new(count: u64, cut: &[(u64, u64)]) -> Cluster {
            let nodes = (1..=count).map(|id| LinkMonitor::new(Time(0), id)).collect();
            let mut cluster = Cluster { nodes, cut: cut.to_vec(), ..Cluster::default() };
            cluster.run(1_000);
            cluster
        }

        /// Returns how often a route has changed.
        fn run(&mut self, for_ms: u64) -> usize {
            let count = self.nodes.len() as u64;
            let mut changes = 0;
            for _ in 0..for_ms / 100 {
                self.now_ms += 100;
                for from in (1..=count).filter(|id| !self.paused.contains(id)) {
                    let connection = |id| Connection {
                        is_open: true,
                        round_trip: Duration::from_millis(count - id),
                    };
                    let is_peer = |id: &u64| *id != from && !self.unlinked.contains(&(from, *id));
                    let peers = (1..=count).filter(is_peer).map(|id| (NodeId(id), connection(id)));
                    let is_removed = |id: NodeId| self.removed.contains(&id.0);
                    let before = self.detours();
                    let now = Time::from_millis(self.now_ms);
                    let node = &mut self.nodes[from as usize - 1];
                    for (to, report) in node.tick(now, &peers.collect(), is_removed) {
                        self.reports += 1;
                        if !self.cut.contains(&(from, to.0)) {
                            self.nodes[to.0 as usize - 1].on_report(NodeId(from), report);
                        }
                    }
                    changes += usize::from(before != self.detours());
                }
            }
            changes
        }

        /// Sender, relay and receiver.
        fn detours(&self) -> Vec<[u64; 3]> {
            let of = |(from, node): (u64, &LinkMonitor)| {
                node.routes()
                    .into_iter()
                    .filter_map(move |(to, route)| Some([from, route.via?.0, to.0]))
            };
            (1..).zip(&self.nodes).flat_map(of).collect()
        }

        fn cut_off(&self) -> Vec<u64> {
            let members =
                Configuration::of_voters((1..=self.nodes.len() as u64).map(NodeId).collect());
            let all = (1..).zip(&self.nodes);
            all.filter_map(|(id, node)| node.cut_off_for(&members).map(|_| id)).collect()
        }
    }

    #[test]
    fn a_broken_link_is_avoided_until_it_is_repaired() {
        for cut in [&[(1, 2)][..], &[(2, 1)], &[(1, 2), (2, 1)]] {
            let mut cluster = Cluster::new(4, &[]);
            cluster.cut = cut.to_vec();
            assert_eq!(
                (cluster.run(1_700), cluster.detours()),
                (2, vec![[1, 4, 2], [2, 4, 1]]),
                "{cut:?}"
            );
            assert_eq!((cluster.run(10_000), cluster.cut_off()), (0, vec![]));
            assert!(cluster.nodes.iter().all(|node| node.unreachable().is_empty()));
            cluster.cut.clear();
            assert_eq!((cluster.run(2_600), cluster.detours()), (2, vec![]));
        }
    }

    #[test]
    fn a_link_can_be_broken_from_the_start() {
        assert_eq!(Cluster::new(3, &[(1, 2), (2, 1)]).detours(), [[1, 3, 2], [2, 3, 1]]);
    }

    #[test]
    fn a_relay_is_replaced_only_if_it_fails() {
        let mut cluster = Cluster::new(4, &[(1, 2)]);
        cluster.paused = vec![4];
        cluster.run(1_100);
        assert_eq!(cluster.detours(), [[1, 3, 2], [2, 3, 1]]);
        cluster.paused.clear();
        assert_eq!(cluster.run(5_000), 0);
    }

    #[test]
    fn a_removed_member_that_no_node_reaches_gets_no_detour() {
        let mut cluster = Cluster::new(4, &[]);
        cluster.removed = vec![2];
        cluster.paused = vec![2];
        cluster.unlinked = vec![(3, 2), (4, 2)];
        assert_eq!((cluster.run(5_000), cluster.detours()), (0, vec![]));
        assert_eq!(cluster.nodes[0].unreachable(), [NodeId(2)].into());
    }

    #[test]
    fn the_relay_to_a_removed_member_has_a_link_to_it() {
        let mut cluster = Cluster::new(4, &[]);
        cluster.removed = vec![2];
        cluster.unlinked = vec![(4, 2)];
        cluster.cut = vec![(1, 2)];
        cluster.run(3_000);
        let from_first: Vec<_> =
            cluster.detours().into_iter().filter(|[id, ..]| *id == 1).collect();
        assert_eq!(from_first, [[1, 3, 2]], "node 4 is nearer, but would drop the messages");
    }

    #[test]
    fn a_node_that_pauses_causes_no_detour_and_does_not_blame_the_others() {
        for pause_ms in (100..=5_000).step_by(700) {
            let mut cluster = Cluster::new(3, &[]);
            cluster.paused = vec![2];
            assert_eq!(cluster.run(pause_ms), 0);
            cluster.paused.clear();
            assert_eq!(
                (cluster.run(100), cluster.cut_off(), cluster.run(2_000)),
                (0, vec![], 0),
                "{pause_ms}"
            );
        }
    }

    #[test]
    fn a_flapping_link_stays_avoided() {
        let mut cluster = Cluster::new(3, &[]);
        let mut flap = || {
            cluster.cut = vec![(1, 2)];
            let changes = cluster.run(2_000);
            cluster.cut.clear();
            changes + cluster.run(5_000)
        };
        assert_eq!([(); 6].map(|()| flap()), [4, 4, 2, 0, 0, 0]);
    }

    #[test]
    fn a_minority_knows_that_it_is_cut_off() {
        let mut cluster = Cluster::new(5, &[]);
        // The minority hears the others, but is not heard.
        cluster.cut = [1, 2].iter().flat_map(|from| (3..=5).map(|to| (*from, to))).collect();
        cluster.run(2_000);
        assert_eq!(cluster.cut_off(), [0; 0]);
        cluster.run(1_500);
        assert_eq!((cluster.cut_off(), cluster.detours()), (vec![1, 2], vec![]));
        assert_eq!(cluster.nodes[2].unreachable(), [NodeId(1), NodeId(2)].into());
        cluster.cut.clear();
        cluster.run(500);
        assert_eq!(cluster.cut_off(), [0; 0]);
    }

    #[test]
    fn an_idle_node_sends_each_peer_one_report_in_each_interval() {
        let mut cluster = Cluster::new(4, &[]);
        cluster.reports = 0;
        cluster.run(3_000);
        assert_eq!(cluster.reports, 4 * 3 * 10);
    }
}

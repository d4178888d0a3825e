//! The members of the cluster and their states, from the statuses that have arrived.
//!
//! **Invariant:** a missing status proves nothing. A member is down only if the others do not hear
//! it. So the status of a single node gives the findings that this node can see by itself, and no
//! wrong ones.

use crate::health::NodeState;
use crate::start::StartPhase;
use crate::status::{MemberStatus, NodeStatus};
use crate::text::address;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use std::collections::BTreeMap;

/// A member that nobody has heard for this long is down.
pub const DOWN_MS: u64 = 4_000;
/// The same for a member that the caller could not reach either.
const UNREACHED_DOWN_MS: u64 = 1_000;
/// A link on which nothing has arrived for this long is broken.
pub const BROKEN_MS: u64 = 5_000;
const CUT_OFF_MS: u64 = 3_000;
/// After a clean shutdown, a member has this long to return.
const RESTART_MS: u64 = 120_000;
/// A clean shutdown takes at most this long.
const SHUTDOWN_MS: u64 = 10_000;
/// For this long after its start, a member that lacks data is catching up.
pub const STARTING_MS: u64 = 20_000;
/// The maximum difference between the moments at which two statuses are taken.
pub const SKEW_MS: u64 = 3_000;
/// A member flaps if it has become suspected this often in one minute.
const SUSPICIONS_MIN: u64 = 3;

/// An endpoint from which the caller got no status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unreached {
    /// A URL, or `host:port`.
    pub endpoint: String,
    pub error: String,
    /// What the node there has said instead, if it is starting.
    pub starting: Option<StartPhase>,
}

pub struct Cluster<'a> {
    pub unix_s: u64,
    /// One for each node, sorted by its name.
    pub statuses: Vec<(&'a str, &'a NodeStatus)>,
    /// By name.
    pub members: BTreeMap<&'a str, Member<'a>>,
    pub unreached: &'a [Unreached],
}

pub struct Member<'a> {
    pub listed: &'a MemberStatus,
    pub status: Option<&'a NodeStatus>,
    pub state: NodeState,
    /// Whether most other nodes have lost it several times in the last minute.
    pub is_flapping: bool,
    /// The time since any other node has heard it.
    pub silent_ms: u64,
    /// Why the caller could not reach its client port.
    pub unreached: Option<&'a Unreached>,
}

impl<'a> Cluster<'a> {
    /// `None` without a status. Uses the newest list of members, and ignores nodes that are not in
    /// it.
    pub fn new(all: &'a [NodeStatus], unreached: &'a [Unreached]) -> Option<Cluster<'a>> {
        let newest = all.iter().max_by_key(|status| {
            let shard =
                status.keyspace(DEFAULT_KEYSPACE).and_then(|default| default.shards.first());
            shard.and_then(|shard| shard.replica.as_ref()).map(|replica| replica.applied_index)
        })?;
        let status_of = |member: &'a MemberStatus| {
            let own = all.iter().filter(|status| {
                status.node_id == member.id && status.cluster_id == newest.cluster_id
            });
            Some((&*member.name, own.max_by_key(|status| (status.unix_s, status.uptime_ms))?))
        };
        let mut statuses: Vec<_> = newest.members.iter().filter_map(status_of).collect();
        if statuses.is_empty() {
            statuses.push((&newest.name, newest));
        }
        statuses.sort_by_key(|(name, _)| *name);
        let member =
            |listed: &'a MemberStatus| (&*listed.name, Member::new(listed, &statuses, unreached));
        let members: BTreeMap<_, _> = newest.members.iter().map(member).collect();
        let unix_s = statuses.iter().map(|(_, status)| status.unix_s).max()?;
        Some(Cluster { unix_s, statuses, members, unreached })
    }

    /// A node that is no longer listed, but still votes, is down.
    pub fn state(&self, name: &str) -> NodeState {
        self.members.get(name).map_or(NodeState::Down, |member| member.state)
    }

    pub fn is_up(&self, name: &str) -> bool {
        self.state(name) == NodeState::Up
    }

    /// Whether a quorum can count on it. A node whose disk hangs still applies the entries that
    /// others have committed, so it does not seem to be behind.
    pub fn confirms_writes(&self, name: &str) -> bool {
        let mut own = self.statuses.iter().filter(|(node, _)| *node == name);
        self.is_up(name) && !own.any(|(_, status)| status.disk.is_hanging())
    }

    /// Whether enough members are up for `quorate member recover`.
    pub fn has_majority(&self) -> bool {
        let started = self.members.values().filter(|member| member.listed.has_started).count();
        2 * self.in_state(NodeState::Up).count() > started
    }

    pub fn in_state(&self, state: NodeState) -> impl Iterator<Item = (&'a str, &Member<'a>)> {
        let members = self.members.iter().filter(move |(_, member)| member.state == state);
        members.map(|(name, member)| (*name, member))
    }

    /// Whether a node waits for initial members. Then nodes do not talk to each other yet.
    pub fn is_forming(&self) -> bool {
        self.statuses.iter().any(|(_, status)| !status.awaited_members.is_empty())
    }

    /// Whether a member has started a moment ago. Without its status, the others know when they
    /// last missed it.
    pub fn is_starting(&self, name: &str) -> bool {
        let has_missed =
            |status: &NodeStatus| status.absent_members.iter().any(|absent| absent == name);
        match self.members.get(name).and_then(|member| member.status) {
            Some(own) => own.uptime_ms < STARTING_MS,
            None => self.statuses.iter().any(|(_, status)| has_missed(status)),
        }
    }

    /// The Unix time that was this long ago.
    pub fn ago(&self, ms: u64) -> u64 {
        self.unix_s.saturating_sub(ms / 1000)
    }
}

impl<'a> Member<'a> {
    fn new(
        listed: &'a MemberStatus,
        statuses: &[(&str, &'a NodeStatus)],
        unreached: &'a [Unreached],
    ) -> Member<'a> {
        let all = || statuses.iter().map(|(_, status)| *status);
        let status = all().find(|status| status.node_id == listed.id);
        let view = |observer: &'a NodeStatus| {
            Some((observer, observer.members.iter().find(|member| member.id == listed.id)?))
        };
        let views: Vec<_> =
            all().filter(|other| other.node_id != listed.id).filter_map(view).collect();

        // A node that has started later only knows a lower bound.
        let heard = views
            .iter()
            .filter(|(observer, view)| view.silent_ms.saturating_add(SKEW_MS) < observer.uptime_ms);
        let silence = |(_, view): &(&NodeStatus, &MemberStatus)| view.silent_ms;
        let silent_ms = heard.map(silence).min().or(views.iter().map(silence).max()).unwrap_or(0);
        let is_suspected = views.iter().any(|(_, view)| view.is_suspected);

        // A node that flaps suspects all others, so one observer is not enough.
        let witnesses = views.iter().filter(|(_, view)| view.suspicions >= SUSPICIONS_MIN).count();
        let is_flapping = 2 * witnesses > views.len();

        let shut_down_ms = views.iter().filter_map(|(_, view)| view.shut_down_ms).min();
        // If it was heard later, it has started again.
        let shut_down_ms = shut_down_ms.filter(|ms| *ms <= silent_ms.saturating_add(SHUTDOWN_MS));

        let unreached = unreached.iter().find(|unreached| unreached.is_of(listed));
        let starting = unreached.and_then(|unreached| unreached.starting);
        let down_ms = if unreached.is_some() { UNREACHED_DOWN_MS } else { DOWN_MS };
        let reaches_majority =
            |other: &NodeStatus| other.uptime_ms >= BROKEN_MS && !is_cut_off(other);
        let state = match status {
            _ if all().any(|other| other.awaited_members.contains(&listed.name)) => {
                NodeState::NeverStarted
            }
            // Nodes send each other nothing until all initial members have started.
            _ if all().any(|other| !other.awaited_members.is_empty()) => NodeState::Up,
            Some(own) if own.failure.is_some() => NodeState::Failed,
            Some(own) if shut_down_ms.is_some_and(|ms| ms < own.uptime_ms) => NodeState::Restarting,
            Some(own) if is_cut_off(own) && all().any(reaches_majority) => NodeState::CutOff,
            Some(_) => NodeState::Up,
            // It has no address, so a node that has started since has never missed it.
            None if listed.is_replaced => NodeState::Down,
            None if !listed.has_started && is_suspected => NodeState::NeverStarted,
            None if starting.is_some_and(StartPhase::is_waiting) => NodeState::Down,
            None if shut_down_ms.is_some_and(|ms| ms < RESTART_MS) => NodeState::Restarting,
            None if is_suspected && silent_ms >= down_ms => NodeState::Down,
            None if starting.is_some() => NodeState::Restarting,
            None => NodeState::Up,
        };

        Member { listed, status, state, is_flapping, silent_ms, unreached }
    }

    /// How far its start is, if it has told the caller.
    pub fn starting(&self) -> Option<StartPhase> {
        self.unreached?.starting
    }

    /// Whether it is restarting, but was heard a moment ago.
    pub fn is_in_transition(&self) -> bool {
        self.state == NodeState::Restarting && self.silent_ms < SKEW_MS
    }
}

impl Unreached {
    pub(crate) fn is_of(&self, member: &MemberStatus) -> bool {
        member.client_urls.iter().any(|url| address(url) == address(&self.endpoint))
    }
}

pub fn is_cut_off(status: &NodeStatus) -> bool {
    status.cut_off_ms.is_some_and(|ms| ms >= CUT_OFF_MS) || alone_ms(status).is_some()
}

/// How long a node has heard none of at least two other members, if that is long enough to count.
pub fn alone_ms(status: &NodeStatus) -> Option<u64> {
    let others =
        || status.members.iter().filter(|member| member.id != status.node_id && member.has_started);
    let is_alone = others().count() >= 2 && others().all(|member| member.is_suspected);
    others().map(|member| member.silent_ms).min().filter(|ms| is_alone && *ms >= BROKEN_MS)
}

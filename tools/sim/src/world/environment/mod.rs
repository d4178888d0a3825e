//! The state that all components of the world share: the scenario, simulated time, and the checks.
//!
//! It has no access to hosts, the network or clients. So a component that gets only this cannot
//! affect another one, except by scheduling an event.

pub(crate) mod checks;
pub(crate) mod copies;
pub(crate) mod descriptions;
pub(crate) mod event;
pub(crate) mod keyspaces;
pub(crate) mod timeline;
pub(crate) mod timing_seed;
pub(crate) mod workers;

use crate::oracle::Oracle;
use crate::scenario::{RedisSettings, Scenario};
use crate::trace::{Actor, EventKind, Trace};
use crate::violation::Invariant;
use crate::world::environment::checks::Checks;
use crate::world::environment::keyspaces::Keyspaces;
use crate::world::environment::timeline::Timeline;
use crate::world::environment::timing_seed::TimingSeed;
use quorate_consensus::raft::{Entry, Payload};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::forced_recovery::Order;
use quorate_types::{GroupId, LogIndex, NodeId, Time};
use std::collections::BTreeMap;

pub struct Environment {
    pub scenario: Scenario,
    pub keyspaces: Keyspaces,
    pub timeline: Timeline,
    pub checks: Checks,
    /// The entries of each group, and when a node has first applied them. Only with a continuous
    /// backup.
    pub applied: BTreeMap<GroupId, Vec<(Time, Entry)>>,
    /// Whether a leader has used a wrong time while it knew too few clocks to correct it.
    pub was_time_unknown: bool,
}

impl Environment {
    #[must_use]
    pub fn new(scenario: Scenario, trace: Trace) -> Environment {
        let keyspaces = Keyspaces::of(&scenario);
        let timeline = Timeline::new(TimingSeed(scenario.timing_seed), scenario.hosts(), trace);
        Environment {
            checks: Checks::new(&scenario, &keyspaces),
            scenario,
            keyspaces,
            timeline,
            applied: BTreeMap::new(),
            was_time_unknown: false,
        }
    }

    #[must_use]
    pub fn now(&self) -> Time {
        self.timeline.now()
    }

    #[must_use]
    pub fn initial_members(&self) -> Vec<NodeId> {
        (1..=self.scenario.nodes).map(NodeId).collect()
    }

    /// Whether this run has membership changes.
    #[must_use]
    pub fn members_change(&self) -> bool {
        self.scenario.members_change()
    }

    /// Whether keyspaces can change in this run.
    #[must_use]
    pub fn catalog_changes(&self) -> bool {
        !self.scenario.catalog.is_empty() || self.scenario.settings.size_factor > 0
    }

    /// Whether nodes regularly check their members. Other runs are faster without that.
    #[must_use]
    pub fn has_upkeep(&self) -> bool {
        // Groups are placed on a few nodes once all of them are upgraded.
        let is_placed = self.scenario.redis.as_ref().is_some_and(|redis| redis.replicas.is_some());
        let has_changes = self.members_change() || self.catalog_changes();
        has_changes || self.compares_clocks() || is_placed || self.scenario.settings.detours
    }

    #[must_use]
    pub fn has_wrong_clock(&self) -> bool {
        self.scenario.redis.as_ref().is_some_and(RedisSettings::has_wrong_clock)
    }

    /// Whether the members send each other their wall clocks. Other runs are faster without that.
    #[must_use]
    pub fn compares_clocks(&self) -> bool {
        self.checks.has_shards() || self.has_wrong_clock()
    }

    /// `id` is about to apply an entry of `group`.
    pub fn on_apply(&mut self, id: NodeId, group: GroupId, entry: &Entry) {
        let now = self.now();
        self.oracle(group).on_apply(now, id, entry);
        self.checks.follow_split(group);
        if self.scenario.settings.backup {
            let log = self.applied.entry(group).or_default();
            log.extend(
                log.last()
                    .is_none_or(|(_, last)| last.index < entry.index)
                    .then(|| (now, entry.clone())),
            );
        }
        if group == DEFAULT_GROUP && self.catalog_changes() {
            self.checks.follow_catalog(now, &self.scenario, &mut self.keyspaces);
        }
    }

    /// A machine has carried out `order`. It had applied the log up to `before`.
    pub fn on_recovered(&mut self, order: &Order, before: LogIndex, has_etcd_keys: bool) {
        // The skipped positions must be like entries that change nothing.
        let at = order.meta();
        for index in (before.0 + 1..=at.index.0).map(LogIndex) {
            let payload = Payload::Configuration(at.configuration.clone());
            self.on_apply(order.node, order.group, &Entry { index, term: at.term, payload });
        }

        let now = self.now();
        if has_etcd_keys {
            self.oracle(order.group).on_recovered(now, at.index.0 - before.0, order.loss.as_ref());
        }
        if order.group == DEFAULT_GROUP && self.catalog_changes() {
            self.checks.follow_catalog(now, &self.scenario, &mut self.keyspaces);
        }
    }

    /// Whether the first leader writes the initial members and keyspaces to the log. It does so
    /// only if necessary, to keep the log short.
    #[must_use]
    pub fn records_members(&self) -> bool {
        self.members_change() || self.keyspaces.has_others() || self.catalog_changes()
    }

    /// The oracle of a Raft group.
    pub fn oracle(&mut self, group: GroupId) -> &mut Oracle {
        self.checks.group(group).expect("every group has one")
    }

    /// Adds an event in a group at `id` to the trace. Roles and log positions appear only for the
    /// main group. Events of other groups appear as text.
    pub fn record_in(&mut self, group: GroupId, id: NodeId, what: EventKind) {
        if group == self.keyspaces.main() {
            self.timeline.record(Actor::Node(id), what);
        } else {
            self.timeline.note(id, || format!("in group {group}: {what}"));
        }
    }

    pub fn report_violation(&mut self, invariant: Invariant, description: String) {
        self.checks.fail(self.timeline.now(), invariant, description);
    }
}

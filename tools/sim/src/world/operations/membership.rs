//! Membership changes, as seen by the nodes.
//!
//! Hosts that are not members yet are running, but know nothing of the cluster. As in production,
//! [`KnownMembers`] decides which messages a node accepts and when a removed node stops. A removed
//! node learns of its removal from the nodes that it can reach.

use crate::client::member;
use crate::world::environment::keyspaces::region_name;
use crate::world::environment::timing_seed::Topic;
use crate::world::{Event, MS, World, coverage_points};
use quorate_control::monitor::POLL_INTERVAL;
use quorate_membership::{AccessRefusal, ClusterMetadata, ClusterVersion, KnownMembers, Member};
use quorate_node::Input;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_types::{NodeId, Time};
use std::sync::Arc;
use std::time::Duration;

/// In 1 of this many runs, the initial members are upgraded one after the other.
const UPGRADED_ONE_OF: u64 = 4;
/// How much later than planned a node checks its peers.
const POLL_LATE_MAX_NS: u64 = 20 * MS;

impl World {
    /// The initial members, as the first leader writes them to the log.
    pub(crate) fn initial_list(&self) -> Vec<Member> {
        let has_regions =
            self.env.scenario.redis.as_ref().is_some_and(|redis| redis.leader_region.is_some());
        let regions = self.env.scenario.settings.network.regions.iter().filter(|_| has_regions);
        let names =
            regions.map(|region| region_name(*region)).chain(std::iter::repeat(String::new()));
        self.env
            .initial_members()
            .into_iter()
            .zip(names)
            .map(|(id, region)| Member { region, ..member(id.0) })
            .map(|member| Member { version: self.version_at_start(member.id), ..member })
            .collect()
    }

    /// When `id` is upgraded from the previous release. `None` if it starts with the current one.
    fn upgraded_at(&self, id: NodeId) -> Option<Time> {
        let is_upgraded =
            self.env.timeline.timing_seed().of(Topic::Upgrade, 0, 0).chance(1, UPGRADED_ONE_OF);
        let faulty_ns = self.env.scenario.faulty_ms * MS;
        is_upgraded.then(|| {
            Time(self.env.timeline.timing_seed().of(Topic::Upgrade, id.0, 0).below(faulty_ns))
        })
    }

    fn version_at_start(&self, id: NodeId) -> ClusterVersion {
        let ClusterVersion(newest) = ClusterVersion::SUPPORTED;
        ClusterVersion(newest - u32::from(self.upgraded_at(id).is_some()))
    }

    /// Describes `id` to its controller after its start, and after its upgrade.
    fn announce(&mut self, id: NodeId) {
        let is_initial = id.0 <= self.env.scenario.nodes;
        let is_old = is_initial && self.upgraded_at(id).is_some_and(|at| self.env.now() < at);
        let version = if is_old { self.version_at_start(id) } else { ClusterVersion::SUPPORTED };
        if self.host(id).up().announced.replace(version) != Some(version) {
            let initial = self.initial_list().into_iter().find(|member| member.id == id);
            let mut own = Member { version, ..initial.unwrap_or_else(|| member(id.0)) };
            if self.env.scenario.settings.healing {
                // A successor keeps the address that it is listed with.
                own.peer_urls.clear();
            }
            self.send_to_controller(id, quorate_control::Input::Announce(Box::new(own)));
        }
    }

    /// The members that `id` knows when it starts.
    pub(crate) fn known_at_start(&self, id: NodeId) -> KnownMembers {
        let is_initial = id.0 <= self.env.scenario.nodes;
        let is_new = is_initial
            && self.hosts[&id].starts() == 1
            && self.env.scenario.settings.first_index == 0;
        KnownMembers::new(id, if is_initial { self.initial_list() } else { Vec::new() }, is_new)
    }

    /// Passes a new member list from the state machine of the default keyspace to the whole node.
    pub(crate) fn on_members(&mut self, id: NodeId, list: &Arc<ClusterMetadata>) {
        if !list.present.is_empty() {
            let is_upgraded = self.upgraded_at(id).is_some();
            let running = self.host(id).up();
            if is_upgraded && running.known.list().version < list.version {
                coverage_points::CLUSTER_UPGRADED.reach();
            }
            running.known.set_list(list.clone());
            running.monitor.on_metadata(list);
            self.refresh_needs(id);

            let running = self.hosts[&id].up();
            let before = std::mem::replace(&mut running.informed, list.clone());
            if list.concerns_shards(&before) {
                running
                    .machine(DEFAULT_GROUP)
                    .report(Input::Members { list: list.clone() }, &mut self.env);
            }
            self.wake_catalog(id, list.catalog.version);
            self.wake_controller(id);
        }
    }

    /// Updates what the groups of `id` need.
    pub(crate) fn refresh_needs(&mut self, id: NodeId) {
        let running = self.host(id).up();
        for (position, worker) in running.workers.iter().enumerate() {
            let _ = running.known.set_needs(position, worker.needs());
        }
    }

    /// Whether `id` can reach a node that refuses it for this reason.
    fn is_refused(&self, id: NodeId, reason: AccessRefusal) -> bool {
        let known = |id: NodeId| self.hosts.running(id).map(|running| &running.known);
        let bootstrap_id = known(id).map_or(0, |known| known.list().bootstrap_id);
        let notifies = |to: &NodeId| {
            *to != id
                && !self.hosts.is_paused(*to)
                && !self.network.is_blocked((id.0, to.0))
                && !self.network.is_blocked((to.0, id.0))
                && known(*to).is_some_and(|to| to.access(id, bootstrap_id) == Err(reason))
        };
        self.hosts.ids().iter().any(notifies)
    }

    /// Schedules the next check of `id`: what its groups need, and whether it was removed.
    pub(crate) fn schedule_poll(&mut self, id: NodeId) {
        if self.env.has_upkeep() {
            let late = self.env.timeline.decide(Topic::LocalRead, id).below(POLL_LATE_MAX_NS);
            let incarnation = self.hosts[&id].starts();
            self.env.timeline.schedule(
                POLL_INTERVAL.as_nanos() as u64 + late,
                Event::CheckMembership { node: id, incarnation },
            );
        }
    }

    /// Polls the monitor, and stops a removed node permanently, unless it is still needed.
    pub(crate) fn check_members(&mut self, id: NodeId, incarnation: u64) {
        if !self.hosts[&id].is_running_as(incarnation) {
            return;
        }
        if self.hosts.is_paused(id) {
            return self.schedule_poll(id);
        }
        self.poll_monitor(id);
        if self.env.records_members() && self.hosts[&id].serves() {
            self.announce(id);
            self.check_replication_factors();
        }
        if self.env.members_change() && self.must_stop(id) {
            coverage_points::MEMBER_LEFT.reach();
            self.env.timeline.note(id, || "it was removed and stops".to_owned());
            self.host(id).leave();
            return self.crash(id, false);
        }
        self.schedule_poll(id);
        self.advise(id);
    }

    /// Passes on the refusals that `id` gets when it connects. Returns whether it stops because it
    /// was removed.
    fn must_stop(&mut self, id: NodeId) -> bool {
        self.refresh_needs(id);
        let now = self.env.now();
        let election_max = Duration::from_millis(self.env.scenario.settings.election_max_ms);
        let [is_notified, is_lost] =
            [AccessRefusal::Removed, AccessRefusal::Lost].map(|why| self.is_refused(id, why));
        let host = self.host(id);
        let local = host.clock.local(now);
        let known = &mut host.up().known;
        if is_notified {
            known.on_removal_notice();
        }
        if is_lost {
            known.on_loss_notice();
        }
        let was_leaving = is_notified || known.is_leaving();
        let must_stop = known.must_stop(local, election_max);
        if !must_stop && was_leaving && !known.is_leaving() {
            coverage_points::LEAVING_PUT_OFF.reach();
        }
        must_stop
    }
}

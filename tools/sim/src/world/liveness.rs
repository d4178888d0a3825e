//! The end of a run: checks that the healed nodes serve requests and converge.

use crate::client::RequestId;
use crate::scenario::{Keyspace, Settings};
use crate::violation::Invariant;
use crate::world::clients::requests::FIRST_PROBE;
use crate::world::devices::wall_clocks::true_unix_ms;
use crate::world::environment::Environment;
use crate::world::environment::copies;
use crate::world::environment::keyspaces::region_name;
use crate::world::nodes::hosts::Hosts;
use crate::world::{MS, World, coverage_points};
use quorate_consensus::raft::Configuration;
use quorate_membership::{GroupPlacement, Job, MemberCommand, Task};
use quorate_node::declaration::{DEFAULT_GROUP, Level};
use quorate_types::{GroupId, NodeId, Time, reach};

/// Maximum response time of a healed cluster, without network and disk latency.
const SETTLING_MS: u64 = 400;

/// Calls that are pending at the end of phase two end within this time. It is longer than the
/// timeout of any client.
const LAST_CALLS_MS: u64 = 4000;

/// Healed leaderless replicas converge within this time. They announce their versions every 500 ms
/// and repeat a lost request after 1 s.
const REPLICAS_SETTLE_MS: u64 = 2500;

/// The members of every healed group match the member list within this time, however many changes
/// that takes.
const MEMBERS_SETTLE_MS: u64 = 10_000;

/// A member that has resigned is avoided for at most this long, in runs of the usual length.
const AVOIDED_MS: u64 = 400_000;
/// A leader hands over to a preferred member within this time.
const HANDOVER_MS: u64 = 4_000;

/// A job ends within this time, even if each of its attempts waits for a node that is not healed.
const JOBS_END_MS: u64 = 130_000;
/// In the end, the time of a replica may differ from the right one by this much.
const DIFFERENCE_MAX_MS: u64 = 1_000;

/// Runs the world, sends requests like a client, and inspects the nodes.
pub struct LivenessCheck<'a> {
    world: &'a mut World,
    /// The time up to which the world should have run. A violation stops it earlier.
    until: Time,
    /// Maximum response time.
    settling_ns: u64,
    next_probe: RequestId,
}

impl<'a> LivenessCheck<'a> {
    pub fn new(world: &'a mut World) -> Self {
        let until = world.now();
        let settling_ns = settling_ns(&world.env.scenario.settings);
        LivenessCheck { world, until, settling_ns, next_probe: FIRST_PROBE }
    }

    /// Checks that a healed cluster serves a write and a read at each node of its core, and that
    /// all replicas converge.
    pub fn run(mut self) {
        let World { hosts, env, requests, .. } = self.world;
        let core = hosts.core(&env.scenario);
        let members_change = env.members_change();
        let lost =
            hosts.ids().into_iter().find(|id| members_change && !env.scenario.core.contains(&id.0));
        let has_quorums = match lost {
            Some(lost) => have_quorums_without(lost, hosts, env),
            None => members_change || hosts.is_majority(&core),
        };
        if !has_quorums
            || !groups_have_quorums(&core, env)
            || !members_change && has_moved_away(&core, hosts, env)
        {
            return;
        }

        let replicas_settling_ns =
            if env.checks.has_shards() { REPLICAS_SETTLE_MS * MS } else { 0 };
        let have_left = requests.stop_clients(env);
        self.world.drain_requests();
        if have_left {
            // The leader can still remove elements for stopped clients until it learns that they
            // have disconnected.
            self.wait(self.settling_ns);
        }
        if self.world.requests.are_open() {
            self.wait(LAST_CALLS_MS * MS);
        }

        self.outwait_resignations();
        let lost = lost.or(self.world.healing.lost());
        self.await_default();
        self.finish_jobs();
        let core = if members_change {
            self.settle_members(lost);
            // A replacement that has waited for the operator can continue without the lost host.
            if self.world.env.checks.members().running_jobs().next().is_some() {
                self.wait(REPLICAS_SETTLE_MS * MS);
                self.finish_jobs();
            }
            self.settle_members(lost)
        } else {
            self.world.hosts.core(&self.world.env.scenario)
        };
        if core.is_empty() || self.world.violation().is_some() {
            return;
        }

        self.wait(replicas_settling_ns);
        // Removals can leave no majority of right clocks. If the common time then steps back, keys
        // expire later.
        let offsets = replica_offsets_ms(&core, &self.world.hosts, &self.world.env);
        let behind_ms =
            offsets.map(|(_, ahead_ms)| ahead_ms.min(0).unsigned_abs()).max().unwrap_or(0);
        if behind_ms > DIFFERENCE_MAX_MS
            && !has_right_clocks(&core, &self.world.hosts, &self.world.env)
            && members_change
        {
            reach!("sim: removals left a common time that is behind");
            self.wait(behind_ms * MS);
        }

        check_no_dead_leader(&core, &self.world.hosts, &mut self.world.env);
        for id in &core {
            self.check_serves(*id, &core);
            if self.world.violation().is_some() {
                return;
            }
        }

        // Watchers read the remaining messages, and all nodes learn what is committed.
        self.wait(self.settling_ns);
        self.wait_after_last_update(replicas_settling_ns);
        self.await_handover();
        self.check_final_state(&core);
    }

    /// A healed cluster still moves leaders to balance them. A shard has none for a moment then, so
    /// the run waits for the end of a handover.
    fn await_handover(&mut self) {
        const REPEATS_MAX: usize = 3;
        for _ in 0..REPEATS_MAX {
            if self.world.handed_over_at.is_none_or(|at| at.0 + self.settling_ns <= self.until.0) {
                return;
            }
            reach!("sim: a run waited for a handover at its end");
            self.wait(self.settling_ns);
        }
    }

    fn wait(&mut self, for_ns: u64) {
        self.until = Time(self.until.0 + for_ns);
        self.world.run_until(self.until);
    }

    /// Waits until the operator has recovered the default keyspace, if it has lost its majority.
    fn await_default(&mut self) {
        let deadline = Time(self.until.0 + MEMBERS_SETTLE_MS * MS);
        while self.world.is_recovering_default() && self.world.violation().is_none() {
            if self.until >= deadline {
                let description =
                    "After healing, the default keyspace is not recovered.".to_owned();
                return self.world.env.report_violation(Invariant::Liveness, description);
            }
            self.wait(self.settling_ns);
        }
    }

    /// Waits until all jobs have ended, and checks what they have left. The replacement of a member
    /// can wait for an operator, or for a new member that is lost.
    fn finish_jobs(&mut self) {
        let deadline = Time(self.until.0 + JOBS_END_MS * MS);
        let mut has_waited = false;
        while self.world.violation().is_none() {
            let env = &self.world.env;
            let is_for_lost = |job: &Job| matches!(job.task, Task::Replace { new, .. } if !env.scenario.core.contains(&new.0));
            let must_end =
                |(_, job): &(u64, &Job)| !job.progress.needs_operator && !is_for_lost(job);
            let running = env.checks.members().running_jobs().find(must_end);
            let Some((id, job)) = running else { break };
            if self.until >= deadline {
                let description = format!(
                    "After healing, job {id} stays in the phase {:?}: {}",
                    job.phase, job.progress.note
                );
                return self.world.env.report_violation(Invariant::Jobs, description);
            }
            has_waited = true;
            self.wait(self.settling_ns);
        }
        if has_waited {
            self.wait(REPLICAS_SETTLE_MS * MS);
        }
        if let Err(description) = copies::check_ended(self.world.env.checks.members()) {
            self.world.env.report_violation(Invariant::Jobs, description);
        }
    }

    /// Waits until the members of all groups match the member list and no data is moving. Returns
    /// these members, which must work in the end. Removed hosts may have stopped, and hosts that
    /// were never added know nothing. An operator removes the `lost` host. If that is refused,
    /// because it has the last copy of some data, no member must work.
    fn settle_members(&mut self, lost: Option<NodeId>) -> Vec<NodeId> {
        let deadline = Time(self.until.0 + MEMBERS_SETTLE_MS * MS);
        loop {
            let World { hosts, env, healing, .. } = self.world;
            let members = env.checks.members();
            let listed = members.configuration(DEFAULT_GROUP);
            let moving = members
                .replicas
                .values()
                .filter(|placement| placement.replicas.is_moving())
                .count();
            let configuration = |group| {
                let leader = hosts.running(hosts.leader_of(group)?)?;
                Some(leader.group(group)?.raft().configuration().clone())
            };
            let present: Vec<_> =
                env.checks.groups().map(|group| (group, configuration(group))).collect();
            let is_as_listed = |(group, present): &(GroupId, Option<Configuration>)| {
                *present == members.configuration(*group)
            };

            let lost = lost.filter(|lost| members.present.contains_key(lost));
            let marked = &members.dead | &members.full;
            let is_spare = |id: &NodeId| healing.is_hidden(*id) || members.is_replaced(*id);
            let spare: Vec<NodeId> = members.present.keys().copied().filter(is_spare).collect();
            if listed.is_some()
                && lost.is_none()
                && spare.is_empty()
                && moving == 0
                && marked.is_empty()
                && present.iter().all(is_as_listed)
            {
                return listed.iter().flat_map(Configuration::members).collect();
            }

            if env.checks.violation().is_some()
                || lost.iter().chain(&spare).any(|id| members.is_last_replica(*id))
            {
                return Vec::new();
            }
            if self.until >= deadline {
                let description = format!(
                    "after healing, the list of members says {listed:?}, but the leaders' configurations are {present:?}, {marked:?} are marked as dead or full, {spare:?} are not retired, and {moving} sets of data are still moving"
                );
                env.report_violation(Invariant::Liveness, description);
                return Vec::new();
            }

            if let (Some(id), Some(leader)) = (lost, hosts.leader_of(DEFAULT_GROUP))
                && self.needs_operator(id, leader)
            {
                coverage_points::LOST_MEMBER_REMOVED.reach();
                self.world.kv(leader).propose(MemberCommand::Remove { id });
            }
            self.wait(self.settling_ns);
        }
    }

    /// The controller removes a `lost` member that has a successor, unless it may have had the only
    /// copy of a write. The catalog of the `leader` also has the keyspaces that jobs have made.
    fn needs_operator(&self, lost: NodeId, leader: NodeId) -> bool {
        let env = &self.world.env;
        let has_lone_writes = self.world.with_cluster(leader, |cluster| {
            let mut keyspaces = cluster.declarations.hosted();
            keyspaces.any(|keyspace| keyspace.level == Level::Causal || keyspace.writes == Some(1))
        });
        !env.scenario.settings.healing || env.checks.members().is_replaced(lost) && has_lone_writes
    }

    /// A key that a lone node with a fast clock has written expires late. Its deletion needs as
    /// long as any update.
    fn wait_after_last_update(&mut self, duration_ns: u64) {
        const REPEATS_MAX: usize = 3;
        for _ in 0..REPEATS_MAX {
            let before = self.made_updates();
            self.wait(duration_ns);
            if before == self.made_updates() {
                return;
            }
        }
    }

    fn made_updates(&self) -> u64 {
        let mut count = 0;
        for id in self.world.hosts.ids() {
            let replicas = self
                .world
                .hosts
                .running(id)
                .into_iter()
                .flat_map(|running| running.workers.replicas());
            let own = replicas
                .flat_map(|replica| replica.core().version().iter())
                .filter(|(origin, _)| origin.node == id);
            count += own.map(|(_, sequence)| sequence).sum::<u64>();
        }
        count
    }

    /// Checks that `id` responds to the last requests.
    fn check_serves(&mut self, id: NodeId, core: &[NodeId]) {
        if !self.world.hosts.is_up(id) {
            let description = format!("node {id} is healed but not running");
            return self.world.env.report_violation(Invariant::Liveness, description);
        }
        if self.world.env.scenario.settings.healing && !self.world.serves_undamaged(id) {
            return self.world.env.report_violation(
                Invariant::Liveness,
                format!("after healing, node {id} is still damaged"),
            );
        }
        let requests = self.world.probe(id, core, &mut self.next_probe);
        self.wait(self.settling_ns);
        if let Some(open) = self.world.requests.open_among(&requests) {
            let ms = self.settling_ns / MS;
            let description =
                format!("after healing, node {id} does not respond to its {open} within {ms} ms");
            self.world.env.report_violation(Invariant::Liveness, description);
        }
    }

    /// Waits until members that have resigned may lead again, if the leader has a declared region.
    fn outwait_resignations(&mut self) {
        if self.world.env.scenario.redis.as_ref().is_none_or(|redis| redis.leader_region.is_none())
        {
            return;
        }

        let is_avoiding = |World { hosts, env, .. }: &World| {
            let core = hosts.core(&env.scenario);
            let main = env.keyspaces.main();
            let leader = hosts.leader_of(main).and_then(|id| hosts.running(id)?.group(main));
            leader.is_some_and(|group| core.iter().any(|id| group.raft().has_resigned(*id)))
        };
        if !is_avoiding(self.world) {
            return;
        }

        for _ in 0..AVOIDED_MS / HANDOVER_MS {
            if is_avoiding(self.world) {
                self.wait(HANDOVER_MS * MS);
            }
        }
        self.wait(HANDOVER_MS * MS);
    }

    fn check_final_state(self, core: &[NodeId]) {
        let World { hosts, env, sessions, healed_at, .. } = self.world;
        check_leader_region(core, hosts, env);
        check_clocks(core, hosts, env);
        if let Some(id) = env.checks.catalog().unconfirmed_among(core) {
            let description =
                format!("after healing, node {id} does not confirm the newest catalog");
            env.report_violation(Invariant::Liveness, description);
        }
        let catalog = &env.checks.members().catalog;
        let mut splits =
            catalog.keyspaces.iter().filter_map(|(id, entry)| entry.pending_split(*id));
        if let Some((parent, _)) = splits.find(|(parent, _)| !catalog.is_purged(*parent)) {
            env.report_violation(
                Invariant::Liveness,
                format!("after healing, the split of shard {parent} is not complete"),
            );
        }
        sessions.check(core, hosts, env);
        if env.checks.violation().is_some() {
            return;
        }
        let nodes: Vec<_> =
            core.iter().filter_map(|id| Some((*id, &hosts.running(*id)?.workers))).collect();
        let view = |id, group| {
            hosts.running(id).expect("the node is up").machines()[&group].view().as_ref()
        };
        env.checks.on_end(env.now(), healed_at.unwrap_or_default(), &nodes, view);
        env.checks.poll();
    }
}

fn settling_ns(settings: &Settings) -> u64 {
    let network = &settings.network;
    let far = network.regions.iter().max().copied().unwrap_or_default();
    let there_and_back_us = 6 * (network.base_us + network.jitter_us + 2 * far * network.region_us);
    let disk_us = 4 * settings.disk.sync_max_us;
    let machine_us = 2 * settings.apply_max_us;
    SETTLING_MS * MS + 1000 * (there_and_back_us + disk_us + machine_us)
}

/// Whether the core contains a quorum of each group in which only some nodes vote.
fn groups_have_quorums(core: &[NodeId], env: &Environment) -> bool {
    let members = env.checks.members();
    if !members.chosen_voters.is_empty()
        && 2 * members.default_voters().filter(|id| core.contains(id)).count()
            <= members.chosen_voters.len()
    {
        return false;
    }
    let mut placements = env.checks.groups().filter_map(|group| members.placement(group));
    let here =
        |placement: &GroupPlacement| placement.nodes.iter().filter(|id| core.contains(id)).count();
    placements.all(|placement| 2 * here(placement) > placement.nodes.len())
}

/// Whether a shard has lost its quorum on the way to its placement, which a split has changed.
fn has_moved_away(core: &[NodeId], hosts: &Hosts, env: &Environment) -> bool {
    let lacks_quorum = |group| {
        let rafts = core.iter().filter_map(|id| Some(hosts.running(*id)?.group(group)?.raft()));
        let newest = rafts.max_by_key(|raft| (raft.term_at(raft.last_index()), raft.last_index()));
        let members =
            newest.map(|raft| raft.configuration()).filter(|members| !members.voters().is_empty());
        let first = || {
            env.checks
                .members()
                .groups
                .get(&group)
                .map(|first| &first.voters)
                .filter(|all| !all.is_empty())
        };
        let members = members
            .or(env.checks.first_members(group))
            .cloned()
            .or_else(|| first().cloned().map(Configuration::of_voters));
        members.is_some_and(|members| !members.has_quorum(|id| core.contains(&id)))
    };
    env.scenario.changes_placement() && env.checks.groups().any(lacks_quorum)
}

/// Whether all groups can continue without the `lost` host. If members were removed, it may be one
/// of only two voters.
fn have_quorums_without(lost: NodeId, hosts: &Hosts, env: &Environment) -> bool {
    let others =
        hosts.iter().filter(|host| host.id != lost).filter_map(|host| host.running.as_ref());
    let groups = others.flat_map(|running| running.workers.groups());
    let listed = env.checks.members().configuration(DEFAULT_GROUP);
    let mut all = groups.map(|group| group.raft().configuration()).chain(&listed);
    all.all(|members| !members.is_voter(lost) || members.has_quorum(|id| id != lost))
}

/// Checks that the leader of the Redis data is in the preferred region, if a node there can lead.
fn check_leader_region(core: &[NodeId], hosts: &Hosts, env: &mut Environment) {
    let declared =
        env.scenario.redis.as_ref().and_then(|redis| redis.leader_region).map(region_name);
    let declared = declared.filter(|_| !env.keyspaces.shards(Keyspace::Redis).is_empty());
    let (Some(region), Some(leader)) = (declared, hosts.leader_of(env.keyspaces.main())) else {
        return;
    };

    let members = &env.checks.members().present;
    let placement = env.checks.members().placement(env.keyspaces.main());
    // A move does not end while one of its nodes is down. Until then, the others have no vote.
    let is_stuck =
        placement.is_some_and(|placement| !placement.nodes.iter().all(|id| core.contains(id)));
    let group = hosts.running(leader).and_then(|running| running.group(env.keyspaces.main()));
    let may_lead = |id: NodeId| {
        !is_stuck || group.is_none_or(|group| group.raft().configuration().is_voter(id))
    };

    let is_there = |id: &NodeId| {
        members.get(id).is_some_and(|member| member.region == region)
            && env
                .checks
                .members()
                .configuration(env.keyspaces.main())
                .is_some_and(|members| members.is_voter(*id))
    };

    // Without declared replicas, the region must also get a voter.
    let could_vote = |id: &NodeId| {
        members.get(id).is_some_and(|member| member.region == region && !member.is_learner)
    };
    let is_everywhere = env
        .checks
        .members()
        .catalog
        .keyspaces
        .get(&env.keyspaces.main())
        .is_some_and(|entry| entry.replication_factor.is_none());
    let lacks_voter = is_everywhere && core.iter().any(could_vote) && !members.keys().any(is_there);

    if lacks_voter || !is_there(&leader) && core.iter().any(|id| is_there(id) && may_lead(*id)) {
        let description = format!(
            "after healing, node {leader} leads, but the leader should be in region {region}"
        );
        env.report_violation(Invariant::Liveness, description);
    }
}

/// Whether most members are healed and have a right clock.
fn has_right_clocks(core: &[NodeId], hosts: &Hosts, env: &Environment) -> bool {
    let is_right = |id: &&NodeId| hosts[id].wall_clock.is_right();
    2 * core.iter().filter(is_right).count() > env.checks.members().present.len()
}

/// How far the time of each node's leaderless replicas is ahead.
fn replica_offsets_ms(
    core: &[NodeId],
    hosts: &Hosts,
    env: &Environment,
) -> impl Iterator<Item = (NodeId, i64)> {
    core.iter().filter_map(|id| {
        let host = &hosts[id];
        let replica = host.running.as_ref()?.workers.replicas().next()?;
        Some((*id, replica.unix(host.clock.local(env.now())).0 - true_unix_ms(env.now())))
    })
}

/// Checks that the replicas of healed nodes use the right time, if most clocks show it.
fn check_clocks(core: &[NodeId], hosts: &Hosts, env: &mut Environment) {
    if !has_right_clocks(core, hosts, env) {
        return;
    }
    let wrong = replica_offsets_ms(core, hosts, env)
        .find(|(_, ahead_ms)| ahead_ms.unsigned_abs() > DIFFERENCE_MAX_MS);
    if let Some((id, ahead_ms)) = wrong {
        let description = format!(
            "At the end, the replicas of node {id} use a time that is {ahead_ms} ms ahead, although most clocks are right."
        );
        env.report_violation(Invariant::CommonTime, description);
    }
}

/// Checks that groups have noticed the loss of their leaders before a request wakes them.
fn check_no_dead_leader(core: &[NodeId], hosts: &Hosts, env: &mut Environment) {
    let groups = core
        .iter()
        .filter_map(|id| hosts.running(*id))
        .flat_map(|running| running.workers.groups());
    for group in groups {
        if let Some(leader) =
            group.raft().leader().filter(|leader| !env.scenario.core.contains(&leader.0))
        {
            let description = format!(
                "after healing, node {} still follows node {leader} in group {}, although it cannot hear it",
                group.raft().id(),
                group.id()
            );
            return env.report_violation(Invariant::Liveness, description);
        }
    }
}

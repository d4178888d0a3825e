//! Disks that are damaged, emptied, rolled back or cloned, and the fault model within which all of
//! that must heal.
//!
//! | while | this can happen |
//! |---|---|
//! | all nodes are whole | any damage on one node; a rollback to a moment after which all peers have heard from it |
//! | others have damaged entries or tables | the same on a further node, if some member keeps a copy of everything |
//! | no disk is damaged | a minority of the nodes starts without its volumes, and gets them back |
//! | a member is connected | a clone of it starts |
//!
//! A fault outside this model only restarts its node. A host has one member id, so another host
//! stands for a machine that rejoins.

use crate::scenario::{FaultKind, Wiped};
use crate::violation::Invariant;
use crate::world::devices::disk::HostDisk;
use crate::world::environment::event::Event;
use crate::world::nodes::host::Host;
use crate::world::{MS, World, coverage_points};
use quorate_consensus::raft::{Entry, Payload};
use quorate_control::{Admission, Disk, Need, need_for};
use quorate_membership::MemberCommand;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_recovery::{Opened, PeerRuns, RunRefusal, SILENCE};
use quorate_storage::wal::UNKNOWN_GROUPS;
use quorate_storage::{RecoveredGroup, Run};
use quorate_types::{GroupId, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The time between two pings, and between two attempts to rejoin.
const INTERVAL_NS: u64 = 100 * MS;

/// What a node lacks until it is repaired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Harm {
    Commands,
    Tables,
    /// Possibly votes. No other node is damaged meanwhile.
    Log,
    /// The same, and the node needs a successor.
    Identity,
}

#[derive(Default)]
pub struct Healing {
    harmed: BTreeMap<NodeId, Harm>,
    successors: BTreeMap<NodeId, NodeId>,
    /// Of each running node: its own runs, and those of its peers.
    runs: BTreeMap<NodeId, (Vec<Run>, PeerRuns)>,
    /// By sender and receiver: when the last ping has arrived, and the run that the receiver has on
    /// its disk.
    connections: BTreeMap<(NodeId, NodeId), Time>,
    saved: BTreeMap<(NodeId, NodeId), Run>,
    /// By fault: a disk, and how far its run had got.
    copies: BTreeMap<usize, (HostDisk, Run)>,
    rolled_back: Option<NodeId>,
    /// The nodes that have started without their volumes.
    unmounted: BTreeSet<NodeId>,
    /// The hosts that cannot start, because their machine runs with its other disk.
    hidden: BTreeSet<NodeId>,
}

impl Healing {
    pub fn is_rolled_back(&self, id: NodeId) -> bool {
        self.rolled_back == Some(id)
    }

    pub fn has_harm(&self) -> bool {
        !self.harmed.is_empty()
    }

    pub fn is_hidden(&self, id: NodeId) -> bool {
        self.hidden.contains(&id)
    }

    /// The member whose disk is lost, until its successor has taken over.
    pub fn lost(&self) -> Option<NodeId> {
        self.harmed.iter().find(|(_, harm)| **harm == Harm::Identity).map(|(id, _)| *id)
    }
}

impl World {
    /// Forgets the harm of the nodes that are whole again.
    pub(super) fn note_repairs(&mut self) {
        let harmed = std::mem::take(&mut self.healing.harmed).into_iter();
        self.healing.harmed = harmed.filter(|(id, harm)| !self.is_repaired(*id, *harm)).collect();
    }

    fn is_repaired(&self, id: NodeId, harm: Harm) -> bool {
        if harm != Harm::Identity {
            let is_durable = self
                .hosts
                .running(id)
                .is_some_and(|running| !running.log.is_writing() && !running.has_failed());
            return is_durable && self.serves_undamaged(id);
        }
        self.is_replaced(id)
    }

    /// Whether `id` is removed, and all its shards have their full number of replicas again.
    pub(super) fn is_replaced(&self, id: NodeId) -> bool {
        let list = self.env.checks.members();
        let is_settled = |group| {
            let leader = self
                .hosts
                .leader_of(group)
                .and_then(|leader| self.hosts.running(leader)?.group(group));
            let leader = leader
                .map(|group| group.raft())
                .filter(|raft| raft.commit() >= raft.configuration_index());
            leader.map(|raft| raft.configuration().clone()) == list.configuration(group)
        };
        let is_moving = list.replicas.values().any(|placement| placement.replicas.is_moving());
        list.removed.contains_key(&id) && !is_moving && self.env.checks.groups().all(is_settled)
    }

    /// Whether the node serves, and has no damaged replica.
    pub(super) fn serves_undamaged(&self, id: NodeId) -> bool {
        self.hosts.running(id).filter(|_| self.hosts[&id].serves()).is_some_and(|running| {
            running.workers.groups().all(|group| group.damage().is_none())
                && running.workers.replicas().all(|replica| !replica.status().is_damaged)
        })
    }

    /// Whether the damage that `apply` does to the disk of the stopped node `id` is within the
    /// model. Records it then.
    pub(super) fn admits_damage(
        &mut self,
        id: NodeId,
        kind: &FaultKind,
        apply: &dyn Fn(&mut HostDisk) -> bool,
    ) -> bool {
        if !self.env.scenario.settings.healing {
            return true;
        }

        let harm = match kind {
            FaultKind::Wipe { what: Wiped::Tables | Wiped::Row, .. } => Harm::Tables,
            FaultKind::Wipe { what: Wiped::All | Wiped::Log, .. } | FaultKind::CopyDisk { .. } => {
                Harm::Identity
            }
            FaultKind::FlipBit { .. } => Harm::Commands,
            _ => Harm::Log,
        };
        if self.healing.harmed.contains_key(&id)
            || !self.healing.unmounted.is_empty()
            || self.is_recovering()
            || !self.hosts[&id].can_start()
            || harm == Harm::Identity && !self.can_rejoin(id)
        {
            return false;
        }

        self.healing.harmed.insert(id, harm);
        if self.healing.harmed.len() == 1 {
            return true;
        }

        let mut trial = self.hosts[&id].disk.copy();
        apply(&mut trial);
        if !self.keeps_copies(id, &trial) {
            self.healing.harmed.remove(&id);
            return false;
        }

        coverage_points::SEVERAL_DAMAGED.reach();
        if self.healing.harmed.len() as u64 == self.env.scenario.nodes {
            coverage_points::ALL_DAMAGED.reach();
        }
        true
    }

    /// Whether a host is left that can stand for `id` with a new disk, and a quorum that admits it.
    fn can_rejoin(&self, id: NodeId) -> bool {
        id.0 <= self.env.scenario.nodes
            && self.env.scenario.quorum() < self.env.scenario.nodes
            && (self.healing.successors.len() as u64) < self.env.scenario.new_members
            && self.env.checks.members().present.contains_key(&id)
    }

    /// Whether everything has a good copy if `id` gets the disk `trial`.
    fn keeps_copies(&self, id: NodeId, trial: &HostDisk) -> bool {
        let harmed = &self.healing.harmed;
        let list = self.env.checks.members();
        let has_good_replica = |shard| {
            list.replicas.get(&shard).is_some_and(|placed| {
                placed.replicas.current.keys().any(|id| !harmed.contains_key(id))
            })
        };
        if harmed.values().any(|harm| matches!(harm, Harm::Log | Harm::Identity))
            || !self.env.checks.leaderless_shards().all(has_good_replica)
        {
            return false;
        }
        let mut logs: BTreeMap<GroupId, Vec<(bool, RecoveredGroup)>> = BTreeMap::new();
        for host in self.hosts.iter().filter(|host| host.can_return()) {
            let files = if host.id == id { trial.files() } else { host.disk.files() };
            let Ok((_, groups)) = host.open_log(&files.copy(), &self.env.scenario.settings) else {
                return false;
            };
            if groups.get(&UNKNOWN_GROUPS).is_some_and(|log| log.loss.is_certain()) {
                return false;
            }
            let is_voter = |group: GroupId| {
                list.configuration(group).is_none_or(|members| members.is_voter(host.id))
            };
            for (group, log) in groups.into_iter().filter(|(group, _)| is_voter(*group)) {
                logs.entry(group)
                    .or_default()
                    .push((harmed.get(&host.id) != Some(&Harm::Tables), log));
            }
        }
        self.env
            .checks
            .groups()
            .all(|group| logs.get(&group).is_none_or(|logs| can_be_rebuilt(logs)))
    }

    pub(super) fn start_upkeep(&mut self, id: NodeId) {
        if self.env.scenario.settings.healing {
            let history = self.host(id).up().bootstrap.history();
            self.healing.runs.insert(id, (history.runs, PeerRuns::new(history.seen)));
        } else if self.hosts[&id].serves() {
            return;
        }
        self.env
            .timeline
            .schedule(MS, Event::Upkeep { node: id, incarnation: self.hosts[&id].starts() });
    }

    pub(super) fn on_upkeep(&mut self, id: NodeId, incarnation: u64) {
        if !self.hosts[&id].is_running_as(incarnation) {
            return;
        }
        self.env.timeline.schedule(INTERVAL_NS, Event::Upkeep { node: id, incarnation });
        if self.hosts.is_paused(id) {
            return;
        }
        let running = self.host(id).up();
        let default = &running.machines()[&DEFAULT_GROUP];
        if running.catalog.awaited().is_some_and(|awaited| awaited.has_arrived(default.view())) {
            coverage_points::CATALOG_FETCHED.reach();
            return self.crash_and_restart(id, false, MS);
        }
        let Some(run) = self.current_run(id) else { return };
        for peer in self.reached_by(id) {
            self.ping(id, peer, run);
        }
        self.save_runs(id);
        self.tend_volumes(id);
    }

    fn current_run(&self, id: NodeId) -> Option<Run> {
        Some(Run {
            next_batch: self.hosts.running(id)?.log.next_batch(),
            ..*self.healing.runs.get(&id)?.0.last()?
        })
    }

    /// The members with which the machine of `id` can complete a handshake.
    fn reached_by(&self, id: NodeId) -> Vec<NodeId> {
        let is_reached = |peer: &NodeId| {
            *peer != id && self.are_connected(id, *peer) && !self.hosts.is_paused(*peer)
        };
        self.healing
            .runs
            .keys()
            .copied()
            .filter(is_reached)
            .filter(|peer| self.is_member(*peer))
            .collect()
    }

    fn is_member(&self, id: NodeId) -> bool {
        self.hosts[&id].can_return()
            && (id.0 <= self.env.scenario.nodes
                || self.env.checks.members().present.contains_key(&id))
    }

    fn admit(&mut self, peer: NodeId, id: NodeId, runs: &[Run]) -> Result<(), RunRefusal> {
        self.healing.runs.get_mut(&peer).expect("it runs").1.admit(self.env.now(), id, runs)
    }

    fn ping(&mut self, id: NodeId, peer: NodeId, run: Run) {
        let now = self.env.now();
        let is_new = self.healing.connections.insert((id, peer), now).is_none();
        if is_new && let Err(refusal) = self.admit(peer, id, &self.healing.runs[&id].0.clone()) {
            self.env.report_violation(
                Invariant::Restart,
                format!("node {peer} takes node {id} for a copy: {refusal:?}"),
            );
        }
        let (_, runs) = self.healing.runs.get_mut(&peer).expect("it runs");
        if is_new {
            runs.on_connected(now, id, run.token);
        }
        runs.on_heard(now, id, run.token, run.next_batch);
    }

    /// Only a rollback needs this, and it takes time.
    fn save_runs(&mut self, id: NodeId) {
        let seen = self.healing.runs[&id].1.seen().clone();
        if !self.healing.copies.is_empty()
            && self
                .host(id)
                .up()
                .bootstrap
                .remember(|history| history.seen.clone_from(&seen))
                .is_ok()
        {
            self.healing.saved.extend(seen.into_iter().map(|(from, run)| ((from, id), run)));
        }
    }

    /// The process of `id` ends.
    pub(super) fn close_runs(&mut self, id: NodeId) {
        let Some(run) = self.current_run(id) else { return };
        self.healing.runs.remove(&id);
        self.healing.runs.values_mut().for_each(|(_, runs)| runs.on_closed(id, run.token));
        self.healing.connections.retain(|(from, to), _| *from != id && *to != id);
    }

    pub(super) fn copy_disk(&mut self, fault: usize, id: NodeId) {
        // A log that has failed does not tell how far it has got.
        let run = self.current_run(id).filter(|run| run.next_batch > 0);
        let copy = run.map(|run| (fault, (self.hosts[&id].disk.copy(), run)));
        self.healing.copies.extend(copy);
    }

    pub(super) fn start_copy(&mut self, fault: usize, id: NodeId, is_beside: bool) {
        let Some((disk, copied)) = self.healing.copies.remove(&fault) else { return };
        if is_beside {
            return self.start_clone(id, disk);
        }
        // A mark counts as a batch after a start.
        let is_later =
            |saved: &Run| (saved.number, saved.next_batch) > (copied.number, copied.next_batch + 1);
        let mut peers =
            self.hosts.ids().into_iter().filter(|peer| *peer != id && self.is_member(*peer));
        let is_known = peers.all(|peer| self.healing.saved.get(&(id, peer)).is_some_and(is_later));
        self.note_repairs();
        if is_known
            && self.admits_damage(id, &self.env.scenario.faults[fault].kind.clone(), &|_| true)
        {
            self.crash_and_restart(id, false, MS);
            self.host(id).disk = disk;
            self.healing.rolled_back = Some(id);
        }
    }

    fn start_clone(&mut self, id: NodeId, disk: HostDisk) {
        let mut clone = Host::new(id, &self.env);
        clone.disk = disk;
        let runs = clone
            .start(false, &mut self.env)
            .expect("a copy of a disk that works")
            .bootstrap
            .history()
            .runs;
        let now = self.env.now();
        for peer in self.reached_by(id) {
            if self.healing.connections.get(&(id, peer)).is_some_and(|at| now.since(*at) < SILENCE)
            {
                coverage_points::CLONE_REFUSED.reach();
                if self.admit(peer, id, &runs).is_ok() {
                    self.env.report_violation(
                        Invariant::Restart,
                        format!("node {peer} accepts a clone of node {id}, which runs"),
                    );
                }
            }
        }
    }

    /// The node has no effect on the cluster until a peer accepts it. The checks of its start then
    /// find what it lacks.
    pub(super) fn on_rolled_back(&mut self, id: NodeId, mut opened: Opened) {
        self.host(id).disk.keep_power();
        let runs = opened.bootstrap.history().runs;
        let Some(peer) = self.reached_by(id).first().copied() else {
            drop(opened);
            self.host(id).disk.kill_processes();
            return self.env.timeline.schedule(5 * INTERVAL_NS, Event::Restart { node: id });
        };
        if self.admit(peer, id, &runs).is_ok() {
            return self.on_opened(id, opened);
        }
        coverage_points::OLDER_DISK_REFUSED.reach();
        // On a full disk, the next start is refused again.
        let _ = opened.bootstrap.remember(|history| history.is_superseded = true);
        drop(opened);
        self.host(id).disk.kill_processes();
        self.env.timeline.schedule(INTERVAL_NS, Event::Restart { node: id });
    }

    /// The node has found that it must not use its id any more.
    pub(super) fn begin_rejoin(&mut self, old: NodeId) {
        if self.healing.lost() == Some(old) {
            self.start_successor(old);
        } else if self.env.scenario.settings.healing {
            self.env.report_violation(
                Invariant::Restart,
                format!("node {old} gives up its id, although it can be repaired"),
            );
        }
    }

    fn start_successor(&mut self, old: NodeId) {
        let new = NodeId(self.env.scenario.nodes + 1 + self.healing.successors.len() as u64);
        self.healing.successors.insert(old, new);
        self.rejoin(old, new);
    }

    /// The machine of `id` starts without its volume, if the fault model allows that.
    pub(super) fn unmount(&mut self, id: NodeId) {
        let scenario = &self.env.scenario;
        let is_minority = 2 * (self.healing.unmounted.len() as u64 + 1) < scenario.nodes;
        let is_whole = !self.healing.has_harm() && scenario.settings.lost_nodes.is_empty();
        let is_first = !self.healing.successors.contains_key(&id);
        if scenario.settings.healing && is_minority && is_whole && is_first && self.can_rejoin(id) {
            self.crash(id, false);
            self.healing.unmounted.insert(id);
            self.healing.hidden.insert(id);
            self.start_successor(id);
        }
    }

    /// The machine of `id` starts with its volume again, which hides the disk of its successor.
    pub(super) fn mount(&mut self, id: NodeId) {
        if self.healing.unmounted.contains(&id) && self.healing.is_hidden(id) {
            let successor = self.healing.successors[&id];
            self.healing.hidden.insert(successor);
            self.crash(successor, false);
            self.reveal(id);
        }
    }

    fn reveal(&mut self, id: NodeId) {
        if self.healing.hidden.remove(&id) {
            self.env.timeline.schedule(MS, Event::Restart { node: id });
        }
    }

    /// Does what the running node `id` and its operator do about volumes that have returned.
    fn tend_volumes(&mut self, id: NodeId) {
        // A retired disk rejoins with a third id. Its first successor stands for that.
        for old in self.healing.unmounted.clone() {
            if !self.hosts[&old].can_start() {
                self.reveal(self.healing.successors[&old]);
            }
        }
        if self.healing.unmounted.is_empty() || !self.hosts[&id].serves() {
            return;
        }

        let list = self.with_cluster(id, |cluster| cluster.metadata.clone());
        if list.is_retired(id) && self.need_for(id, id).is_none() {
            self.env.timeline.note(id, || "it sets its data aside".to_owned());
            self.host(id).leave();
            return self.crash(id, false);
        }

        if self.healed_at.is_none() || self.hosts.leader_of(DEFAULT_GROUP) != Some(id) {
            return;
        }

        // A shard may have moved to both successors. Its operator then needs their disks once more.
        if self.lacks_hidden_voters() {
            self.healing.hidden.clone().into_iter().for_each(|hidden| self.reveal(hidden));
        }

        for replaced in list.replaced() {
            // The operator does not give up a disk that is in use.
            let is_spare = !self.hosts.is_up(replaced)
                || list.successors(replaced).all(|successor| self.hosts.is_up(successor));
            if is_spare && matches!(self.need_for(id, replaced), Some(Need::Writes(_))) {
                self.kv(id).propose(MemberCommand::Retire { id: replaced });
            }
        }
    }

    /// Whether any replica has members that are no quorum without the hidden hosts.
    fn lacks_hidden_voters(&self) -> bool {
        let running = self.hosts.iter().filter_map(|host| host.running.as_ref());
        running.flat_map(|running| running.workers.groups()).any(|group| {
            let members = group.raft().configuration();
            members.has_quorum(|_| true) && !members.has_quorum(|id| !self.healing.is_hidden(id))
        })
    }

    /// Why `asker` thinks that the disk of `id` is needed.
    fn need_for(&self, asker: NodeId, id: NodeId) -> Option<Need> {
        let survey = self.reports(asker);
        self.with_cluster(asker, |cluster| need_for(cluster, &survey, Disk::Of(id)))
    }

    pub(super) fn rejoin(&mut self, old: NodeId, new: NodeId) {
        if self.healing.is_hidden(new) {
            return;
        }
        if self.env.checks.members().present.contains_key(&new) {
            return coverage_points::REJOINED.reach();
        }
        self.env.timeline.schedule(3 * INTERVAL_NS, Event::Rejoin { old, new });
        let Some(asked) = self
            .hosts
            .leader_of(DEFAULT_GROUP)
            .filter(|leader| self.reached_by(new).contains(leader))
        else {
            return;
        };
        let address = format!("n{old}");
        if let Admission::After(command) =
            self.with_cluster(asked, |cluster| Admission::of(cluster, &address, old, new))
        {
            self.kv(asked).propose(command);
        }
    }
}

/// Whether a member has its tables, and each later entry is intact in some log. The flag says who
/// has tables.
fn can_be_rebuilt(logs: &[(bool, RecoveredGroup)]) -> bool {
    let entries = || logs.iter().flat_map(|(_, log)| &log.entries);
    let has_copy = |damaged: &Entry| {
        entries().any(|entry| {
            (entry.index, entry.term) == (damaged.index, damaged.term)
                && entry.payload != Payload::Damaged
        })
    };
    let floor = logs
        .iter()
        .map(|(_, log)| &log.snapshot)
        .max_by_key(|floor| floor.index)
        .expect("there are logs");
    let reaches_floor = |log: &RecoveredGroup| {
        log.snapshot.index == floor.index
            || log
                .entries
                .iter()
                .any(|entry| (entry.index, entry.term) == (floor.index, floor.term))
    };
    let base = logs
        .iter()
        .filter(|(has_tables, log)| *has_tables && reaches_floor(log))
        .map(|(_, log)| log.snapshot.index)
        .max();
    let has_lost_end =
        logs.iter().any(|(_, log)| log.loss.is_certain() && log.loss.concerns(log.last()));
    !has_lost_end
        && base.is_some_and(|base| {
            entries()
                .filter(|entry| entry.index > base && entry.payload == Payload::Damaged)
                .all(has_copy)
        })
}

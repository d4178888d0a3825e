//! Runs the keyspaces of the catalog: it gives new shards to executors, passes on declarations, and
//! stops shards.
//!
//! [`CatalogFollower`] decides what changes. After the start of the node, this has a thread,
//! because it waits for the disk.

use crate::replication::executors::Executors;
use crate::runtime::apply_thread::{
    Applier, ApplyJob, ApplySender, HostedMachine, InlineState, SharedMachine,
};
use crate::runtime::busy_leader::BusyLeader;
use crate::runtime::by_shard::ByShard;
use crate::runtime::handle::{Handle, HandleInner};
use crate::runtime::inbox::{Done, Event, Inbox, ShardChange};
use crate::runtime::membership::MembersChanged;
use crate::runtime::pool::Pool;
use crate::runtime::pubsub::KeyspacePubSub;
use crate::runtime::registry::{Hosted, Registry};
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::shared::{GroupShared, NodeFailure};
use arc_swap::ArcSwap;
use quorate_membership::Stage;
use quorate_node::declaration::Keyspace;
use quorate_node::{CrashRecovery, Machine, MachineInput, Shard};
use quorate_recovery::{CatalogFollower, CatalogUpdate, OpenError, OpenedGroup, OpenedReplica};
use quorate_redis_data::STEPS_MAX;
use quorate_router::Routing;
use quorate_types::{GroupId, Lock, Rng, Time};
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// While the thread waits for others, it looks for their failure this often.
const FAILURE_POLL: Duration = Duration::from_millis(100);

/// The state of the thread.
pub struct Host {
    pub(crate) node: Arc<HandleInner>,
    pub executors: Executors,
    pub pool: Arc<Pool>,
    pub members_changed: MembersChanged,
    pub crash_recovery: CrashRecovery,
    pub seeds: Rng,
}

/// Where a new shard runs.
struct Setup {
    declaration: Arc<ArcSwap<Keyspace>>,
    hosted: Arc<Hosted>,
    inbox: Inbox,
}

impl Host {
    /// Puts the newest catalog in force, and completes one whose last step has failed.
    ///
    /// # Errors
    /// [`OpenError`]. The call can be repeated.
    pub fn follow(&mut self, follower: &mut CatalogFollower) -> Result<(), OpenError> {
        let node = self.node.clone();
        let default = Handle { inner: self.node.clone() }.default_keyspace();
        // The tables are at least as new as a view that was read before them.
        let list = default.local_view().members().clone();
        let tables = default.first_shard().group.persist_handle();
        follower.set_backed_up(
            crate::runtime::handle::Handle { inner: self.node.clone() }.backup_settings().is_some(),
        );
        let update =
            follower.follow(&list, &*tables, || node.clock.now(), || self.seeds.next_u64())?;
        if let Some(update) = update {
            let done = self.install(update);
            if let Err(error) = self.executors.start() {
                node.shared.fail(NodeFailure::Machine {
                    keyspace: "all".into(),
                    detail: error.to_string().into(),
                });
            }
            // All threads drop their senders, except one that has panicked. That counts as a
            // failure of the log.
            while done.recv_timeout(FAILURE_POLL) == Err(mpsc::RecvTimeoutError::Timeout) {
                if node.shared.has_log_failed() {
                    break;
                }
            }
        }
        if follower.is_unfinished() && !node.shared.has_log_failed() {
            follower.finish()?;
            node.in_force.send_replace(follower.in_force());
        }
        Ok(())
    }

    /// Passes an update to the threads of the node, and then to its clients. The result is
    /// disconnected when the changed shards have their earlier writes on disk, and no thread uses
    /// the purged ones.
    pub fn install(&mut self, update: CatalogUpdate) -> mpsc::Receiver<()> {
        let CatalogUpdate { declarations, groups, replicas, altered, purged } = update;
        let (done, is_done) = mpsc::channel();
        let mut registry = Registry { declarations, ..Registry::clone(&self.node.registry.load()) };
        self.executors.reserve(registry.declarations.hosted());
        self.open(groups, replicas, &mut registry);
        for keyspace in altered {
            tracing::info!(
                declaration = keyspace.line(),
                "the declaration of a keyspace has changed"
            );
            declare(&registry.keyspaces[&keyspace.id], keyspace, self.node.clock.now(), &done);
        }
        let purged: Vec<Arc<Hosted>> =
            purged.iter().filter_map(|keyspace| registry.keyspaces.remove(&keyspace.id)).collect();
        for shard in purged.iter().flat_map(|hosted| hosted.shards.iter()) {
            registry.shards.remove(&shard.group.id);
        }
        let retired = rename(&mut registry);
        let registry = Arc::new(registry);
        self.node.publish_registry(&registry);
        // A client that finds its keyspace retired finds the new one in the registry.
        retired.iter().chain(&purged).for_each(|hosted| hosted.retire());
        self.node.publish_generation();
        for shard in purged.iter().flat_map(|hosted| hosted.shards.iter()) {
            shard.apply.close();
            shard.group.release_data();
            let change = ShardChange::Close { group: shard.group.id, done: done.clone() };
            shard.inbox.complete_while_busy(Event::Shard(change));
        }
        purged.iter().for_each(|hosted| {
            tracing::info!(keyspace = hosted.name, "deleting the data of a keyspace");
        });
        is_done
    }

    /// Gives new shards to executors, and adds them to `registry`.
    fn open(
        &mut self,
        groups: Vec<OpenedGroup>,
        replicas: Vec<OpenedReplica>,
        registry: &mut Registry,
    ) {
        for opened in groups {
            let setup = self.place(&opened.keyspace, opened.group.id(), registry);
            let (shard, handle) = self.with_machine(&setup, opened);
            self.add(shard, handle, &setup.hosted, registry);
        }
        for opened in replicas {
            let setup = self.place(&opened.keyspace, opened.replica.id(), registry);
            let (shard, handle) = self.with_replica(&setup, opened);
            self.add(shard, handle, &setup.hosted, registry);
        }
    }

    fn place(&mut self, keyspace: &Keyspace, shard: GroupId, registry: &mut Registry) -> Setup {
        let HandleInner { config, clock, shared, .. } = &*self.node;
        let hosted = registry.keyspaces.entry(keyspace.id).or_insert_with(|| {
            let timeout = config.timing.request_timeout();
            let meter = config.memory_meter.clone();
            let routing =
                Routing::new(keyspace.shard_map(), timeout, shared.waiters.first(), meter);
            routing.declare(keyspace.shard_map(), keyspace.shard_set());
            routing.set_in_job(clock.now(), keyspace.restrictions.stage != Stage::Open);
            Arc::new(Hosted::new(
                keyspace,
                false,
                ByShard::new(keyspace),
                ByShard::new(keyspace),
                Arc::new(routing),
            ))
        });
        let declaration = hosted.shards.get(0).map(|first| first.group.declaration.clone());
        let declaration =
            declaration.unwrap_or_else(|| Arc::new(ArcSwap::from_pointee(keyspace.clone())));
        let inbox = self.executors.place(keyspace, shard);
        Setup { declaration, hosted: hosted.clone(), inbox }
    }

    fn add(&self, shard: Shard, handle: ShardHandle, hosted: &Hosted, registry: &mut Registry) {
        let id = shard.id();
        let handle = Arc::new(handle);
        let number = (id.0 - handle.group.declaration.load().id.0) as usize;
        registry.shards.insert(id, handle.clone());
        self.node.opening.hold().insert(id, handle.clone());
        hosted.inboxes.add(number, handle.inbox.clone());
        handle.inbox.complete_while_busy(Event::Shard(ShardChange::Open(shard)));
        hosted.shards.add(number, handle);
    }

    fn pubsub(&self, setup: &Setup) -> Arc<KeyspacePubSub> {
        Arc::new(KeyspacePubSub {
            keyspace: setup.declaration.load().lineage(),
            name: setup.declaration.load().name.clone(),
            audit: self.node.audit.clone(),
            node: self.node.shared.pubsub.clone(),
        })
    }

    /// Connects the state machine of a Raft group with the node.
    fn with_machine(&self, setup: &Setup, opened: OpenedGroup) -> (Shard, ShardHandle) {
        let OpenedGroup { group, mut machine, .. } = opened;
        let HandleInner { config, clock, shared, .. } = &*self.node;
        let id = group.id();
        let inbox = setup.inbox.clone();
        let running = SharedMachine::new(id, self.pool.clone());
        match &mut machine {
            Machine::Keys(machine) => {
                machine.set_maintenance(&config.maintenance);
                machine.set_first_request(shared.waiters.first());
            }
            Machine::Redis(machine) => {
                machine.set_up(self.pubsub(setup), config.memory_meter.clone());
                let jobs = running.jobs.clone();
                let steps_max = config.script_instructions_max.unwrap_or(STEPS_MAX);
                let supervisor =
                    BusyLeader::new(id, jobs, inbox.clone(), *clock, shared.clone(), steps_max);
                machine.set_supervisor(Arc::new(supervisor));
            }
        }
        let state = Arc::new(GroupShared::new(group.status(), setup.declaration.clone(), &machine));
        let guard = self
            .crash_recovery
            .guard(id, group.raft().last_index().0.saturating_sub(group.raft().applied().0));
        running.start(Applier {
            hosted: Some(HostedMachine { machine, guard, group: state.clone() }),
            inbox: inbox.clone(),
            clock: *clock,
            inboxes: setup.hosted.inboxes.clone(),
            shared: shared.clone(),
            members_changed: self.members_changed.clone(),
            effects: Vec::new(),
            inline: InlineState::default(),
            wakes_at: Time::default(),
        });
        let apply = ApplySender::new(running);
        (Shard::Raft(Box::new(group)), ShardHandle { group: state, inbox, apply })
    }

    /// A replica without a leader executes commands on its executor, so it has no state machine.
    fn with_replica(
        &self,
        setup: &Setup,
        OpenedReplica { mut replica, .. }: OpenedReplica,
    ) -> (Shard, ShardHandle) {
        replica.set_up(self.pubsub(setup), self.node.config.memory_meter.clone());
        let group = Arc::new(GroupShared::of_replica(&replica, setup.declaration.clone()));
        let apply = ApplySender::new(SharedMachine::new(group.id, self.pool.clone()));
        apply.close();
        let inbox = setup.inbox.clone();
        (Shard::Leaderless(Box::new(replica)), ShardHandle { group, inbox, apply })
    }
}

/// Passes a new declaration to the shards. Requests that arrive later are behind it in all queues.
fn declare(hosted: &Hosted, keyspace: Keyspace, now: Time, done: &Done) {
    hosted.routing.set_in_job(now, keyspace.restrictions.stage != Stage::Open);
    let keyspace = Arc::new(keyspace);
    let mut executors: Vec<&Inbox> = Vec::new();
    for shard in hosted.shards.iter() {
        shard.apply.send(ApplyJob::new(MachineInput::Declare(keyspace.clone())));
        if !executors.iter().any(|inbox| inbox.is(&shard.inbox)) {
            executors.push(&shard.inbox);
            let change = ShardChange::Declare { keyspace: keyspace.clone(), done: done.clone() };
            shard.inbox.complete_while_busy(Event::Shard(change));
        }
    }
    hosted.routing.declare(keyspace.shard_map(), keyspace.shard_set());
    hosted.shards[0].group.declaration.store(keyspace);
    hosted.shards[0].group.activity.usage.on_declared();
}

/// Replaces the keyspaces that begin to serve or have another name. Returns those that must be
/// retired.
fn rename(registry: &mut Registry) -> Vec<Arc<Hosted>> {
    let serving: BTreeMap<GroupId, &Keyspace> =
        registry.declarations.iter().map(|keyspace| (keyspace.id, keyspace)).collect();
    let mut retired = Vec::new();
    for (id, hosted) in &mut registry.keyspaces {
        match serving.get(id) {
            Some(keyspace) if hosted.is_retired() || hosted.name != keyspace.name => {
                let renamed = Hosted::new(
                    keyspace,
                    true,
                    hosted.shards.clone(),
                    hosted.inboxes.clone(),
                    hosted.routing.clone(),
                );
                retired.push(std::mem::replace(hosted, Arc::new(renamed)));
            }
            Some(_) => {}
            None => retired.push(hosted.clone()),
        }
    }
    retired
}

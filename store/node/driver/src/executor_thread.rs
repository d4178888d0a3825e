//! An executor before it starts. It gets the shards that it will run, and then its thread.

use crate::actors::{self, InlinePolicy, InlineRuns};
use crate::apply_thread::{Applier, ApplySender, Hosted, SharedMachine};
use crate::executor::{DiskThreads, Executor};
use crate::handle::HandleInner;
use crate::inbox::{Inbox, InboxReceiver, inbox};
use crate::keepalive::{Activity, StallMonitor};
use crate::keyspace::Keyspace;
use crate::log_thread::Exit;
use crate::machine_setup::MachineSetup;
use crate::membership::MembersChanged;
use crate::peers::{PeerSenders, Peers, Source, introduction, receive_from_peers};
use crate::runner::Runner;
use crate::shard_handle::ShardHandle;
use crate::shared::GroupShared;
use crate::shared_executor::SharedExecutor;
use crate::start_error::StartError;
use crate::threads::Threads;
use crate::transport::{Hello, PeerSecurity};
use quorate_node::{Node, Shard, StallDetector};
use quorate_recovery::{OpenedGroup, OpenedReplica};
use quorate_types::{GroupId, Time};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

/// How often an executor polls its sockets while its inbox is never empty, in task polls.
const SOCKET_POLL_INTERVAL: u32 = 13;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub struct ExecutorThread {
    pub inbox: Inbox,
    receiver: InboxReceiver,
    executor: Arc<SharedExecutor>,
    senders: PeerSenders,
    node: Node,
    /// The state machines of its groups. Each one gets a thread.
    machines: Vec<(Hosted, Arc<SharedMachine>)>,
    /// Runs these machines in place of their own threads, if they are shards of a keyspace.
    pub runner: Option<Arc<Runner>>,
    groups: Vec<GroupId>,
    pub activity: Arc<Activity>,
    stalls: Option<StallMonitor>,
    /// Where messages of peers come from.
    pub source: Option<Source>,
    /// Further tasks for its event loop.
    pub tasks: Vec<Task>,
}

impl ExecutorThread {
    pub fn new() -> ExecutorThread {
        let executor = Arc::<SharedExecutor>::default();
        let (inbox, receiver) = inbox(executor.clone());
        ExecutorThread {
            inbox,
            receiver,
            executor,
            senders: PeerSenders::default(),
            node: Node::new(),
            machines: Vec::new(),
            runner: None,
            groups: Vec::new(),
            activity: Arc::default(),
            stalls: None,
            source: None,
            tasks: Vec::new(),
        }
    }

    /// Adds a Raft group. Its state machine gets a thread.
    pub fn add_group(&mut self, opened: OpenedGroup, setup: &MachineSetup<'_>) -> ShardHandle {
        let OpenedGroup { keyspace, group, mut machine } = opened;
        let shared_machine = Arc::<SharedMachine>::default();
        let runner = keyspace.is_sharded().then(|| &*self.runner.get_or_insert_default());
        let apply = ApplySender::new(shared_machine.clone(), runner);
        setup.connect(&mut machine, group.id(), &shared_machine.jobs, &self.inbox);
        let shared = Arc::new(GroupShared::new(group.status(), keyspace, &machine));
        let replayed = group.raft().last_index().0.saturating_sub(group.raft().applied().0);
        let guard = setup.crash_recovery.guard(group.id(), replayed);
        self.machines.push((Hosted { machine, guard, group: shared.clone() }, shared_machine));
        self.add(Shard::Raft(Box::new(group)), shared, apply)
    }

    /// Adds a replica without a leader. It executes commands on this thread, so it has no separate state machine.
    pub fn add_replica(&mut self, opened: OpenedReplica, setup: &MachineSetup<'_>) -> ShardHandle {
        let OpenedReplica { keyspace, mut replica } = opened;
        replica.set_up(setup.shared.pubsub.clone(), setup.config.memory_meter.clone());
        let shared = Arc::new(GroupShared::of_replica(&replica, keyspace));
        let apply = ApplySender::new(Arc::default(), None);
        self.add(Shard::Leaderless(Box::new(replica)), shared, apply)
    }

    fn add(&mut self, shard: Shard, group: Arc<GroupShared>, apply: ApplySender) -> ShardHandle {
        self.node.add(shard);
        self.groups.push(group.id);
        ShardHandle { group, inbox: self.inbox.clone(), apply }
    }

    /// Where the log thread reports the durable writes of each group.
    pub fn exits(&self) -> impl Iterator<Item = (GroupId, Exit)> {
        self.groups.iter().map(|group| (*group, (self.inbox.clone(), self.senders.clone())))
    }

    /// Watches for stalls of this executor and of the `reader` of its messages, if it has Raft groups.
    pub fn monitor_stalls(
        &mut self,
        now: Time,
        detector: StallDetector,
        reader: &Arc<Activity>,
    ) -> Option<(StallMonitor, PeerSenders)> {
        self.node.groups().next()?;
        let monitor =
            self.stalls.insert(StallMonitor::new(now, detector, self.activity.clone(), reader.clone()));
        Some((monitor.clone(), self.senders.clone()))
    }

    /// Starts the threads of the state machines.
    ///
    /// # Errors
    /// [`StartError::System`].
    pub fn start_machines(
        &mut self,
        node: &HandleInner,
        members_changed: &MembersChanged,
        threads: &mut Threads,
    ) -> Result<(), StartError> {
        let inboxes = node.shards.iter().map(|(group, shard)| (*group, shard.inbox.clone()));
        let inboxes: Arc<BTreeMap<GroupId, Inbox>> = Arc::new(inboxes.collect());
        for (hosted, machine) in self.machines.drain(..) {
            let applier = Applier {
                hosted: Some(hosted),
                inbox: self.inbox.clone(),
                clock: node.clock,
                inboxes: inboxes.clone(),
                shared: node.shared.clone(),
                members_changed: members_changed.clone(),
                effects: Vec::new(),
                inline_runs: InlineRuns::default(),
                wakes_at: Time::default(),
            };
            threads.spawn("apply", move || machine.run(applier))?;
        }
        self.runner.clone().map_or(Ok(()), |runner| threads.spawn("shards", move || runner.run()))
    }

    /// Starts the thread of this executor, which is number `position`.
    ///
    /// # Errors
    /// [`StartError::System`].
    pub fn start(
        self,
        position: usize,
        default_keyspace: Keyspace,
        security: PeerSecurity,
        disk: DiskThreads,
        threads: &mut Threads,
    ) -> Result<(), StartError> {
        let ExecutorThread { receiver, executor, senders, node, source, tasks, stalls, .. } = self;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .event_interval(SOCKET_POLL_INTERVAL)
            .on_thread_park(|| actors::run_notified(InlinePolicy::Short))
            .build()
            .map_err(StartError::System)?;
        threads.spawn("executor", move || {
            let local = tokio::task::LocalSet::new();
            local.block_on(&runtime, async move {
                let lane = source.as_ref().map_or(0, Source::lane);
                let hello = Hello { lane, ..introduction(&default_keyspace.node) };
                for task in tasks {
                    tokio::task::spawn_local(task);
                }
                if let Some(source) = source {
                    receive_from_peers(source, &default_keyspace, &security);
                }
                let (clock, runs_commands) = (default_keyspace.node.clock, node.replicas().next().is_some());
                let peers = Peers::new(default_keyspace.node.clone(), hello, security, senders);
                let running = Executor::new(position, node, default_keyspace, peers, receiver, disk);
                executor.run(running.with_stall_monitor(stalls), clock, runs_commands).await;
            });
        })
    }
}

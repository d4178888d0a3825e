//! The executors of a node. Each one runs the shards of one [worker](WorkerId).

use crate::replication::executor::SharedThreads;
use crate::replication::executor_thread::{ExecutorThread, Task};
use crate::replication::keepalive::{Monitors, StallMonitor};
use crate::runtime::handle::{Handle, HandleInner};
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::membership::MembersChanged;
use crate::runtime::threads::Threads;
use crate::start_error::StartError;
use crate::transport::PeerSecurity;
use crate::transport::workers::{WorkerKind, Workers};
use quorate_node::declaration::Keyspace;
use quorate_node::{StallDetector, WorkerId};
use quorate_types::GroupId;
use std::net::TcpListener;
use std::sync::Arc;

/// A worker keeps about this many cores busy, together with its clients and its state machines.
const CORES_PER_WORKER: usize = 2;

pub struct Executors {
    node: Arc<HandleInner>,
    security: PeerSecurity,
    shared_threads: SharedThreads,
    members_changed: MembersChanged,
    /// `None` on a node without peers.
    monitors: Option<Monitors>,
    workers: Arc<Workers>,
    /// Each one until it has its thread.
    all: Vec<Option<ExecutorThread>>,
    threads: Threads,
}

impl Executors {
    /// The executors for Raft groups, which do not run yet. The first one listens on the `ports`
    /// for peers.
    pub(crate) fn new(
        node: &Arc<HandleInner>,
        ports: Vec<TcpListener>,
        security: PeerSecurity,
        shared_threads: SharedThreads,
        members_changed: MembersChanged,
    ) -> Executors {
        let mut executors = Executors {
            node: node.clone(),
            security,
            shared_threads,
            members_changed,
            monitors: (!ports.is_empty()).then(Monitors::default),
            workers: Arc::default(),
            all: Vec::new(),
            threads: Threads::new(&node.config.name, &node.shared),
        };
        executors.add(WorkerKind::Raft);
        executors.all[0].as_mut().expect("it has not started").ports = ports;
        executors
    }

    /// The inbox of the first executor.
    pub fn first(&self) -> &Inbox {
        &self.workers.of(WorkerKind::Raft)[0].inbox
    }

    pub fn monitors(&self) -> Option<Monitors> {
        self.monitors.clone()
    }

    /// Gives the first executor a further task, before it starts.
    pub fn add_task(&mut self, task: Task) {
        self.all[0].as_mut().expect("it has not started").tasks.push(task);
    }

    /// Adds the executors that these keyspaces need, so that they can connect before their first
    /// message.
    pub fn reserve<'a>(&mut self, mut keyspaces: impl Iterator<Item = &'a Keyspace>) {
        if self.workers.of(WorkerKind::Leaderless).is_empty()
            && keyspaces.any(|keyspace| !keyspace.level.has_leader())
        {
            self.add(WorkerKind::Leaderless);
        }
    }

    fn add(&mut self, kind: WorkerKind) {
        let mut handles = Vec::new();
        for worker in WorkerId::all(quorate_os::cores() / CORES_PER_WORKER) {
            let (executor, handle) = ExecutorThread::new(kind, worker, self.workers.clone());
            self.members_changed.add_executor(handle.inbox.clone());
            self.all.push(Some(executor));
            handles.push(handle);
        }
        self.workers.set(kind, handles);
    }

    /// The executor for a shard of a [reserved](Executors::reserve) keyspace.
    pub fn place(&self, keyspace: &Keyspace, shard: GroupId) -> Inbox {
        let kind =
            if keyspace.level.has_leader() { WorkerKind::Raft } else { WorkerKind::Leaderless };
        self.workers
            .of(kind)
            .iter()
            .find(|handle| handle.worker.has(shard))
            .expect("it was reserved")
            .inbox
            .clone()
    }

    /// Starts the threads of new executors. The node must have its default keyspace.
    ///
    /// # Errors
    /// [`StartError::System`]. The node must stop.
    pub fn start(&mut self) -> Result<(), StartError> {
        let default = Handle { inner: self.node.clone() }.default_keyspace();
        let timing = self.node.config.timing;
        for (position, slot) in self.all.iter_mut().enumerate() {
            let Some(mut executor) = slot.take() else { continue };
            if let Some(monitors) =
                self.monitors.as_ref().filter(|_| executor.kind == WorkerKind::Raft)
            {
                let detector = StallDetector::new(timing.heartbeat, timing.election_max);
                executor
                    .monitor_stalls(StallMonitor::new(self.node.clock.now(), detector), monitors);
            }
            executor.start(
                position,
                default.clone(),
                self.security.clone(),
                self.shared_threads.clone(),
                &mut self.threads,
            )?;
        }
        Ok(())
    }

    /// Stops all executors, and waits for their threads.
    pub fn stop(&mut self) {
        let workers = [WorkerKind::Raft, WorkerKind::Leaderless]
            .into_iter()
            .flat_map(|kind| self.workers.of(kind));
        workers.for_each(|worker| worker.inbox.complete_while_busy(Event::Stop));
        self.threads.join();
    }
}

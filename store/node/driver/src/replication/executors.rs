//! The executors of a node. Each one runs a [`Lane`].

use crate::replication::executor::Workers;
use crate::replication::executor_thread::{ExecutorThread, Task};
use crate::replication::keepalive::{Monitors, StallMonitor};
use crate::runtime::handle::{Handle, HandleInner};
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::membership::MembersChanged;
use crate::runtime::threads::Threads;
use crate::start_error::StartError;
use crate::transport::PeerSecurity;
use crate::transport::lanes::{LaneKind, Lanes};
use quorate_node::declaration::Keyspace;
use quorate_node::{Lane, StallDetector};
use quorate_types::GroupId;
use std::net::TcpListener;
use std::sync::Arc;

/// A lane keeps about this many cores busy: the others serve its clients, and run its machines.
const CORES_PER_LANE: usize = 2;

pub struct Executors {
    node: Arc<HandleInner>,
    security: PeerSecurity,
    workers: Workers,
    members_changed: MembersChanged,
    /// `None` on a node without peers.
    monitors: Option<Monitors>,
    lanes: Arc<Lanes>,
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
        workers: Workers,
        members_changed: MembersChanged,
    ) -> Executors {
        let mut executors = Executors {
            node: node.clone(),
            security,
            workers,
            members_changed,
            monitors: (!ports.is_empty()).then(Monitors::default),
            lanes: Arc::default(),
            all: Vec::new(),
            threads: Threads::new(&node.config.name, &node.shared),
        };
        executors.add(LaneKind::Raft);
        executors.all[0].as_mut().expect("it has not started").ports = ports;
        executors
    }

    /// The inbox of the first executor.
    pub fn first(&self) -> &Inbox {
        &self.lanes.of(LaneKind::Raft)[0].inbox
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
        if self.lanes.of(LaneKind::Leaderless).is_empty()
            && keyspaces.any(|keyspace| !keyspace.level.has_leader())
        {
            self.add(LaneKind::Leaderless);
        }
    }

    fn add(&mut self, kind: LaneKind) {
        let mut handles = Vec::new();
        for lane in Lane::all(quorate_os::cores() / CORES_PER_LANE) {
            let (executor, handle) = ExecutorThread::new(kind, lane, self.lanes.clone());
            self.members_changed.add_executor(handle.inbox.clone());
            self.all.push(Some(executor));
            handles.push(handle);
        }
        self.lanes.set(kind, handles);
    }

    /// The executor for a shard of a [reserved](Executors::reserve) keyspace.
    pub fn place(&self, keyspace: &Keyspace, shard: GroupId) -> Inbox {
        let kind = if keyspace.level.has_leader() { LaneKind::Raft } else { LaneKind::Leaderless };
        self.lanes
            .of(kind)
            .iter()
            .find(|handle| handle.lane.has(shard))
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
                self.monitors.as_ref().filter(|_| executor.kind == LaneKind::Raft)
            {
                let detector = StallDetector::new(timing.heartbeat, timing.election_max);
                executor
                    .monitor_stalls(StallMonitor::new(self.node.clock.now(), detector), monitors);
            }
            executor.start(
                position,
                default.clone(),
                self.security.clone(),
                self.workers.clone(),
                &mut self.threads,
            )?;
        }
        Ok(())
    }

    /// Stops all executors, and waits for their threads.
    pub fn stop(&mut self) {
        let lanes =
            [LaneKind::Raft, LaneKind::Leaderless].into_iter().flat_map(|kind| self.lanes.of(kind));
        lanes.for_each(|lane| lane.inbox.complete_while_busy(Event::Stop));
        self.threads.join();
    }
}

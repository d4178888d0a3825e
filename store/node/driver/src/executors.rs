//! The executors of a node. They start when there are shards for them.

use crate::executor::Workers;
use crate::executor_thread::{ExecutorThread, Task};
use crate::handle::{Handle, HandleInner};
use crate::inbox::{Event, Inbox};
use crate::keepalive::{Activity, Monitors, StallMonitor};
use crate::membership::MembersChanged;
use crate::peers::Source;
use crate::start_error::StartError;
use crate::threads::Threads;
use crate::transport::{PeerSecurity, PlainConnection};
use quorate_node::StallDetector;
use quorate_node::declaration::Keyspace;
use std::net::TcpListener;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// There is at most one executor with Raft groups per core. Replicas without a leader have another one, so that a slow
/// command delays no heartbeat.
pub struct Executors {
    node: Arc<HandleInner>,
    security: PeerSecurity,
    workers: Workers,
    members_changed: MembersChanged,
    /// `None` on a node without peers.
    monitors: Option<Monitors>,
    /// Of the first executor, which reads the messages for all Raft groups.
    reader: Arc<Activity>,
    to_replicas: watch::Sender<Option<mpsc::Sender<PlainConnection>>>,
    cores: usize,
    all: Vec<Slot>,
    threads: Threads,
}

struct Slot {
    inbox: Inbox,
    has_leaders: bool,
    shards: usize,
    /// Until it has its thread.
    waiting: Option<ExecutorThread>,
}

impl Executors {
    /// Only the first executor, which does not run yet. It listens on the `ports` for peers.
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
            reader: Arc::default(),
            to_replicas: watch::Sender::new(None),
            cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            all: Vec::new(),
            threads: Threads::new(&node.config.name, &node.shared),
        };
        executors.add(true, Some(Source::Ports(ports, executors.to_replicas.subscribe())));
        executors
    }

    /// The inbox of the first executor.
    pub fn first(&self) -> &Inbox {
        &self.all[0].inbox
    }

    pub fn monitors(&self) -> Option<Monitors> {
        self.monitors.clone()
    }

    /// Gives the first executor a further task, before it starts.
    pub fn add_task(&mut self, task: Task) {
        self.all[0].waiting.as_mut().expect("it has not started").tasks.push(task);
    }

    /// Adds the executors that these keyspaces need together, so that they can connect before their first message.
    pub fn reserve<'a>(&mut self, keyspaces: impl Iterator<Item = &'a Keyspace>) {
        let (led, leaderless): (Vec<_>, Vec<_>) = keyspaces.partition(|keyspace| keyspace.level.has_leader());
        let groups: usize = led.iter().map(|keyspace| usize::from(keyspace.shard_count())).sum();
        while self.all.iter().filter(|slot| slot.has_leaders).count() < groups.min(self.cores) {
            self.add(true, None);
        }
        if !leaderless.is_empty() && self.all.iter().all(|slot| slot.has_leaders) {
            let (sender, connections) = mpsc::channel(1);
            self.add(false, Some(Source::Connections(connections)));
            self.to_replicas.send_replace(Some(sender));
        }
    }

    fn add(&mut self, has_leaders: bool, source: Option<Source>) {
        let executor = ExecutorThread::new(source);
        self.members_changed.add_executor(executor.inbox.clone());
        self.all.push(Slot {
            inbox: executor.inbox.clone(),
            has_leaders,
            shards: 0,
            waiting: Some(executor),
        });
    }

    /// The executor for one more shard of a [reserved](Executors::reserve) keyspace.
    pub fn place(&mut self, keyspace: &Keyspace) -> Inbox {
        let slots = self.all.iter_mut().filter(|slot| slot.has_leaders == keyspace.level.has_leader());
        let slot = slots.min_by_key(|slot| slot.shards).expect("it was reserved");
        slot.shards += 1;
        slot.inbox.clone()
    }

    /// The executor with this inbox has one shard less.
    pub fn release(&mut self, inbox: &Inbox) {
        self.all.iter_mut().filter(|slot| slot.inbox.is(inbox)).for_each(|slot| slot.shards -= 1);
    }

    /// Starts the threads of new executors. The node must have its default keyspace.
    ///
    /// # Errors
    /// [`StartError::System`]. The node must stop.
    pub fn start(&mut self) -> Result<(), StartError> {
        let default = Handle { inner: self.node.clone() }.default_keyspace();
        let timing = self.node.config.timing;
        for (position, slot) in self.all.iter_mut().enumerate() {
            let Some(mut executor) = slot.waiting.take() else { continue };
            if let Some(monitors) = self.monitors.as_ref().filter(|_| slot.has_leaders) {
                let own = if position == 0 { self.reader.clone() } else { Arc::default() };
                let detector = StallDetector::new(timing.heartbeat, timing.election_max);
                executor.monitor_stalls(
                    StallMonitor::new(self.node.clock.now(), detector, own, self.reader.clone()),
                    monitors,
                );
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
        self.all.iter().for_each(|slot| slot.inbox.complete_while_busy(Event::Stop));
        self.threads.join();
    }
}

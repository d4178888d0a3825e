//! An executor before it starts. Its inbox already takes events.

use crate::replication::executor::{Executor, SharedThreads};
use crate::replication::keepalive::{Monitors, StallMonitor};
use crate::replication::peers::{PeerSenders, Peers, introduction, receive_from_peers};
use crate::replication::shared_executor::SharedExecutor;
use crate::requests::keyspace::Keyspace;
use crate::runtime::actors;
use crate::runtime::inbox::{InboxReceiver, inbox};
use crate::runtime::threads::Threads;
use crate::start_error::StartError;
use crate::transport::workers::{WorkerHandle, WorkerKind, Workers};
use crate::transport::{Hello, PeerSecurity};
use quorate_node::{Priority, WorkerId};
use quorate_types::Lock;
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;

/// How often an executor polls its sockets while its inbox is never empty, in task polls.
const SOCKET_POLL_INTERVAL: u32 = 13;

pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub struct ExecutorThread {
    pub kind: WorkerKind,
    worker: WorkerId,
    workers: Arc<Workers>,
    runtime: Arc<SetOnce<Handle>>,
    receiver: InboxReceiver,
    executor: Arc<SharedExecutor>,
    senders: PeerSenders,
    stalls: Option<StallMonitor>,
    /// Where it accepts the connections of peers.
    pub ports: Vec<TcpListener>,
    /// Further tasks for its event loop.
    pub tasks: Vec<Task>,
}

impl ExecutorThread {
    pub fn new(
        kind: WorkerKind,
        worker: WorkerId,
        workers: Arc<Workers>,
    ) -> (ExecutorThread, WorkerHandle) {
        let executor = Arc::<SharedExecutor>::default();
        let (inbox, receiver) = inbox(executor.clone());
        let handle = WorkerHandle { worker, inbox, runtime: Arc::default() };
        let thread = ExecutorThread {
            kind,
            worker,
            workers,
            runtime: handle.runtime.clone(),
            receiver,
            executor,
            senders: PeerSenders::default(),
            stalls: None,
            ports: Vec::new(),
            tasks: Vec::new(),
        };
        (thread, handle)
    }

    /// Lets the thread of the `monitors` send keepalives while this executor is stalled.
    pub fn monitor_stalls(&mut self, monitor: StallMonitor, monitors: &Monitors) {
        monitors.hold().push((monitor.clone(), self.senders.clone()));
        self.stalls = Some(monitor);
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
        shared_threads: SharedThreads,
        threads: &mut Threads,
    ) -> Result<(), StartError> {
        let ExecutorThread {
            kind,
            worker,
            workers,
            receiver,
            executor,
            senders,
            ports,
            tasks,
            stalls,
            ..
        } = self;

        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_keep_alive(quorate_os::THREAD_KEEP_ALIVE)
            .enable_all()
            .event_interval(SOCKET_POLL_INTERVAL)
            // Before this thread sleeps, it runs the actors that it has given work to.
            .on_thread_park(actors::run_notified)
            .build()
            .map_err(StartError::System)?;
        self.runtime.set(runtime.handle().clone()).expect("it starts once");

        threads.spawn("executor", move || {
            let local = tokio::task::LocalSet::new();
            local.block_on(&runtime, async move {
                let hello = Hello {
                    connection: kind.connection(worker, Priority::Urgent),
                    ..introduction(&default_keyspace.node)
                };
                let runs_commands = kind == WorkerKind::Leaderless;

                for task in tasks {
                    tokio::task::spawn_local(task);
                }
                receive_from_peers(ports, &workers, &default_keyspace, &security);

                let clock = default_keyspace.node.clock;
                let peers = Peers::new(default_keyspace.node.clone(), hello, security, senders);
                let running = Executor::new(
                    position,
                    worker,
                    default_keyspace,
                    peers,
                    receiver,
                    shared_threads,
                );
                executor.run(running.with_stall_monitor(stalls), clock, runs_commands).await;
            });
        })?;
        Ok(())
    }
}

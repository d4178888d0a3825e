//! An executor before it starts. Its inbox already takes events.

use crate::actors;
use crate::executor::{Executor, Workers};
use crate::inbox::{Inbox, InboxReceiver, inbox};
use crate::keepalive::{Monitors, StallMonitor};
use crate::keyspace::Keyspace;
use crate::peers::{PeerSenders, Peers, Source, introduction, receive_from_peers};
use crate::shared_executor::SharedExecutor;
use crate::start_error::StartError;
use crate::threads::Threads;
use crate::transport::{Hello, PeerSecurity};
use quorate_types::Lock;
use std::pin::Pin;
use std::sync::Arc;

/// How often an executor polls its sockets while its inbox is never empty, in task polls.
const SOCKET_POLL_INTERVAL: u32 = 13;

pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub struct ExecutorThread {
    pub inbox: Inbox,
    receiver: InboxReceiver,
    executor: Arc<SharedExecutor>,
    senders: PeerSenders,
    stalls: Option<StallMonitor>,
    /// Where messages of peers come from.
    source: Option<Source>,
    /// Further tasks for its event loop.
    pub tasks: Vec<Task>,
}

impl ExecutorThread {
    pub fn new(source: Option<Source>) -> ExecutorThread {
        let executor = Arc::<SharedExecutor>::default();
        let (inbox, receiver) = inbox(executor.clone());
        ExecutorThread {
            inbox,
            receiver,
            executor,
            senders: PeerSenders::default(),
            stalls: None,
            source,
            tasks: Vec::new(),
        }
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
        workers: Workers,
        threads: &mut Threads,
    ) -> Result<(), StartError> {
        let ExecutorThread { receiver, executor, senders, source, tasks, stalls, .. } = self;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .event_interval(SOCKET_POLL_INTERVAL)
            .on_thread_park(actors::run_notified)
            .build()
            .map_err(StartError::System)?;
        threads.spawn("executor", move || {
            let local = tokio::task::LocalSet::new();
            local.block_on(&runtime, async move {
                let lane = source.as_ref().map_or(0, Source::lane);
                let hello = Hello { lane, ..introduction(&default_keyspace.node) };
                let runs_commands = matches!(source, Some(Source::Connections(_)));
                for task in tasks {
                    tokio::task::spawn_local(task);
                }
                if let Some(source) = source {
                    receive_from_peers(source, &default_keyspace, &security);
                }
                let clock = default_keyspace.node.clock;
                let peers = Peers::new(default_keyspace.node.clone(), hello, security, senders);
                let running = Executor::new(position, default_keyspace, peers, receiver, workers);
                executor.run(running.with_stall_monitor(stalls), clock, runs_commands).await;
            });
        })?;
        Ok(())
    }
}

//! Publish/subscribe between the clients of this node and those of the other nodes.
//!
//! Clients publish and subscribe from any thread. The executor sends what other nodes need.
//! Messages from other nodes are delivered on a thread of its own, because a message for thousands
//! of clients takes a while, and heartbeats must not wait for that. All keyspaces share the lock of
//! the broker, so nothing holds it for long.

use crate::clock::Clock;
use crate::observe::audit::{AuditEvent, AuditKind, AuditLog, audit_name};
use crate::runtime::deliveries::Deliveries;
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::notifications_file::NotificationsFile;
use quorate_redis_data::Rights;
use quorate_redis_data::pubsub::{
    Broker, Fanout, FeedMessage, Message, Notifications, Pause, PeerMessage, ScriptMonitors,
    Subscriber, SubscriberInterest, Topic, TrackedKeys,
};
use quorate_types::{GroupId, Lock, NodeId, Time};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;
use tokio::sync::watch;

/// Jobs that can wait for the thread. More are dropped.
const JOBS_MAX: usize = 16_384;
/// The maximum size of messages that wait for the executor, and of those that wait for their
/// delivery. More are dropped.
const WAITING_LEN_MAX_BYTES: usize = 32 << 20;
/// How many subscriptions change while the lock is held.
const TOPICS_AT_ONCE: usize = 256;
/// How long a client waits at most until the other nodes know its subscription, or a node that
/// starts knows theirs.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the first clients that cache check whether the leaders have responded.
const READY_INTERVAL: Duration = Duration::from_millis(2);

/// Work for the thread.
pub(crate) enum Job {
    /// Another node sent this.
    Receive(NodeId, PeerMessage),
    /// Messages wait in `deliveries`.
    Deliver,
    /// The executor did not get the lock.
    Tick(OtherMembers),
    /// A client has changed which notifications are published.
    Save,
    Stop,
}

/// The members of the cluster without this node.
pub(crate) struct OtherMembers {
    pub all: BTreeSet<NodeId>,
    pub connected: BTreeSet<NodeId>,
}

/// Publish/subscribe on a running node.
pub struct PubSub {
    clock: Clock,
    broker: RwLock<Broker>,
    /// The latest value of [`Broker::known_until`].
    known_until: watch::Sender<u64>,
    /// Whether the wait of [`PubSub::informed`] has ended.
    is_informed: watch::Sender<bool>,
    outbox: Mutex<Outbox>,
    deliveries: Mutex<Deliveries>,
    /// To the executor that sends the outbox, once it runs.
    executor: OnceLock<Inbox>,
    jobs: SyncSender<Job>,
    /// The jobs for the thread.
    waiting: Mutex<Receiver<Job>>,
    /// The size of all messages from other nodes that wait for the thread.
    received_len_bytes: AtomicUsize,
    /// [`Broker::notifications`], for threads that must not wait.
    notifications: AtomicU16,
    /// [`Broker::pause`]. The lowest bit says that only writes wait.
    paused_until: AtomicU64,
    /// Shared with the broker.
    script_monitors: Arc<ScriptMonitors>,
    tracked_keys: Arc<TrackedKeys>,
}

#[derive(Default)]
struct Outbox {
    messages: Vec<(NodeId, PeerMessage)>,
    len_bytes: usize,
}

impl PubSub {
    /// `incarnation` must differ after each start.
    pub(crate) fn new(clock: Clock, incarnation: u64) -> PubSub {
        let (jobs, waiting) = sync_channel(JOBS_MAX);
        let broker = Broker::new(incarnation);
        PubSub {
            clock,
            script_monitors: broker.script_monitors().clone(),
            tracked_keys: broker.tracked_keys().clone(),
            broker: RwLock::new(broker),
            known_until: watch::Sender::new(0),
            is_informed: watch::Sender::new(false),
            outbox: Mutex::default(),
            deliveries: Mutex::default(),
            executor: OnceLock::new(),
            jobs,
            waiting: Mutex::new(waiting),
            received_len_bytes: AtomicUsize::new(0),
            notifications: AtomicU16::new(0),
            paused_until: AtomicU64::new(0),
        }
    }

    /// Returns once this node has learned the subscribers of the other members, or has waited a
    /// second for one that is down. A message that is published earlier can miss subscribers.
    pub async fn informed(&self) {
        if !*self.is_informed.borrow() {
            let mut is_informed = self.is_informed.subscribe();
            let _ = tokio::time::timeout(KNOWN_TIMEOUT, is_informed.wait_for(|is| *is)).await;
            self.is_informed.send_replace(true);
        }
    }

    /// Subscribes a client, and returns when all nodes that respond know about it.
    pub async fn subscribe(&self, client: &Arc<dyn Subscriber>, topics: &[Topic]) {
        let mut number = 0;
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            self.change(|broker, now, out| {
                number = topics
                    .iter()
                    .map(|topic| broker.subscribe(client, topic))
                    .fold(number, u64::max);
                broker.tick(now, out);
            });
        }
        self.known(number).await;
    }

    /// Sets which changes of keys are published on all nodes, and returns when all nodes that
    /// respond know about it.
    pub async fn set_notifications(&self, notifications: Notifications) {
        let number = self.change(|broker, now, out| {
            let number = broker.set_notifications(notifications);
            broker.tick(now, out);
            number
        });
        // If the queue is full, the next message of another node saves it.
        let _ = self.jobs.try_send(Job::Save);
        self.known(number).await;
    }

    /// Continues with the notifications that this node has saved.
    pub(crate) fn restore(&self, file: &NotificationsFile) {
        self.change(|broker, _, _| broker.restore_notifications(file.saved()));
    }

    /// Returns when this node learns of the changed keys of all shards, so that a client can begin
    /// to cache them.
    pub async fn begin_tracking(&self) {
        self.change(Broker::begin_tracking);
        while !self.tracked_keys.is_ready(self.clock.now()) {
            tokio::time::sleep(READY_INTERVAL).await;
        }
    }

    /// Lets the commands of Redis clients wait on all nodes, and returns when all nodes that
    /// respond know about it.
    pub async fn set_pause(&self, pause: Pause) {
        let number = self.change(|broker, now, out| {
            let number = broker.set_pause(now, pause);
            broker.tick(now, out);
            number
        });
        self.known(number).await;
    }

    /// How long a command must wait, if clients are paused.
    #[must_use]
    pub fn pause_left(&self, is_read: bool) -> Option<Duration> {
        let until = self.paused_until.load(Ordering::Relaxed);
        if until == 0 || (is_read && until & 1 == 1) {
            return None;
        }
        Some(Time(until).since(self.clock.now())).filter(|left| !left.is_zero())
    }

    async fn known(&self, number: u64) {
        if *self.known_until.borrow() < number {
            let mut known_until = self.known_until.subscribe();
            let known = known_until.wait_for(|known_until| *known_until >= number);
            // After the timeout, a node that does not respond may still do without it.
            let _ = tokio::time::timeout(KNOWN_TIMEOUT, known).await;
        }
    }

    /// Ends subscriptions of a client.
    pub fn unsubscribe(&self, client: u64, topics: &[Topic]) {
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            self.change(|broker, now, out| {
                topics.iter().for_each(|topic| broker.unsubscribe(client, topic));
                broker.tick(now, out);
            });
        }
    }

    /// Sends a message to all subscribers in the cluster. Returns how many there are, as far as
    /// this node knows. Each one gets it at most once.
    pub fn publish(&self, message: &Message) -> usize {
        let Fanout { nodes, count, .. } = self.complete(message, Fanout::default());
        self.forward(message, nodes);
        count
    }

    fn complete(&self, message: &Message, mut fanout: Fanout) -> Fanout {
        while !self.broker(|broker| broker.advance(message, &mut fanout)) {}
        fanout
    }

    fn forward(&self, message: &Message, nodes: BTreeSet<NodeId>) {
        if !nodes.is_empty() {
            self.send(
                nodes.into_iter().map(|node| (node, PeerMessage::Published(message.clone()))),
            );
        }
    }

    /// Reads the subscriptions.
    pub fn broker<T>(&self, read: impl FnOnce(&Broker) -> T) -> T {
        read(&self.broker.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn change<T>(
        &self,
        change: impl FnOnce(&mut Broker, Time, &mut Vec<(NodeId, PeerMessage)>) -> T,
    ) -> T {
        self.change_locked(self.broker.write().unwrap_or_else(PoisonError::into_inner), change)
    }

    fn change_locked<T>(
        &self,
        mut broker: RwLockWriteGuard<'_, Broker>,
        change: impl FnOnce(&mut Broker, Time, &mut Vec<(NodeId, PeerMessage)>) -> T,
    ) -> T {
        let mut out = Vec::new();
        let result = change(&mut broker, self.clock.now(), &mut out);
        let known_until = broker.known_until();
        self.notifications.store(broker.notifications().bits(), Ordering::Relaxed);
        let (until, only_writes) = broker.pause();
        self.paused_until.store(until.0 & !1 | u64::from(only_writes), Ordering::Relaxed);
        self.known_until
            .send_if_modified(|before| std::mem::replace(before, known_until) != known_until);
        drop(broker);
        self.send(out);
        result
    }

    fn send(&self, messages: impl IntoIterator<Item = (NodeId, PeerMessage)>) {
        let mut outbox = self.outbox.hold();
        let was_empty = outbox.messages.is_empty();
        for (to, message) in messages {
            let len_bytes = message.len_bytes();
            if outbox.len_bytes + len_bytes > WAITING_LEN_MAX_BYTES && !outbox.messages.is_empty() {
                tracing::debug!(member = %to, "dropped a pub/sub message: too many wait to be sent");
                continue;
            }
            outbox.len_bytes += len_bytes;
            outbox.messages.push((to, message));
        }
        if let Some(executor) = self.executor.get()
            && was_empty
            && !outbox.messages.is_empty()
        {
            executor.complete(Event::Published);
        }
    }

    /// Takes the messages for other nodes.
    pub(crate) fn unsent(&self) -> Vec<(NodeId, PeerMessage)> {
        std::mem::take(&mut *self.outbox.hold()).messages
    }

    /// Must be called every 100 ms.
    pub(crate) fn tick(&self, others: OtherMembers) {
        match self.broker.try_write() {
            Ok(broker) => self.tick_locked(broker, &others),
            // Heartbeats must not wait for a client.
            Err(_) => drop(self.jobs.try_send(Job::Tick(others))),
        }
    }

    fn tick_locked(&self, broker: RwLockWriteGuard<'_, Broker>, others: &OtherMembers) {
        self.change_locked(broker, |broker, now, out| {
            broker.set_connected(now, &others.connected);
            broker.tick(now, out);

            let is_waiting = !*self.is_informed.borrow();
            if is_waiting && others.all.iter().all(|id| broker.knows_subscribers_of(*id)) {
                self.is_informed.send_replace(true);
            }
        });
    }

    /// Accepts a message of another node, or drops it if too many wait.
    pub(crate) fn receive(&self, from: NodeId, message: PeerMessage) {
        if let PeerMessage::Published(message) = message {
            return self.deliver_later([message], false);
        }
        let len_bytes = message.len_bytes();
        let waiting_len_bytes = self.received_len_bytes.fetch_add(len_bytes, Ordering::Relaxed);
        let has_capacity =
            waiting_len_bytes == 0 || waiting_len_bytes + len_bytes <= WAITING_LEN_MAX_BYTES;
        if !has_capacity || self.jobs.try_send(Job::Receive(from, message)).is_err() {
            self.received_len_bytes.fetch_sub(len_bytes, Ordering::Relaxed);
            tracing::debug!(member = %from, "dropped a pub/sub message: too many wait for their delivery");
        }
    }

    /// Publishes messages of commands on the thread, or drops them if too much waits for it.
    pub(crate) fn publish_later(&self, messages: Vec<Message>) {
        self.deliver_later(messages, true);
    }

    fn deliver_later(&self, messages: impl IntoIterator<Item = Message>, is_own: bool) {
        for message in messages {
            let mut deliveries = self.deliveries.hold();
            if deliveries.is_empty() {
                // If the queue is full, the thread is awake.
                let _ = self.jobs.try_send(Job::Deliver);
            }
            if !deliveries.push(message, is_own) {
                tracing::debug!("dropped a pub/sub message: too many wait for their delivery");
            }
        }
    }

    /// Delivers messages until there is another job.
    fn next_job(&self, jobs: &Receiver<Job>) -> Option<Job> {
        loop {
            let Some(mut waiting) = self.deliveries.hold().pop() else { return jobs.recv().ok() };
            if !self.broker(|broker| broker.advance(&waiting.message, &mut waiting.fanout)) {
                self.deliveries.hold().put_back(waiting);
            } else if waiting.is_own {
                self.forward(&waiting.message, waiting.fanout.nodes);
            }
            if let Ok(job) = jobs.try_recv() {
                return Some(job);
            }
        }
    }

    /// The body of the thread. `executor` sends messages to other nodes.
    pub(crate) fn run(&self, executor: &Inbox, mut file: NotificationsFile) {
        let _ = self.executor.set(executor.clone());
        // There may be messages already.
        executor.complete(Event::Published);
        let jobs = self.waiting.hold();
        while let Some(job) = self.next_job(&jobs) {
            match job {
                Job::Receive(from, message) => {
                    self.received_len_bytes.fetch_sub(message.len_bytes(), Ordering::Relaxed);
                    self.change(|broker, now, out| broker.on_message(now, from, message, out));
                    file.save(self.broker(Broker::notifications_setting));
                }
                Job::Deliver => {}
                Job::Tick(others) => {
                    self.tick_locked(
                        self.broker.write().unwrap_or_else(PoisonError::into_inner),
                        &others,
                    );
                }
                Job::Save => file.save(self.broker(Broker::notifications_setting)),
                Job::Stop => return,
            }
        }
    }

    /// Stops the thread after it has executed the earlier jobs.
    pub(crate) fn stop(&self) {
        let _ = self.jobs.send(Job::Stop);
    }
}

impl fmt::Debug for PubSub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PubSub").finish_non_exhaustive()
    }
}

/// Publish/subscribe for the data of one keyspace.
#[derive(Debug)]
pub(crate) struct KeyspacePubSub {
    pub keyspace: GroupId,
    pub name: String,
    pub node: Arc<PubSub>,
    pub audit: Arc<AuditLog>,
}

impl SubscriberInterest for KeyspacePubSub {
    fn keyspace(&self) -> GroupId {
        self.keyspace
    }

    fn count(&self, message: &Message) -> usize {
        self.node.complete(message, Fanout::counting()).count
    }

    fn notifications(&self) -> Notifications {
        Notifications::from_bits(self.node.notifications.load(Ordering::Relaxed))
    }

    fn script_monitors(&self) -> Option<&ScriptMonitors> {
        Some(&self.node.script_monitors)
    }

    fn on_script_flush(&self, command: &str, rights: &Rights) {
        self.audit.record(AuditKind::Keyspace, || AuditEvent {
            user: Some(audit_name(&rights.user)),
            from: audit_name(&rights.address),
            action: command.to_uppercase(),
            keyspace: Some(self.name.clone()),
            outcome: "started by a script".to_owned(),
            ..AuditEvent::default()
        });
    }

    fn tracked_keys(&self) -> Option<&Arc<TrackedKeys>> {
        Some(&self.node.tracked_keys)
    }

    fn send_changes(&self, messages: Vec<(NodeId, FeedMessage)>) {
        self.node.send(messages.into_iter().map(|(to, message)| (to, PeerMessage::Feed(message))));
    }
}

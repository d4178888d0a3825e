//! Published messages that wait for the connection of their subscriber.
//!
//! A publisher only appends to this queue, so a slow subscriber never delays others. If the queue
//! becomes too long, the subscriber is disconnected, as in Redis. Too many messages about changed
//! keys become one about all keys instead.

use crate::client_memory::MemoryGuard;
use crate::connected::{Connected, RedirectTarget};
use crate::monitors::Monitor;
use crate::port::Port;
use bytes::Bytes;
use quorate_redis_data::pubsub::{CachingClient, Delivery, Kind, Subscriber};
use quorate_resp::{Protocol, Reply};
use quorate_types::Lock;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Notify;

/// The maximum size of messages that wait for a subscriber. The same as in Redis.
const WAITING_LEN_MAX_BYTES: usize = 32 << 20;
/// The overhead of a message in the queue.
const ENTRY_LEN_BYTES: usize = size_of::<Bytes>();
/// The maximum size of the changed keys that wait.
const CHANGED_LEN_MAX_BYTES: usize = 8 << 20;

/// The ids are unique among the subscribers of all ports.
static LAST_ID: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Mailbox {
    id: u64,
    port: Arc<Port>,
    connected: Arc<Connected>,
    is_resp3: AtomicBool,
    queue: Mutex<Queue>,
    filled: Notify,
}

struct Queue {
    /// Encoded for the client. Subscribers of one channel share each message, so many slow ones
    /// need little memory.
    messages: VecDeque<Bytes>,
    len_bytes: usize,
    /// The changed keys that the client may cache. `None` stands for all keys.
    changed: Vec<Option<Bytes>>,
    changed_len_bytes: usize,
    /// The id of the client that gets them instead.
    redirect: Option<u64>,
    held: MemoryGuard,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.changed.is_empty()
    }

    fn note_size(&mut self) {
        self.held.set(self.len_bytes + self.changed_len_bytes);
    }
}

impl Mailbox {
    pub(crate) fn open(
        port: Arc<Port>,
        connected: Arc<Connected>,
        protocol: Protocol,
    ) -> Arc<Mailbox> {
        let held = MemoryGuard::new(connected.clone());
        let queue = Queue {
            messages: VecDeque::new(),
            len_bytes: 0,
            changed: Vec::new(),
            changed_len_bytes: 0,
            redirect: None,
            held,
        };
        let mailbox = Arc::new(Mailbox {
            id: LAST_ID.fetch_add(1, Ordering::Relaxed),
            port,
            connected,
            is_resp3: AtomicBool::new(false),
            queue: Mutex::new(queue),
            filled: Notify::new(),
        });
        mailbox.speak(protocol);
        let target: Weak<Mailbox> = Arc::downgrade(&mailbox);
        mailbox.connected.seen().mailbox = Some(target);
        mailbox
    }

    /// Sets the client that gets the messages about changed keys instead of this one.
    pub(crate) fn set_redirect(&self, redirect: Option<u64>) {
        self.queue.hold().redirect = redirect;
    }

    /// Sets the format of the next messages.
    pub(crate) fn speak(&self, protocol: Protocol) {
        self.is_resp3.store(protocol == Protocol::Resp3, Ordering::Relaxed);
    }

    /// Returns when there are messages. It may also return without any.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.hold().is_empty()
    }

    /// Moves messages to `output` until it has `max` bytes. If there are more, [`Mailbox::filled`]
    /// returns at once.
    pub(crate) fn take(&self, output: &mut Vec<u8>, max: usize) {
        self.take_changed(output);
        let mut queue = self.queue.hold();
        while output.len() < max
            && let Some(message) = queue.messages.pop_front()
        {
            queue.len_bytes -= message.len() + ENTRY_LEN_BYTES;
            output.extend_from_slice(&message);
        }
        queue.note_size();
        if !queue.is_empty() {
            self.filled.notify_one();
        } else {
            queue.messages = VecDeque::new();
        }
    }

    /// Writes the messages about changed keys to `output`, or passes them to the client that gets
    /// them instead.
    fn take_changed(&self, output: &mut Vec<u8>) {
        let mut queue = self.queue.hold();
        let changed = std::mem::take(&mut queue.changed);
        let redirect = queue.redirect;
        queue.changed_len_bytes = 0;
        drop(queue);
        // The older protocol has no such messages.
        let is_resp3 = self.is_resp3.load(Ordering::Relaxed);
        let mut write =
            |parts| _ = is_resp3.then(|| Reply::Push(parts).write(Protocol::Resp3, output));
        match redirect.filter(|_| !changed.is_empty()).map(|id| (id, self.port.clients.get(id))) {
            None => changed
                .iter()
                .for_each(|key| write(vec![Reply::text("invalidate"), keys(key.as_ref())])),
            Some((id, None)) => {
                write(vec![Reply::text("tracking-redir-broken"), Reply::Integer(id as i64)]);
            }
            Some((_, Some(other))) => {
                let mailbox = other.seen().mailbox.clone();
                if let Some(mailbox) = mailbox.and_then(|mailbox| mailbox.upgrade()) {
                    changed.iter().for_each(|key| mailbox.accept(key.as_ref()));
                }
            }
        }
    }

    /// Replaces the waiting messages about changed keys by one about all keys, because the user may
    /// no longer read them.
    pub(crate) fn hide_invalidated_keys(&self) {
        if !self.queue.hold().changed.is_empty() {
            self.invalidate(None);
        }
    }

    /// Adds an encoded message. False if the client is closed, perhaps because of that.
    fn push(&self, message: &Bytes) -> bool {
        let mut queue = self.queue.hold();
        if self.connected.is_closed() {
            return false;
        }
        let waiting_len_bytes = queue.len_bytes + message.len() + ENTRY_LEN_BYTES;
        if waiting_len_bytes > WAITING_LEN_MAX_BYTES {
            tracing::warn!(
                client = %self.connected.address,
                waiting_len_bytes,
                "closing a Redis client: it does not read the messages that it subscribed to"
            );
            queue.messages = VecDeque::new();
            self.connected.close();
            return false;
        }
        if queue.is_empty() {
            self.filled.notify_one();
        }
        queue.messages.push_back(message.clone());
        queue.len_bytes = waiting_len_bytes;
        queue.note_size();
        true
    }
}

impl Monitor for Mailbox {
    fn show(&self, line: &Bytes) -> bool {
        self.push(line)
    }
}

impl CachingClient for Mailbox {
    fn invalidate(&self, key: Option<&Bytes>) {
        let mut queue = self.queue.hold();
        if queue.is_empty() {
            self.filled.notify_one();
        }
        let key = key.filter(|_| queue.changed_len_bytes < CHANGED_LEN_MAX_BYTES);
        if key.is_none() {
            queue.changed = Vec::new();
            queue.changed_len_bytes = 0;
        }
        queue.changed.push(key.cloned());
        queue.changed_len_bytes += ENTRY_LEN_BYTES + key.map_or(0, Bytes::len);
        queue.note_size();
    }
}

impl RedirectTarget for Mailbox {
    fn wake(&self) {
        self.filled.notify_one();
    }

    fn accept(&self, key: Option<&Bytes>) {
        let mut out = Vec::new();
        if self.is_resp3.load(Ordering::Relaxed) {
            Reply::Push(vec![Reply::text("invalidate"), keys(key)])
                .write(Protocol::Resp3, &mut out);
        } else if self.connected.seen().subscribed != [0; 3] {
            let parts =
                vec![Reply::text("message"), Reply::text("__redis__:invalidate"), keys(key)];
            Reply::Push(parts).write(Protocol::Resp2, &mut out);
        }
        self.push(&out.into());
    }
}

/// The keys in a message about changes.
fn keys(key: Option<&Bytes>) -> Reply {
    key.map_or(Reply::Null, |key| Reply::Array(vec![Reply::Bulk(key.clone())]))
}

impl Subscriber for Mailbox {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) {
        if self.connected.is_closed() {
            return;
        }
        let is_resp3 = self.is_resp3.load(Ordering::Relaxed);
        self.push(delivery.encoded(is_resp3, |delivery| encode(delivery, is_resp3)));
    }
}

fn encode(delivery: &Delivery<'_>, is_resp3: bool) -> Vec<u8> {
    let message = delivery.message;
    let name = match (message.kind, delivery.pattern) {
        (Kind::ShardChannel, _) => "smessage",
        (_, Some(_)) => "pmessage",
        (_, None) => "message",
    };
    let mut parts = vec![Reply::text(name)];
    parts.extend(delivery.pattern.cloned().map(Reply::Bulk));
    parts.extend([message.channel.clone(), message.payload.clone()].map(Reply::Bulk));
    let mut out = Vec::new();
    Reply::Push(parts).write(if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }, &mut out);
    out
}

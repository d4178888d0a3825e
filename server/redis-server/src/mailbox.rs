//! Published messages that wait for the connection of their subscriber.
//!
//! A publisher only appends to this queue, so a slow subscriber never delays others. If the queue becomes too long, the
//! subscriber is disconnected, as in Redis.

use crate::client_memory::MemoryGuard;
use crate::connected::Connected;
use crate::monitors::Monitor;
use crate::port::Port;
use bytes::Bytes;
use quorate_redis_data::pubsub::{CachingClient, Delivery, Kind, Subscriber};
use quorate_resp::{Protocol, Reply};
use quorate_types::Lock;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The maximum size of messages that wait for a subscriber. The same as in Redis.
const WAITING_LEN_MAX_BYTES: usize = 32 << 20;
/// The overhead of a message in the queue.
const ENTRY_LEN_BYTES: usize = size_of::<Bytes>();

/// How a message about changed keys starts.
const INVALIDATION: &[u8] = b">2\r\n$10\r\ninvalidate\r\n";

/// The ids are unique among the subscribers of all ports.
static LAST_ID: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Mailbox {
    id: u64,
    connected: Arc<Connected>,
    is_resp3: AtomicBool,
    queue: Mutex<Queue>,
    filled: Notify,
}

struct Queue {
    /// Encoded for the client. Subscribers of one channel share each message, so many slow ones need little memory.
    messages: VecDeque<Bytes>,
    len_bytes: usize,
    held: MemoryGuard,
}

impl Mailbox {
    pub(crate) fn new(port: Arc<Port>, connected: Arc<Connected>, protocol: Protocol) -> Mailbox {
        let queue = Queue {
            messages: VecDeque::new(),
            len_bytes: 0,
            held: MemoryGuard::new(port, connected.clone()),
        };
        let mailbox = Mailbox {
            id: LAST_ID.fetch_add(1, Ordering::Relaxed),
            connected,
            is_resp3: AtomicBool::new(false),
            queue: Mutex::new(queue),
            filled: Notify::new(),
        };
        mailbox.speak(protocol);
        mailbox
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
        self.queue.hold().messages.is_empty()
    }

    /// Moves messages to `output` until it has `max` bytes. If there are more, [`Mailbox::filled`] returns at once.
    pub(crate) fn take(&self, output: &mut Vec<u8>, max: usize) {
        let mut queue = self.queue.hold();
        while output.len() < max
            && let Some(message) = queue.messages.pop_front()
        {
            queue.len_bytes -= message.len() + ENTRY_LEN_BYTES;
            output.extend_from_slice(&message);
        }
        let left = queue.len_bytes;
        queue.held.set(left);
        if left > 0 {
            self.filled.notify_one();
        } else {
            queue.messages = VecDeque::new();
        }
    }

    /// Replaces the waiting messages about changed keys by one about all keys, because the user may no longer read
    /// them.
    pub(crate) fn hide_invalidated_keys(&self) {
        let mut queue = self.queue.hold();
        let count = queue.messages.len();
        queue.messages.retain(|message| !message.starts_with(INVALIDATION));
        if queue.messages.len() < count {
            queue.len_bytes = queue.messages.iter().map(|message| message.len() + ENTRY_LEN_BYTES).sum();
            drop(queue);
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
        if queue.messages.is_empty() {
            self.filled.notify_one();
        }
        queue.messages.push_back(message.clone());
        queue.len_bytes = waiting_len_bytes;
        queue.held.set(waiting_len_bytes);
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
        // The older protocol has no such messages.
        if self.is_resp3.load(Ordering::Relaxed) {
            let keys = key.map_or(Reply::Null, |key| Reply::Array(vec![Reply::Bulk(key.clone())]));
            let mut out = Vec::new();
            Reply::Push(vec![Reply::text("invalidate"), keys]).write(Protocol::Resp3, &mut out);
            self.push(&out.into());
        }
    }
}

impl Subscriber for Mailbox {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) {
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

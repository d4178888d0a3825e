//! Watch streams for front ends.
//!
//! The requests on a stream go to the apply thread, which also has other work. So each stream has a
//! limit for the size of its requests that the state machine has not processed yet. At the limit,
//! the front end waits, and further requests of the client stay in its connection.

use crate::runtime::apply_thread::ApplyJob;
use crate::runtime::shard_handle::ShardHandle;
use quorate_kv::watch::{StreamId, WatchMessage, WatchRequest};
use quorate_node::MachineInput;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// Maximum size of the unprocessed requests of a stream. A larger request is sent alone.
const REQUESTS_LEN_BYTES: u32 = 256 << 10;
/// The size of a request without its keys.
const REQUEST_LEN_BYTES: usize = 128;

/// A stream of a client, which can carry many watches.
pub struct WatchStream {
    /// Sends requests. Other tasks can use it.
    pub sender: WatchSender,
    messages: mpsc::UnboundedReceiver<WatchMessage>,
}

impl WatchStream {
    pub(crate) fn open(shard: Arc<ShardHandle>) -> Self {
        let (stream, messages) = shard.group.open_stream();
        let capacity = Arc::new(Semaphore::new(REQUESTS_LEN_BYTES as usize));
        let sender = WatchSender { stream, shard, capacity };
        sender.send(MachineInput::OpenStream { stream });
        WatchStream { sender, messages }
    }

    /// Lets [`WatchStream::next`] return `None` after the messages that have already arrived.
    pub(crate) fn end(&self) {
        self.sender.shard.group.close_stream(self.sender.stream);
    }

    /// The next message. After the client has received it, its size must be reported with
    /// [`WatchSender::consumed`]. Otherwise, the stream stops when its window is full. `None` if
    /// the node stops, or the keyspace is retired.
    pub async fn next(&mut self) -> Option<WatchMessage> {
        self.messages.recv().await
    }
}

/// The requesting half of a watch stream. Dropping it closes the stream.
pub struct WatchSender {
    stream: StreamId,
    shard: Arc<ShardHandle>,
    /// The free space for requests. It is released after the state machine has processed them.
    capacity: Arc<Semaphore>,
}

impl WatchSender {
    /// Sends a request. The results arrive as messages. Waits while too many requests of the stream
    /// are unprocessed.
    pub async fn request(&self, request: WatchRequest) {
        let permit = self.capacity.clone().acquire_many_owned(permit_len_bytes(&request)).await;
        let input = MachineInput::Watch { stream: self.stream, request };
        self.shard.apply.send(ApplyJob { permit: permit.ok(), ..ApplyJob::new(input) });
    }

    /// Like [`WatchSender::request`], but returns false and sends nothing if it would have to wait.
    /// The first request of a new stream never has to.
    #[must_use]
    pub fn try_request(&self, request: WatchRequest) -> bool {
        let Ok(permit) = self.capacity.clone().try_acquire_many_owned(permit_len_bytes(&request))
        else {
            return false;
        };
        let input = MachineInput::Watch { stream: self.stream, request };
        self.shard.apply.send(ApplyJob { permit: Some(permit), ..ApplyJob::new(input) });
        true
    }

    /// Reports that the client has received messages of this size.
    pub fn consumed(&self, len_bytes: usize) {
        self.send(MachineInput::Consumed { stream: self.stream, len_bytes });
    }

    fn send(&self, input: MachineInput) {
        self.shard.apply.send(ApplyJob::new(input));
    }
}

impl Drop for WatchSender {
    fn drop(&mut self) {
        self.shard.group.close_stream(self.stream);
        self.send(MachineInput::CloseStream { stream: self.stream });
    }
}

/// How much of the capacity of its stream a request uses.
fn permit_len_bytes(request: &WatchRequest) -> u32 {
    let keys = match request {
        WatchRequest::Create(spec) => spec.range.key.len() + spec.range.end.len(),
        WatchRequest::Cancel { .. } | WatchRequest::Progress | WatchRequest::Refuse(_) => 0,
    };
    u32::try_from(REQUEST_LEN_BYTES + keys)
        .map_or(REQUESTS_LEN_BYTES, |len| len.min(REQUESTS_LEN_BYTES))
}

//! Distributes the events of the state machine to watchers.
//!
//! **Problem:** there can be thousands of watchers. Each one wants all events of some keys from
//! some revision on, in order and once. They read at their own speed or not at all, and none may
//! slow down the machine or another watcher.
//!
//! **Idea:** a watcher is *synced*, *lagging* or *parked*. Synced watchers are in an index by key
//! and get each new event when it is committed, without reading the history. If the stream of a
//! watcher is full, the watcher starts lagging and only keeps a revision. Lagging watchers take
//! turns reading small parts of the history when their streams have capacity. Parked watchers wait
//! for a future revision.
//!
//! **Invariants** for every watcher that was created at revision C with start S (0 means C + 1):
//! 1. *Ordered, reliable, unique:* its messages are a prefix of the events in its range from S on,
//!    without gaps or repetitions. They are sorted by revision, and within a revision in the order
//!    of execution.
//! 2. *Atomic:* the events of one revision are in one message. If the watcher allows fragments,
//!    they can be in consecutive messages, of which all but the last are marked as fragments.
//! 3. *Bookmarkable:* when a message with header revision R arrives, all events of the watcher up
//!    to R were sent. This does not apply to fragments except the last one.
//!    [`WatchMessage::Progress`] for a stream says this about all its watchers.
//! 4. *Reported:* a watcher ends only on request, with its stream, or with
//!    [`WatchMessage::Compacted`] if its next revision was compacted.
//! 5. *Resumable:* a new watcher that starts at R + 1, or after the last event, gets exactly the
//!    remaining events.
//! 6. *Bounded:* the unread data of a stream is at most its window, one message, and responses to
//!    its requests. The unread events of all streams together are at most twice
//!    [`HubOptions::unread_len_bytes`] plus one message.
//!
//! The newest view determines which events exist; [`HubInput::Applied`] only avoids reading them
//! from the history. If a driver omits events or a snapshot skips them, the synced watchers start
//! lagging. Then they find these events in the history, or learn that they were compacted.
//!
//! **Source:** etcd's watch API and its documented guarantees. Deviations: a progress request that
//! cannot be answered yet is kept (at most one per stream) and not dropped. The revision in a
//! header never exceeds the sent events. A pass over the history serves all watchers near its
//! position, of any stream. A stream that exceeds its limit is ended with a message.

mod batch;
mod hub;
mod interval;
mod matcher;
mod message;
mod slab;
mod stream;
mod unread;
mod watcher;

#[cfg(test)]
mod tests;

pub use batch::{EventBatch, EventList, EventRef};
pub use hub::{HubInput, HubOptions, STREAM_WATCHERS_MAX, STREAMS_MAX, WatchHub};
pub use message::{
    MESSAGE_LEN_BYTES, StreamEnd, StreamId, WatchMessage, WatchRefusal, WatchRequest, WatchSpec,
};
pub use stream::{STREAM_RESPONSES_LEN_BYTES, STREAM_WINDOW_LEN_BYTES};

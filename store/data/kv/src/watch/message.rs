//! The requests to the hub and its messages.

use super::batch::EventList;
use crate::requests::request::{KeyRange, Refusal};
use quorate_types::Revision;

/// The size of a message without events in the window of its stream. So at most window / this
/// messages are unread.
pub const MESSAGE_LEN_BYTES: usize = 128;

/// A stream of requests and messages of one client. The driver chooses the id and never reuses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

/// A request of a client. Responses have the order of the requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchRequest {
    /// Creates a watcher. The response is [`WatchMessage::Created`] or [`WatchMessage::Refused`].
    Create(WatchSpec),
    /// The front end has rejected a watcher. The hub sends [`WatchMessage::Refused`] in the correct
    /// order among the other responses.
    Refuse(WatchRefusal),
    /// Ends a watcher. The response is [`WatchMessage::Canceled`], or nothing if there is no
    /// watcher with this id.
    Cancel { id: i64 },
    /// Requests the progress of the whole stream. The response is one [`WatchMessage::Progress`]
    /// without an id, as soon as all watchers of the stream are synced. Further requests until then
    /// are combined with this one.
    Progress,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WatchSpec {
    /// The id of the watcher in its stream. For `None` or 0, the hub uses the lowest one that it
    /// has not assigned yet, from 0.
    pub id: Option<i64>,
    /// The keys to watch. An empty first key means the lowest possible one.
    pub range: KeyRange,
    /// The first revision to send; 0 means the next one. Before a future revision, the watcher gets
    /// neither events nor progress.
    pub start_revision: i64,
    /// Adds the pairs before the change, if the history contains them.
    pub prev_kv: bool,
    pub no_put: bool,
    pub no_delete: bool,
    /// Sends progress if the watcher is synced and got no message for an interval.
    pub progress_notify: bool,
    /// Splits large messages.
    pub fragment: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchMessage {
    /// The watcher was created. This is its first message.
    Created {
        id: i64,
        /// The current revision. A watcher without a start gets all later events.
        revision: Revision,
    },
    /// The watcher was not created, and nothing has changed.
    Refused { reason: WatchRefusal, revision: Revision },
    /// Changes of the watcher's keys.
    Events {
        id: i64,
        /// With this message, all events of the watcher up to this revision were sent. For
        /// fragments, this is true after the last one.
        revision: Revision,
        /// In order, and never empty.
        events: EventList,
        /// More fragments of the same message follow immediately.
        fragment: bool,
    },
    /// The next events of the watcher were compacted. This is its last message.
    Compacted {
        id: i64,
        /// The oldest revision from which a watcher can still start.
        compact_revision: Revision,
    },
    /// The watcher was ended on request. This is its last message.
    Canceled { id: i64, revision: Revision },
    /// All events up to `revision` were sent.
    Progress {
        /// The watcher; `None` means all watchers of the stream.
        id: Option<i64>,
        revision: Revision,
    },
    /// The stream and its watchers were ended. This is its last message.
    Ended { reason: StreamEnd },
}

/// Why a watcher was not created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchRefusal {
    /// The user does not have the permission.
    Denied(Refusal),
    /// The token of the user is no longer valid. The front end detects this.
    InvalidToken,
    /// The id is in use.
    DuplicateId,
    /// The range cannot contain any key.
    EmptyRange,
    /// The start is negative, and so before all history.
    Compacted,
    /// The stream already has [`STREAM_WATCHERS_MAX`](super::STREAM_WATCHERS_MAX) watchers.
    StreamFull,
    /// The hub already has [`HubOptions::watchers_max`](super::HubOptions::watchers_max) watchers,
    /// or their keys are too long.
    HubFull,
    /// The client has too many watchers. The front end detects this.
    ClientFull,
}

/// Why the hub ended a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamEnd {
    /// There are already [`STREAMS_MAX`](super::STREAMS_MAX) streams.
    TooManyStreams,
    /// The client sent more requests although more than
    /// [`STREAM_RESPONSES_LEN_BYTES`](super::STREAM_RESPONSES_LEN_BYTES) beyond its window were
    /// unread.
    Overrun,
}

impl WatchMessage {
    /// The size of the message in the window of its stream, until
    /// [`HubInput::Consumed`](super::HubInput::Consumed) releases it. At most slightly more than
    /// its protobuf encoding.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        match self {
            WatchMessage::Events { events, .. } => MESSAGE_LEN_BYTES + events.len_bytes(),
            _ => MESSAGE_LEN_BYTES,
        }
    }
}

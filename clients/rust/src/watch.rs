//! A watch that reconnects automatically.
//!
//! **Problem.** A watch stream breaks whenever a server restarts. A client that then starts a new
//! watch misses the changes in between. **Idea.** The watcher remembers the next revision to
//! deliver. After a failure, it requests everything from there on from the next endpoint.
//! **Invariant.** Each event is delivered exactly once and in order, or the watch ends with an
//! error. **Source.** etcd's watch guarantees: ordered, unique, reliable, atomic, resumable,
//! bookmarkable.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::mvccpb::Event;
use quorate_resilience::Backoff;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};

use crate::call::{Core, pause};
use crate::pb::watch_client::WatchClient;
use crate::pb::watch_request::RequestUnion;
use crate::{Error, Keys, pb};

/// Maximum number of unsent requests on a stream. Beyond that, callers wait.
const MAX_UNSENT_REQUESTS: usize = 8;
const PAUSES: Backoff = Backoff { first: Duration::from_millis(25), max: Duration::from_secs(2) };

#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// The first revision to deliver; 0 means only new changes.
    pub start_revision: i64,
    /// Include the previous value in each event.
    pub prev_kv: bool,
    /// Deliver an empty [`Update`] from time to time if there are no changes.
    pub progress_notify: bool,
    pub without_puts: bool,
    pub without_deletes: bool,
}

/// Events, or the progress of a watch.
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// The current revision when this was sent. If `events` is empty, all changes up to this
    /// revision were delivered.
    pub revision: i64,
    /// The events, in order. All events of a revision are in one update.
    pub events: Vec<Event>,
}

/// A running watch.
pub struct Watcher {
    core: Arc<Core>,
    keys: Keys,
    options: WatchOptions,
    /// The next revision to deliver; 0 until the server has responded.
    next_revision: i64,
    connection: Option<Connection>,
    /// Since the last success.
    failures: u32,
    /// Whether it has logged in again, and no server has accepted the watch since.
    has_new_login: bool,
}

struct Connection {
    endpoint: usize,
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watcher {
    pub(crate) fn new(core: Arc<Core>, keys: Keys, options: WatchOptions) -> Self {
        let next_revision = options.start_revision;
        Watcher {
            core,
            keys,
            options,
            next_revision,
            connection: None,
            failures: 0,
            has_new_login: false,
        }
    }

    /// Waits for the next update, and reconnects as often as necessary. This is cancel-safe.
    ///
    /// # Errors
    /// If the server ends the watch permanently, because the requested revision has been compacted
    /// or the watch is not allowed.
    pub async fn next(&mut self) -> Result<Update, Error> {
        loop {
            let connection = self.connected().await?;
            let endpoint = connection.endpoint;
            let received = connection.responses.message().await;
            match received {
                Ok(Some(response)) => {
                    if let Some(update) = self.on_response(response)? {
                        return Ok(update);
                    }
                }
                Ok(None) => self.on_break(endpoint),
                Err(status) if may_resume(&status) => self.on_break(endpoint),
                Err(status) if self.logs_in_again(&status) => {}
                Err(source) => return Err(Error::Refused { call: "watch", source }),
            }
        }
    }

    /// Requests the progress of the watch. The response is an empty [`Update`], unless there are
    /// events.
    ///
    /// # Errors
    /// As [`Watcher::next`], while connecting.
    pub async fn request_progress(&mut self) -> Result<(), Error> {
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let connection = self.connected().await?;
        // The request is lost if the stream breaks; `next` will reconnect.
        let _ = connection.requests.send(pb::WatchRequest { request_union: Some(request) }).await;
        Ok(())
    }

    /// The next revision to deliver, to start another watch from; 0 if it is unknown.
    #[must_use]
    pub fn next_revision(&self) -> i64 {
        self.next_revision
    }

    fn on_response(&mut self, response: pb::WatchResponse) -> Result<Option<Update>, Error> {
        self.failures = 0;
        if response.compact_revision > 0 {
            self.connection = None;
            return Err(Error::Compacted { oldest: response.compact_revision });
        }
        if response.canceled {
            self.connection = None;
            if self.logs_in_again(&Status::cancelled(&response.cancel_reason)) {
                return Ok(None);
            }
            return Err(Error::WatchEnded { reason: response.cancel_reason });
        }
        self.has_new_login = false;
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created {
            if self.next_revision == 0 {
                self.next_revision = revision + 1;
            }
            return Ok(None);
        }
        // While a watch is catching up, the header's revision can be ahead of the events. Only an
        // empty response guarantees progress.
        let delivered =
            response.events.last().and_then(|event| event.kv.as_ref()).map(|kv| kv.mod_revision);
        self.next_revision = self.next_revision.max(delivered.unwrap_or(revision) + 1);
        Ok(Some(Update { revision, events: response.events }))
    }

    /// A watch lasts longer than a token. If the server has rejected that, the next connection gets
    /// a new one.
    fn logs_in_again(&mut self, status: &Status) -> bool {
        if self.has_new_login || !self.core.token_was_rejected(status) {
            return false;
        }

        self.core.forget_token();
        self.connection = None;
        self.has_new_login = true;
        true
    }

    fn on_break(&mut self, endpoint: usize) {
        self.connection = None;
        self.core.leave(endpoint);
        self.failures += 1;
    }

    async fn connected(&mut self) -> Result<&mut Connection, Error> {
        while self.connection.is_none() {
            if self.failures > 0 {
                sleep(pause(PAUSES, self.failures)).await;
            }
            let (endpoint, channel) = match self.core.stream_channel().await {
                // A watch outlasts an outage, also if it has to log in again.
                Err(Error::Unavailable { .. }) => {
                    self.failures += 1;
                    continue;
                }
                opened => opened?,
            };
            let (requests, receiver) = mpsc::channel(MAX_UNSENT_REQUESTS);
            let create = pb::WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(self.create_request())),
            };
            requests.try_send(create).expect("the channel is new and has capacity");
            let mut request = Request::new(ReceiverStream::new(receiver));
            self.core.add_headers(request.metadata_mut());
            // Without this, a member that lost its leader would send nothing instead of ending the
            // stream.
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
            let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
            match timeout(self.core.timeout(), client.watch(request)).await {
                Ok(Ok(response)) => {
                    self.connection =
                        Some(Connection { endpoint, requests, responses: response.into_inner() });
                }
                Ok(Err(status)) if self.logs_in_again(&status) => {}
                Ok(Err(source)) if !may_resume(&source) => {
                    return Err(Error::Refused { call: "watch", source });
                }
                Ok(Err(_)) | Err(_) => self.on_break(endpoint),
            }
        }
        Ok(self.connection.as_mut().expect("the loop above ends only with a connection"))
    }

    fn create_request(&self) -> pb::WatchCreateRequest {
        use pb::watch_create_request::FilterType;
        let mut filters = Vec::new();
        if self.options.without_puts {
            filters.push(FilterType::Noput.into());
        }
        if self.options.without_deletes {
            filters.push(FilterType::Nodelete.into());
        }
        pb::WatchCreateRequest {
            key: self.keys.key.clone(),
            range_end: self.keys.range_end.clone(),
            start_revision: self.next_revision,
            progress_notify: self.options.progress_notify,
            prev_kv: self.options.prev_kv,
            filters,
            ..Default::default()
        }
    }
}

/// Whether to reconnect after a stream has ended with this status.
fn may_resume(status: &Status) -> bool {
    use std::error::Error as _;
    matches!(status.code(), Code::Unavailable | Code::Internal) || status.source().is_some()
}

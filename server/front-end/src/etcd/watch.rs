//! The Watch service: each client stream corresponds to a stream of the watch hub, and one task
//! connects them.
//!
//! Messages that are ready at the same time are sent in one buffer. The task reports to the hub
//! what the connection has accepted, and the hub sends no more than its window ahead of that. So a
//! slow client delays only its own stream. If a client does not read for a long time, its stream
//! ends, because waiting events use memory. etcd clients then continue from the last revision that
//! they have seen.

use super::convert;
use crate::client::Client;
use crate::error;
use crate::grpc::{CallError, Code, Incoming, Messages, Responses, Streamed, decode, encode_into};
use crate::observe::counters::Counters;
use crate::requests::call::Rpc;
use crate::server::Server;
use bytes::BytesMut;
use quorate_driver::WatchStream;
use quorate_kv::watch::{EventRef, StreamEnd, WatchMessage, WatchRefusal, WatchRequest, WatchSpec};
use quorate_kv::{EventKind, KeyRange, Need, Refusal};
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{self as pb, WatchResponse};
use quorate_proto::mvccpb;
use quorate_redis_server::Charge;
use quorate_types::{Bytes, Revision};
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// Messages are combined up to this length.
const JOINED_LEN_BYTES: usize = 64 << 10;
/// The memory of a watcher without its keys.
const WATCHER_BYTES: usize = 768;
/// The id in messages that concern no watcher, or all watchers of a stream.
const NO_WATCHER: i64 = -1;

pub(super) async fn watch(call: Rpc, requests: Messages<Incoming>) -> Result<Streamed, CallError> {
    // Nothing is read yet, but a session's client must not get events that it has already seen.
    call.view(true).await?;
    let stream = call.served.keyspace.watch();
    let (responses, streamed) = Streamed::channel(call.server.outbox(), call.revoked(None));
    let watching = Watching::new(&call.server);
    tokio::spawn(call.server.clone().fairly(async move {
        let task = Task { call, requests, stream, watching, ranges: Ranges::default() };
        if let Err(status) = task.run(&responses).await {
            // The client may have disconnected.
            let _ = responses.send(Err(status)).await;
        }
    }));
    Ok(streamed)
}

struct Task {
    call: Rpc,
    requests: Messages<Incoming>,
    stream: WatchStream,
    watching: Watching,
    ranges: Ranges,
}

/// The keys that a stream watches.
#[derive(Default)]
struct Ranges {
    /// Those of the watchers that the hub has not created or refused yet, in order. `None` if it
    /// will refuse one.
    requested: VecDeque<Option<(KeyRange, Charge)>>,
    by_watcher: BTreeMap<i64, (KeyRange, Charge)>,
    /// The revision of users and roles that permits all of them.
    permitted_at: Option<u64>,
}

impl Ranges {
    fn on_request(&mut self, request: &WatchRequest, charge: Option<Charge>) {
        match request {
            WatchRequest::Create(spec) => {
                self.requested
                    .push_back(Some((watched(spec), charge.expect("a watcher has memory"))));
            }
            WatchRequest::Refuse(_) => self.requested.push_back(None),
            _ => {}
        }
    }

    fn on_message(&mut self, message: &WatchMessage) {
        match message {
            WatchMessage::Created { id, .. } => {
                self.by_watcher
                    .extend(self.requested.pop_front().flatten().map(|range| (*id, range)));
            }
            WatchMessage::Refused { .. } => drop(self.requested.pop_front()),
            WatchMessage::Canceled { id, .. } | WatchMessage::Compacted { id, .. } => {
                drop(self.by_watcher.remove(id));
            }
            _ => {}
        }
    }
}

impl Task {
    async fn run(mut self, responses: &Responses) -> Result<(), CallError> {
        let mut stopping = self.call.server.stopping();
        let mut leaderless = self.call.served.leadership.leaderless();
        let needs_leader = self.call.options.require_leader;
        let mut is_sending = true;
        let mut users = self.call.server.default_keyspace().keyspace.users();
        loop {
            tokio::select! {
                message = self.stream.next() => {
                    let first = message.ok_or_else(error::stopped)?;
                    self.forward(first, responses).await?;
                }
                request = self.requests.next(), if is_sending => match request? {
                    Some(bytes) => self.request(decode(bytes)?).await?,
                    None => is_sending = false,
                },
                Ok(()) = users.changed() => self.check_permissions()?,
                () = responses.closed() => return Ok(()),
                () = stopping.raised() => return Err(error::stopped()),
                () = leaderless.raised(), if needs_leader => return Err(error::no_leader()),
            }
        }
    }

    async fn request(&mut self, request: pb::WatchRequest) -> Result<(), CallError> {
        let charge = match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self
                .call
                .server
                .connection
                .holder
                .try_charge(WATCHER_BYTES + 2 * (create.key.len() + create.range_end.len())),
            _ => None,
        };
        let request = match request.request_union {
            // Rejections also go through the hub, so that responses are in the order of the
            // requests.
            Some(RequestUnion::CreateRequest(_))
                if charge.is_none() || !self.watching.reserve() =>
            {
                WatchRequest::Refuse(WatchRefusal::ClientFull)
            }
            Some(RequestUnion::CreateRequest(create)) => self.create(spec(&create)).await?,
            Some(RequestUnion::CancelRequest(cancel)) => {
                WatchRequest::Cancel { id: cancel.watch_id }
            }
            Some(RequestUnion::ProgressRequest(_)) => WatchRequest::Progress,
            None => return Ok(()),
        };
        self.ranges.on_request(&request, charge);
        self.stream.sender.request(request).await;
        Ok(())
    }

    /// Creates a watcher, if the client may read all of its range now.
    async fn create(&self, spec: WatchSpec) -> Result<WatchRequest, CallError> {
        let mut view = self.call.served.keyspace.local_view();
        if view.auth().is_enabled() {
            // Use the newest rules, because another member may have revoked the permission a moment
            // ago.
            view = self.call.newest_view().await?;
        }
        match self.call.permit(&view, &[Need::Anybody, Need::Read(&watched(&spec))]) {
            Ok(()) => Ok(WatchRequest::Create(spec)),
            Err(status) => {
                self.call.record_denial(&status);
                denial(&status).map(WatchRequest::Refuse).ok_or(status)
            }
        }
    }

    /// Sends a message, together with others that are ready.
    async fn forward(
        &mut self,
        first: WatchMessage,
        responses: &Responses,
    ) -> Result<(), CallError> {
        let started = Instant::now();
        // The events are shared with other streams. They are copied only when the client has read
        // the previous message.
        let permit = responses.capacity(first.len_bytes());
        let permit =
            tokio::time::timeout(self.call.server.options.watch_read_timeout, permit).await;
        let Ok(permit) = permit.map_err(|_| error::watch_not_read())? else {
            // The client has disconnected, which `run` will notice.
            return Ok(());
        };
        let waited = started.elapsed();
        // A buffer that is kept for the next message would keep the memory of this one.
        let mut buffer = BytesMut::new();
        let mut len_bytes = 0;
        let mut next = Some(first);
        let mut ended = Ok(());
        while let Some(message) = next.take() {
            len_bytes += message.len_bytes();
            ended = self.response(message).and_then(|response| encode_into(&response, &mut buffer));
            if ended.is_err() {
                break;
            }
            if buffer.len() < JOINED_LEN_BYTES {
                next = ready(&mut self.stream);
            }
        }
        let frame = buffer.freeze();
        crate::observe::slow_log::message_taken(waited, frame.len());
        if !frame.is_empty() && responses.send_in(permit, frame).await.is_err() {
            return Ok(());
        }
        self.stream.sender.consumed(len_bytes);
        ended
    }

    /// Fails if the user may no longer read all ranges. Clients then create their watchers again,
    /// each with its own outcome.
    fn check_permissions(&mut self) -> Result<(), CallError> {
        let users = self.call.server.default_keyspace().keyspace.local_view();
        let auth = users.auth();
        if !auth.is_enabled() || self.ranges.permitted_at == Some(auth.revision()) {
            return Ok(());
        }
        let ranges = self.ranges.requested.iter().flatten().chain(self.ranges.by_watcher.values());
        let needs: Vec<Need<'_>> = ranges.map(|(range, _)| Need::Read(range)).collect();
        let scope =
            crate::access::scope(&self.call.server.handle, self.call.served.keyspace.name());
        if !needs.is_empty()
            && self.call.principal.lasting().permit(auth, &users, scope, &needs).is_err()
        {
            return Err(error::revoked());
        }
        self.ranges.permitted_at = Some(auth.revision());
        Ok(())
    }

    fn response(&mut self, message: WatchMessage) -> Result<WatchResponse, CallError> {
        if matches!(message, WatchMessage::Events { .. }) {
            self.check_permissions()?;
        }
        self.ranges.on_message(&message);
        match &message {
            WatchMessage::Created { .. } => self.watching.add(1),
            WatchMessage::Canceled { .. } | WatchMessage::Compacted { .. } => {
                self.watching.add(-1);
                self.watching.give_back();
            }
            WatchMessage::Refused { reason, .. } if *reason != WatchRefusal::ClientFull => {
                self.watching.give_back();
            }
            _ => {}
        }
        let (revision, response) = response(message)?;
        Ok(WatchResponse { header: Some(self.call.header(revision)), ..response })
    }
}

/// The keys of a watcher. For the hub, an empty key means the lowest one.
fn watched(spec: &WatchSpec) -> KeyRange {
    let mut range = spec.range.clone();
    if range.key.is_empty() {
        range.key = Bytes::from_static(&[0]);
    }
    range
}

/// The refusal for a status that ends only one watcher.
fn denial(status: &CallError) -> Option<WatchRefusal> {
    if status.code() == Code::Unauthenticated {
        return Some(WatchRefusal::InvalidToken);
    }
    let all = [Refusal::PermissionDenied, Refusal::AuthRevisionOld, Refusal::UserNameEmpty];
    status.refusal().filter(|refusal| all.contains(refusal)).map(WatchRefusal::Denied)
}

/// A status as Go formats it. Clients compare this text.
fn as_text(status: &CallError) -> String {
    // tidy: allow(debug) this is the name of the code in gRPC
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// The next message, if there is one already.
fn ready(stream: &mut WatchStream) -> Option<WatchMessage> {
    match pin!(stream.next()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(message) => message,
        Poll::Pending => None,
    }
}

/// Counts a stream and its watchers while they exist.
struct Watching {
    counters: Arc<Counters>,
    client: Arc<Client>,
    watchers: i64,
    /// How many of the client's watchers this stream uses, including requested ones.
    taken: usize,
}

impl Watching {
    fn new(server: &Server) -> Self {
        let counters = server.counters.clone();
        let client = server.client.clone();
        counters.add_watch_streams(1);
        Watching { counters, client, watchers: 0, taken: 0 }
    }

    /// Reserves a requested watcher; false if the client has too many.
    fn reserve(&mut self) -> bool {
        let may = self.client.take_watcher();
        self.taken += usize::from(may);
        may
    }

    /// A watcher has ended or was not created.
    fn give_back(&mut self) {
        self.taken -= 1;
        self.client.give_back_watchers(1);
    }

    fn add(&mut self, change: i64) {
        self.watchers += change;
        self.counters.add_watchers(change);
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.client.give_back_watchers(self.taken);
        self.counters.add_watchers(-self.watchers);
        self.counters.add_watch_streams(-1);
    }
}

/// Unknown filters are ignored, as in etcd.
fn spec(create: &pb::WatchCreateRequest) -> WatchSpec {
    let filters = |filter: FilterType| create.filters.contains(&(filter as i32));
    WatchSpec {
        id: (create.watch_id != 0).then_some(create.watch_id),
        no_put: filters(FilterType::Noput),
        no_delete: filters(FilterType::Nodelete),
        // A slice would keep the buffer of the connection alive.
        range: KeyRange {
            key: Bytes::copy_from_slice(&create.key),
            end: Bytes::copy_from_slice(&create.range_end),
        },
        start_revision: create.start_revision,
        prev_kv: create.prev_kv,
        progress_notify: create.progress_notify,
        fragment: create.fragment,
    }
}

/// The response without its header, and the revision for the header.
fn response(message: WatchMessage) -> Result<(Revision, WatchResponse), CallError> {
    Ok(match message {
        WatchMessage::Created { id, revision } => {
            (revision, WatchResponse { watch_id: id, created: true, ..WatchResponse::default() })
        }
        WatchMessage::Refused { reason, revision } => (revision, refused(reason)),
        WatchMessage::Events { id, revision, events, fragment } => {
            let events = events.iter().map(event).collect();
            (revision, WatchResponse { watch_id: id, events, fragment, ..WatchResponse::default() })
        }
        WatchMessage::Compacted { id, compact_revision } => {
            let compact_revision = compact_revision.0;
            // This one has no revision, so that no client continues from it.
            (
                Revision(0),
                WatchResponse {
                    watch_id: id,
                    canceled: true,
                    compact_revision,
                    ..WatchResponse::default()
                },
            )
        }
        WatchMessage::Canceled { id, revision } => {
            (revision, WatchResponse { watch_id: id, canceled: true, ..WatchResponse::default() })
        }
        WatchMessage::Progress { id, revision } => (
            revision,
            WatchResponse { watch_id: id.unwrap_or(NO_WATCHER), ..WatchResponse::default() },
        ),
        WatchMessage::Ended { reason } => return Err(ended(reason)),
    })
}

fn refused(reason: WatchRefusal) -> WatchResponse {
    let denied;
    let reason = match reason {
        WatchRefusal::Denied(refusal) => {
            denied = as_text(&error::refusal(refusal));
            &denied
        }
        // Clients that get this text log in again and continue the watch.
        WatchRefusal::InvalidToken => {
            denied = as_text(&error::invalid_token());
            &denied
        }
        WatchRefusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
        WatchRefusal::EmptyRange => "mvcc: watcher range is empty",
        WatchRefusal::Compacted => "etcdserver: mvcc: required revision has been compacted",
        WatchRefusal::StreamFull => "etcdserver: the stream has too many watchers",
        WatchRefusal::HubFull => "etcdserver: the member has too many watchers",
        WatchRefusal::ClientFull => "etcdserver: the client has too many watchers",
    };
    let cancel_reason = reason.to_owned();
    WatchResponse {
        watch_id: NO_WATCHER,
        created: true,
        canceled: true,
        cancel_reason,
        ..WatchResponse::default()
    }
}

fn ended(reason: StreamEnd) -> CallError {
    match reason {
        StreamEnd::TooManyStreams => CallError::new(
            Code::ResourceExhausted,
            "etcdserver: the member has too many watch streams",
        ),
        StreamEnd::Overrun => CallError::new(
            Code::ResourceExhausted,
            "etcdserver: the client consumed more than it was sent",
        ),
    }
}

fn event(event: EventRef<'_>) -> mvccpb::Event {
    let kind = match event.kind {
        EventKind::Put => mvccpb::event::EventType::Put,
        EventKind::Delete => mvccpb::event::EventType::Delete,
    };
    let pair = |pair: &quorate_kv::KeyValue| convert::key_value(pair.clone());
    mvccpb::Event {
        r#type: kind as i32,
        kv: Some(pair(event.kv)),
        prev_kv: event.prev_kv.map(pair),
    }
}

#[cfg(test)]
mod tests {
    use super::{NO_WATCHER, response, spec};
    use crate::grpc::Code;
    use quorate_kv::Refusal;
    use quorate_kv::watch::{StreamEnd, WatchMessage, WatchRefusal};
    use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
    use quorate_types::Revision;

    fn check(message: WatchMessage, revision: i64, expect: WatchResponse) {
        assert_eq!(response(message).unwrap(), (Revision(revision), expect));
    }

    #[test]
    fn messages_have_etcds_shapes() {
        let none = WatchResponse::default;
        check(
            WatchMessage::Created { id: 3, revision: Revision(9) },
            9,
            WatchResponse { watch_id: 3, created: true, ..none() },
        );
        check(
            WatchMessage::Compacted { id: 3, compact_revision: Revision(5) },
            0,
            WatchResponse { watch_id: 3, canceled: true, compact_revision: 5, ..none() },
        );
        check(
            WatchMessage::Progress { id: None, revision: Revision(9) },
            9,
            WatchResponse { watch_id: NO_WATCHER, ..none() },
        );
        check(
            WatchMessage::Refused { reason: WatchRefusal::EmptyRange, revision: Revision(9) },
            9,
            WatchResponse {
                watch_id: NO_WATCHER,
                created: true,
                canceled: true,
                cancel_reason: "mvcc: watcher range is empty".into(),
                ..none()
            },
        );
        check(
            WatchMessage::Refused {
                reason: WatchRefusal::Denied(Refusal::PermissionDenied),
                revision: Revision(9),
            },
            9,
            WatchResponse {
                watch_id: NO_WATCHER,
                created: true,
                canceled: true,
                cancel_reason:
                    "rpc error: code = PermissionDenied desc = etcdserver: permission denied".into(),
                ..none()
            },
        );
        let ended = response(WatchMessage::Ended { reason: StreamEnd::Overrun }).unwrap_err();
        assert_eq!(ended.code(), Code::ResourceExhausted);
    }

    #[test]
    fn a_create_request_becomes_a_watch_spec() {
        let create = WatchCreateRequest {
            filters: vec![1, 7],
            start_revision: -1,
            ..WatchCreateRequest::default()
        };
        let spec = spec(&create);
        assert!(spec.no_delete && !spec.no_put && spec.id.is_none() && spec.start_revision == -1);
    }
}

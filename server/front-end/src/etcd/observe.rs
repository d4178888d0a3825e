//! The Election service's stream of leaders and their proclamations.
//!
//! The leader's key is watched until it is deleted, then the next one. Without a leader, the whole
//! queue is watched for its first key. As in etcd, proclamations are left out if their leader was
//! replaced in the meantime.

use super::convert::key_value;
use super::queue;
use crate::budget::{Permit, UNKNOWN_LEN_BYTES};
use crate::error;
use crate::grpc::{CallError, Incoming, Messages, Responses, Streamed, decode, encode};
use crate::requests::call::Rpc;
use crate::server::REQUEST_BYTES;
use quorate_driver::WatchStream;
use quorate_kv::watch::{WatchMessage, WatchRequest, WatchSpec};
use quorate_kv::{EventKind, KeyRange, KeyValue, Need, RangeRequest};
use quorate_proto::v3electionpb as pb;
use quorate_types::{Bytes, Revision};

pub(super) async fn observe(
    call: Rpc,
    mut messages: Messages<Incoming>,
) -> Result<Streamed, CallError> {
    let request: pb::LeaderRequest = decode(messages.only().await?)?;
    let view = call.view(false).await?;
    let range = queue::range(&request.name);
    let permitted = call.permit(&view, &[Need::Anybody, Need::Read(&range)]);
    let revoked = call.revoked(Some(range));
    // As in etcd, a refusal ends the stream, and not the call that opens it.
    let refusal = permitted.clone().err();
    let ended = async move { if let Some(refusal) = refusal { refusal } else { revoked.await } };
    let charge =
        call.server.connection.holder.try_charge(REQUEST_BYTES).ok_or_else(error::overloaded)?;
    let (responses, streamed) = Streamed::channel(call.server.outbox(), ended);
    tokio::spawn(call.server.clone().fairly(async move {
        let _charge = charge;
        let observer = Observer { call, name: request.name, responses };
        let result = if permitted.is_ok() { observer.run(view).await } else { permitted };
        if let Err(status) = result {
            // The client may have disconnected.
            let _ = observer.responses.send(Err(status)).await;
        }
    }));
    Ok(streamed)
}

struct Observer {
    call: Rpc,
    name: Bytes,
    responses: Responses,
}

impl Observer {
    async fn run(&self, mut view: std::sync::Arc<quorate_kv::View>) -> Result<(), CallError> {
        loop {
            let next = Revision(view.revision().0 + 1);
            let (first, _) = queue::first(&self.call, &view, &self.name, true).await?;
            match first {
                Some(KeyValue { key, .. }) => {
                    // The value is read when there is memory for it.
                    let permit =
                        self.responses.capacity(UNKNOWN_LEN_BYTES).await.map_err(|_| canceled())?;
                    let request = RangeRequest {
                        range: KeyRange::one(key.clone()),
                        ..RangeRequest::default()
                    };
                    let leader =
                        view.range(&request).map_err(|failed| error::read(&failed))?.kvs.pop();
                    let leader = leader.expect("the view has this key");
                    self.send_leader(permit, view.revision(), leader).await?;
                    self.follow(key, next).await?;
                }
                None => self.wait_for_one(next).await?,
            }
            // The view includes what the watcher has reported.
            view = self.call.served.keyspace.local_view();
        }
    }

    /// Sends what the leader proclaims from revision `next` on, until its key is deleted.
    async fn follow(&self, key: Bytes, next: Revision) -> Result<(), CallError> {
        let mut stream = self
            .watch(WatchSpec {
                range: KeyRange::one(key),
                start_revision: next.0,
                ..WatchSpec::default()
            })
            .await;
        loop {
            let message = self.next(&mut stream).await?;
            let WatchMessage::Events { events, .. } = &message else { return Ok(()) };
            for event in events.iter() {
                if event.kind == EventKind::Delete {
                    return Ok(());
                }
                let permit =
                    self.responses.capacity(event.kv.key.len() + event.kv.value.len()).await;
                self.send_leader(
                    permit.map_err(|_| canceled())?,
                    event.kv.mod_revision,
                    event.kv.clone(),
                )
                .await?;
            }
            stream.sender.consumed(message.len_bytes());
        }
    }

    async fn wait_for_one(&self, next: Revision) -> Result<(), CallError> {
        let mut stream = self
            .watch(WatchSpec {
                range: queue::range(&self.name),
                start_revision: next.0,
                no_delete: true,
                ..WatchSpec::default()
            })
            .await;
        self.next(&mut stream).await.map(drop)
    }

    async fn watch(&self, spec: WatchSpec) -> WatchStream {
        let stream = self.call.served.keyspace.watch();
        stream.sender.request(WatchRequest::Create(spec)).await;
        stream
    }

    /// Events, or an error if the history has been compacted.
    async fn next(&self, stream: &mut WatchStream) -> Result<WatchMessage, CallError> {
        let mut stopping = self.call.server.stopping();
        let mut leaderless = self.call.served.leadership.leaderless();
        let needs_leader = self.call.options.require_leader;
        loop {
            tokio::select! {
                message = stream.next() => match message.ok_or_else(error::stopped)? {
                    message @ (WatchMessage::Events { .. } | WatchMessage::Compacted { .. }) => return Ok(message),
                    WatchMessage::Refused { .. } | WatchMessage::Ended { .. } => return Err(error::overloaded()),
                    message => stream.sender.consumed(message.len_bytes()),
                },
                () = self.responses.closed() => return Err(canceled()),
                () = stopping.raised() => return Err(error::stopped()),
                () = leaderless.raised(), if needs_leader => return Err(error::no_leader()),
            }
        }
    }

    async fn send_leader(
        &self,
        permit: Permit,
        revision: Revision,
        leader: KeyValue,
    ) -> Result<(), CallError> {
        let header = Some(self.call.header(revision));
        let response = pb::LeaderResponse { header, kv: Some(key_value(leader)) };
        let frame = encode(&response)?;
        drop(response);
        self.responses.send_in(permit, frame).await.map_err(|_| canceled())
    }
}

fn canceled() -> CallError {
    CallError::cancelled("context canceled")
}

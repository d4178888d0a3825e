//! The interface between clients and the simulated world.

use crate::scenario::Keyspace;
use quorate_kv::watch::{WatchMessage, WatchRequest};
use quorate_kv::{Envelope, View};
use quorate_node::WriteResult;
use quorate_router::RoutedResponse;
use quorate_types::{LogIndex, NodeId, RequestFailure};
use std::sync::Arc;
use std::time::Duration;

/// The id of a client's request in a run; never 0.
pub type RequestId = u64;

/// A request of a client to a node.
#[derive(Clone, PartialEq, Debug)]
pub struct ClientRequest {
    pub node: NodeId,
    pub what: RequestKind,
}

#[derive(Clone, PartialEq, Debug)]
pub enum RequestKind {
    /// A write. The response is [`Response::Written`], [`Response::Failed`] or [`Response::Gone`].
    Write { request: RequestId, envelope: Envelope, timeout: Duration },
    /// A read. The response is [`Response::Readable`], [`Response::Failed`] or [`Response::Gone`].
    Read {
        request: RequestId,
        timeout: Duration,
        /// The maximum staleness of the result, as in [`quorate_node::ReadRequest`].
        max_staleness: Duration,
    },
    /// Reads the applied state of a node. The response is immediate: [`Response::Readable`] or
    /// [`Response::Gone`].
    LocalRead { request: RequestId },
    /// A Redis request. The response is [`Response::Redis`], [`Response::Failed`] or
    /// [`Response::Gone`], unless the client disconnects.
    Redis { request: RequestId, call: RedisCall },
    /// The client of a Redis request has disconnected.
    Leave { request: RequestId },
    /// Opens a watch stream for this client. If the node crashes, the stream ends with
    /// [`StreamEvent::Gone`].
    OpenStream { client: u64 },
    /// Sends a request on the client's watch stream.
    Watch { client: u64, request: WatchRequest },
    /// Closes the client's watch stream.
    CloseStream { client: u64 },
}

/// A request to a keyspace with Redis data.
#[derive(Clone, PartialEq, Debug)]
pub struct RedisCall {
    pub keyspace: Keyspace,
    pub work: RedisWork,
    /// The newest log index that the client has seen.
    pub seen: LogIndex,
    /// The maximum staleness of reads, as in [`quorate_node::RedisRequest`].
    pub max_staleness: Option<Duration>,
    /// The timeout of each request to a shard. A blocking command has its own.
    pub timeout: Option<Duration>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum RedisWork {
    Execute(quorate_redis_data::Request),
    /// Makes a backup of a sharded keyspace, and executes these commands on it. Each of them reads
    /// one key. The reply is that of a transaction.
    ReadBackup(Vec<quorate_redis_data::Command>),
}

/// A response to a client.
#[derive(Clone, Debug)]
pub enum Response {
    /// The result of a write.
    Written(WriteResult),
    /// The view that a read is served from.
    Readable(Arc<View>),
    Redis(RoutedResponse),
    /// The request failed. The value says whether it may have had an effect.
    Failed(RequestFailure),
    /// The node is down or stopped during the request. With `sent`, the request may have had an
    /// effect. Otherwise it was never sent.
    Gone {
        sent: bool,
    },
}

/// An event on a watch stream.
#[derive(Clone, Debug)]
pub enum StreamEvent {
    Message(WatchMessage),
    /// The node stopped, so the stream has ended.
    Gone,
}

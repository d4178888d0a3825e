//! A node with data, and clients that keep nothing of its responses.

use crate::{ServerOptions, serve, start_sagas};
use bytes::BufMut;
use quorate_driver::{Quorate, RequestOptions};
use quorate_front_end::counters::Method;
use quorate_kv::{Command, PutRequest};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations};
use quorate_redis_server::Memory;
use quorate_types::{Bytes, LeaseId};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const LARGE_KEYS: usize = 8;
const SMALL_KEYS: usize = 24;
pub(super) const DATA_LEN_BYTES: usize = 10 << 20;
/// All keys have this lease.
pub(super) const LEASE: i64 = 1;
/// The large keys were written before this revision, and the small ones after it.
pub(super) const OLD_REVISION: i64 = LARGE_KEYS as i64 + 2;
/// A client stops reading a stream after this pause.
const PAUSE: Duration = Duration::from_millis(30);
/// A client also stops when it has read this much.
const STREAM_LEN_MAX_BYTES: usize = 2 * DATA_LEN_BYTES;
const KEYSPACES: &str =
    "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"";

pub(super) struct Target {
    node: Quorate,
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

/// The result of `future`; `None` after a pause, if it may take forever.
async fn until_pause<T>(is_blocking: bool, future: impl Future<Output = T>) -> Option<T> {
    if is_blocking { tokio::time::timeout(PAUSE, future).await.ok() } else { Some(future.await) }
}

impl Target {
    pub(super) async fn start() -> Target {
        let node = Quorate::open_with(None, Declarations::parse(KEYSPACES).unwrap()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let handle = node.handle().clone();
        let sagas = Some(start_sagas(&handle, Vec::new(), None).unwrap());
        let mut options = ServerOptions {
            sagas,
            memory: Memory::with_pool(192 << 20),
            ..ServerOptions::default()
        };
        options.shutdown_grace = Duration::ZERO;
        options.auth.bcrypt_cost = 4;
        let (stop, stopped) = oneshot::channel();
        let stopped = async { drop(stopped.await) };
        let serving =
            tokio::spawn(async move { serve(listener, handle, options, stopped).await.unwrap() });
        Target { node, address, stop, serving }
    }

    /// Writes the keys, unless they exist.
    pub(super) async fn fill(&self) {
        let keyspace = self.node.handle().keyspace(DEFAULT_KEYSPACE).unwrap();
        if keyspace.local_view().key_count() >= (LARGE_KEYS + SMALL_KEYS) as u64 {
            return;
        }
        let large = Bytes::from(vec![1; DATA_LEN_BYTES / LARGE_KEYS]);
        let put = |number: usize| {
            let value = if number < LARGE_KEYS { large.clone() } else { Bytes::new() };
            let key = Bytes::from(format!("a/{number}/{LEASE:x}"));
            let lease = Some(LeaseId(LEASE));
            Command::Put(PutRequest { key, value, lease, ..PutRequest::default() })
        };
        let grant = Command::LeaseGrant { id: LeaseId(LEASE), ttl_s: 3600 };
        for command in std::iter::once(grant).chain((0..LARGE_KEYS + SMALL_KEYS).map(put)) {
            // On a busy machine, a write can time out, and still takes effect.
            let _ = keyspace.execute(command, RequestOptions::default()).await;
        }
    }

    async fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    }

    /// Sends copies of a message over gRPC, and reads the response. Errors are responses, too.
    pub(super) async fn call(
        &self,
        method: Method,
        message: &[u8],
        copies: usize,
        is_blocking: bool,
    ) {
        let mut builder = h2::client::Builder::new();
        builder
            .initial_window_size(1 << 20)
            .initial_connection_window_size(1 << 20)
            .max_frame_size(1 << 18);
        let (client, connection) =
            builder.handshake::<_, Bytes>(self.connect().await).await.unwrap();
        let connection = tokio::spawn(connection);
        let request = http::Request::post(format!("http://localhost/{}", method.path()));
        let request = request.header("content-type", "application/grpc").body(()).unwrap();
        let (response, mut sent) =
            client.ready().await.unwrap().send_request(request, false).unwrap();
        let mut frame = vec![0];
        frame.put_u32(u32::try_from(message.len()).unwrap());
        frame.extend_from_slice(message);
        let _ = sent.send_data(frame.repeat(copies).into(), true);
        if let Some(Ok(response)) = until_pause(is_blocking, response).await {
            let mut body = response.into_body();
            let mut len_bytes = 0;
            while let Some(Some(Ok(data))) = until_pause(is_blocking, body.data()).await
                && len_bytes < STREAM_LEN_MAX_BYTES
            {
                len_bytes += data.len();
                let _ = body.flow_control().release_capacity(data.len());
            }
        }
        connection.abort();
    }

    /// Sends a request over HTTP/1, and reads the response. `line` has its method and path.
    pub(super) async fn send(&self, line: &str, body: &[u8], is_blocking: bool) {
        let mut stream = self.connect().await;
        let (mut reader, mut writer) = stream.split();
        let head = format!(
            "{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nidempotency-key: \"k\"\r\nce-subject: s\r\n\
             ce-type: t\r\nce-id: i\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let write = async {
            // The node can refuse the request before it has all of it.
            let _ = writer.write_all(&[head.as_bytes(), body].concat()).await;
            std::future::pending::<()>().await;
        };
        let read = async {
            let mut buffer = vec![0; 1 << 18];
            let mut len_bytes = 0;
            while let Some(Ok(read @ 1..)) =
                until_pause(is_blocking, reader.read(&mut buffer)).await
                && len_bytes < STREAM_LEN_MAX_BYTES
            {
                len_bytes += read;
            }
        };
        tokio::select! {
            () = write => {}
            () = read => {}
        }
    }

    pub(super) async fn close(self) {
        self.stop.send(()).unwrap();
        self.serving.await.unwrap();
        self.node.close().await;
    }
}

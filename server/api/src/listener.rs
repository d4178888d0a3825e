//! A port with gRPC over HTTP/2, and HTTP/1.1.

use crate::authority::AuthorityRewriter;
use crate::charged_response::{ChargedBody, charged};
use crate::http_api;
use crate::write_batching::Gathered;
use http::{Request, Response, Version, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate_driver::{Handle, help_before_sleep};
use quorate_front_end::connections::{Connection, Connections};
use quorate_front_end::counters::Method;
use quorate_front_end::etcd;
use quorate_front_end::gate;
use quorate_front_end::grpc::{self, Body, Status};
use quorate_front_end::initial_root::StartBarrier;
use quorate_front_end::options::{Port, ServerOptions};
use quorate_front_end::response::{PendingResponse, refuse, too_many};
use quorate_front_end::server::{REQUEST_BYTES, Server};
use quorate_front_end::tls::{Handshakes, PeerIdentity};
use quorate_front_end::unread_input::{ClientBody, FRAME_LEN_MAX_BYTES};
use quorate_http::json_error;
use quorate_redis_server::{Charge, Threads};
use quorate_tls::{ClientListener, ClientStream, Incomplete, NewConnection};
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio_util::either::Either;

/// Maximum number of open calls on a connection; etcd has no limit.
const MAX_STREAMS: u32 = 1 << 16;
/// How much of a call a client may send before the server reads it. The rest of a request that
/// waits for memory stays with its client.
const STREAM_WINDOW_LEN_BYTES: u32 = 256 << 10;
/// The same for all calls of a connection.
const CONNECTION_WINDOW_LEN_BYTES: u32 = 4 << 20;
/// The longest path and headers of HTTP/1.1. They are in memory before anybody has logged in.
const HEAD_LEN_MAX_BYTES: usize = 80 << 10;
/// The same for HTTP/2, where each stream of a connection has its own.
const HEADER_LIST_LEN_MAX_BYTES: u32 = 16 << 10;
/// A silent connection gets a keepalive ping after this time, as in etcd.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
/// The connection is closed if the ping gets no response within this time.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// A new client must send something within this time.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a front end stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The threads that serve connections could not be started.
    #[error("cannot start threads: {0}")]
    Threads(#[source] std::io::Error),
}

/// Serves clients on `listener` until `shutdown` completes. Then open calls get
/// [`ServerOptions::shutdown_grace`] to finish.
///
/// # Errors
/// [`ServeError`]; all connections are closed.
pub fn serve(
    listener: impl Into<ClientListener>,
    handle: Handle,
    options: ServerOptions,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + Send>> {
    boxed(listener.into(), handle, options, Box::pin(shutdown))
}

/// A function without type parameters is compiled in this crate, with its optimization, and so is
/// all that it calls.
fn boxed(
    listener: ClientListener,
    handle: Handle,
    options: ServerOptions,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + Send>> {
    Box::pin(accept(listener, handle, options, shutdown))
}

async fn accept(
    mut listener: ClientListener,
    handle: Handle,
    options: ServerOptions,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Result<(), ServeError> {
    let threads = if options.port.takes_calls() { quorate_os::cores() } else { 1 };
    let threads =
        Threads::start("clients", threads, help_before_sleep).map_err(ServeError::Threads)?;
    let mut tasks = JoinSet::new();
    let handshakes = options.tls.clone().map(|acceptor| Arc::new(Handshakes::new(acceptor)));
    let server = Server::new(handle, options);
    quorate_management::start(&server, &mut tasks);

    let permits = server.options.port_connections();
    let silent = permits.silent();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => {}
            socket = listener.next() => {
                if let Some(permit) = admit(&server, &permits) {
                    let served = connection(server.clone(), silent.clone(), handshakes.clone(), socket, permit);
                    connections.spawn_on(served, threads.next());
                } else if server.options.port != Port::Metrics {
                    gate::record_refused_connection(&server);
                }
            }
        }
    }

    drop(listener);
    server.stop();
    let all_closed = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(server.options.shutdown_grace, all_closed).await.is_err() {
        tracing::info!(
            connections = connections.len(),
            "closing connections with unfinished calls"
        );
    }
    Ok(())
}

/// Counts a new connection. `None` if a limit refuses it.
fn admit(server: &Server, permits: &Connections) -> Option<Connection> {
    let accounts = server.options.memory.accounts();
    // Monitoring has few connections, and must work when clients have all others.
    if server.options.port != Port::Metrics && !permits.has_memory(accounts) {
        return None;
    }

    let needs_login = server.default_keyspace().keyspace.local_view().auth().is_enabled();
    permits.enter(accounts, needs_login)
}

async fn connection(
    server: Arc<Server>,
    silent: Arc<Incomplete>,
    handshakes: Option<Arc<Handshakes>>,
    socket: NewConnection,
    permit: Connection,
) {
    permit.holder.set_address(socket.address.ip());
    let address = socket.address.clone();
    let socket = match socket.into_stream() {
        Ok(socket) => socket,
        Err(error) => return tracing::debug!(%error, "a connection was lost immediately"),
    };

    let mut closed = permit.stalled();
    let mut stopping = server.stopping();
    let spoke = tokio::select! {
        spoke = silent.run(tokio::time::timeout(FIRST_BYTE_TIMEOUT, socket.has_input())) => {
            matches!(spoke, Some(Ok(true)))
        }
        () = stopping.raised() => false,
        () = closed.raised() => false,
    };
    if !spoke {
        return;
    }

    // With one type for both kinds of streams, the HTTP server is compiled once.
    let (stream, peer) = match handshakes {
        // Like a certificate, the permissions of the socket need no confirmation by a majority.
        None if server.options.port == Port::Snapshots
            && matches!(socket, ClientStream::Unix(_)) =>
        {
            (Either::Left(socket), PeerIdentity(Some(quorate_kv::ROOT.to_owned())))
        }
        None => (Either::Left(socket), PeerIdentity(None)),
        Some(handshakes) => {
            permit.holder.charge_tls();

            // In a box, the state of the handshake does not stay a part of this task.
            let accept = Box::pin(async {
                handshakes.accept(socket).await.map(|(stream, peer)| (Box::new(stream), peer))
            });
            let shaken = tokio::select! {
                shaken = accept => shaken,
                () = stopping.raised() => return,
                () = closed.raised() => return,
            };
            match shaken {
                Ok((stream, peer)) => (Either::Right(stream), peer),
                Err(error) => {
                    if server.options.port != Port::Metrics {
                        gate::record_failed_handshake(&server, &error);
                    }
                    return tracing::debug!(%error, "refused a connection");
                }
            }
        }
    };

    let server = server.at(&address).for_peer(&peer, permit);
    server.fairly(serve_connection(server.clone(), stream, peer)).await;
}

/// Serves a connection until it ends or the server stops. `server` belongs to this connection.
async fn serve_connection<S>(server: Arc<Server>, stream: S, peer: PeerIdentity)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut stopping = server.stopping();
    let mut stalled = server.connection.stalled();
    let client = server.client.clone();
    let builder = builder(CallExecutor(server.clone()));
    let front = ConnectionService { server, peer };
    let stream = Gathered::new(
        AuthorityRewriter::new(stream).counting(front.server.connection.unread.clone()),
    );
    let mut connection =
        pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream.clone()), front));

    let has_calls = || client.has_open_calls();
    let ended = tokio::select! {
        ended = stream.run(connection.as_mut(), has_calls) => ended,
        () = stalled.raised() => return,
        () = stopping.raised() => {
            connection.as_mut().graceful_shutdown();
            stream.run(connection, has_calls).await
        }
    };

    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a connection ended"),
        Err(error) => tracing::debug!(%error, "a connection was lost"),
    }
}

/// Runs the requests of a connection with HTTP/2.
#[derive(Clone)]
struct CallExecutor(Arc<Server>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        tokio::spawn(self.0.fairly(call));
    }
}

fn builder(executor: CallExecutor) -> Builder<CallExecutor> {
    let mut builder = Builder::new(executor);
    builder.http1().max_buf_size(HEAD_LEN_MAX_BYTES).timer(TokioTimer::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_LEN_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_LEN_BYTES)
        .max_header_list_size(HEADER_LIST_LEN_MAX_BYTES)
        .max_frame_size(FRAME_LEN_MAX_BYTES)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    builder
}

/// Handles the requests of one connection.
struct ConnectionService {
    server: Arc<Server>,
    peer: PeerIdentity,
}

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response<ChargedBody>;
    /// Errors are responses, too.
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let mut charge = self.server.charge_arrival(request.headers());
        if self.peer.0.is_some() {
            request.extensions_mut().insert(self.peer.clone());
        }
        let request = request.map(|body| self.server.connection.unread.body(body));
        let server = self.server.clone();

        // Requests begin in their tasks, so an earlier one can log in for those that came with it.
        Box::pin(async move {
            let response = begin(server, request, &mut charge).await;
            Ok(charged(response, charge))
        })
    }
}

/// Begins a request, if its client has memory for it.
fn begin(
    server: Arc<Server>,
    request: Request<ClientBody>,
    charge: &mut Charge,
) -> PendingResponse {
    if !charge.try_grow(REQUEST_BYTES) {
        let response = match Method::of(request.uri().path()).filter(|_| is_grpc(&request)) {
            Some(method) => too_many(&server, method),
            None => http_api::too_many(&request),
        };
        return Box::pin(std::future::ready(response));
    }

    let barrier = server.options.barrier.as_ref().filter(|barrier| barrier.is_closed());
    match barrier.filter(|_| server.options.port != Port::Metrics).cloned() {
        Some(barrier) => Box::pin(handle_later(server, barrier, request)),
        None => handle(server, request),
    }
}

fn is_grpc(request: &Request<ClientBody>) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

fn handle(server: Arc<Server>, request: Request<ClientBody>) -> PendingResponse {
    let is_grpc = is_grpc(&request);
    let is_for_snapshots = server.options.port == Port::Snapshots;
    match Method::of(request.uri().path()) {
        method if is_grpc && is_for_snapshots && method != Some(Method::Snapshot) => {
            refused_grpc("this socket serves only snapshots: use a client port".to_owned())
        }
        _ if is_grpc && !is_for_snapshots && !server.options.port.takes_calls() => {
            refused_grpc("this port serves only HTTP; gRPC is on another port".to_owned())
        }
        Some(method) if is_grpc => {
            etcd::dispatch(server, method, request.map(grpc::Incoming::Connection))
        }
        None if is_grpc => {
            let path = request.uri().path().trim_start_matches('/');
            refused_grpc(format!("Quorate does not support {path} yet"))
        }
        _ => Box::pin(http_api::respond(server, request)),
    }
}

/// Handles a request once it has passed the barrier.
async fn handle_later(
    server: Arc<Server>,
    barrier: Arc<StartBarrier>,
    request: Request<ClientBody>,
) -> Response<Body> {
    let is_grpc = is_grpc(&request);
    let (parts, body) = request.into_parts();
    match barrier.pass(&server, parts.uri.path(), &parts.headers).await {
        Ok(()) => handle(server, Request::from_parts(parts, body)).await,
        Err((_, text)) if is_grpc => refuse(&Status::unavailable(text)),
        Err((code, text)) => json_error(code, text).map(|body| Body::Whole(Some(body))),
    }
}

fn refused_grpc(why: String) -> PendingResponse {
    Box::pin(async move { refuse(&Status::unimplemented(why)) })
}

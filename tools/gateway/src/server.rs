//! Accepts connections, and serves them until the gateway stops.

use crate::admin;
use crate::body::Body;
use crate::client::Client;
use crate::config::{Config, ConfigError, TlsConfig};
use crate::guards;
use crate::headers::Origin;
use crate::health;
use crate::proxy::Proxy;
use crate::slots::{SlotBody, Slots};
use http::{HeaderValue, Request};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::rt::{Sleep, Timer};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate_http::{IDLE_TIMEOUT, accept, serve as serve_pages, stopped};
use quorate_resilience::driver::{Deadline, Timers};
use quorate_tls::{Acceptor, HTTP, Identity, TlsError, TlsOptions};
use quorate_trace::Tracer;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A connection that sends nothing for this time gets probes, so that dead ones are closed.
const KEEPALIVE: Duration = Duration::from_secs(60);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const STREAMS_MAX: u32 = 250;

/// Why a gateway does not start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("`tls`: {0}")]
    Tls(#[from] TlsError),
}

/// A reverse proxy that listens. Clones of [`Gateway::control`] change it while it runs.
pub struct Gateway {
    listener: TcpListener,
    admin: Option<TcpListener>,
    tls: Option<Acceptor>,
    connections_max: usize,
    is_behind_proxy: bool,
    control: Control,
}

/// Changes a running gateway.
#[derive(Clone)]
pub struct Control(Arc<Proxy>);

impl Control {
    /// Uses another configuration for new requests. Connections and requests in progress continue,
    /// and upstreams keep what their policies have learned. Changes of addresses and of
    /// `connections_max` need a restart.
    ///
    /// # Errors
    /// If the configuration would do harm.
    pub fn reload(&self, config: &Config) -> Result<(), ConfigError> {
        self.0.reload(config)
    }
}

impl Gateway {
    /// Listens on the configured addresses. With a `tracer`, requests get spans.
    ///
    /// # Errors
    /// [`GatewayError`].
    pub async fn bind(config: &Config, tracer: Option<Tracer>) -> Result<Gateway, GatewayError> {
        let control = Control(Arc::new(Proxy::new(config, tracer)?));
        let listen = async |address: SocketAddr| {
            TcpListener::bind(address)
                .await
                .map_err(|source| GatewayError::Listen { address, source })
        };
        let admin = match config.admin {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let acceptor = |files: &TlsConfig| {
            let identity = Identity { cert: files.cert.clone(), key: files.key.clone() };
            Acceptor::new(&TlsOptions { identity: Some(identity), ..TlsOptions::default() }, HTTP)
        };
        let tls = config.tls.as_ref().map(acceptor).transpose()?;
        let listener = listen(config.listen).await?;
        let connections_max = config.connections_max;
        let is_behind_proxy = config.behind_proxy;
        Ok(Gateway { listener, admin, tls, connections_max, is_behind_proxy, control })
    }

    /// The addresses for clients and for operators.
    pub fn addresses(&self) -> (Option<SocketAddr>, Option<SocketAddr>) {
        let admin = self.admin.as_ref().and_then(|admin| admin.local_addr().ok());
        (self.listener.local_addr().ok(), admin)
    }

    pub fn control(&self) -> Control {
        self.control.clone()
    }

    /// Serves clients until `shutdown` completes. Then open requests get some time to finish.
    pub fn serve<'a>(
        self,
        shutdown: impl Future<Output = ()> + Send + 'a,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        self.run_boxed(Box::pin(shutdown))
    }

    /// Has no type parameters, so that all that serves requests is compiled in this crate, with its
    /// optimization.
    fn run_boxed<'a>(
        self,
        shutdown: Pin<Box<dyn Future<Output = ()> + Send + 'a>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.run(shutdown))
    }

    async fn run(self, shutdown: Pin<Box<dyn Future<Output = ()> + Send + '_>>) {
        let Gateway {
            listener,
            admin,
            tls,
            connections_max,
            is_behind_proxy,
            control: Control(proxy),
        } = self;
        let mut others = JoinSet::new();
        others.spawn(health::run(Arc::downgrade(&proxy)));
        if let Some(admin) = admin {
            let proxy = proxy.clone();
            others.spawn(serve_pages(admin, 0, move |request| {
                ready(admin::respond(&proxy.table(), &request).map(Full::new))
            }));
        }
        let (stopping, stop) = watch::channel(false);
        let slots = Slots::new(connections_max);
        let serve = |socket, address: SocketAddr| {
            let address = HeaderValue::try_from(address.ip().to_canonical().to_string());
            let address = address.expect("addresses are ASCII");
            let origin = Origin { address, has_tls: tls.is_some(), is_proxy: is_behind_proxy };
            let slot = slots.slot();
            let client = Client {
                proxy: proxy.clone(),
                origin,
                slot: slot.clone(),
                tunnel: OnceLock::new(),
            };
            slots.serve(slot, serve(socket, client, tls.clone(), stop.clone()))
        };
        let clients = accept(listener, stop.clone(), serve);
        let stop = async {
            shutdown.await;
            stopping.send_replace(true);
        };
        tokio::join!(clients, stop);
    }
}

async fn serve(
    socket: TcpStream,
    client: Client,
    tls: Option<Acceptor>,
    stop: watch::Receiver<bool>,
) {
    let Some(tls) = tls else { return serve_connection(socket, client, stop).await };
    match tls.accept(socket, HANDSHAKE_TIMEOUT).await {
        Ok(accepted) => serve_connection(accepted.stream, client, stop).await,
        Err(error) => tracing::debug!(%error, "refused a connection"),
    }
}

async fn serve_connection<S>(stream: S, client: Client, mut stop: watch::Receiver<bool>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let client = Arc::new(client);
    let sender = client.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        // Boxed, because it is moved from function to function.
        let client = sender.clone();
        let request = Box::new(request.map(Body::streamed));
        async move {
            let (mut response, entry, span) = guards::respond(&client, request).await;
            if let Some(tunnel) = response.extensions_mut().remove() {
                // A connection changes its protocol only once.
                drop(client.tunnel.set(tunnel));
            }
            let slot = client.slot.clone();
            Ok::<_, Infallible>(response.map(|body| SlotBody { body, slot, entry, _span: span }))
        }
    });

    let mut builder = Builder::new(TokioExecutor::new());
    // Most messages are short, and copying them into one buffer costs less than `writev`.
    builder.http1().writev(false).timer(HeadTimer::default()).header_read_timeout(IDLE_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    let mut connection =
        pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));

    let ending = async {
        tokio::select! {
            () = stopped(&mut stop) => {}
            () = client.slot.idle() => {}
        }
    };
    let ended = tokio::select! {
        biased;
        ended = connection.as_mut() => ended,
        () = ending => {
            // Clients with HTTP/2 get a GOAWAY, and the responses to all requests before it.
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                ended = connection => ended,
                () = client.slot.idle() => return tracing::debug!("closed a connection that takes no response"),
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended");
    }

    if let Some(tunnel) = client.tunnel.get() {
        tunnel.join(stopped(&mut stop)).await;
    }
}

/// Limits the time for the head of a request with one timer for all requests of a connection.
#[derive(Default)]
struct HeadTimer(Timers);

struct HeadDeadline(Deadline);

impl Timer for HeadTimer {
    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(HeadDeadline(self.0.until(deadline.into())))
    }
}

impl Sleep for HeadDeadline {}

impl Future for HeadDeadline {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(context)
    }
}

#[cfg(test)]
mod tests {
    use super::{Client, serve_connection};
    use crate::config::Config;
    use crate::headers::Origin;
    use crate::proxy::Proxy;
    use crate::slots::ConnectionSlot;
    use http::{HeaderValue, Request, StatusCode};
    use http_body_util::Empty;
    use hyper::client::conn::{http1, http2};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use quorate_types::Bytes;
    use std::sync::{Arc, OnceLock};
    use std::time::Duration;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::{Semaphore, watch};
    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    /// A connection to a gateway without a route for any request, and its task.
    fn connect() -> (TokioIo<DuplexStream>, JoinHandle<()>) {
        let text = "listen = \"127.0.0.1:0\"\nupstream.a.hosts = [\"127.0.0.1:1\"]\n[[route]]\nupstream = \"a\"\nhost = \"a\"";
        let proxy = Proxy::new(&Config::parse(text).expect("valid"), None).expect("valid");
        let slot = Arc::new(ConnectionSlot::new(Arc::new(Semaphore::new(1))));
        let address = HeaderValue::from_static("10.0.0.1");
        let origin = Origin { address, has_tls: false, is_proxy: false };
        let client = Client { proxy: Arc::new(proxy), origin, slot, tunnel: OnceLock::new() };
        let (near, far) = duplex(1 << 16);
        let served = async move {
            let (_running, stop) = watch::channel(false);
            serve_connection(far, client, stop).await;
        };
        (TokioIo::new(near), tokio::spawn(served))
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_are_closed_but_lose_no_request() {
        let request = || {
            Request::get("http://b/")
                .header("host", "b")
                .body(Empty::<Bytes>::new())
                .expect("valid")
        };
        let pause = Duration::from_secs(70);

        let (stream, served) = connect();
        let (mut sender, connection) = http1::handshake(stream).await.expect("HTTP/1.1");
        let connection = tokio::spawn(connection);
        for _ in 0..5 {
            let response = sender.send_request(request()).await.expect("a response");
            assert_eq!(response.status(), StatusCode::NOT_FOUND);
            sleep(pause).await;
        }
        connection.await.expect("no panic").expect("closed without an error");
        served.await.expect("no panic");

        let (stream, served) = connect();
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        for _ in 0..5 {
            let response = sender.send_request(request()).await.expect("a response");
            assert_eq!(response.status(), StatusCode::NOT_FOUND);
            sleep(pause).await;
        }
        connection.await.expect("no panic").expect("closed without an error");
        served.await.expect("no panic");
    }
}

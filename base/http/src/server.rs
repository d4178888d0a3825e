//! A small HTTP server, for programs that serve a few pages.
//!
//! **Problem.** Anybody can open connections, begin requests and finish none. They must neither use
//! up the memory nor delay others. **Idea.** Requests are handled only when they have arrived
//! completely. If too many connections have no such request, or too many requests are incomplete,
//! the oldest one is dropped. **Invariants.** A client that never finishes a request does not delay
//! others. The total size of all request bodies is bounded.

use crate::accept::accept;
use crate::problem::{ErrorCode, json_error};
use crate::response::{Request, Response};
use crate::web_page::{is_from_own_page, is_from_web_page};
use bytes::{Bytes, BytesMut};
use http_body::Body;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate_tls::Incomplete;
use std::convert::Infallible;
use std::error::Error;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// The limit for each of these: idle connections, requests with a short body that are incomplete or
/// waiting, and requests in progress.
const CONNECTIONS_MAX: usize = 1_000;
const SHORT_LEN_BYTES: usize = 64 << 10;
/// The memory for longer bodies that are incomplete or wait.
const LONG_BODIES_LEN_BYTES: usize = 64 << 20;
/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection without requests for this time is closed. Load balancers usually close theirs after
/// 60 s, so that no request meets a closing connection.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// A silent connection with HTTP/2 gets a ping after this time.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// An idle connection with HTTP/2 gets this time for its last messages.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// For each connection with HTTP/2. Its client may not have read the responses.
const STREAMS_MAX: u32 = 32;
const REFUSAL: &str = "web pages may not use this server. Other clients must leave out the header Origin, and on the same \
                       machine use localhost or an IP address";

/// Serves clients until it is dropped, with HTTP/1 or HTTP/2. `handle` gets requests with a body of
/// at most `body_len_max_bytes`. Requests of web pages that come from elsewhere are refused.
pub async fn serve<H, R, B>(listener: TcpListener, body_len_max_bytes: usize, handle: H)
where
    H: Fn(Request) -> R + Send + Sync + 'static,
    R: Future<Output = http::Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    Server::new(CONNECTIONS_MAX, body_len_max_bytes, handle).serve(listener).await;
}

struct Server<H> {
    handle: H,
    body_len_max_bytes: usize,
    /// The connections without a request in progress.
    idle: Incomplete,
    /// The requests that are incomplete or wait.
    short: Incomplete,
    long: Incomplete,
    /// One permit for each request in progress, and one more for each 64 KiB of its body.
    turns: Arc<Semaphore>,
}

/// Counts a request in progress.
struct Handled<'a>(&'a watch::Sender<usize>);

impl Drop for Handled<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl<H, R, B> Server<H>
where
    H: Fn(Request) -> R + Send + Sync + 'static,
    R: Future<Output = http::Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    fn new(connections_max: usize, body_len_max_bytes: usize, handle: H) -> Arc<Server<H>> {
        Arc::new(Server {
            handle,
            body_len_max_bytes,
            idle: Incomplete::new(connections_max),
            short: Incomplete::new(connections_max),
            long: Incomplete::new(LONG_BODIES_LEN_BYTES / body_len_max_bytes.max(SHORT_LEN_BYTES)),
            turns: Arc::new(Semaphore::new(connections_max + body_len_max_bytes / SHORT_LEN_BYTES)),
        })
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let (_running, stop) = watch::channel(false);
        accept(listener, stop, |socket, client| self.clone().serve_connection(socket, client.ip()))
            .await;
    }

    async fn serve_connection(self: Arc<Self>, socket: TcpStream, client: IpAddr) {
        let handled = Arc::new(watch::Sender::new(0));
        let server = self.clone();
        let counter = handled.clone();
        let service = service_fn(move |request| {
            let server = server.clone();
            let counter = counter.clone();
            async move { Ok::<_, Infallible>(server.respond(client, request, &counter).await) }
        });
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(SHORT_LEN_BYTES);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .max_concurrent_streams(STREAMS_MAX);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
        tokio::select! {
            // Any error was caused by the client.
            _ = connection.as_mut() => return,
            is_evicted = self.ending(&handled) => if is_evicted {
                return tracing::debug!("closed an idle connection: too many are open");
            },
        }
        connection.as_mut().graceful_shutdown();
        drop(timeout(CLOSE_TIMEOUT, connection).await);
    }

    /// Waits until the connection should be closed. Returns true if newer connections evict it, and
    /// false if it was idle for too long.
    async fn ending(&self, handled: &watch::Sender<usize>) -> bool {
        let mut handled = handled.subscribe();
        loop {
            let begins = handled.wait_for(|count| *count > 0);
            match timeout(IDLE_TIMEOUT, self.idle.run(begins)).await {
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
            drop(handled.wait_for(|count| *count == 0).await);
        }
    }

    async fn respond(
        &self,
        client: IpAddr,
        request: http::Request<Incoming>,
        handled: &watch::Sender<usize>,
    ) -> http::Response<Either<Full<Bytes>, B>> {
        let is_foreign = is_from_web_page(client, &request) && !is_from_own_page(false, &request);
        let refusal = if is_foreign {
            json_error(ErrorCode::WebPageRefused, REFUSAL)
        } else {
            match self.receive(request).await {
                Ok((request, _turn)) => {
                    handled.send_modify(|count| *count += 1);
                    let _handled = Handled(handled);
                    return (self.handle)(request).await.map(Either::Right);
                }
                Err(refusal) => refusal,
            }
        };
        refusal.map(|body| Either::Left(Full::new(body)))
    }

    /// Receives a request, and waits for its turn.
    ///
    /// # Errors
    /// The response, if the request is too long, does not arrive in time, or is evicted.
    async fn receive(
        &self,
        request: http::Request<Incoming>,
    ) -> Result<(Request, OwnedSemaphorePermit), Response> {
        let (parts, mut incoming) = request.into_parts();
        let mut body = BytesMut::new();
        let deadline = Instant::now() + BODY_TIMEOUT;
        let mut turn = None;
        for (others, limit) in
            [(&self.short, SHORT_LEN_BYTES), (&self.long, self.body_len_max_bytes)]
        {
            if turn.is_none() {
                let limit = limit.min(self.body_len_max_bytes);
                let received =
                    others.run(self.part(&mut incoming, &mut body, limit, deadline)).await;
                let given_up = || json_error(ErrorCode::Overloaded, "too many requests");
                turn = received.ok_or_else(given_up)?.ok_or_else(|| self.unreceived())?;
            }
        }
        let turn = turn.ok_or_else(|| self.unreceived())?;
        Ok((Request::from_parts(parts, body.freeze()), turn))
    }

    /// Receives up to `limit` bytes of a body. If the body is complete, waits for the request's
    /// turn. Returns `None` if the client fails.
    async fn part(
        &self,
        incoming: &mut Incoming,
        body: &mut BytesMut,
        limit: usize,
        deadline: Instant,
    ) -> Option<Option<OwnedSemaphorePermit>> {
        while body.len() <= limit {
            let Some(frame) = timeout_at(deadline, incoming.frame()).await.ok()? else {
                let turns = 1 + body.len() / SHORT_LEN_BYTES;
                let turns = u32::try_from(turns).expect("a body is not that long");
                return Some(self.turns.clone().acquire_many_owned(turns).await.ok());
            };
            if let Ok(data) = frame.ok()?.into_data() {
                body.extend_from_slice(&data);
            }
        }
        Some(None)
    }

    fn unreceived(&self) -> Response {
        let text =
            format!("the request is incomplete, or longer than {} bytes", self.body_len_max_bytes);
        json_error(ErrorCode::TooLarge, &text)
    }
}

#[cfg(test)]
mod tests {
    use super::{Server, serve};
    use crate::response::text_response;
    use http::StatusCode;
    use http_body_util::Full;
    use std::net::SocketAddr;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it listens");
        (listener, address)
    }

    async fn begin(address: SocketAddr, request: &str) -> TcpStream {
        let mut socket = TcpStream::connect(address).await.expect("it listens");
        socket.write_all(request.as_bytes()).await.expect("open");
        socket
    }

    /// Reads the status of a response; nothing if the connection closes before.
    async fn status(socket: &mut TcpStream) -> String {
        let mut response = vec![0; 12];
        let len = socket.read(&mut response).await.unwrap_or_default();
        String::from_utf8_lossy(&response[..len]).split(' ').nth(1).unwrap_or_default().to_owned()
    }

    #[tokio::test]
    async fn web_pages_are_refused() {
        let (listener, address) = listen().await;
        tokio::spawn(serve(listener, 0, async |_| {
            text_response(StatusCode::OK, "").map(Full::new)
        }));
        let check = async |line: &str, headers: &str, expect: &str| {
            let mut socket = begin(address, &format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n")).await;
            assert_eq!(status(&mut socket).await, expect, "{line} {headers}");
        };
        check("POST /v1/sagas", "host: localhost\r\norigin: http://evil.example", "403").await;
        check("POST /v1/sagas", "host: evil.example\r\norigin: http://evil.example", "403").await;
        check("GET /proxies", "host: evil.example", "403").await;
        check("POST /lab/actions", "host: localhost:1\r\norigin: http://localhost:1", "200").await;
        check("POST /lab/actions", "host: localhost:1\r\norigin: http://localhost:2", "403").await;
        check("GET /proxies", "host: localhost:1", "200").await;
        check("GET /metrics", "host: monitored.example", "200").await;
        check("POST /v1/sagas", "host: sidecar", "200").await;
    }

    #[tokio::test]
    async fn clients_that_finish_no_request_delay_nobody() {
        const MAX: usize = 20;
        let (listener, address) = listen().await;
        let echo = async |request: crate::Request| {
            text_response(StatusCode::OK, request.into_body()).map(Full::new)
        };
        tokio::spawn(Server::new(MAX, 1 << 20, echo).serve(listener));
        let request = |sent: usize, len: usize| {
            format!(
                "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {len}\r\n\r\n{}",
                "x".repeat(sent)
            )
        };
        let complete = request(9, 9);
        let unfinished =
            ["", "POST / HTTP/1.1\r\nhost", &request(1, 9), &request(1 << 17, 1 << 19), &complete]
                .map(str::to_owned);
        for text in unfinished {
            let mut others = Vec::new();
            for _ in 0..2 * MAX {
                others.push(begin(address, &text).await);
            }
            let served = async { status(&mut begin(address, &complete).await).await };
            let served = timeout(Duration::from_secs(2), served).await;
            assert_eq!(served.as_deref(), Ok("200"), "after many that sent {} bytes", text.len());
            // The server closes the oldest connection, so that their number is limited.
            let mut rest = Vec::new();
            timeout(Duration::from_secs(2), others[0].read_to_end(&mut rest))
                .await
                .expect("closed")
                .ok();
        }
    }
}

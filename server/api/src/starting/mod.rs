//! Answers the clients of a node that has no data to serve yet.
//!
//! **Problem:** a start can take minutes. A client whose connection waits in the backlog cannot
//! tell it from a node that hangs, and neither can an operator or a probe.
//!
//! **Idea:** until the node runs, each port refuses all requests with the phase of the start, in
//! its own protocol. Then these connections are closed, and the real front end gets the port.
//!
//! **Invariants:** no request has an effect, and no login succeeds. The node knows no users yet, so
//! every client counts as a stranger: it learns only the phase, and the number, the age and the
//! buffers of connections are limited.
//!
//! Source: ADR 79.

mod http;
mod redis;

use quorate_health::StartPhase;
use quorate_tls::{Acceptor, ClientListener, Incomplete, NewConnection};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::either::Either;

/// For each port. A further connection replaces the oldest one.
const CONNECTIONS_MAX: usize = 64;
/// The pause before each such replacement. Many clients reconnect at once, and their handshakes
/// would take the cores from the start.
const REPLACEMENT_PAUSE: Duration = Duration::from_millis(5);
/// A connection is closed at this age, so that a load balancer can give its client another node.
const LIFETIME: Duration = Duration::from_secs(10);
/// The time for its last responses.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest head of an HTTP request, and the longest Redis request that is kept in memory.
const REQUEST_LEN_MAX_BYTES: usize = 16 << 10;

/// What the clients of a port speak.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortProtocol {
    /// HTTP/1.1 and HTTP/2, with gRPC.
    Http,
    Redis,
}

/// A port of a node that is starting.
#[derive(Debug)]
pub struct StartingPort<'a> {
    pub listener: &'a mut ClientListener,
    pub protocol: PortProtocol,
    /// For Redis clients, it applies only to TCP.
    pub tls: Option<Acceptor>,
}

/// What the connections of a port share.
struct Responder {
    protocol: PortProtocol,
    tls: Option<Acceptor>,
    phase: watch::Receiver<StartPhase>,
    open: Incomplete,
}

impl StartingPort<'_> {
    /// Refuses all requests with the current `phase`, until this future is dropped. The connections
    /// are closed when the sender of `phase` is dropped.
    pub async fn refuse(&mut self, phase: watch::Receiver<StartPhase>) {
        let responder = Arc::new(Responder {
            protocol: self.protocol,
            tls: self.tls.clone(),
            phase,
            open: Incomplete::new(CONNECTIONS_MAX),
        });

        loop {
            // Each connection has one reference.
            if Arc::strong_count(&responder) > CONNECTIONS_MAX {
                sleep(REPLACEMENT_PAUSE).await;
            }
            let connection = self.listener.next().await;
            let responder = responder.clone();
            tokio::spawn(async move {
                responder.open.run(responder.serve_for_a_while(connection)).await;
            });
        }
    }
}

impl Responder {
    async fn serve_for_a_while(&self, connection: NewConnection) {
        let closes_at = Instant::now() + LIFETIME;
        let is_late = async {
            self.must_close(closes_at).await;
            sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            () = self.serve(connection, closes_at) => {}
            () = is_late => {}
        }
    }

    /// Returns at `closes_at`, or when the start has ended.
    async fn must_close(&self, closes_at: Instant) {
        let mut phase = self.phase.clone();
        tokio::select! {
            () = sleep_until(closes_at) => {}
            () = async { while phase.changed().await.is_ok() {} } => {}
        }
    }

    /// Any error was caused by the client, and ends its connection.
    async fn serve(&self, connection: NewConnection, closes_at: Instant) {
        let is_secure = self.protocol == PortProtocol::Http || connection.is_tcp();
        let Ok(socket) = connection.into_stream() else { return };
        let stream = match self.tls.as_ref().filter(|_| is_secure) {
            None => Either::Left(socket),
            Some(acceptor) => match acceptor.accept(socket, LIFETIME).await {
                Ok(accepted) => Either::Right(Box::new(accepted.stream)),
                Err(error) => return tracing::debug!(%error, "refused a connection"),
            },
        };

        let must_close = self.must_close(closes_at);
        match self.protocol {
            PortProtocol::Http => http::serve(stream, self.phase.clone(), must_close).await,
            PortProtocol::Redis => drop(redis::serve(stream, &self.phase, must_close).await),
        }
    }
}

/// The text of a refusal.
fn refusal(phase: StartPhase) -> String {
    format!("this node {phase}, so nothing was done; use another node")
}

//! Sends finished spans to an OpenTelemetry collector: OTLP over gRPC.
//!
//! **Problem.** The collector can be slow, unreachable or misconfigured, and this must not delay
//! requests. **Idea.** One task takes spans from the members' bounded queue, collects them for a
//! moment, and sends them in one call with a deadline. **Invariant.** A batch that cannot be sent
//! is dropped, and the number of dropped spans is logged. So the queue bounds the number of waiting
//! spans.
//!
//! **Source.** The OpenTelemetry protocol's `TraceService`. Each member is a resource with its own
//! `service.instance.id`.

mod convert;
#[cfg(test)]
mod tests;

use quorate_proto::traces::trace_service_client::TraceServiceClient;
use quorate_tls::{Connector, HTTP_2, SecureDial, TlsError, TlsOptions};
use quorate_trace::{Span, SpanSender, Spans};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};

const PLAIN: &str = "http";
const SECURE: &str = "https";
/// Maximum number of spans in a batch.
const BATCH_LEN: usize = 512;
/// How long the first span of a batch waits for others.
const GATHER: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two log lines about dropped spans.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExportOptions {
    /// The collector: `http://host:port`, the same without `http://`, or `https://host:port`.
    pub endpoint: String,
    /// Certificates, if the collector uses TLS.
    pub tls: TlsOptions,
    /// The `service.name` of all spans.
    pub service_name: String,
}

/// Why the exporter cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(
        "{endpoint:?} is not the address of a collector: use http://HOST:PORT or https://HOST:PORT"
    )]
    Endpoint { endpoint: String },
    #[error("TLS for the collector: {0}")]
    Tls(#[from] TlsError),
}

/// Sends the spans from `spans` until all senders are dropped. Must run in a runtime.
///
/// # Errors
/// An [`ExportError`]; nothing runs then.
pub fn export(
    options: &ExportOptions,
    sender: &SpanSender,
    spans: Spans,
) -> Result<JoinHandle<()>, ExportError> {
    let endpoint = endpoint(&options.endpoint)?;
    let channel = if endpoint.uri().scheme_str() == Some(SECURE) {
        endpoint.connect_with_connector_lazy(SecureDial {
            connector: Connector::new(&options.tls, HTTP_2)?,
            socket: None,
        })
    } else {
        endpoint.connect_lazy()
    };
    let exporter = Exporter {
        client: TraceServiceClient::new(channel),
        service_name: options.service_name.clone(),
        losses: Losses { lost: 0, logged_at: None },
        dropped: sender.dropped_count(),
    };
    Ok(tokio::spawn(exporter.run(spans)))
}

fn endpoint(given: &str) -> Result<Endpoint, ExportError> {
    let url = if given.contains("://") { given.to_owned() } else { format!("{PLAIN}://{given}") };
    let is_address = url.split_once("://").is_some_and(|(scheme, rest)| {
        [PLAIN, SECURE].contains(&scheme) && rest.trim_end_matches('/').contains(':')
    });
    let endpoint = Endpoint::from_shared(url).ok().filter(|_| is_address);
    let endpoint = endpoint.ok_or_else(|| ExportError::Endpoint { endpoint: given.to_owned() })?;
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).timeout(EXPORT_TIMEOUT))
}

struct Exporter {
    client: TraceServiceClient<Channel>,
    service_name: String,
    losses: Losses,
    dropped: quorate_trace::DroppedSpans,
}

impl Exporter {
    async fn run(mut self, mut spans: Spans) {
        let mut batch = Vec::with_capacity(BATCH_LEN);
        while spans.recv_many(&mut batch, BATCH_LEN).await > 0 {
            let until = tokio::time::Instant::now() + GATHER;
            while batch.len() < BATCH_LEN {
                let capacity = BATCH_LEN - batch.len();
                match tokio::time::timeout_at(until, spans.recv_many(&mut batch, capacity)).await {
                    Ok(1..) => {}
                    Ok(0) | Err(_) => break,
                }
            }
            self.send(&mut batch).await;
        }
    }

    async fn send(&mut self, batch: &mut Vec<Span>) {
        let count = batch.len() as u64;
        let request = convert::request(&self.service_name, batch.drain(..));
        let sent = tokio::time::timeout(EXPORT_TIMEOUT, self.client.export(request)).await;
        let failure = match sent {
            Ok(Ok(_)) => None,
            Ok(Err(status)) => Some(status.message().to_owned()),
            Err(_) => Some(format!("no response within {EXPORT_TIMEOUT:?}")),
        };
        self.losses.lost += self.dropped.take() + if failure.is_some() { count } else { 0 };
        if let Some(lost) = self.losses.due(Instant::now()) {
            let failure = failure.as_deref().unwrap_or("the queue was full");
            tracing::warn!(lost, error = %failure, "dropped spans that did not reach the collector");
        }
    }
}

/// Dropped spans that were not logged yet.
struct Losses {
    lost: u64,
    logged_at: Option<Instant>,
}

impl Losses {
    /// The number of dropped spans to log now.
    fn due(&mut self, now: Instant) -> Option<u64> {
        let is_due =
            self.logged_at.is_none_or(|at| now.saturating_duration_since(at) >= LOG_INTERVAL);
        if self.lost == 0 || !is_due {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.lost))
    }
}

//! Options for traces, as flags, variables and in a file.

use crate::otlp::{ExportOptions, export};
use quorate_command::failure::Failure;
use quorate_tls::{Identity, TlsOptions};
use quorate_trace::{SpanSender, Tracer};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinHandle;

/// By default, one of a thousand requests without a sampling decision of their own is recorded.
const USUAL_SAMPLES_PER_MILLION: u32 = 1000;
/// How long to wait for the last spans.
const LAST_SPANS_TIMEOUT: Duration = Duration::from_secs(2);

/// On the command line or in the file.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
#[command(next_help_heading = "Logs and traces")]
pub struct TraceArgs {
    /// Send traces to this OpenTelemetry collector, with OTLP over gRPC. TLS uses the standard
    /// variables, such as OTEL_EXPORTER_OTLP_CERTIFICATE [default: no traces]
    #[arg(long, value_name = "URL", env = "OTEL_EXPORTER_OTLP_ENDPOINT")]
    otlp_endpoint: Option<String>,
    /// Service name in the traces [default: quorate]
    #[arg(long, value_name = "NAME", env = "OTEL_SERVICE_NAME")]
    otlp_service_name: Option<String>,
    /// How many of a million requests to trace, unless a request decides it with `traceparent`
    /// [default: 1000]
    #[arg(long, value_name = "N")]
    trace_samples_per_million: Option<u32>,
}

impl TraceArgs {
    /// Starts the exporter, if a collector is configured. Must run in a runtime.
    ///
    /// # Errors
    /// A [`Failure`] that explains what is wrong with the address.
    pub fn start(&self) -> Result<Traces, Failure> {
        let Some(endpoint) = self.otlp_endpoint.clone().filter(|endpoint| !endpoint.is_empty())
        else {
            return Ok(Traces(None));
        };
        let service_name = self.otlp_service_name.clone().unwrap_or_else(|| "quorate".to_owned());
        let file = |name| {
            std::env::var_os(format!("OTEL_EXPORTER_OTLP_{name}"))
                .filter(|path| !path.is_empty())
                .map(PathBuf::from)
        };
        let identity = match (file("CLIENT_CERTIFICATE"), file("CLIENT_KEY")) {
            (Some(cert), Some(key)) => Some(Identity { cert, key }),
            (None, None) => None,
            _ => {
                return Err(Failure::new(
                    "set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY",
                ));
            }
        };
        let tls = TlsOptions { identity, trusted_ca: file("CERTIFICATE"), ..TlsOptions::default() };
        let (sender, spans) = SpanSender::channel();
        let exporting = export(&ExportOptions { endpoint, tls, service_name }, &sender, spans)
            .map_err(|error| Failure::new(format!("--otlp-endpoint: {error}")))?;
        let samples_per_million =
            self.trace_samples_per_million.unwrap_or(USUAL_SAMPLES_PER_MILLION);
        Ok(Traces(Some(Sending { sender, exporting, samples_per_million })))
    }
}

/// A running exporter, if any.
pub struct Traces(Option<Sending>);

struct Sending {
    sender: SpanSender,
    exporting: JoinHandle<()>,
    samples_per_million: u32,
}

impl Traces {
    /// The tracer of one member.
    ///
    /// # Errors
    /// A [`Failure`] if the system provides no random numbers.
    pub fn tracer(&self, member: &str) -> Result<Option<Tracer>, Failure> {
        let Some(sending) = &self.0 else { return Ok(None) };
        let seed = getrandom::u64().map_err(|error| Failure::new(error.to_string()))?;
        Ok(Some(Tracer::new(member, sending.samples_per_million, seed, sending.sender.clone())))
    }

    /// Waits until the last spans are sent. The members must have stopped.
    pub async fn finish(self) {
        if let Some(Sending { sender, exporting, .. }) = self.0 {
            drop(sender);
            let _ = tokio::time::timeout(LAST_SPANS_TIMEOUT, exporting).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TraceArgs;

    #[tokio::test]
    async fn nothing_is_sent_unless_a_collector_is_named() {
        let args = |endpoint: Option<&str>| TraceArgs {
            otlp_endpoint: endpoint.map(str::to_owned),
            ..TraceArgs::default()
        };
        for none in [None, Some("")] {
            let traces = args(none).start().expect("nothing to start");
            assert!(traces.tracer("n1").expect("none").is_none());
        }
        let traces = args(Some("127.0.0.1:4317")).start().expect("an address");
        assert!(traces.tracer("n1").expect("random").is_some());
        traces.finish().await;
        assert!(args(Some("collector")).start().is_err());
    }
}

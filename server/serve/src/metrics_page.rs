//! A page with metrics, in the text format of Prometheus.

use http::StatusCode;
use http_body_util::Full;
use quorate_command::failure::Failure;
use quorate_http::{MetricsText, Request, Response, text_response};
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// A name, `counter` or `gauge`, a description, and the value.
pub type Metric = (&'static str, &'static str, &'static str, u64);

/// Serves the page until the process ends. All names begin with `prefix`.
///
/// # Errors
/// If the address cannot be used.
pub async fn serve(
    address: SocketAddr,
    prefix: &'static str,
    metrics: impl Fn() -> Vec<Metric> + Send + Sync + 'static,
) -> Result<(), Failure> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| {
        Failure::new(format!("cannot listen for metrics on {address}: {error}"))
    })?;
    tokio::spawn(quorate_http::serve(listener, 0, move |request| {
        std::future::ready(respond(prefix, &metrics, &request).map(Full::new))
    }));
    Ok(())
}

fn respond(prefix: &str, metrics: &impl Fn() -> Vec<Metric>, request: &Request) -> Response {
    match request.uri().path() {
        "/metrics" => text(prefix, metrics()).into_response(),
        _ => text_response(StatusCode::NOT_FOUND, "see /metrics\n"),
    }
}

/// The content of the page.
pub fn text(prefix: &str, metrics: Vec<Metric>) -> MetricsText {
    let mut text = MetricsText::default();
    for (name, kind, help, value) in metrics {
        let name = format!("{prefix}_{name}");
        text.family(&name, kind, help);
        text.sample(&name, &[], value);
    }
    text
}

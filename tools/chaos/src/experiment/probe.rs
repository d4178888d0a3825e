//! Measures the latency and the errors of a page. Unlike a single request, this detects one slow
//! instance.

use http::header::CONNECTION;
use http::{Request, Uri};
use quorate_http::HttpClient;
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use std::time::Duration;
use tokio::time::Instant;

const BODY_LEN_MAX_BYTES: usize = 4 << 20;

/// The result of [`probe`].
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    /// The 99th percentile of the latency, including failed requests.
    pub p99: Duration,
    /// Percentage of requests that got a server error or no response.
    pub failed_percent: f64,
}

/// Sends GET requests to `url`, one after another.
///
/// # Panics
/// If `requests` is 0.
pub async fn probe(url: &Uri, requests: u32, tls: TlsOptions, timeout: Duration) -> Measurement {
    assert!(requests > 0, "a percentile needs a request");
    let client = HttpClient::new(tls, timeout);
    let mut latencies = Vec::new();
    let mut failed = 0;
    for _ in 0..requests {
        // On one connection, all requests could reach the same instance.
        let request = Request::get(url).header(CONNECTION, "close").body(Bytes::new());
        let started = Instant::now();
        let response =
            client.send(request.expect("the URL is valid"), timeout, BODY_LEN_MAX_BYTES).await;
        latencies.push(started.elapsed());
        failed += u32::from(!response.is_ok_and(|response| !response.status().is_server_error()));
    }
    latencies.sort_unstable();
    Measurement {
        p99: latencies[(latencies.len() * 99).div_ceil(100) - 1],
        failed_percent: 100.0 * f64::from(failed) / f64::from(requests),
    }
}

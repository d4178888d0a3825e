//! Gets the metrics for a diagnosis: from files, from exporters, and from Prometheus.

use http::{HeaderValue, Request, Uri, header};
use quorate_command::failure::Failure;
use quorate_diagnose::{Metrics, MetricsError, Scrape, metric_names};
use quorate_http::HttpClient;
use quorate_tls::TlsOptions;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DOCUMENT_LEN_MAX_BYTES: usize = 64 << 20;
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The query begins this long before the first span, to learn the usual values.
const EARLIER_S: u64 = 300;

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Metrics")]
pub(super) struct MetricsArgs {
    /// File with metrics and their times: text of Prometheus or OpenMetrics, or a saved response of
    /// Prometheus
    #[arg(long, value_name = "FILE")]
    metrics: Vec<PathBuf>,
    /// Read this page of metrics every second while traces are received
    #[arg(long, value_name = "URL", value_parser = url, requires = "listen")]
    scrape: Vec<Uri>,
    /// Ask this Prometheus server for the metrics from the time of the traces
    #[arg(long, value_name = "URL", value_parser = url)]
    prometheus: Option<Uri>,
    /// The header Authorization for --prometheus, such as "Bearer TOKEN"
    #[arg(
        long,
        value_name = "VALUE",
        env = "QUORATE_PROMETHEUS_AUTHORIZATION",
        hide_env_values = true
    )]
    prometheus_authorization: Option<String>,
    /// CA bundle to verify these servers with [default: the system's]
    #[arg(long, value_name = "FILE")]
    metrics_cacert: Option<PathBuf>,
}

fn url(text: &str) -> Result<Uri, &'static str> {
    let uri =
        text.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    uri.ok_or("use a URL that begins with http:// or https://")
}

/// The host and the port, which contain no secret.
fn instance(url: &Uri) -> &str {
    url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default()
}

impl MetricsArgs {
    pub(super) fn has_source(&self) -> bool {
        !self.metrics.is_empty() || !self.scrape.is_empty() || self.prometheus.is_some()
    }

    pub(super) fn read_files(&self) -> Result<Metrics, Failure> {
        let mut metrics = Metrics::default();
        for path in &self.metrics {
            let mut text = String::new();
            File::open(path)
                .and_then(|file| {
                    file.take(DOCUMENT_LEN_MAX_BYTES as u64 + 1).read_to_string(&mut text)
                })
                .map_err(|source| Failure::File { path: path.clone(), source })?;
            let read = match text.len() {
                ..=DOCUMENT_LEN_MAX_BYTES => metrics.read(&text, None),
                _ => Err(MetricsError::TooMany),
            };
            read.map_err(|error| Failure::new(format!("{}: {error}", path.display())))?;
        }
        Ok(metrics)
    }

    /// Reads the exporters until it is dropped. One that fails is reported once: that may be a part
    /// of the incident.
    pub(super) async fn scrape(&self, metrics: &mut Metrics) -> Infallible {
        let client = self.client();
        let mut reported = BTreeSet::new();
        loop {
            let mut pages = tokio::task::JoinSet::new();
            for url in &self.scrape {
                let client = client.clone();
                let url = url.clone();
                pages.spawn(async move {
                    (get(&client, url.clone(), None, SCRAPE_TIMEOUT).await, SystemTime::now(), url)
                });
            }
            while let Some(Ok((page, time, url))) = pages.join_next().await {
                let unix_ms =
                    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
                let scrape = Some(Scrape { instance: instance(&url), unix_ms });
                let read = page.and_then(|page| {
                    metrics.read(&page, scrape).map_err(|error| error.to_string())
                });
                if let Err(error) = read
                    && reported.insert(url.to_string())
                {
                    eprintln!("warning: cannot read the metrics of {}: {error}", instance(&url));
                }
            }
            tokio::time::sleep(SCRAPE_INTERVAL).await;
        }
    }

    /// Adds what Prometheus has saved about this time, in seconds since 1970.
    pub(super) async fn query(
        &self,
        metrics: &mut Metrics,
        time: Range<u64>,
    ) -> Result<(), Failure> {
        let Some(server) = &self.prometheus else { return Ok(()) };
        let failure =
            |why: String| Failure::new(format!("--prometheus {}: {why}", instance(server)));
        // These are the samples as they were scraped. A query with steps would repeat and skip
        // some.
        let names = metric_names().collect::<Vec<_>>().join("|");
        let query = format!(
            "{{__name__=~\"{names}\",mode=~\"idle|\"}}[{}s]",
            time.end - time.start + EARLIER_S
        );
        let escaped = |letter: char| match letter {
            'a'..='z' | '0'..='9' | '_' => letter.to_string(),
            _ => format!("%{:02X}", u32::from(letter)),
        };
        let query: String = query.chars().map(escaped).collect();
        let url = format!(
            "{}/api/v1/query?time={}&query={query}",
            server.to_string().trim_end_matches('/'),
            time.end
        );
        let url = url.parse().map_err(|_| failure("the URL is too long".to_owned()))?;
        let authorization =
            self.prometheus_authorization.as_deref().map(HeaderValue::from_str).transpose();
        let authorization = authorization
            .map_err(|_| failure("the authorization is no valid header".to_owned()))?;
        let response =
            get(&self.client(), url, authorization, QUERY_TIMEOUT).await.map_err(failure)?;
        metrics.read(&response, None).map_err(|error| failure(error.to_string()))
    }

    fn client(&self) -> HttpClient {
        HttpClient::new(
            TlsOptions { trusted_ca: self.metrics_cacert.clone(), ..TlsOptions::default() },
            SCRAPE_TIMEOUT,
        )
    }
}

async fn get(
    client: &HttpClient,
    url: Uri,
    authorization: Option<HeaderValue>,
    timeout: Duration,
) -> Result<String, String> {
    let mut request = Request::new(bytes::Bytes::new());
    *request.uri_mut() = url;
    request.headers_mut().extend(authorization.map(|value| (header::AUTHORIZATION, value)));
    let response = client
        .send(request, timeout, DOCUMENT_LEN_MAX_BYTES)
        .await
        .map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("the response has the status {}", response.status()));
    }
    Ok(String::from_utf8_lossy(response.body()).into_owned())
}

//! Compares health with what clients get, whatever the fault is.
//!
//! Each node has a client that uses no other one. If its writes have failed for [`FAILING_MAX`], no node may say that
//! everything works. After the repair, all reports of failures must end within [`RECOVERY_MAX`].

use super::scene::Scene;
use quorate_client::TlsOptions;
use quorate_health::{Health, Severity};
use quorate_http::HttpClient;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

const FAILING_MAX: Duration = Duration::from_secs(15);
const RECOVERY_MAX: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);
const BODY_LEN_MAX_BYTES: usize = 4 << 20;

#[derive(Default)]
struct History {
    /// For each node, since when all its writes have failed.
    failing_since: BTreeMap<usize, Instant>,
    /// When a node has said that everything works.
    fine_at: Vec<Instant>,
    violation: Option<String>,
}

impl History {
    fn on_write(&mut self, node: usize, sent_at: Instant, has_succeeded: bool) {
        if has_succeeded {
            self.failing_since.remove(&node);
            return;
        }
        let since = *self.failing_since.entry(node).or_insert(sent_at);
        // A later report may have seen the repair.
        if self.fine_at.iter().any(|at| (since + FAILING_MAX..sent_at).contains(at)) {
            self.violation =
                Some(format!("health is fine, but writes at n{} have failed for {FAILING_MAX:?}", node + 1));
        }
    }
}

/// Watches a cluster until it is dropped.
pub struct Witness {
    endpoints: Vec<String>,
    history: Arc<Mutex<History>>,
    tasks: JoinSet<()>,
}

impl Witness {
    pub fn start(scene: &Scene, endpoints: Vec<String>) -> Witness {
        let history = Arc::<Mutex<History>>::default();
        let mut tasks = JoinSet::new();
        for (node, endpoint) in endpoints.iter().enumerate() {
            tasks.spawn(write(node, scene.client_of(node), history.clone()));
            tasks.spawn(poll(endpoint.clone(), history.clone()));
        }
        Witness { endpoints, history, tasks }
    }

    /// Waits until no node reports a failure. Returns how health has contradicted the clients, if it has.
    pub async fn finish(mut self, healed_at: Instant) -> Option<String> {
        for endpoint in &self.endpoints {
            loop {
                let health = health_of(endpoint).await;
                if health.as_ref().is_some_and(|health| health.severity < Some(Severity::Critical)) {
                    break;
                } else if healed_at.elapsed() > RECOVERY_MAX {
                    let summary = health.map_or("nothing".to_owned(), |health| health.summary);
                    return Some(format!("{RECOVERY_MAX:?} after the repair, {endpoint} reports: {summary}"));
                }
                sleep(INTERVAL).await;
            }
        }
        self.tasks.shutdown().await;
        self.history.hold().violation.take()
    }
}

async fn write(node: usize, client: quorate_client::Client, history: Arc<Mutex<History>>) {
    loop {
        let sent_at = Instant::now();
        let has_succeeded = client.put(format!("witness/{node}"), "").await.is_ok();
        history.hold().on_write(node, sent_at, has_succeeded);
        sleep(INTERVAL).await;
    }
}

async fn poll(endpoint: String, history: Arc<Mutex<History>>) {
    loop {
        if health_of(&endpoint).await.is_some_and(|health| health.severity.is_none()) {
            history.hold().fine_at.push(Instant::now());
        }
        sleep(INTERVAL).await;
    }
}

async fn health_of(endpoint: &str) -> Option<Health> {
    let request =
        http::Request::get(format!("http://{endpoint}/v1/health")).body(String::new().into()).ok()?;
    let response = HttpClient::new(TlsOptions::default(), TIMEOUT)
        .send(request, TIMEOUT, BODY_LEN_MAX_BYTES)
        .await
        .ok()?;
    serde_json::from_slice(response.body()).ok()
}

#[cfg(test)]
mod tests {
    use super::{Duration, History, Instant};

    #[test]
    fn health_may_be_fine_only_early_in_an_outage_or_after_it() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (fine_s, success_s, is_violation) in
            [(16, 99, true), (14, 99, false), (21, 99, false), (16, 5, false)]
        {
            let mut history = History { fine_at: vec![at(fine_s)], ..History::default() };
            (0..20).for_each(|second| history.on_write(0, at(second), second == success_s));
            assert_eq!(history.violation.is_some(), is_violation, "{fine_s} {success_s}");
        }
    }
}

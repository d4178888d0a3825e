//! Observes this node once per second, and collects the statuses of all members for readers.
//!
//! **Invariant:** it decides nothing; [`quorate_health`] does. Members are asked at most once per
//! [`KEPT_FOR`], however many readers there are, and not at all without readers. Only a node that
//! has not caught up since its start asks more often, and by itself.

mod facts;
mod keyspaces;
mod names;

pub(crate) use facts::slow_requests;

use quorate_front_end::monitor_state::Collected;
use quorate_front_end::server::Server;
use quorate_health::{Change, Finding, NodeStatus};
use quorate_types::{Bytes, Lock};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

const INTERVAL: Duration = Duration::from_secs(1);
const KEPT_FOR: Duration = Duration::from_secs(1);
/// How often a starting node asks the others for its readers at most.
pub(crate) const CATCHING_UP_INTERVAL: Duration = Duration::from_millis(200);

/// Observes the node until it is dropped, unless another port does so.
pub(crate) async fn observe(server: Arc<Server>) {
    let monitor = server.options.monitor.clone();
    let _observing = monitor.observing.lock().await;
    facts::resolve_exposure(&server);

    let observing = async {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            blocking(&server, observe_once).await;
        }
    };
    tokio::join!(observing, catch_up(&server));
}

/// Ends when the node has caught up, whether or not anybody asks.
async fn catch_up(server: &Arc<Server>) {
    let mut pause = CATCHING_UP_INTERVAL;
    while !*server.options.monitor.has_caught_up.borrow() {
        tokio::time::sleep(pause).await;
        if server.default_keyspace().has_leader() {
            note_progress(server, &*collect_now(server).await);
            pause = INTERVAL.min(2 * pause);
        }
    }
}

/// The number of shards that this node waits for. Records it if the node has caught up.
pub(crate) fn note_progress(server: &Server, collected: &Collected) -> usize {
    let lagging = quorate_health::lagging_shards(&collected.own, &collected.others);
    // Without a majority, it has not seen what the others have.
    if lagging == 0 && server.default_keyspace().has_leader() {
        server.options.monitor.has_caught_up.send_replace(true);
    }
    lagging
}

fn observe_once(server: &Server) {
    let mut status = facts::status(server);
    let counters = facts::take_counters(server, &status);
    server.handle.meters().memory_bytes.store(status.memory.counted_bytes(), Ordering::Relaxed);
    log_unexpected_errors(&status, &counters);
    let changes = server.options.monitor.tracker.hold().observe(&mut status, counters);
    for change in changes {
        match change {
            Change::Began(Finding { kind, severity, problem, .. }) => {
                tracing::info!(
                    kind = kind.name(),
                    severity = severity.name(),
                    problem,
                    "a finding has begun"
                );
            }
            Change::Ended(Finding { kind, subject, .. }) => {
                let node = subject.node;
                let keyspace = subject.keyspace;
                tracing::info!(kind = kind.name(), node, keyspace, "a finding has ended");
            }
        }
    }
    let encoded = OnceLock::new();
    server.handle.publish_status(Arc::new(move || encoded.get_or_init(|| json(&status)).clone()));
}

/// Writes at most one line each second for each keyspace. Errors with a known cause are logged as
/// findings.
fn log_unexpected_errors(status: &NodeStatus, counters: &quorate_health::Counters) {
    for (keyspace, counters) in status.keyspaces.iter().zip(&counters.keyspaces) {
        if let Some((requests, error)) =
            counters.refusals.get(&quorate_node::RefusalCause::Internal)
        {
            tracing::error!(
                keyspace = keyspace.name,
                requests,
                error,
                "requests have failed with an unexpected error"
            );
        }
    }
}

fn current(server: &Server) -> NodeStatus {
    let mut status = facts::status(server);
    server.options.monitor.tracker.hold().complete(&mut status);
    status
}

/// The status of this node at this moment.
pub(crate) async fn status(server: &Arc<Server>) -> NodeStatus {
    blocking(server, current).await
}

/// The statuses of the other members, and the health that follows. They need neither a leader nor a
/// majority.
pub(crate) async fn collect(server: &Arc<Server>) -> Arc<Collected> {
    collect_within(server, KEPT_FOR).await
}

/// The same, unless they are older than `max_age`.
pub(crate) async fn collect_within(server: &Arc<Server>, max_age: Duration) -> Arc<Collected> {
    let mut newest = server.options.monitor.collected.lock().await;
    if let Some(collected) = newest.as_ref().filter(|collected| collected.at.elapsed() < max_age) {
        return collected.clone();
    }
    newest.insert(collect_now(server).await).clone()
}

async fn collect_now(server: &Arc<Server>) -> Arc<Collected> {
    let encoded = server.handle.member_statuses().await;
    let collected = blocking(server, move |server| {
        let others = encoded.iter().filter_map(|json| serde_json::from_slice(json).ok()).collect();
        Collected::new(Instant::now(), current(server), others)
    });
    collected.await
}

pub(crate) fn json(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).expect("it has only text and numbers").into()
}

/// Runs work that reads files, or takes long in a large cluster.
pub(crate) async fn blocking<T: Send + 'static>(
    server: &Arc<Server>,
    work: impl FnOnce(&Server) -> T + Send + 'static,
) -> T {
    let server = server.clone();
    match tokio::task::spawn_blocking(move || work(&server)).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime shuts down, and drops this task.
        Err(_) => std::future::pending().await,
    }
}

//! The metrics of `quorate relay`.

use crate::metrics_page::{self, Metric};
use quorate_relay::Metrics;
use std::sync::atomic::{AtomicU64, Ordering};

/// All names begin with this.
pub const PREFIX: &str = "quorate_relay";

/// The metrics of a relay that was just started.
pub fn initial_text() -> String {
    metrics_page::text(PREFIX, rows(&Metrics::default())).into_text()
}

/// The current values.
pub fn rows(metrics: &Metrics) -> Vec<Metric> {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    vec![
        (
            "published_events_total",
            "counter",
            "Events that the receiver has accepted.",
            read(&metrics.published),
        ),
        (
            "failed_attempts_total",
            "counter",
            "Attempts that will be repeated.",
            read(&metrics.failed_attempts),
        ),
        ("dead_letters_total", "counter", "Events that were moved to the dead letters.", read(&metrics.dead)),
        ("waiting_events", "gauge", "Events in the table, counted up to 100000.", read(&metrics.waiting)),
        (
            "oldest_event_seconds",
            "gauge",
            "How long the oldest event has waited since this relay first read it.",
            read(&metrics.oldest_s),
        ),
        (
            "retained_wal_bytes",
            "gauge",
            "Write-ahead log that PostgreSQL keeps for the replication slot.",
            read(&metrics.retained_wal_len_bytes),
        ),
        (
            "blocked_aggregates",
            "gauge",
            "Aggregates whose first event cannot be published.",
            read(&metrics.blocked),
        ),
        (
            "is_active",
            "gauge",
            "0 while another relay is active.",
            metrics.is_active.load(Ordering::Relaxed).into(),
        ),
    ]
}

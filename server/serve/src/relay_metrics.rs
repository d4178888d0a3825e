//! The metrics of `quorate service relay` and `quorate service consume`.

use crate::metrics_page::{self, Metric};
use quorate_relay::{ConsumerMetrics, Metrics};
use std::sync::atomic::{AtomicU64, Ordering};

/// All names of a relay begin with this.
pub const PREFIX: &str = "quorate_relay";
pub const CONSUMER_PREFIX: &str = "quorate_consumer";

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
        (
            "dead_letters_total",
            "counter",
            "Events that were moved to the dead letters.",
            read(&metrics.dead),
        ),
        (
            "waiting_events",
            "gauge",
            "Events in the table, counted up to 100000.",
            read(&metrics.waiting),
        ),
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
            "database_errors_total",
            "counter",
            "Errors of the database after which the relay started again.",
            read(&metrics.database_errors),
        ),
        (
            "is_slot_lost",
            "gauge",
            "1 while nothing is published because the replication slot is lost.",
            metrics.is_slot_lost.load(Ordering::Relaxed).into(),
        ),
        (
            "is_active",
            "gauge",
            "0 while another relay is active.",
            metrics.is_active.load(Ordering::Relaxed).into(),
        ),
    ]
}

/// The metrics of a consumer that was just started.
pub fn initial_consumer_text() -> String {
    metrics_page::text(CONSUMER_PREFIX, consumer_rows(&ConsumerMetrics::default())).into_text()
}

/// The current values.
pub fn consumer_rows(metrics: &ConsumerMetrics) -> Vec<Metric> {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    vec![
        (
            "applied_messages_total",
            "counter",
            "Messages that were applied.",
            read(&metrics.applied),
        ),
        (
            "dead_letters_total",
            "counter",
            "Messages that could not be applied.",
            read(&metrics.dead),
        ),
        (
            "lost_messages_total",
            "counter",
            "Messages that were deleted before they were read.",
            read(&metrics.lost),
        ),
        (
            "failures_total",
            "counter",
            "Errors after which the consumer tried again.",
            read(&metrics.failures),
        ),
        (
            "delay_seconds",
            "gauge",
            "How old the oldest message is that was read and is not applied.",
            metrics.delay_s(),
        ),
        (
            "lag_messages",
            "gauge",
            "Messages that existed at the last read and are not applied.",
            metrics.lag(),
        ),
    ]
}

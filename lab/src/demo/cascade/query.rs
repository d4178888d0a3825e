//! The queries of the shop: pauses in this process, or in a real database.

use crate::pace::Slowdown;
use quorate_command::failure::Failure;
use quorate_postgres::Pool;
use quorate_resilience::Outcome;
use quorate_tls::TlsOptions;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The connections of the database. Each runs one query at a time.
pub(super) const DATABASE_CONNECTIONS: usize = 16;
const QUERY: Duration = Duration::from_millis(25);
/// How long a query of the database takes without its index.
const SLOW_QUERY: Duration = Duration::from_secs(2);

pub(super) enum Queries {
    Simulated,
    Postgres(Pool),
}

impl Queries {
    /// Queries to the database at this URL, if there is one.
    ///
    /// # Errors
    /// If it cannot be reached.
    pub(super) async fn open(url: Option<&str>) -> Result<Queries, Failure> {
        let Some(url) = url else { return Ok(Queries::Simulated) };
        let config =
            url.parse().map_err(|error| Failure::Usage(format!("the PostgreSQL URL: {error}")))?;
        let pool = Pool::new(config, TlsOptions::default(), DATABASE_CONNECTIONS);
        // All connections are there from the start: opening them during the load would be a failure
        // of its own.
        let mut clients = Vec::new();
        for _ in 0..DATABASE_CONNECTIONS {
            clients.push(pool.client().await.map_err(|error| Failure::new(error.to_string()))?);
        }
        drop(clients);
        Ok(Queries::Postgres(pool))
    }

    /// Runs a query. PostgreSQL cancels it at the deadline.
    pub(super) async fn run(
        &self,
        is_slow: bool,
        slowdown: Slowdown,
        deadline: Option<Instant>,
    ) -> Outcome {
        let time = slowdown.stretch(if is_slow { SLOW_QUERY } else { QUERY });
        match self {
            Queries::Simulated => {
                sleep(time).await;
                Outcome::Succeeded
            }
            // Boxed, because connecting needs much more memory than a pause, and there are
            // thousands of queries.
            Queries::Postgres(pool) => Box::pin(pause_in(pool, time, deadline)).await,
        }
    }
}

async fn pause_in(pool: &Pool, time: Duration, deadline: Option<Instant>) -> Outcome {
    let Ok(client) = pool.client().await else { return Outcome::Failed };
    // 0 means no limit.
    let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    let left_ms = left.map_or(0, |left| left.as_millis().max(1));
    let query =
        format!("SET statement_timeout = {left_ms}; SELECT pg_sleep({})", time.as_secs_f64());
    match client.batch_execute(&query).await {
        Ok(()) => Outcome::Succeeded,
        Err(_) => Outcome::Failed,
    }
}

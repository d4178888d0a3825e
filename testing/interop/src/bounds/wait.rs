//! Waits for conditions, so that a slow machine makes a test longer, but does not make it fail.

use std::fmt::Display;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(200);

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// After [`TIMEOUT`]: `goal`, and the last error.
pub async fn until<T, E: Display>(
    goal: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if begun.elapsed() > TIMEOUT => {
                return Err(format!("waited {TIMEOUT:?} until {goal}: {error}"));
            }
            Err(_) => sleep(POLL).await,
        }
    }
}

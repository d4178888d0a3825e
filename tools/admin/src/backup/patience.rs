//! Repeats the reads of a backup while its bucket or the nodes are unavailable.
//!
//! **Invariant:** all reads of a command share one limit. So it ends soon after the first one has
//! given up.

use indicatif::ProgressBar;
use quorate_command::failure::Failure;
use quorate_health::text::time;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// How long a command waits for an outage to end.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Patience {
    limit: Duration,
    /// When the first read has failed since the last one that succeeded.
    failing_since: Cell<Option<Instant>>,
}

impl Patience {
    pub fn for_outages() -> Patience {
        Patience { limit: OUTAGE_MAX, ..Patience::none() }
    }

    /// For a command that reports an outage.
    pub fn none() -> Patience {
        Patience { limit: Duration::ZERO, failing_since: Cell::default() }
    }

    /// Calls `read` until it fails with something else than [`Failure::Unreachable`], or the time
    /// is over. The announcement is printed above `progress`.
    pub async fn repeat<T>(
        &self,
        progress: &ProgressBar,
        read: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        loop {
            let reason = match read().await {
                Err(Failure::Unreachable(reason)) => reason,
                result => {
                    self.failing_since.set(None);
                    return result;
                }
            };

            let known = self.failing_since.get();
            let since = known.unwrap_or_else(Instant::now);
            self.failing_since.set(Some(since));
            if since.elapsed() >= self.limit {
                return Err(Failure::new(reason));
            }
            if known.is_none() {
                let limit = time(self.limit.as_millis() as u64);
                progress.suspend(|| eprintln!("waiting up to {limit} for the backup: {reason}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Failure, Instant, Patience, ProgressBar};

    /// Whether a read succeeds that fails for `outage_s`, and after how many seconds it ends.
    async fn read(patience: &Patience, outage_s: u64, error: fn(String) -> Failure) -> (bool, u64) {
        let started = Instant::now();
        let read = async || {
            let is_over = started.elapsed() >= Duration::from_secs(outage_s);
            if is_over { Ok(()) } else { Err(error(String::new())) }
        };
        let result = patience.repeat(&ProgressBar::hidden(), read).await;
        (result.is_ok(), started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn each_outage_may_last_longer_than_a_minute() {
        let patience = Patience::for_outages();
        assert_eq!(read(&patience, 100, Failure::Unreachable).await, (true, 100));
        assert_eq!(read(&patience, 100, Failure::Unreachable).await, (true, 100));
        assert_eq!(read(&patience, 100, Failure::Stopped).await, (false, 0));
        assert_eq!(read(&patience, 999, Failure::Unreachable).await, (false, 120));
        assert_eq!(read(&patience, 999, Failure::Unreachable).await, (false, 0));
        assert_eq!(read(&Patience::none(), 1, Failure::Unreachable).await, (false, 0));
    }
}

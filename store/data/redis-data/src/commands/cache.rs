//! Reads that prevent a cache stampede: many clients that compute the same value at the same time.
//!
//! A reply without a value tells the client to compute it. Shortly before a value expires, single
//! clients get such a reply; `quorate_resilience::should_refresh` describes how. If the value is
//! missing, `CACHE.BGET` blocks, and [`Waiting::claim`](crate::Waiting::claim) chooses the one
//! client that computes it.

use super::pop::{timeout, tried};
use super::string;
use crate::argument::integer;
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::spec::{BlockingResult, CommandResult};
use quorate_resp::Reply;

/// The position of the milliseconds that the computation takes.
pub(crate) const COST: usize = 2;

const NO_TIMEOUT: Failure = Failure::fixed(
    "ERR timeout must be above 0, because the client that computes the value can fail",
);

/// `CACHE.GET key cost`.
pub(crate) fn get(view: &View<'_>) -> CommandResult {
    let cost_ms = u64::try_from(integer(view.argument(COST))?).unwrap_or(0);
    let value = string::get(view)?;

    let expires_at_ms = view.peek(view.argument(1)).and_then(|entry| entry.expires_at_ms);
    let left_ms = expires_at_ms.map(|at_ms| u64::try_from(at_ms - view.now.0).unwrap_or(0));
    let is_due = left_ms.is_some_and(|left_ms| left_ms < view.rng().exponential(cost_ms));
    Ok(if is_due { Reply::Null } else { value })
}

/// `CACHE.BGET key cost timeout`.
pub(crate) fn blocking_get(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let timeout_ms = timeout(edit.argument(3))?.ok_or(NO_TIMEOUT)?;

    // An eviction policy must see this read.
    let view = View { counts: true, ..edit.view() };
    let reply = get(&view)?;
    let is_there = view.peek(view.argument(1)).is_some();
    Ok(tried(is_there.then_some(reply), Some(timeout_ms), Reply::Null))
}

#[cfg(test)]
mod tests {
    use crate::{Command, Dataset, Outcome, UnixMs};
    use bytes::Bytes;
    use quorate_resp::Reply;

    fn run(dataset: &mut Dataset, now_ms: i64, seed: u64, line: &'static str) -> Outcome {
        let command = Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap();
        dataset.evaluate(UnixMs(now_ms), seed, &command).outcome
    }

    #[test]
    fn more_clients_compute_a_value_as_its_expiry_approaches() {
        for line in ["CACHE.GET a 100", "CACHE.BGET a 100 5"] {
            let mut dataset = Dataset::new(1);
            run(&mut dataset, 0, 0, "SET a v PX 10000");
            let miss = Outcome::Reply(Reply::Null);
            let mut misses_at = |now_ms| {
                (0..1_000).filter(|seed| run(&mut dataset, now_ms, *seed, line) == miss).count()
            };

            // The probability is e^(-left / cost).
            assert_eq!(misses_at(0), 0);
            assert!((25..80).contains(&misses_at(9_700)), "{line}");
            assert!((310..430).contains(&misses_at(9_900)), "{line}");
        }
    }

    #[test]
    fn waiting_needs_a_timeout() {
        let mut dataset = Dataset::new(1);
        let waits = Outcome::WouldBlock { timeout_ms: Some(500) };
        assert_eq!(run(&mut dataset, 0, 0, "CACHE.BGET a 1 0.5"), waits);
        for line in ["CACHE.BGET a 1 0", "CACHE.BGET a 1 -1", "CACHE.BGET a soon 1"] {
            assert!(
                matches!(run(&mut dataset, 0, 0, line), Outcome::Reply(Reply::Error(_))),
                "{line}"
            );
        }
    }
}

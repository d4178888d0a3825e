//! Limits for the time and memory of a decision, and its distribution over threads.
//!
//! **Idea.** Deciding consistency takes exponential time in the worst case. So every search
//! regularly asks a [`Budget`] whether to continue. The budget counts steps and bytes itself. The
//! caller provides the clock and the threads as functions, so the same run with the same limits
//! gives the same result.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// Why a check stopped without a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Exhausted {
    #[error("the time limit was reached")]
    Time,
    #[error("the memory limit was reached")]
    Memory,
    #[error("the limit of steps was reached")]
    Steps,
}

/// The limits of a check. By default, there are none.
#[derive(Clone, Copy)]
pub struct Limits<'a> {
    /// Total number of search steps.
    pub steps: u64,
    /// Maximum number of bytes that checkers use at a time, by their own count.
    pub memory_bytes: u64,
    /// Called every [`POLL_STEPS`] steps and before every large allocation.
    pub poll: &'a dyn Poll,
}

/// Decides whether there is time and memory left.
pub trait Poll: Sync {
    /// Checks the limits.
    ///
    /// # Errors
    /// The reason if the work must stop.
    fn poll(&self) -> Result<(), Exhausted>;
}

impl<F: Fn() -> Result<(), Exhausted> + Sync> Poll for F {
    fn poll(&self) -> Result<(), Exhausted> {
        self()
    }
}

pub const POLL_STEPS: u64 = 1024;

struct NoLimit;

impl Poll for NoLimit {
    fn poll(&self) -> Result<(), Exhausted> {
        Ok(())
    }
}

impl Default for Limits<'_> {
    fn default() -> Self {
        Limits { steps: u64::MAX, memory_bytes: u64::MAX, poll: &NoLimit }
    }
}

/// Counts steps and bytes for all threads that share it.
pub struct Budget<'a> {
    limits: Limits<'a>,
    steps: AtomicU64,
    bytes: AtomicU64,
    bytes_peak: AtomicU64,
    /// 0, or the limit that was reached. After that, all threads stop.
    exhausted: AtomicU8,
}

impl<'a> Budget<'a> {
    pub fn new(limits: Limits<'a>) -> Self {
        let [steps, bytes, bytes_peak] = [const { AtomicU64::new(0) }; 3];
        Budget { limits, steps, bytes, bytes_peak, exhausted: AtomicU8::new(0) }
    }

    /// A budget without limits, for small inputs.
    pub fn unlimited() -> Budget<'static> {
        Budget::new(Limits::default())
    }

    /// A budget with a maximum number of steps.
    pub fn of_steps(steps: u64) -> Budget<'static> {
        Budget::new(Limits { steps, ..Limits::default() })
    }

    /// Counts search steps. This is cheap enough for every step of an inner loop. Loops with tiny
    /// steps can count many at once.
    ///
    /// # Errors
    /// If the budget is exhausted. The caller must stop immediately.
    pub fn step(&self, count: u64) -> Result<(), Exhausted> {
        let before = self.steps.fetch_add(count, Ordering::Relaxed);
        let after = before.saturating_add(count);
        if after > self.limits.steps {
            return Err(self.stop(Exhausted::Steps));
        }
        if before / POLL_STEPS != after / POLL_STEPS { self.poll() } else { Ok(()) }
    }

    /// Checks the limits immediately.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn poll(&self) -> Result<(), Exhausted> {
        match self.exhausted.load(Ordering::Relaxed) {
            0 => self.limits.poll.poll().map_err(|why| self.stop(why)),
            1 => Err(Exhausted::Time),
            2 => Err(Exhausted::Memory),
            _ => Err(Exhausted::Steps),
        }
    }

    /// Counts bytes until the result is dropped.
    ///
    /// # Errors
    /// If this would exceed the limit. Then nothing is counted.
    pub fn hold(&self, bytes: u64) -> Result<Held<'_, 'a>, Exhausted> {
        let mut held = Held { budget: self, bytes: 0 };
        held.grow(bytes)?;
        Ok(held)
    }

    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// The maximum number of bytes that were counted at a time.
    pub fn bytes_peak(&self) -> u64 {
        self.bytes_peak.load(Ordering::Relaxed)
    }

    fn stop(&self, why: Exhausted) -> Exhausted {
        let code = match why {
            Exhausted::Time => 1,
            Exhausted::Memory => 2,
            Exhausted::Steps => 3,
        };
        self.exhausted.store(code, Ordering::Relaxed);
        why
    }
}

/// Bytes that count against a [`Budget`].
pub struct Held<'b, 'a> {
    budget: &'b Budget<'a>,
    bytes: u64,
}

impl Held<'_, '_> {
    /// Counts more bytes.
    ///
    /// # Errors
    /// If this would exceed the limit. Then nothing is added.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Exhausted> {
        let budget = self.budget;
        let total = budget.bytes.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        if total > budget.limits.memory_bytes {
            budget.bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(budget.stop(Exhausted::Memory));
        }
        self.bytes += bytes;
        budget.bytes_peak.fetch_max(total, Ordering::Relaxed);
        Ok(())
    }

    /// Releases bytes, at most those that are held.
    pub fn shrink(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.budget.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.bytes -= bytes;
    }
}

impl Drop for Held<'_, '_> {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Runs independent jobs, possibly in parallel.
pub trait Runner: Sync {
    /// Calls `job` once for each number below `count`, in any order. Returns after all calls have
    /// returned.
    fn run(&self, count: usize, job: &(dyn Fn(usize) + Sync));
}

/// Runs jobs one after another on the caller's thread.
pub struct InTurn;

impl Runner for InTurn {
    fn run(&self, count: usize, job: &(dyn Fn(usize) + Sync)) {
        (0..count).for_each(job);
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, Exhausted, Limits};

    #[test]
    fn steps_are_counted_and_the_clock_is_polled() {
        let budget = Budget::of_steps(2);
        assert_eq!(budget.step(2), Ok(()));
        assert_eq!(budget.step(1), Err(Exhausted::Steps));
        assert_eq!(budget.poll(), Err(Exhausted::Steps));

        let late = || Err(Exhausted::Time);
        let budget = Budget::new(Limits { poll: &late, ..Limits::default() });
        assert_eq!(budget.step(1), Ok(()));
        assert_eq!(budget.step(super::POLL_STEPS), Err(Exhausted::Time));
    }

    #[test]
    fn bytes_are_released() {
        let budget = Budget::new(Limits { memory_bytes: 100, ..Limits::default() });
        let held = budget.hold(80).unwrap();
        drop(held);
        let mut held = budget.hold(60).unwrap();
        held.shrink(20);
        held.grow(60).unwrap();
        assert_eq!(budget.bytes_peak(), 100);
        assert_eq!(budget.hold(1).err(), Some(Exhausted::Memory));
    }
}

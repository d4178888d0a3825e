//! Limits of a check: time, memory and threads.

use quorate_check::judge::{Allowance, Share};
use quorate_check::limits::{Budget, Exhausted, Limits, Poll, Runner};
use quorate_types::Lock;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

/// How often to poll the process's memory.
const MEMORY_POLL_INTERVAL_MS: u64 = 20;
/// How much a process that is already over its limit may grow during a phase. The allocator returns
/// memory of earlier phases late.
const RETAINED_SLACK_BYTES: u64 = 64 << 20;
/// A history may take half of the memory: sorting and checking it take about as much again.
const READING_PARTS: u64 = 2;
/// If other phases follow, a phase may take the remaining time divided by this.
const PARTS: u64 = 2;

/// Once the requested level is decided, the rest may take as long as that did, plus this.
const SETTLED_EXTRA: Duration = Duration::from_secs(1);

/// The limits for one file: time from its start, and memory of the whole process.
pub struct Meter {
    started: Instant,
    /// The time limit, in milliseconds from the start.
    limit_ms: u64,
    /// The deadline for everything.
    end_ms: AtomicU64,
    /// When the requested level was decided.
    settled: OnceLock<Duration>,
    memory_bytes: u64,
    /// When the current phase must end, in milliseconds from the start.
    phase_end_ms: AtomicU64,
    memory_poll_ms: AtomicU64,
    /// Memory of the process when the phase began. It may include memory that earlier phases have
    /// released.
    phase_memory_bytes: AtomicU64,
    phase: Mutex<String>,
}

impl Meter {
    /// Starts the clock.
    pub fn start(time: Duration, memory_bytes: u64) -> Self {
        let [phase_end_ms, end_ms] = [u64::MAX, millis(time)].map(AtomicU64::new);
        let [memory_poll_ms, phase_memory_bytes] = [const { AtomicU64::new(0) }; 2];
        let phase = Mutex::new(String::new());
        Meter {
            started: Instant::now(),
            limit_ms: millis(time),
            end_ms,
            settled: OnceLock::new(),
            memory_bytes,
            phase_end_ms,
            memory_poll_ms,
            phase_memory_bytes,
            phase,
        }
    }

    /// The current phase, and the time since the start of this file.
    pub fn progress(&self) -> (String, Duration) {
        (self.phase.hold().clone(), self.started.elapsed())
    }

    /// Starts a phase that may use all the remaining time.
    pub fn begin(&self, phase: &str) {
        phase.clone_into(&mut self.phase.hold());
        self.phase_end_ms.store(self.end_ms.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Whether the process exceeds its memory limit. It polls only now and then, because that costs
    /// a system call.
    fn is_over_memory(&self, now_ms: u64, limit_bytes: u64) -> bool {
        if now_ms < self.memory_poll_ms.load(Ordering::Relaxed) {
            return false;
        }
        self.memory_poll_ms.store(now_ms + MEMORY_POLL_INTERVAL_MS, Ordering::Relaxed);
        resident_bytes().is_some_and(|bytes| bytes > limit_bytes)
    }
}

impl Poll for Meter {
    fn poll(&self) -> Result<(), Exhausted> {
        self.poll_below(self.memory_bytes.max(self.phase_memory_bytes.load(Ordering::Relaxed)))
    }
}

impl Meter {
    fn poll_below(&self, limit_bytes: u64) -> Result<(), Exhausted> {
        let now_ms = millis(self.started.elapsed());
        if now_ms >= self.phase_end_ms.load(Ordering::Relaxed) {
            return Err(Exhausted::Time);
        }
        if self.is_over_memory(now_ms, limit_bytes) { Err(Exhausted::Memory) } else { Ok(()) }
    }
}

impl Allowance for Meter {
    fn budget(&self, phase: &str, share: Share) -> Budget<'_> {
        self.begin(phase);
        let held = resident_bytes().unwrap_or(0);
        let retained =
            if held > self.memory_bytes { held.saturating_add(RETAINED_SLACK_BYTES) } else { 0 };
        self.phase_memory_bytes.store(retained, Ordering::Relaxed);
        if share == Share::Part {
            let elapsed = millis(self.started.elapsed());
            let left = self.end_ms.load(Ordering::Relaxed).saturating_sub(elapsed);
            self.phase_end_ms.store(elapsed.saturating_add(left / PARTS), Ordering::Relaxed);
        }
        Budget::new(Limits { memory_bytes: self.memory_bytes, poll: self, ..Limits::default() })
    }

    fn settle(&self) {
        let now = self.started.elapsed();
        let rest = *self.settled.get_or_init(|| now) + SETTLED_EXTRA;
        self.end_ms.store(millis(now + rest).min(self.limit_ms), Ordering::Relaxed);
    }
}

/// Input that fails as soon as a limit is reached, because a file may be too large to read at all.
pub struct Metered<R> {
    input: R,
    meter: Arc<Meter>,
}

impl<R> Metered<R> {
    pub fn new(input: R, meter: Arc<Meter>) -> Self {
        Metered { input, meter }
    }
}

impl<R: Read> Read for Metered<R> {
    #[expect(clippy::disallowed_methods, reason = "the caller tries again")]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Err(limit) = self.meter.poll_below(self.meter.memory_bytes / READING_PARTS) {
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, limit));
        }
        self.input.read(buffer)
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The memory of this process, if the system reports it.
fn resident_bytes() -> Option<u64> {
    Some(quorate_os::Process::current().memory().ok()?.resident_bytes)
}

/// Runs jobs on several threads.
pub struct Threads(pub usize);

impl Runner for Threads {
    fn run(&self, count: usize, job: &(dyn Fn(usize) + Sync)) {
        let next = AtomicUsize::new(0);
        let work = || {
            loop {
                let at = next.fetch_add(1, Ordering::Relaxed);
                if at >= count {
                    break;
                }
                job(at);
            }
        };
        std::thread::scope(|scope| {
            // This thread works, too.
            for _ in 1..self.0.min(count) {
                scope.spawn(work);
            }
            work();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{Meter, Threads};
    use quorate_check::judge::{Allowance, Share};
    use quorate_check::limits::{Exhausted, Runner};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    #[test]
    fn each_job_runs_once() {
        let ran: Vec<AtomicUsize> = (0..100).map(|_| AtomicUsize::new(0)).collect();
        Threads(4).run(ran.len(), &|at| {
            ran[at].fetch_add(1, Ordering::Relaxed);
        });
        assert!(ran.iter().all(|count| count.load(Ordering::Relaxed) == 1));
    }

    #[test]
    fn what_follows_the_answer_takes_little_time() {
        let meter = Meter::start(Duration::from_hours(1), u64::MAX);
        meter.settle();
        assert!(meter.end_ms.load(Ordering::Relaxed) < 60_000);
        let meter = Meter::start(Duration::ZERO, u64::MAX);
        meter.settle();
        assert_eq!(meter.budget("anything", Share::Rest).poll(), Err(Exhausted::Time));
    }

    #[test]
    fn limits_are_noticed() {
        let meter = Meter::start(Duration::ZERO, u64::MAX);
        assert_eq!(meter.budget("anything", Share::Rest).poll(), Err(Exhausted::Time));
        let meter = Meter::start(Duration::MAX, u64::MAX);
        assert_eq!(meter.budget("anything", Share::Rest).poll(), Ok(()));
        let meter = Meter::start(Duration::MAX, 1);
        assert_eq!(meter.poll_below(1), Err(Exhausted::Memory));
        assert_eq!(meter.budget("anything", Share::Rest).hold(2).err(), Some(Exhausted::Memory));
    }
}

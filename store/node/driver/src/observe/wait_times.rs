//! The longest recent waits on this node, which show why a request was slow.
//!
//! **Problem:** the warning that a request was slow does not help to find the reason.
//!
//! **Idea:** for each thing that a request can wait for, the longest wait of the last seconds is
//! kept. A slow request is compared with these.
//!
//! **Invariant:** recording is a single atomic maximum. Results are at most one [`WINDOW`] older
//! than the current one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The longest wait is kept for this window and the next one.
const WINDOW: Duration = Duration::from_secs(5);
/// The number of the window is stored above this many bits of microseconds.
const MICROS_BITS: u32 = 40;
/// A wait that is shorter than this fraction (1/n) of a request did not make it slow.
const BLAMED_FRACTION: u32 = 4;
/// A request with a message or response of this size is slow because of its size.
const LARGE_LEN_BYTES: usize = 1 << 20;
/// The log does not use its disk.
const IDLE: u64 = u64::MAX;

/// The longest recent wait.
pub struct LongestWait {
    start: Instant,
    /// `window | µs`, for even and odd windows. The value of a newer window is always larger than
    /// that of an older one.
    slots: [AtomicU64; 2],
}

impl LongestWait {
    fn new(start: Instant) -> Self {
        LongestWait { start, slots: std::array::from_fn(|_| AtomicU64::new(0)) }
    }

    /// Records a wait that has just ended.
    pub fn note(&self, took: Duration) {
        self.note_at(window(self.start.elapsed()), took);
    }

    fn note_at(&self, window: u64, took: Duration) {
        let micros =
            u64::try_from(took.as_micros()).unwrap_or(u64::MAX).min((1 << MICROS_BITS) - 1);
        self.slots[(window % 2) as usize]
            .fetch_max(window << MICROS_BITS | micros, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        self.get_at(window(self.start.elapsed()))
    }

    fn get_at(&self, window: u64) -> Duration {
        let fresh = self.slots.iter().map(|slot| slot.load(Ordering::Relaxed));
        let fresh = fresh.filter(|slot| (slot >> MICROS_BITS) + 1 >= window);
        Duration::from_micros(fresh.map(|slot| slot & ((1 << MICROS_BITS) - 1)).max().unwrap_or(0))
    }
}

/// Windows are numbered from 2, so that the initial value 0 is never recent.
fn window(elapsed: Duration) -> u64 {
    2 + elapsed.as_secs() / WINDOW.as_secs()
}

/// The longest recent wait for each thing that a request can wait for.
pub struct Pressure {
    start: Instant,
    /// Writing a batch to the log and syncing it.
    pub log_sync: LongestWait,
    /// From a client's write until the executor processes it.
    pub executor_queue: LongestWait,
    /// From the commit of entries until the apply thread processes them.
    pub apply_queue: LongestWait,
    /// Applying a batch of entries.
    pub apply: LongestWait,
    /// The time in a tenth of a second in which the executor was ready to run but did not run.
    pub run_queue: LongestWait,
    /// From a heartbeat to its response.
    pub round_trip: LongestWait,
    /// When the log began its current work on the disk, in µs since the start of the node.
    syncing_since_us: AtomicU64,
}

/// The longest recent waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Evidence {
    /// Writing to the log of this node and syncing it. Includes a write that is still in progress.
    pub log_sync: Duration,
    /// The longest recent wait in [`Pressure::executor_queue`].
    pub executor_queue: Duration,
    /// The longest recent wait in [`Pressure::apply_queue`].
    pub apply_queue: Duration,
    /// The longest recent duration in [`Pressure::apply`].
    pub apply: Duration,
    /// The longest recent wait in [`Pressure::run_queue`].
    pub run_queue: Duration,
    /// The round trip to the slowest peer.
    pub round_trip: Duration,
}

quorate_types::named! {
    /// The reason for a slow request.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Cause (name) {
        /// The request itself needed the time.
        Execution = "execution",
        Disk = "disk",
        Network = "network",
        /// This node has too little CPU time.
        Cpu = "CPU",
        /// The request or its response is large.
        Client = "client",
        /// Nothing on this node. The reason is the leader, another peer, or a time without a
        /// leader.
        Elsewhere = "elsewhere",
    }
}

impl Evidence {
    /// The most likely reason why a request took this long. `len_bytes` is the total size of the
    /// request and its response.
    #[must_use]
    pub fn cause(&self, took: Duration, len_bytes: usize) -> Cause {
        let cpu = self.executor_queue.max(self.apply_queue).max(self.apply).max(self.run_queue);
        // A response waits for the executor, too, before its round trip ends.
        let network = self.round_trip.saturating_sub(self.executor_queue.max(self.run_queue));
        let waits = [(self.log_sync, Cause::Disk), (network, Cause::Network), (cpu, Cause::Cpu)];
        let blamed = waits.into_iter().filter(|(wait, _)| *wait >= took / BLAMED_FRACTION);
        match blamed.max_by_key(|(wait, _)| *wait) {
            Some((_, cause)) => cause,
            None if len_bytes >= LARGE_LEN_BYTES => Cause::Client,
            None => Cause::Elsewhere,
        }
    }
}

impl Pressure {
    pub(crate) fn new() -> Self {
        let start = Instant::now();
        let longest = || LongestWait::new(start);
        Pressure {
            start,
            log_sync: longest(),
            executor_queue: longest(),
            apply_queue: longest(),
            apply: longest(),
            run_queue: longest(),
            round_trip: longest(),
            syncing_since_us: AtomicU64::new(IDLE),
        }
    }

    /// The log begins work that can sync: a batch, or a step of maintenance.
    pub(crate) fn sync_begins(&self) {
        let us = u64::try_from(self.start.elapsed().as_micros()).unwrap_or(IDLE - 1);
        self.syncing_since_us.store(us, Ordering::Relaxed);
    }

    pub(crate) fn sync_ended(&self) {
        self.syncing_since_us.store(IDLE, Ordering::Relaxed);
    }

    /// How long the current work of the log on its disk has taken so far. Zero if there is none.
    #[must_use]
    pub fn syncing_for(&self) -> Duration {
        match self.syncing_since_us.load(Ordering::Relaxed) {
            IDLE => Duration::ZERO,
            since_us => self.start.elapsed().saturating_sub(Duration::from_micros(since_us)),
        }
    }

    /// The longest recent waits.
    #[must_use]
    pub fn evidence(&self) -> Evidence {
        Evidence {
            log_sync: self.log_sync.get().max(self.syncing_for()),
            executor_queue: self.executor_queue.get(),
            apply_queue: self.apply_queue.get(),
            apply: self.apply.get(),
            run_queue: self.run_queue.get(),
            round_trip: self.round_trip.get(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, Evidence, LongestWait, Pressure, window};
    use std::time::{Duration, Instant};

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_longest_recent_wait_is_kept() {
        let longest = LongestWait::new(Instant::now());
        assert_eq!(longest.get_at(window(Duration::ZERO)), Duration::ZERO);
        for (at, took) in [(2, 9), (2, 5), (3, 4)] {
            longest.note_at(at, took * MS);
        }
        assert_eq!([2, 3, 4, 5].map(|at| longest.get_at(at).as_millis()), [9, 9, 4, 0]);
        longest.note_at(4, MS);
        assert_eq!(longest.get_at(4), 4 * MS, "only the current and the previous window count");
    }

    #[test]
    fn the_cause_is_the_longest_wait_if_it_is_long_enough() {
        let none = Evidence::default();
        let check = |evidence: Evidence, len_bytes, expect| {
            assert_eq!(evidence.cause(400 * MS, len_bytes), expect, "{evidence:?}");
        };
        check(Evidence { log_sync: 300 * MS, round_trip: 200 * MS, ..none }, 0, Cause::Disk);
        check(Evidence { log_sync: 100 * MS, round_trip: 200 * MS, ..none }, 0, Cause::Network);
        check(Evidence { run_queue: 150 * MS, ..none }, 2 << 20, Cause::Cpu);
        check(Evidence { run_queue: 150 * MS, round_trip: 200 * MS, ..none }, 0, Cause::Cpu);
        check(Evidence { run_queue: 100 * MS, round_trip: 350 * MS, ..none }, 0, Cause::Network);
        check(Evidence { apply_queue: 150 * MS, log_sync: 120 * MS, ..none }, 0, Cause::Cpu);
        check(Evidence { log_sync: 99 * MS, ..none }, 2 << 20, Cause::Client);
        check(Evidence { log_sync: 99 * MS, ..none }, 7, Cause::Elsewhere);
    }

    #[test]
    fn an_unfinished_sync_counts() {
        let pressure = Pressure::new();
        pressure.sync_begins();
        std::thread::yield_now();
        while pressure.evidence().log_sync.is_zero() {
            std::thread::yield_now();
        }
        pressure.sync_ended();
        assert_eq!(pressure.evidence().log_sync, Duration::ZERO);
    }
}

//! The memory of this process: its limit, its last measurement, and its [pool](Pool).
//!
//! The node measures the process and its data ten times a second, and passes the [`Footprint`]
//! here. The size of the pool, the share of the caches (see [`CacheBudget`]), and whether the node
//! is full follow from it. Requests only read these results.
//!
//! Source: ADR 75.

use crate::accounts::Accounts;
use crate::pool::{Pool, Purpose};
use quorate_os::{Process, available_memory_bytes};
use quorate_redis_data::{
    CacheBudget, CacheShare, Footprint, MemoryMeter, ProcessMemory, ShardUsage,
};
use quorate_types::Lock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

/// After this time, the measurements of all nodes show what a request has added to a shard.
const GROWTH_PERIOD: Duration = Duration::from_secs(1);
/// For this time after the last guard has acted, health says so.
const GUARD_REPORTED_FOR: Duration = Duration::from_secs(60);
/// Commands and scripts may always use this much together, so that clients can find and delete keys
/// while the pool is full.
const WORK_MIN_BYTES: usize = 4 << 20;
/// Large writes and bulk work may use this much together, if the machine has it. So a node whose
/// limit is far too low can still be backed up.
const BULK_MIN_BYTES: usize = 32 << 20;
/// How often the allocator must return its free memory, while the process is above its limit.
const RETURN_INTERVAL: Duration = Duration::from_millis(20);
/// The same below the limit. By itself, the allocator does it only while it is in use.
const IDLE_RETURN_INTERVAL: Duration = Duration::from_secs(2);
/// How often waiting work looks for memory.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// After this time, work needs only memory of the process. So clients cannot stop it by holding the
/// pool.
const POOL_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time, it gives up.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many deleted values or databases can wait to be freed.
const GARBAGE_MAX: usize = 4;

/// The memory of the process. Clones share it, so all ports have the same limit and pool.
#[derive(Clone, Debug)]
pub struct Memory(Arc<Inner>);

/// Sizes are in bytes.
#[derive(Debug)]
struct Inner {
    accounts: Arc<Accounts>,
    /// Whether the size of the pool ignores all measurements.
    has_fixed_pool: bool,
    /// 0 means no limit.
    max: AtomicU64,
    /// The size of the process at the last measurement.
    used: AtomicU64,
    /// The value of [`Footprint::headroom_bytes`] at the last measurement.
    headroom_bytes: AtomicU64,
    /// The part of the work that [`Memory::reserve_later`] has taken.
    bulk_bytes: AtomicUsize,
    is_full: AtomicBool,
    /// A [`CacheShare`].
    cache_share: AtomicU32,
    state: Mutex<Measured>,
}

#[derive(Debug)]
struct Measured {
    footprint: Footprint,
    caches: CacheBudget,
    /// Whether it was logged that caches shrink.
    has_shrunk: bool,
    /// When the last guard has last acted.
    guarded_at: Option<Instant>,
    /// When the allocator has last returned its free memory. `None` until a node reports
    /// footprints: a program without one keeps its allocator to itself.
    returned_at: Option<Instant>,
    /// New data before and after the last footprint. It may not show either.
    unmeasured_bytes: [u64; 2],
    /// New data that other nodes may not have measured, and since when it is counted.
    grown: (u64, Instant),
}

/// A part of the pool for work. It is returned when this is dropped.
#[derive(Debug)]
pub struct Reserved {
    memory: Memory,
    len_bytes: u64,
    /// All of it, or 0.
    bulk_bytes: usize,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.memory.release(self.len_bytes);
        self.memory.0.bulk_bytes.fetch_sub(self.bulk_bytes, Relaxed);
    }
}

impl Default for Memory {
    /// 75 % of the memory of the machine or of this process's control group.
    fn default() -> Memory {
        Memory::new(available_memory_bytes().unwrap_or(0) / 4 * 3)
    }
}

impl Memory {
    /// A limit in bytes; 0 means no limit.
    #[must_use]
    pub fn new(max: u64) -> Memory {
        let memory = Memory::of(Accounts::new(0), false);
        memory.set_max(max);
        memory
    }

    /// No limit, and a pool of this size in bytes. This is for tests, which share their process.
    #[must_use]
    pub fn with_pool(len_bytes: usize) -> Memory {
        Memory::of(Accounts::new(len_bytes), true)
    }

    fn of(accounts: Arc<Accounts>, has_fixed_pool: bool) -> Memory {
        let state = Measured {
            footprint: Footprint {
                available_bytes: available_memory_bytes(),
                ..Footprint::default()
            },
            caches: CacheBudget::default(),
            has_shrunk: false,
            guarded_at: None,
            returned_at: None,
            unmeasured_bytes: [0; 2],
            grown: (0, Instant::now()),
        };
        Memory(Arc::new(Inner {
            accounts,
            has_fixed_pool,
            max: AtomicU64::new(0),
            used: AtomicU64::new(0),
            headroom_bytes: AtomicU64::new(u64::MAX),
            bulk_bytes: AtomicUsize::new(0),
            is_full: AtomicBool::new(false),
            cache_share: AtomicU32::new(CacheShare::FULL.0),
            state: Mutex::new(state),
        }))
    }

    /// Whether only caches can take more data on this node.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.is_full.load(Relaxed)
    }

    /// Whether the limit is far below the size of the process. With that, an operator asks for
    /// refusals as in Redis, even on a node without the data.
    #[must_use]
    pub fn has_tiny_limit(&self) -> bool {
        let ProcessMemory { max, used } = self.last_process();
        (1..used / 16).contains(&max)
    }

    /// Whether the process was too large within the last minute, although its data fitted.
    #[must_use]
    pub fn was_unexplained(&self) -> bool {
        self.0.state.hold().guarded_at.is_some_and(|at| at.elapsed() < GUARD_REPORTED_FOR)
    }

    /// The part of the process that is due to its data, in bytes; `None` without a limit.
    #[must_use]
    pub fn footprint_bytes(&self) -> Option<u64> {
        (self.max() > 0).then(|| self.0.state.hold().footprint.len_bytes)
    }

    /// What the clients of all ports hold.
    #[must_use]
    pub fn accounts(&self) -> &Arc<Accounts> {
        &self.0.accounts
    }

    #[must_use]
    pub fn pool(&self) -> &Pool {
        self.0.accounts.pool()
    }

    /// The limit in bytes; 0 means no limit.
    #[must_use]
    pub fn max(&self) -> u64 {
        self.0.max.load(Relaxed)
    }

    /// Takes this many bytes from the pool, if they are free.
    #[must_use]
    pub fn try_reserve(&self, len_bytes: usize) -> Option<Reserved> {
        let len_bytes = len_bytes as u64;
        self.reserve(len_bytes).then(|| Reserved { memory: self.clone(), len_bytes, bulk_bytes: 0 })
    }

    /// Waits until the pool has this many bytes, but at most a third of its size, and takes them.
    /// `None` if that takes more than 10 s.
    pub async fn reserve_later(&self, len_bytes: usize) -> Option<Reserved> {
        let started = tokio::time::Instant::now();
        while started.elapsed() < RESERVE_TIMEOUT {
            let is_due = started.elapsed() >= POOL_TIMEOUT;
            if let Some(reserved) = self.try_reserve_bulk(len_bytes, is_due) {
                return Some(reserved);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        None
    }

    /// Work that can wait leaves half of the pool to commands, which cannot. Once it `is_due`, it
    /// may hold two thirds, although clients have the pool.
    fn try_reserve_bulk(&self, wanted_bytes: usize, is_due: bool) -> Option<Reserved> {
        let pool = self.pool();
        let len_bytes = wanted_bytes.min(pool.len_bytes() / 3);
        let max_bytes = if is_due { pool.request_max_bytes() } else { pool.len_bytes() / 2 };
        let bulk_bytes = || self.0.bulk_bytes.load(Relaxed);
        let has_share = || bulk_bytes() + len_bytes <= max_bytes;
        // A measurement is too expensive for each of many that wait.
        let process = has_share().then(|| self.measure_process())?;

        // The lock lets concurrent calls see each other's result.
        let state = self.0.state.hold();
        let has_machine = wanted_bytes as u64 <= state.footprint.machine_headroom_bytes(process);
        let min_bytes = if has_machine { BULK_MIN_BYTES } else { WORK_MIN_BYTES };
        let all = |free_bytes: usize, work_bytes: usize| {
            let fits = bulk_bytes().saturating_add(wanted_bytes) <= min_bytes
                || len_bytes <= self.usable(free_bytes)
                || (is_due && work_bytes + len_bytes <= self.usable(max_bytes));
            (fits && has_share()).then_some(len_bytes)
        };
        pool.take_for_work(all)?;
        self.0.bulk_bytes.fetch_add(len_bytes, Relaxed);
        Some(Reserved { memory: self.clone(), len_bytes: len_bytes as u64, bulk_bytes: len_bytes })
    }

    /// Whether bulk work may use a few more MiB, whoever holds the pool. It measures the process.
    #[must_use]
    pub fn has_headroom(&self) -> bool {
        self.measure_process();
        self.usable(usize::MAX) > WORK_MIN_BYTES
    }

    /// Changes the limit. It applies at once.
    pub(crate) fn set_max(&self, max: u64) {
        let has_footprint = self.0.max.swap(max, Relaxed) > 0;
        let process = self.measure_process();

        let state = &mut *self.0.state.hold();
        if !has_footprint {
            state.footprint.len_bytes = process.used;
        }
        state.footprint.allowance_bytes = 0;
        self.decide(state, process);
    }

    fn measure_process(&self) -> ProcessMemory {
        let mut process = self.read_process();
        if self.is_return_due(process) {
            // The allocator returns all its free memory to the system.
            mimalloc::collect(true);
            process = self.read_process();
        }

        if !self.0.has_fixed_pool {
            let headroom_bytes = self.0.state.hold().footprint.headroom_bytes(process);
            self.0.headroom_bytes.store(headroom_bytes, Relaxed);
        }
        process
    }

    fn read_process(&self) -> ProcessMemory {
        if let Ok(memory) = Process::current().memory() {
            self.0.used.store(memory.resident_bytes, Relaxed);
        }
        self.last_process()
    }

    /// The allocator keeps freed memory for a second. Large values can fill the machine meanwhile.
    /// Below the limit, using it again is faster.
    fn is_return_due(&self, process: ProcessMemory) -> bool {
        let is_above = process.max > 0 && process.used > process.max;
        let interval = if is_above { RETURN_INTERVAL } else { IDLE_RETURN_INTERVAL };

        let returned_at = &mut self.0.state.hold().returned_at;
        let is_due = returned_at.is_some_and(|at| at.elapsed() >= interval);
        if is_due {
            *returned_at = Some(Instant::now());
        }
        is_due
    }

    fn last_process(&self) -> ProcessMemory {
        ProcessMemory { max: self.max(), used: self.0.used.load(Relaxed) }
    }

    /// Decides whether the node is full, and how large the pool is.
    fn decide(&self, state: &mut Measured, process: ProcessMemory) {
        let footprint = state.footprint;
        let is_unexplained = footprint.is_unexplained(process);
        if is_unexplained {
            state.guarded_at = Some(Instant::now());
        }

        let is_full = footprint.is_full(process);
        if !self.0.is_full.swap(is_full, Relaxed) && is_full {
            let cause = if is_unexplained {
                "the process is far above its memory limit (maxmemory), although its data fits"
            } else {
                "the data has reached the memory limit (maxmemory)"
            };
            tracing::warn!(
                max = process.max,
                resident = process.used,
                footprint = footprint.len_bytes,
                "{cause}: writes of Redis clients are rejected, except in caches"
            );
        }

        if !self.0.has_fixed_pool {
            let len_bytes = footprint.pool_bytes(process, self.pool().held.sum() as u64);
            self.0.accounts.resize(usize::try_from(len_bytes).unwrap_or(usize::MAX));
        }
    }

    /// Caches see the whole process, so they also give way to the pool.
    fn share_among_caches(
        &self,
        state: &mut Measured,
        process: ProcessMemory,
        shards: &[ShardUsage],
    ) {
        // A node on its way to a pause must not shrink the caches of others.
        let max = process.max.saturating_add(state.footprint.allowance_bytes);
        let share = match process.max {
            0 => CacheShare::FULL,
            _ => state.caches.step(ProcessMemory { max, ..process }, shards),
        };

        self.0.cache_share.store(share.0, Relaxed);
        if share < CacheShare::FULL && !std::mem::replace(&mut state.has_shrunk, true) {
            tracing::warn!(
                max = process.max,
                "the process has reached its memory limit (maxmemory): caches evict keys below their declared size"
            );
        }
    }

    /// What work may use of a pool with these free bytes.
    fn usable(&self, free_bytes: usize) -> usize {
        let headroom_bytes = self.0.headroom_bytes.load(Relaxed);
        free_bytes.min(usize::try_from(headroom_bytes).unwrap_or(usize::MAX))
    }
}

impl MemoryMeter for Memory {
    fn measure(&self) -> Option<ProcessMemory> {
        Some(self.measure_process()).filter(|process| process.max > 0)
    }

    fn last_measured(&self) -> Option<ProcessMemory> {
        Some(self.last_process()).filter(|process| process.max > 0)
    }

    fn client_bytes(&self) -> u64 {
        let held = &self.pool().held;
        let bulk_bytes = self.0.bulk_bytes.load(Relaxed);
        (held.of(Purpose::Connections) + held.of(Purpose::Requests) + bulk_bytes) as u64
    }

    fn on_footprint(&self, footprint: Footprint, shards: &[ShardUsage]) {
        let process = self.last_process();
        let state = &mut *self.0.state.hold();
        state.footprint = footprint;
        state.returned_at.get_or_insert_with(Instant::now);
        state.unmeasured_bytes = [state.unmeasured_bytes[1], 0];

        self.decide(state, process);
        self.share_among_caches(state, process, shards);
    }

    fn room_bytes(&self, may_evict: bool) -> Option<u64> {
        let max = self.last_measured()?.max;
        let Measured { footprint, unmeasured_bytes, .. } = &*self.0.state.hold();

        let evicted_bytes = if may_evict { footprint.evictable_bytes } else { 0 };
        let taken_bytes = footprint.len_bytes + unmeasured_bytes.iter().sum::<u64>();
        let allowed_bytes = max.saturating_add(footprint.allowance_bytes + evicted_bytes);
        Some(allowed_bytes.saturating_sub(taken_bytes))
    }

    fn grow(&self, len_bytes: u64) -> u64 {
        let Measured { unmeasured_bytes, grown: (grown, since), .. } = &mut *self.0.state.hold();
        unmeasured_bytes[1] += len_bytes;

        if *grown == 0 || since.elapsed() > GROWTH_PERIOD {
            *grown = 0;
            *since = Instant::now();
        }
        *grown += len_bytes;
        *grown
    }

    fn request_max_bytes(&self) -> Option<u64> {
        Some(self.pool().request_max_bytes() as u64)
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(self.usable(self.pool().free_bytes()) as u64)
    }

    fn reserve(&self, len_bytes: u64) -> bool {
        // Earlier commands have left replies and log entries, which only a measurement shows.
        self.measure_process();

        let len_bytes = usize::try_from(len_bytes).unwrap_or(usize::MAX);
        let all = |free_bytes, work_bytes: usize| {
            let own_bytes = work_bytes.saturating_sub(self.0.bulk_bytes.load(Relaxed));
            let left_bytes = self.usable(free_bytes).max(WORK_MIN_BYTES.saturating_sub(own_bytes));
            (len_bytes <= left_bytes).then_some(len_bytes)
        };
        self.pool().take_for_work(all).is_some()
    }

    fn reserve_half(&self, max_bytes: u64) -> u64 {
        let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
        // Several shards can begin a script before the next measurement.
        let headroom_bytes = self.usable(usize::MAX);
        let half = |free_bytes: usize, work_bytes| {
            let left_bytes = free_bytes.min(headroom_bytes.saturating_sub(work_bytes));
            Some((left_bytes.max(WORK_MIN_BYTES) / 2).min(max_bytes))
        };
        self.pool().take_for_work(half).expect("it always takes something") as u64
    }

    fn release(&self, len_bytes: u64) {
        self.pool().held.change(Purpose::Work, len_bytes as usize, 0);
    }

    fn dispose(&self, garbage: Box<dyn Send>) {
        static THREAD: LazyLock<SyncSender<Box<dyn Send>>> = LazyLock::new(|| {
            let (sender, garbage) = sync_channel(GARBAGE_MAX);
            let _ = std::thread::Builder::new()
                .name("free".to_owned())
                .spawn(|| garbage.into_iter().for_each(drop));
            sender
        });
        // If that thread is behind or has not started, this one frees it.
        let _ = THREAD.try_send(garbage);
    }

    fn cache_share(&self) -> CacheShare {
        CacheShare(self.0.cache_share.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::{CacheShare, Footprint, Memory, MemoryMeter, Relaxed, ShardUsage};
    use crate::{PortKind, Purpose};

    const MIB: usize = 1 << 20;

    /// A process of this size with a limit of 1,000.
    fn process(used: u64) -> Memory {
        let memory = Memory::new(1_000);
        memory.0.used.store(used, Relaxed);
        memory
    }

    #[test]
    fn an_allowance_spares_the_caches() {
        let cache = quorate_redis_data::CacheUsage { max_bytes: 1_000, can_evict: true };
        let share = |allowance_bytes| {
            let memory = process(1_100);
            let shards = [ShardUsage { len_bytes: 900, cache: Some(cache) }];
            memory.on_footprint(Footprint { allowance_bytes, ..Footprint::default() }, &shards);
            memory.cache_share()
        };
        assert!(share(0) < CacheShare::FULL);
        assert_eq!(share(200), CacheShare::FULL);
    }

    #[test]
    fn new_data_takes_room_until_a_footprint_has_seen_it() {
        let memory = process(1_200);
        let footprint = Footprint { len_bytes: 700, evictable_bytes: 50, ..Footprint::default() };
        memory.on_footprint(footprint, &[]);
        assert_eq!([memory.room_bytes(false), memory.room_bytes(true)], [Some(300), Some(350)]);
        assert!(!memory.is_full(), "buffers do not count");

        memory.grow(100);
        memory.on_footprint(footprint, &[]);
        assert_eq!(memory.room_bytes(false), Some(200));
        memory.on_footprint(footprint, &[]);
        assert_eq!(memory.room_bytes(false), Some(300));
    }

    #[test]
    fn the_last_guard_is_reported_after_it_has_acted() {
        let memory = process(100 << 20);
        memory.on_footprint(Footprint::default(), &[]);
        assert!(memory.is_full());

        memory.0.used.store(1_000, Relaxed);
        memory.on_footprint(Footprint::default(), &[]);
        assert!(!memory.is_full() && memory.was_unexplained());
    }

    #[tokio::test(start_paused = true)]
    async fn work_waits_for_the_pool_but_clients_cannot_stop_it() {
        let memory = Memory::with_pool(90 * MIB);
        let holder = memory.accounts().open(PortKind::Redis, false, || {});
        let _unread = holder.charge(85 * MIB);

        let started = tokio::time::Instant::now();
        let held = [memory.reserve_later(usize::MAX).await, memory.reserve_later(30 * MIB).await];
        assert!(held.iter().all(Option::is_some) && started.elapsed() >= super::POOL_TIMEOUT);
        assert!(memory.reserve_later(MIB).await.is_none());
        assert!(memory.try_reserve(4 * MIB).is_some(), "small commands always have memory");
        assert!(memory.has_headroom());
    }

    #[tokio::test(start_paused = true)]
    async fn large_writes_leave_memory_for_commands() {
        let memory = Memory::with_pool(90 * MIB);
        let mut held = Vec::new();
        while let Some(reserved) = memory.reserve_later(4 * MIB).await {
            held.push(reserved);
        }
        assert_eq!(held.len(), 15);
        assert!(memory.try_reserve(30 * MIB).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_far_above_its_limit_can_be_backed_up() {
        let memory = Memory::new(1_000);
        memory.on_footprint(Footprint::default(), &[]);
        assert!(memory.reserve_later(20 * MIB).await.is_some());
        assert!(memory.reserve_later(100 * MIB).await.is_none());
    }

    #[test]
    fn clients_commands_and_scripts_share_the_pool() {
        let memory = Memory::with_pool(100 * MIB);
        let holder = memory.accounts().open(PortKind::Redis, false, || {});
        let unread = holder.charge(60 * MIB - memory.pool().held_bytes(Purpose::Connections));

        let scripts = [memory.reserve_half(u64::MAX), memory.reserve_half(u64::MAX)];
        assert_eq!(scripts, [20 << 20, 10 << 20]);
        assert!(memory.try_reserve(11 * MIB).is_none());
        assert!(memory.try_reserve(10 * MIB).is_some());

        scripts.into_iter().for_each(|len_bytes| memory.release(len_bytes));
        let more = holder.charge(39 * MIB);
        assert!(memory.try_reserve(4 * MIB).is_some(), "small commands always have memory");

        drop((unread, more, holder));
        assert_eq!(memory.pool().free_bytes(), 100 * MIB);
    }
}

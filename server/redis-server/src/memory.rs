//! Checks whether this node has memory for the writes of its own clients.
//!
//! A store that never evicts keys must reject writes before the system kills the process for its
//! memory use. This would hit all replicas, because they have the same data. Redis' setting for
//! this is `maxmemory`. From time to time, one of the connections measures the memory of the
//! process, and all use this value.
//!
//! The process keeps the memory of deleted data, and uses it for new data. So after deletions,
//! writes are accepted until the data is as large again as when the limit was reached.
//!
//! This is the last guard. Before it acts, the room of all replicas decides whether a shard grows
//! (ADR 74).
//!
//! Caches evict keys instead of rejecting writes, also to free memory for other keyspaces (see
//! [`CacheBudget`]).

use crate::accounts::Accounts;
use quorate_os::{Process, available_memory_bytes};
use quorate_redis_data::{
    CacheBudget, CacheShare, MemoryMeter, ProcessMemory, Reservations, ShardUsage,
};
use quorate_types::Lock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

/// New data does not fit everywhere where data was deleted. If the process has grown by this share
/// meanwhile, it is full.
const GROWTH_SHARE: u64 = 8;
/// After this time, the measurements of all nodes show what a request has added to a shard.
const GROWTH_PERIOD: Duration = Duration::from_secs(1);

/// How many deleted values or databases can wait to be freed.
const GARBAGE_MAX: usize = 4;
/// The data may always use the limit divided by this, less what an empty node needs. If the process
/// is too large with so little data, the requests of some clients are the cause. Refusing the
/// writes of all others would free nothing.
const DATA_MIN_SHARE: u64 = 3;
const EMPTY_NODE_BYTES: u64 = 48 << 20;

/// Memory in use, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Usage {
    /// By the process.
    resident: u64,
    /// By the data.
    data: u64,
    /// By the data that caches can evict.
    evictable: u64,
}

impl Usage {
    /// Whether there is no memory for more data. `at_limit` is the usage when the limit was
    /// reached, until it is below the limit again.
    fn is_full(self, max: u64, at_limit: &mut Option<Usage>) -> bool {
        if max == 0 || self.resident <= max || self.data + EMPTY_NODE_BYTES < max / DATA_MIN_SHARE {
            *at_limit = None;
            return false;
        }
        let known = at_limit.get_or_insert(self);
        let has_grown = self.resident > known.resident + known.resident / GROWTH_SHARE;
        // Far beyond the limit, caches must free memory first.
        let evictable = if self.resident > max + max / GROWTH_SHARE { 0 } else { self.evictable };
        // After the limit was lowered, the data alone can be above it.
        let is_full = self.data - evictable >= known.data.min(max) || has_grown;
        if is_full {
            *known = self;
        }
        is_full
    }
}

/// The memory limit of the process. Clones share it, so all ports have the same limit.
#[derive(Clone, Debug)]
pub struct Memory(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    accounts: Arc<Accounts>,
    since: Instant,
    /// In bytes; 0 means no limit.
    max: AtomicU64,
    /// The value of [`MemoryMeter::allowance_bytes`].
    allowance_bytes: AtomicU64,
    is_full: AtomicBool,
    /// Whether it was logged that caches shrink.
    has_shrunk: AtomicBool,
    /// A [`CacheShare`].
    cache_share: AtomicU32,
    at_limit: Mutex<(Option<Usage>, CacheBudget)>,
    /// The time of the next measurement, in milliseconds.
    due_ms: AtomicU64,
    /// The memory of the process at the last measurement, in bytes.
    used: AtomicU64,
    /// The value of [`Reservations::running`].
    running: AtomicU64,
    /// The value of [`Reservations::grown`], and since when it is counted.
    grown: Mutex<(u64, Instant)>,
}

impl Default for Memory {
    /// 75 % of the memory of the machine or of this process's control group.
    fn default() -> Memory {
        Memory::new(available_memory_bytes().unwrap_or(0) / 4 * 3)
    }
}

impl Memory {
    /// The interval of the measurements.
    pub const INTERVAL: Duration = Duration::from_millis(100);

    /// A limit in bytes; 0 means no limit.
    #[must_use]
    pub fn new(max: u64) -> Memory {
        let accounts = Accounts::new(max);
        let max = AtomicU64::new(max);
        let is_full = AtomicBool::new(false);
        let due_ms = AtomicU64::new(0);
        let cache_share = AtomicU32::new(CacheShare::FULL.0);
        let at_limit = Mutex::default();
        Memory(Arc::new(Inner {
            accounts,
            since: Instant::now(),
            max,
            allowance_bytes: AtomicU64::new(0),
            is_full,
            has_shrunk: AtomicBool::new(false),
            cache_share,
            at_limit,
            due_ms,
            used: AtomicU64::new(0),
            running: AtomicU64::new(0),
            grown: Mutex::new((0, Instant::now())),
        }))
    }

    /// Whether the process uses more than it may, and caches cannot free enough. Only they accept
    /// more data then.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.is_full.load(Ordering::Relaxed)
    }

    /// What the clients of all ports hold.
    #[must_use]
    pub fn accounts(&self) -> &Arc<Accounts> {
        &self.0.accounts
    }

    /// The limit in bytes; 0 means no limit.
    #[must_use]
    pub fn max(&self) -> u64 {
        self.0.max.load(Ordering::Relaxed)
    }

    /// It applies with the next [`Memory::poll`], which is due at once.
    pub(crate) fn set_max(&self, max: u64) {
        self.0.max.store(max, Ordering::Relaxed);
        self.set_allowance(0);
        self.0.accounts.set_memory_limit(max);
        self.0.due_ms.store(0, Ordering::Relaxed);
    }

    /// Measures again if it is time. Then `shards` returns the size of the data.
    pub fn poll(&self, now: Instant, shards: impl FnOnce() -> Vec<ShardUsage>) {
        let Inner { since, due_ms: due, .. } = &*self.0;
        let now_ms = now.duration_since(*since).as_millis() as u64;
        let due_ms = due.load(Ordering::Relaxed);
        let next_ms = now_ms + Memory::INTERVAL.as_millis() as u64;
        let is_mine = now_ms >= due_ms
            && due.compare_exchange(due_ms, next_ms, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if is_mine {
            self.decide(self.measure().unwrap_or(ProcessMemory { max: 0, used: 0 }), &shards());
        }
    }

    /// Counts new data of a shard. Returns all recent growth.
    fn grow(&self, len_bytes: u64) -> u64 {
        let (grown, since) = &mut *self.0.grown.hold();
        if *grown == 0 || since.elapsed() > GROWTH_PERIOD {
            *grown = 0;
            *since = Instant::now();
        }
        *grown += len_bytes;
        *grown
    }

    /// Runs `work`, which needs this much memory, if the node has it.
    pub fn with_reserved<T>(&self, len_bytes: usize, work: impl FnOnce() -> T) -> Option<T> {
        let running = self.reserve(len_bytes as u64).running;
        let done =
            self.measure().is_none_or(|process| running <= process.left_for_requests()).then(work);
        self.release(len_bytes as u64, 0);
        done
    }

    fn decide(&self, process: ProcessMemory, shards: &[ShardUsage]) {
        let ProcessMemory { max, used } = process;
        // A node on its way to a pause must neither refuse writes, nor shrink the caches of others.
        let allowed = if max == 0 { 0 } else { max.saturating_add(self.allowance_bytes()) };

        let (at_limit, budget) = &mut *self.0.at_limit.hold();
        let evictable =
            shards.iter().filter(|shard| shard.cache.is_some_and(|cache| cache.can_evict));
        let usage = Usage {
            resident: used,
            data: shards.iter().map(|shard| shard.len_bytes).sum(),
            evictable: evictable.map(|shard| shard.len_bytes).sum(),
        };
        let is_full = usage.is_full(allowed, at_limit);
        if !self.0.is_full.swap(is_full, Ordering::Relaxed) && is_full {
            tracing::warn!(
                max,
                "the process has reached its memory limit (maxmemory): writes of Redis clients are rejected, except in caches"
            );
        }
        let share = budget.step(ProcessMemory { max: allowed, used }, shards);
        self.0.cache_share.store(share.0, Ordering::Relaxed);
        if share < CacheShare::FULL && !self.0.has_shrunk.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                max,
                "the process has reached its memory limit (maxmemory): caches evict keys below their declared size"
            );
        }
    }
}

/// Before a command creates large data, the leader measures whether there is memory for it.
impl MemoryMeter for Memory {
    fn measure(&self) -> Option<ProcessMemory> {
        let max = Some(self.max()).filter(|max| *max > 0)?;
        let used = Process::current().memory().ok()?.resident_bytes;
        self.0.used.store(used, Ordering::Relaxed);
        Some(ProcessMemory { max, used })
    }

    fn last_measured(&self) -> Option<ProcessMemory> {
        let max = Some(self.max()).filter(|max| *max > 0)?;
        Some(ProcessMemory { max, used: self.0.used.load(Ordering::Relaxed) })
    }

    fn reserve(&self, len_bytes: u64) -> Reservations {
        let running = self.0.running.fetch_add(len_bytes, Ordering::Relaxed) + len_bytes;
        Reservations { running, grown: self.grow(0) }
    }

    fn release(&self, len_bytes: u64, grown_bytes: u64) {
        self.grow(grown_bytes);
        self.0.running.fetch_sub(len_bytes, Ordering::Relaxed);
    }

    fn allowance_bytes(&self) -> u64 {
        self.0.allowance_bytes.load(Ordering::Relaxed)
    }

    fn set_allowance(&self, allowance_bytes: u64) {
        self.0.allowance_bytes.store(allowance_bytes, Ordering::Relaxed);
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
        CacheShare(self.0.cache_share.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::Usage;

    #[test]
    fn an_allowance_spares_the_caches() {
        use super::{CacheShare, Memory, MemoryMeter, ProcessMemory, ShardUsage};

        let cache = quorate_redis_data::CacheUsage { max_bytes: 1_000, can_evict: true };
        let share = |allowance_bytes| {
            let memory = Memory::new(1_000);
            memory.set_allowance(allowance_bytes);
            let shards = [ShardUsage { len_bytes: 900, cache: Some(cache) }];
            memory.decide(ProcessMemory { max: 1_000, used: 1_100 }, &shards);
            memory.cache_share()
        };
        assert!(share(0) < CacheShare::FULL);
        assert_eq!(share(200), CacheShare::FULL);
    }

    #[test]
    fn deleting_data_allows_writes_although_the_process_keeps_its_memory() {
        let mut at_limit = None;
        let mut is_full =
            |resident, data| Usage { resident, data, evictable: 0 }.is_full(1_000, &mut at_limit);
        assert!(!is_full(1_000, 700));
        assert!(is_full(1_010, 710));
        assert!(is_full(1_030, 720), "some commands were executed before this was known");
        assert!(!is_full(1_040, 200));
        assert!(!is_full(1_050, 719), "new data uses the same memory");
        assert!(is_full(1_050, 720));
        assert!(!is_full(1_050, 100));
        assert!(is_full(1_200, 300), "it does not use the same memory");
        assert!(!is_full(1_200, 299));
        assert!(!is_full(900, 600));
        assert!(is_full(1_001, 500), "the limit is reached again");
        assert!(is_full(3_000, 2_000));
        assert!(is_full(3_000, 1_500), "the rest of the data is still above the limit");
        assert!(!is_full(3_000, 900));
    }

    #[test]
    fn caches_shrink_for_other_data() {
        let mut at_limit = None;
        let mut is_full = |resident, data, evictable| {
            Usage { resident, data, evictable }.is_full(1_000, &mut at_limit)
        };
        assert!(!is_full(1_010, 700, 600));
        assert!(!is_full(1_020, 700, 100));
        assert!(is_full(1_030, 760, 60), "the caches have given up what they can");
        assert!(is_full(1_130, 760, 600));
        assert!(!is_full(1_130, 660, 500));
    }
}

//! How much more data a node can take.

use quorate_redis_data::ProcessMemory;

/// The data that fits in 80 % of a node's `maxmemory`, and in half of its spare disk space. Caches
/// give way, so their `evictable_bytes` count as free. `None` stands for no limit.
#[must_use]
pub fn room_bytes(
    memory: Option<ProcessMemory>,
    evictable_bytes: u64,
    spare_disk_bytes: Option<u64>,
) -> u64 {
    let in_memory = memory.map(|memory| {
        (memory.max / 5 * 4).saturating_sub(memory.used.saturating_sub(evictable_bytes))
    });
    let on_disk = spare_disk_bytes.map(|spare_bytes| spare_bytes / 2);
    in_memory.into_iter().chain(on_disk).min().unwrap_or(u64::MAX)
}

//! How much more data the memory of a node can take.
//!
//! **Problem:** the size of the data says too little, because the allocator adds to it. The size of
//! the process says too much, because the buffers of a backup or of clients come and go.
//!
//! **Idea:** memory counts for the data only if it has come with data. The result is the
//! *footprint*, and the [`Room`] follows from its share of the limit.
//!
//! **Invariant:** the footprint is never larger than the process. While the data does not grow,
//! neither does the footprint.
//!
//! Source: ADR 74.

use quorate_node::Room;
use quorate_redis_data::{Footprint, ProcessMemory, ShardUsage, usable_memory_bytes};
use quorate_types::bug;

/// New data explains at most this many times its size in new memory.
const OVERHEAD_MAX: u64 = 2;
/// The room is ample up to this many sixteenths of the limit.
const AMPLE_SIXTEENTHS: u64 = 14;
/// A replica pauses from this many. Equal nodes differ less than these two numbers do, so they
/// refuse writes together instead.
const PAUSE_SIXTEENTHS: u64 = 18;
/// A limit that was lowered ends no replica's work at once: its data must also grow by this
/// fraction (1/n) of the footprint.
const GROWTH_SHARE: u64 = 64;

/// The memory of a node at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Measurement<'a> {
    /// `None` if the node has no limit.
    pub process: Option<ProcessMemory>,
    /// What its machine or container has, if that is known.
    pub available_bytes: Option<u64>,
    /// The part of the process that its clients hold.
    pub client_bytes: u64,
    pub shards: &'a [ShardUsage],
}

/// What one node knows about its own memory. Sizes are in bytes.
#[derive(Default)]
pub(crate) struct Memory {
    /// The data and the process at the last measurement that the data has explained.
    explained: Option<(u64, u64)>,
    /// The data that cannot be evicted, when the node began to go beyond its limit.
    full_at_bytes: Option<u64>,
    /// It lasts until the room is ample, so that the first entries after a pause do not begin the
    /// next one.
    has_reached_pause: bool,
    room: Room,
}

impl Memory {
    pub fn room(&self) -> Room {
        self.room
    }

    /// `may_pause` says whether a quorum of other members has clearly more room.
    pub fn on_measured(&mut self, measurement: Measurement<'_>, may_pause: bool) -> Footprint {
        let Measurement { process, available_bytes, client_bytes, shards } = measurement;
        let Some(ProcessMemory { max, used }) = process else {
            *self = Memory::default();
            return Footprint { available_bytes, ..Footprint::default() };
        };

        let evictable = evictable_bytes(shards);
        let data: u64 = shards.iter().map(|shard| shard.len_bytes).sum();
        let kept = data - evictable;
        let len_bytes = self.footprint(data, used, client_bytes);
        let footprint = len_bytes.saturating_sub(evictable);
        let result = Footprint {
            len_bytes,
            evictable_bytes: evictable,
            allowance_bytes: 0,
            available_bytes,
        };

        if kept == 0 || footprint <= max / 16 * AMPLE_SIXTEENTHS {
            *self = Memory { explained: self.explained, ..Memory::default() };
            return result;
        }

        // An operator may have set the limit close to what the machine has.
        let usable = available_bytes.map_or(u64::MAX, usable_memory_bytes).max(max);
        let clearly_above = (max / 16).saturating_mul(PAUSE_SIXTEENTHS);
        let pause_at = clearly_above.min(usable - max / 16).max(max);

        // A paused replica gets no deletes. So one that has overshot with the others stays.
        let is_leaving = may_pause && footprint > max;
        self.full_at_bytes = is_leaving.then(|| self.full_at_bytes.unwrap_or(kept));
        let has_grown = self.full_at_bytes.is_some_and(|at| kept > at + footprint / GROWTH_SHARE);
        self.has_reached_pause |= has_grown && footprint >= pause_at;

        self.room = if footprint > usable.max(clearly_above) {
            Room::Exhausted
        } else if self.has_reached_pause {
            Room::Full
        } else if footprint > max {
            if may_pause { Room::AboveLimit } else { Room::Low }
        } else {
            Room::Tight
        };

        // With a tiny limit, an operator asks for refusals, as in Redis.
        if !may_pause || max < footprint / 16 {
            return result;
        }
        // Even far beyond its limit, the node must grow a little to reach its pause. And a leader
        // refuses a write some time before the memory is used up.
        let goal = pause_at.max(footprint);
        Footprint { allowance_bytes: (goal + goal / 16).min(usable) - max, ..result }
    }

    /// How much data can arrive at once. `None` if the node has no limit.
    pub fn free_bytes(&mut self, measurement: Measurement<'_>) -> Option<u64> {
        let Measurement { process, available_bytes, client_bytes, shards } = measurement;
        let ProcessMemory { max, used } = process?;
        let data = shards.iter().map(|shard| shard.len_bytes).sum();
        let footprint = self.footprint(data, used, client_bytes);
        let kept = footprint.saturating_sub(evictable_bytes(shards));

        // Caches shrink only afterwards, so the machine must hold them for a moment.
        let usable = available_bytes.map_or(u64::MAX, usable_memory_bytes).max(max);
        Some(max.saturating_sub(kept).min(usable.saturating_sub(footprint)))
    }

    /// The part of a process of this size that is due to its data.
    fn footprint(&mut self, data: u64, process: u64, client_bytes: u64) -> u64 {
        bug!(BUFFERS_COUNT_AS_DATA, return process);
        let (data_then, process_then) = self.explained.unwrap_or((data, process));
        let (least, explained) = match data.checked_sub(data_then) {
            Some(growth) => {
                let most = process_then.saturating_add(growth.saturating_mul(OVERHEAD_MAX));
                (process_then.saturating_add(growth), most)
            }
            // The process keeps the memory of deleted data, and uses it again.
            None => {
                let left = scale(process_then, data, data_then);
                (left, left)
            }
        };

        // Clients are charged estimates, which must not hide the data.
        let process = process.saturating_sub(client_bytes).max(least.min(process));

        // Once the allocator has returned most of it, the old measurement says nothing any more.
        if process <= explained.max(process_then / 2) {
            self.explained = Some((data, process));
        }
        process.min(explained)
    }
}

/// Caches give way to other data.
fn evictable_bytes(shards: &[ShardUsage]) -> u64 {
    let can_evict = |shard: &&ShardUsage| shard.cache.is_some_and(|cache| cache.can_evict);
    shards.iter().filter(can_evict).map(|shard| shard.len_bytes).sum()
}

fn scale(bytes: u64, times: u64, by: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(times) / u128::from(by)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::Room::{AboveLimit, Ample, Exhausted, Full, Low, Tight};
    use super::{Measurement, Memory, ProcessMemory, Room, ShardUsage};
    use quorate_redis_data::CacheUsage;

    /// Measures a node with a limit of 1,600 on a machine with 2,133.
    fn measure(memory: &mut Memory, kept: u64, cached: u64, used: u64, may_pause: bool) -> Room {
        let cache = Some(CacheUsage { max_bytes: u64::MAX, can_evict: true });
        memory.on_measured(
            Measurement {
                process: Some(ProcessMemory { max: 1_600, used }),
                available_bytes: Some(2_133),
                client_bytes: 0,
                shards: &[
                    ShardUsage { len_bytes: kept, cache: None },
                    ShardUsage { len_bytes: cached, cache },
                ],
            },
            may_pause,
        );
        memory.room()
    }

    /// Each step has the data, the process, and the expected room.
    fn check(may_pause: bool, steps: &[(u64, u64, Room)]) {
        let mut memory = Memory::default();
        for (data, used, expect) in steps {
            assert_eq!(measure(&mut memory, *data, 0, *used, may_pause), *expect, "{data}, {used}");
        }
    }

    #[test]
    fn growing_data_uses_up_the_room() {
        check(
            true,
            &[
                (0, 100, Ample),
                (1_000, 1_400, Ample),
                (1_100, 1_600, Tight),
                (1_200, 1_700, AboveLimit),
                (1_300, 1_800, Full),
                (1_300, 1_500, Full),
                (1_600, 2_050, Exhausted),
            ],
        );
    }

    #[test]
    fn buffers_count_only_if_the_data_grows_beside_them() {
        check(false, &[(1_000, 1_200, Ample), (1_000, 2_000, Ample), (1_000, 1_200, Ample)]);
        check(false, &[(1_000, 1_200, Ample), (1_100, 2_000, Ample), (1_210, 2_000, Low)]);
    }

    #[test]
    fn the_memory_of_clients_never_counts() {
        let mut memory = Memory::default();
        let mut footprint = |len_bytes, used, client_bytes| {
            let process = Some(ProcessMemory { max: 1_600, used });
            let shards = &[ShardUsage { len_bytes, cache: None }];
            let measurement = Measurement { process, available_bytes: None, client_bytes, shards };
            memory.on_measured(measurement, false).len_bytes
        };
        assert_eq!(footprint(1_000, 1_200, 0), 1_200);
        assert_eq!(footprint(1_110, 2_000, 660), 1_340);
        assert_eq!(footprint(1_120, 2_000, 1_900), 1_350, "they hide no data");
    }

    #[test]
    fn deleted_data_makes_room_although_the_process_keeps_its_size() {
        check(false, &[(1_200, 1_700, Low), (1_100, 1_700, Tight), (600, 1_700, Ample)]);
        check(false, &[(1_200, 1_700, Low), (600, 1_700, Ample), (1_200, 1_700, Low)]);
        check(false, &[(1_200, 1_700, Low), (0, 200, Ample), (750, 1_700, Low)]);
    }

    #[test]
    fn a_node_far_above_its_limit_pauses_only_when_it_gets_data() {
        check(
            true,
            &[(1_400, 1_900, AboveLimit), (1_410, 1_910, AboveLimit), (1_440, 1_950, Full)],
        );
    }

    #[test]
    fn a_node_that_fills_up_with_the_others_does_not_pause() {
        let mut memory = Memory::default();
        assert_eq!(measure(&mut memory, 1_200, 0, 1_700, false), Low);
        assert_eq!(measure(&mut memory, 1_400, 0, 1_900, false), Low);
        assert_eq!(
            measure(&mut memory, 1_400, 0, 1_900, true),
            AboveLimit,
            "the others delete first"
        );
    }

    #[test]
    fn a_node_that_may_pause_accepts_the_writes_that_take_it_there() {
        let allowance = |max, used, may_pause| {
            let shards = &[ShardUsage { len_bytes: 1_000, cache: None }];
            let process = Some(ProcessMemory { max, used });
            let measurement =
                Measurement { process, available_bytes: None, client_bytes: 0, shards };
            Memory::default().on_measured(measurement, may_pause).allowance_bytes
        };
        assert_eq!([allowance(1_600, 1_500, true), allowance(1_600, 1_500, false)], [312, 0]);
        assert_eq!([allowance(1_600, 3_200, true), allowance(1, 3_200, true)], [1_800, 0]);
    }

    #[test]
    fn a_limit_near_the_size_of_the_machine_pauses_no_equal_node() {
        let mut memory = Memory::default();
        let shards = &[ShardUsage { len_bytes: 1_000, cache: None }];
        let process = Some(ProcessMemory { max: 1_600, used: 1_650 });
        let available_bytes = Some(1_600);
        memory
            .on_measured(Measurement { process, available_bytes, client_bytes: 0, shards }, false);
        assert_eq!(memory.room(), Low);
    }

    #[test]
    fn a_cache_makes_room_for_new_data_only_within_the_machine() {
        let free = |kept, cached| {
            let cache = Some(CacheUsage { max_bytes: u64::MAX, can_evict: true });
            let shards = &[
                ShardUsage { len_bytes: kept, cache: None },
                ShardUsage { len_bytes: cached, cache },
            ];
            let process = Some(ProcessMemory { max: 1_600, used: kept + cached });
            let available_bytes = Some(2_048);
            let measurement = Measurement { process, available_bytes, client_bytes: 0, shards };
            Memory::default().free_bytes(measurement)
        };
        assert_eq!([free(1_000, 0), free(1_000, 200), free(100, 1_500)], [600, 600, 320].map(Some));
    }

    #[test]
    fn a_full_cache_leaves_room() {
        let mut memory = Memory::default();
        assert_eq!(measure(&mut memory, 100, 1_200, 1_700, true), Ample);
        assert_eq!(measure(&mut memory, 1_200, 100, 1_700, false), Tight);
    }
}

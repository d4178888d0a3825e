//! Limits what a command may add to the log, and to the memory of every replica.
//!
//! **Problem.** `SETBIT key 4294967295 1` has 35 bytes and creates a string of 512 MiB. `COPY` and
//! `SUNIONSTORE` create as much as there is. Every replica would need this memory, and again after
//! each restart, because the log contains the command's effects. **Idea.** A command that creates
//! more than its arguments contain reserves the memory first, and fails if there is not enough.
//! **Invariant.** Only the evaluation checks this. Replicas apply whatever the log contains.

use crate::command::ResourceLimit;
use crate::context::Edit;
use crate::dataset::Dataset;
use crate::failure::Failure;
use crate::limits::request_budget::{EDIT_STEPS, ELEMENT_LEN_BYTES};
use crate::limits::write_limits::VALUE_LEN_MAX_BYTES;
use crate::spec::Spec;
use crate::value::{Element, Value};
use bytes::Bytes;

/// From this size on, the part of a string that is copied to write it counts as needed memory.
const LONG_LEN_BYTES: usize = 1 << 20;
/// The charge for an effect includes a copy of a shorter string.
const COPIED_MIN_BYTES: usize = 256;

pub(crate) const ENTRY_FULL: Failure = Failure::fixed(
    "ERR nothing was done: the command changes more data than one log entry can carry (48 MiB)",
);
static NO_MEMORY: Failure = Failure::fixed(ResourceLimit::Memory.reason());

impl Dataset {
    /// Reserves memory for `more` bytes of data, and for `copied` bytes that are copied to write
    /// them.
    ///
    /// # Errors
    /// If there is not enough. The request must end then.
    pub(crate) fn reserve_data(&mut self, more: usize, copied: usize) -> Result<(), Failure> {
        self.budget().allocate_lasting(more)?;
        if self.reserve(more, copied) { Ok(()) } else { Err(self.budget().refuse(&NO_MEMORY)) }
    }
}

impl Edit<'_> {
    /// To be called before a change that creates `more` bytes which the client's request does not
    /// contain.
    pub(crate) fn reserve(&mut self, more: usize) -> Result<(), Failure> {
        self.dataset.reserve_data(more, 0)
    }

    /// Reserves memory for a collection with these elements. The log must contain them, too.
    pub(crate) fn reserve_elements<'b>(
        &mut self,
        elements: impl Iterator<Item = &'b Bytes> + Clone,
    ) -> Result<(), Failure> {
        self.check_logged(elements.clone())?;
        self.reserve(elements.map(|element| ELEMENT_LEN_BYTES + element.len()).sum())
    }

    /// Fails if the current log entry cannot carry these elements.
    pub(crate) fn check_logged<'b>(
        &self,
        elements: impl Iterator<Item = &'b Bytes>,
    ) -> Result<(), Failure> {
        let fits = elements.map(Bytes::len).sum::<usize>() <= self.dataset.entry_len_bytes();
        if fits { Ok(()) } else { Err(ENTRY_FULL) }
    }

    /// The length of a string of `len` bytes after `count` bytes were written at `offset`. Reserves
    /// the memory for the gap, and for the row.
    pub(crate) fn reserve_string(
        &mut self,
        key: &Bytes,
        len: usize,
        offset: usize,
        count: usize,
    ) -> Result<usize, Failure> {
        let end = offset.checked_add(count).ok_or(Failure::TOO_LONG)?;
        if end > VALUE_LEN_MAX_BYTES {
            return Err(Failure::TOO_LONG);
        }
        let new_len = end.max(len);
        let more = end.saturating_sub(len);
        let copied = if new_len < LONG_LEN_BYTES { 0 } else { more.max(count) };
        // If a reply still refers to the string, the change copies it.
        if len >= COPIED_MIN_BYTES
            && let Some(Value::String(text)) = self.view().peek(key).map(|entry| entry.value)
            && matches!(text.element(), Element::Shared(bytes) if !bytes.is_unique())
        {
            self.budget().allocate_lasting(len)?;
        }
        self.budget().spend(EDIT_STEPS)?;
        self.dataset.reserve_data(more, copied).map(|()| new_len)
    }

    /// Fails if a command adds data, and the current log entry is full or an argument is longer
    /// than a value may be.
    pub(crate) fn check_arguments(&self, spec: &Spec) -> Result<(), Failure> {
        if !spec.may_take_memory() {
            return Ok(());
        }
        if self.dataset.is_entry_full() {
            return Err(ENTRY_FULL);
        }
        // The encoding of a value is a little longer than the value.
        let len_max_bytes = if spec.name == "restore" {
            self.dataset.entry_len_max_bytes()
        } else {
            VALUE_LEN_MAX_BYTES
        };
        let is_short = |argument: &Bytes| argument.len() <= len_max_bytes;
        if self.arguments.iter().all(is_short) { Ok(()) } else { Err(Failure::TOO_LONG) }
    }
}

#[cfg(test)]
mod tests {
    use super::VALUE_LEN_MAX_BYTES;
    use crate::ENTRY_LEN_MAX_BYTES;
    use crate::limits::cache_budget::ProcessMemory;
    use crate::limits::node_memory::MemoryMeter;
    use crate::{Command, Dataset, Eviction, EvictionPolicy, Outcome, UnixMs};
    use bytes::Bytes;
    use quorate_resp::Reply;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[derive(Debug)]
    struct Meter(ProcessMemory);

    impl MemoryMeter for Meter {
        fn measure(&self) -> Option<ProcessMemory> {
            Some(self.0)
        }
    }

    /// Executes the command, and returns its error.
    fn error(dataset: &mut Dataset, args: &str) -> Option<String> {
        let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let evaluated = dataset.evaluate(UnixMs(0), 1, &Command::parse(args, 0).unwrap());
        let Outcome::Reply(reply) = evaluated.outcome else { panic!("it does not block") };
        let Reply::Error(text) = reply else { return None };
        assert_eq!(evaluated.effects, [], "a rejected command changes nothing");
        Some(String::from_utf8_lossy(&text).into_owned())
    }

    #[test]
    fn a_short_command_cannot_create_a_long_string() {
        let mut dataset = Dataset::new(1);
        let beyond = VALUE_LEN_MAX_BYTES;
        for command in [
            "setbit x 4294967295 1".to_owned(),
            "setrange x 300000000 x".to_owned(),
            format!("setrange x {beyond} x"),
            format!("setbit x {} 1", beyond * 8),
            format!("bitfield x set u8 {} 1", beyond * 8),
        ] {
            let error = error(&mut dataset, &command).expect("refused");
            assert!(
                error.starts_with("ERR string exceeds maximum allowed size"),
                "{command}: {error}"
            );
        }
        assert_eq!(dataset.sizes().next().unwrap().keys, 0);
        assert_eq!(error(&mut dataset, &format!("setrange x {} x", beyond - 1)), None);
        assert!(error(&mut dataset, "append x y").is_some(), "it has the maximum length");
    }

    #[test]
    fn memory_is_measured_before_it_is_used() {
        let mut dataset = Dataset::new(1);
        dataset.set_memory_meter(Some(Arc::new(Meter(ProcessMemory {
            max: 100 << 20,
            used: 70 << 20,
        }))));
        assert_eq!(error(&mut dataset, "setrange small 6000000 x"), None);
        let full = Some(crate::ResourceLimit::Memory.reason().to_owned());
        assert_eq!(error(&mut dataset, "setbit x 60000000 1"), full);
    }

    /// A node with room for 10 MiB of data, whose process is full of buffers.
    #[derive(Debug)]
    struct Busy;

    impl MemoryMeter for Busy {
        fn measure(&self) -> Option<ProcessMemory> {
            Some(ProcessMemory { max: 100 << 20, used: 101 << 20 })
        }

        fn room_bytes(&self, _: bool) -> Option<u64> {
            Some(10 << 20)
        }

        fn free_bytes(&self) -> Option<u64> {
            Some(30 << 20)
        }
    }

    #[test]
    fn data_needs_room_and_its_copies_use_the_pool() {
        let mut dataset = Dataset::new(1);
        dataset.set_memory_meter(Some(Arc::new(Busy)));
        assert!(error(&mut dataset, "setrange a 11000000 x").is_some());
        assert_eq!(error(&mut dataset, "setrange a 10000000 x"), None);
    }

    #[test]
    fn small_commands_do_not_pass_between_the_measurements_of_a_full_node() {
        let mut dataset = Dataset::new(1);
        dataset.set_memory_meter(Some(Arc::new(Meter(ProcessMemory {
            max: 100 << 20,
            used: 100 << 20,
        }))));
        let passed = (0..100)
            .filter(|key| error(&mut dataset, &format!("setrange {key} 30000 x")).is_none());
        assert_eq!(passed.count(), 4, "only those before the first measurement");
    }

    /// Measures a process that never grows, like the leader of shards whose other replicas are
    /// behind.
    #[derive(Debug, Default)]
    struct Growth(AtomicU64);

    impl MemoryMeter for Growth {
        fn measure(&self) -> Option<ProcessMemory> {
            Some(ProcessMemory { max: 100 << 20, used: 10 << 20 })
        }

        fn grow(&self, len_bytes: u64) -> u64 {
            self.0.fetch_add(len_bytes, Ordering::Relaxed) + len_bytes
        }
    }

    #[test]
    fn small_commands_in_many_shards_share_the_memory_of_the_node() {
        for len in [20_000, 100_000, 200_000] {
            let meter = Arc::new(Growth::default());
            let mut created = 0;
            for _ in 0..32 {
                let mut shard = Dataset::new(1);
                shard.set_memory_meter(Some(meter.clone()));
                shard.set_slots(Some(0..=16383));
                for key in 0..4_000_000 / len {
                    shard.begin_entry();
                    created +=
                        error(&mut shard, &format!("setrange {key} {len} x")).map_or(len, |_| 0);
                }
            }
            assert!((8 << 20..16 << 20).contains(&created), "{created} bytes in strings of {len}");
        }
    }

    #[test]
    fn the_speed_of_a_job_does_not_refuse_its_data() {
        let mut shard = Dataset::new(1);
        shard.set_memory_meter(Some(Arc::new(Growth(AtomicU64::new(50 << 20)))));
        shard.set_slots(Some(0..=16383));
        assert!(shard.reserve_for_job(1 << 20) && !shard.reserve(1 << 20, 0));
    }

    #[test]
    fn a_shard_of_a_cache_accepts_small_commands_unless_they_arrive_very_fast() {
        for (grown_mib, is_accepted) in [(30, true), (40, false)] {
            let mut shard = Dataset::new(1);
            shard.set_memory_meter(Some(Arc::new(Growth(AtomicU64::new(grown_mib << 20)))));
            shard.set_slots(Some(0..=16383));
            shard.set_eviction(Some(Eviction {
                policy: EvictionPolicy::AllkeysLru,
                max_memory_bytes: 1 << 30,
            }));
            let mut errors =
                (0..20).map(|key| error(&mut shard, &format!("setrange {key} 20000 x")));
            assert_eq!(errors.all(|error| error.is_none()), is_accepted, "{grown_mib} MiB");
        }
    }

    #[test]
    fn a_cache_in_a_full_process_accepts_what_it_can_evict_later() {
        let mut dataset = Dataset::new(1);
        dataset.set_memory_meter(Some(Arc::new(Meter(ProcessMemory {
            max: 80 << 20,
            used: 81 << 20,
        }))));
        let eviction = Eviction { policy: EvictionPolicy::AllkeysLru, max_memory_bytes: 70 << 20 };
        dataset.set_eviction(Some(eviction));
        assert_eq!(error(&mut dataset, "set old 1"), None);
        assert_eq!(error(&mut dataset, "setrange a 3000000 x"), None);
        assert!(
            error(&mut dataset, "setrange b 3000000 x").is_some(),
            "one entry cannot add without a limit"
        );
        dataset.begin_entry();
        assert_eq!(error(&mut dataset, "setrange b 3000000 x"), None);
    }

    #[test]
    fn earlier_commands_do_not_count_against_a_small_cache() {
        let mut dataset = Dataset::new(1);
        dataset.set_eviction(Some(Eviction {
            policy: EvictionPolicy::AllkeysLru,
            max_memory_bytes: 500_000,
        }));
        for _ in 0..20 {
            assert_eq!(error(&mut dataset, "setrange a 100000 x"), None);
            assert_eq!(error(&mut dataset, "del a"), None);
        }
    }

    #[test]
    fn a_value_larger_than_its_cache_is_refused() {
        for policy in [EvictionPolicy::NoEviction, EvictionPolicy::AllkeysLru] {
            let mut dataset = Dataset::new(1);
            dataset.set_eviction(Some(Eviction { policy, max_memory_bytes: 4 << 20 }));
            assert_eq!(error(&mut dataset, "setrange a 3000000 x"), None);
            assert!(error(&mut dataset, "setrange b 5000000 x").is_some());
            let second = error(&mut dataset, "setrange b 3000000 x");
            assert_eq!(
                second.is_none(),
                policy != EvictionPolicy::NoEviction,
                "others can be evicted"
            );
        }
    }

    #[test]
    fn commands_stop_when_the_log_entry_is_full() {
        let mut dataset = Dataset::new(1);
        for set in ["a", "b"] {
            let members =
                (0..30u8).map(|number| [set.as_bytes(), &vec![number; 1 << 20]].concat().into());
            let args = [Bytes::from_static(b"sadd"), Bytes::from_static(set.as_bytes())];
            let command = Command::parse(args.into_iter().chain(members).collect(), 0).unwrap();
            dataset.evaluate(UnixMs(0), 1, &command);
        }
        dataset.record();
        dataset.begin_entry();
        let before = dataset.savepoint();
        assert!(
            error(&mut dataset, "sunionstore c a b").is_some_and(|error| error.contains("48 MiB"))
        );
        assert_eq!(error(&mut dataset, "sunionstore c a"), None);
        assert!(error(&mut dataset, "sunionstore c b").is_some(), "both are in one entry");
        dataset.retract(before);
        assert_eq!(error(&mut dataset, "sunionstore c b"), None, "the first one was undone");
        assert_eq!(ENTRY_LEN_MAX_BYTES, 48 << 20, "the error names it");
    }
}

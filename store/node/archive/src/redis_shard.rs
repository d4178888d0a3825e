//! Applies a log to a shard with Redis data, slice by slice.
//!
//! **Problem:** `RENAME`, `COPY` and `MOVE` give a value to a key of another slice.
//!
//! **Idea:** the value stays in its slice, and the name moves there. The former slice of that name
//! deletes its old value.
//!
//! **Invariant:** at each point of the log, one slice has a key, and gets its effects. So the
//! hashes of all slices add up to the state hash of the shard.

use crate::slices::{Blocks, Queue, SliceSink, Slicing, changed};
use crate::source::{MemoryLimits, ReadError};
use quorate_node::declaration::DATABASES_MAX;
use quorate_node::wall_clock_ahead_ms;
use quorate_redis_data::transfer::MergeRecord;
use quorate_redis_data::{
    Change, Dataset, Effect, SlicesHash, TransactionId, divide_rows, join_slices, key_digest,
    load_slice,
};
use quorate_table::{Snapshot, TableError, Tables};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{StateHash, layout};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// About how much memory a name needs that has moved to another slice.
const MOVED_NAME_BYTES: u64 = 40;

/// A snapshot of a shard, and the effects after it. Both are in temporary tables.
pub struct RedisShard {
    /// How far the common time of the members was ahead of the time that its keys expire by.
    pub ahead_ms: i64,
    snapshot: Arc<dyn Snapshot>,
    /// The error if the rows of the snapshot are invalid.
    damaged: ReadError,
    limits: MemoryLimits,
    slicing: Slicing,
    blocks: Blocks,
    slices: Vec<Slice>,
    /// The functions, scripts and transactions. They stay in memory.
    hidden: Halves,
    /// The slice of each name that is not in that of its hash, by its digest.
    moved: BTreeMap<u128, u16>,
    checkpoints: Vec<Checkpoint>,
}

#[derive(Clone, Default)]
struct Slice {
    pages: Queue,
    steps: Queue,
}

/// What happens to a slice after the snapshot.
enum Step {
    Apply(Effect),
    Split(u8),
    /// Continues with the upper half of the last split.
    FollowChild,
    /// Adds the hash to the next checkpoint.
    Hash,
}

layout! {
    enum Step: "step of a restore" {
        1 = Apply(effect),
        2 = Split(at),
        3 = FollowChild,
        4 = Hash,
    }
}

/// A point in the log at which the state hash is calculated.
struct Checkpoint {
    found: SlicesHash,
    /// The right hash, and the error for another one. `None` at the end of the log.
    expected: Option<(StateHash, ReadError)>,
}

/// A dataset, and the upper half of its last split.
struct Halves {
    own: Dataset,
    child: Option<Dataset>,
}

impl Halves {
    fn take_step(&mut self, step: &Step) {
        match step {
            Step::Apply(effect) => _ = self.own.apply(effect),
            Step::Split(at) => self.child = Some(self.own.split_off(*at)),
            Step::FollowChild => self.own = self.child.take().expect("a split precedes it"),
            Step::Hash => {}
        }
    }
}

/// `damaged` if the rows are invalid.
fn read_error(error: TableError, damaged: &ReadError) -> ReadError {
    if matches!(error, TableError::Corrupt { .. }) { damaged.clone() } else { error.into() }
}

impl RedisShard {
    /// Divides the snapshot in `tables`. With its log, it has about `len_bytes`.
    pub(crate) fn new(
        tables: Box<dyn Tables>,
        len_bytes: u64,
        limits: MemoryLimits,
        damaged: ReadError,
    ) -> Result<RedisShard, ReadError> {
        let snapshot = tables.snapshot();
        let slicing = Slicing::new(len_bytes, limits);
        let mut blocks = Blocks::new(tables);
        let mut slices = vec![Slice::default(); slicing.count.into()];
        let mut hidden = Queue::default();

        let divided = divide_rows(&*snapshot, &|key| slicing.slice_of(key), &mut |slice, page| {
            let queue = slice.map_or(&mut hidden, |slice| &mut slices[usize::from(slice)].pages);
            queue.push(&mut blocks, page)
        });
        divided.map_err(|error| read_error(error, &damaged))?;
        for slice in &mut slices {
            limits.check(slice.pages.len_bytes)?;
            slice.pages.flush(&mut blocks)?;
        }

        let hidden = load_slice(&*snapshot, DATABASES_MAX, &mut hidden.records(&blocks));
        let own = hidden.map_err(|error| read_error(error, &damaged))?;
        Ok(RedisShard {
            ahead_ms: wall_clock_ahead_ms(&*snapshot)?,
            snapshot,
            damaged,
            limits,
            slicing,
            blocks,
            slices,
            hidden: Halves { own, child: None },
            moved: BTreeMap::new(),
            checkpoints: Vec::new(),
        })
    }

    pub(crate) fn apply(&mut self, effect: Effect) -> Result<(), ReadError> {
        let database = effect.database;
        if database >= self.hidden.own.databases() {
            self.hidden.own.apply(&effect);
            return Ok(());
        }
        let Some(key) = effect.change.key() else { return self.push_to_all(&Step::Apply(effect)) };
        let slice = self.slice_of(database, key);

        let destination = match &effect.change {
            Change::Rename { to, .. } => Some((database, to)),
            Change::Copy { to_database, to, .. } => Some((*to_database, to)),
            Change::Move { to_database, .. } => Some((*to_database, key)),
            _ => None,
        };
        if let Some((to_database, to)) = destination {
            let former = self.slice_of(to_database, to);
            if former != slice {
                let change = Change::Delete { key: to.clone() };
                self.push(former, &Step::Apply(Effect { database: to_database, change }))?;
                self.move_name(to_database, to, slice)?;
                // Otherwise, all values that are written under one temporary name would share a
                // slice.
                if !matches!(effect.change, Change::Copy { .. }) {
                    self.move_name(database, key, former)?;
                }
            }
        }
        self.push(slice, &Step::Apply(effect))
    }

    /// Removes the keys in the buckets from `at` on.
    pub(crate) fn split(&mut self, at: u8) -> Result<(), ReadError> {
        self.hidden.take_step(&Step::Split(at));
        self.push_to_all(&Step::Split(at))
    }

    /// Continues with the keys that the last split has removed.
    pub(crate) fn follow_child(&mut self) -> Result<(), ReadError> {
        self.hidden.take_step(&Step::FollowChild);
        self.push_to_all(&Step::FollowChild)
    }

    /// Lets [`RedisShard::read`] fail with `error`, unless the present state has this hash.
    pub(crate) fn expect(&mut self, hash: StateHash, error: ReadError) -> Result<(), ReadError> {
        self.add_checkpoint(Some((hash, error)))
    }

    /// The job that has written a part of its keys to this shard, but has not ended. A restore asks
    /// after each entry.
    pub(crate) fn unfinished_job(&self) -> Option<u64> {
        self.merge_record().filter(|_| self.hidden.own.is_partly_merged()).map(|record| record.job)
    }

    pub(crate) fn merge_record(&self) -> Option<&MergeRecord> {
        self.hidden.own.merge_record()
    }

    /// The transactions that the shard has prepared, and not finished.
    pub fn prepared_transactions(&self) -> impl Iterator<Item = TransactionId> {
        self.hidden.own.prepared_transactions()
    }

    /// As [`Dataset::finish_all`].
    ///
    /// # Errors
    /// [`ReadError`] if the temporary tables fail.
    pub fn finish_all(&mut self, decided: &mut BTreeSet<TransactionId>) -> Result<(), ReadError> {
        self.add_checkpoint(None)?;
        let effects = self.hidden.own.take_committed(decided);
        effects.into_iter().try_for_each(|effect| self.apply(effect))
    }

    /// Passes the functions and scripts to `sink`, and then the keys. Returns the state hash before
    /// [`RedisShard::finish_all`].
    ///
    /// # Errors
    /// [`ReadError`]. A wrong state hash is found only after the last slice, so discard all of
    /// them.
    pub fn read(mut self, sink: SliceSink<'_>) -> Result<StateHash, ReadError> {
        self.add_checkpoint(None)?;
        sink(self.hidden.own)?;

        for Slice { pages, steps } in self.slices {
            let loaded =
                load_slice(&*self.snapshot, DATABASES_MAX, &mut pages.records(&self.blocks));
            let own = loaded.map_err(|error| read_error(error, &self.damaged))?;
            let mut slice = Halves { own, child: None };
            let mut checkpoints = self.checkpoints.iter_mut();

            for step in steps.records(&self.blocks) {
                let step = decode_whole(step?).map_err(changed)?;
                slice.take_step(&step);
                if matches!(step, Step::Hash) {
                    checkpoints.next().expect("each such step has one").found.add(&slice.own);
                }
                self.limits.check(slice.own.memory_bytes())?;
            }
            sink(slice.own)?;
        }

        for Checkpoint { found, expected } in self.checkpoints {
            match expected {
                Some((hash, error)) if hash != found.state_hash() => return Err(error),
                Some(_) => {}
                None => return Ok(found.state_hash()),
            }
        }
        unreachable!("the last checkpoint expects no hash")
    }

    /// All of a shard that has one slice.
    pub(crate) fn into_dataset(self) -> Result<Dataset, ReadError> {
        let mut parts = Vec::new();
        let hash = self.read(&mut |part| {
            parts.push(part);
            Ok(())
        })?;

        let [hidden, keys] = parts.try_into().expect("its source allows one slice of any size");
        let dataset = join_slices(&hidden, keys);
        assert_eq!(dataset.state_hash(), hash, "joining the parts changes no key");
        Ok(dataset)
    }

    fn add_checkpoint(
        &mut self,
        expected: Option<(StateHash, ReadError)>,
    ) -> Result<(), ReadError> {
        let mut found = SlicesHash::default();
        found.add(&self.hidden.own);
        self.checkpoints.push(Checkpoint { found, expected });
        self.push_to_all(&Step::Hash)
    }

    fn slice_of(&self, database: u16, key: &[u8]) -> u16 {
        // Most logs move no name, and a digest is slow.
        let digest = (!self.moved.is_empty()).then(|| key_digest(key, database.into()));
        let moved = digest.and_then(|digest| self.moved.get(&digest).copied());
        moved.unwrap_or_else(|| self.slicing.slice_of(key))
    }

    fn move_name(&mut self, database: u16, key: &[u8], slice: u16) -> Result<(), ReadError> {
        let digest = key_digest(key, database.into());
        if slice == self.slicing.slice_of(key) {
            self.moved.remove(&digest);
        } else {
            self.moved.insert(digest, slice);
        }
        self.limits.check(self.moved.len() as u64 * MOVED_NAME_BYTES)
    }

    fn push(&mut self, slice: u16, step: &Step) -> Result<(), ReadError> {
        Ok(self.slices[usize::from(slice)].steps.push(&mut self.blocks, &step.encoded())?)
    }

    fn push_to_all(&mut self, step: &Step) -> Result<(), ReadError> {
        (0..self.slicing.count).try_for_each(|slice| self.push(slice, step))
    }
}

#[cfg(test)]
mod tests {
    use super::RedisShard;
    use crate::source::{MemoryLimits, ReadError};
    use quorate_node::declaration::DATABASES_MAX;
    use quorate_redis_data::{Command, Dataset, Effect, SlicesHash, UnixMs};
    use quorate_table::{Batch, MemoryTables, Tables};
    use quorate_types::{Bytes, Rng, StateHash};

    const LIMITS: MemoryLimits = MemoryLimits { slice_len_bytes: 4 << 10, max_bytes: u64::MAX };

    fn run(dataset: &mut Dataset, line: &str, database: u16) -> Vec<Effect> {
        let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        dataset.begin_entry();
        dataset.evaluate(UnixMs(0), 0, &Command::parse(words, database).unwrap()).effects
    }

    fn random_command(dataset: &mut Dataset, rng: &mut Rng) -> Vec<Effect> {
        let [key, other, field] = [12, 12, 5].map(|count| rng.below(count));
        let line = match rng.below(40) {
            0 => "FLUSHDB".to_owned(),
            1..8 => format!("RENAME {key} {other}"),
            8..12 => format!("COPY {key} {other} DB {} REPLACE", field % 2),
            12..15 => format!("MOVE {key} {}", field % 2),
            15..18 => format!("DEL {key}"),
            18..22 => format!("HDEL {key} {field}"),
            22..25 => format!("APPEND {key} {field}"),
            // Such a hash has a row for each field.
            _ => format!("HSET {key} {field} {}", other.to_string().repeat(200)),
        };
        run(dataset, &line, rng.below(2) as u16)
    }

    fn stage(dataset: &mut Dataset, tables: &mut MemoryTables) {
        let mut batch = Batch::new();
        dataset.stage(&mut batch, u64::MAX);
        tables.commit(batch).unwrap();
    }

    fn shard_of(tables: MemoryTables, len_bytes: u64, limits: MemoryLimits) -> RedisShard {
        RedisShard::new(Box::new(tables), len_bytes, limits, ReadError::NotCovered).unwrap()
    }

    #[test]
    fn slices_together_equal_the_shard() {
        for seed in quorate_testkit::seeds(200) {
            let mut rng = Rng::new(seed);
            let mut dataset = Dataset::new(DATABASES_MAX);
            let mut tables = MemoryTables::new();
            for number in 0..100 {
                random_command(&mut dataset, &mut rng);
                if number % 5 == 4 {
                    stage(&mut dataset, &mut tables);
                }
            }

            let mut shard = shard_of(tables, 5 * LIMITS.slice_len_bytes, LIMITS);
            for number in 0..100 {
                shard.expect(dataset.state_hash(), ReadError::TooEarly).unwrap();
                for effect in random_command(&mut dataset, &mut rng) {
                    shard.apply(effect).unwrap();
                }
                if number == 90 {
                    dataset = dataset.split_off(128);
                    shard.split(128).and_then(|()| shard.follow_child()).unwrap();
                }
            }

            let mut sum = SlicesHash::default();
            let read = shard.read(&mut |slice| {
                sum.add(&slice);
                Ok(())
            });
            assert_eq!(read.ok(), Some(dataset.state_hash()), "seed {seed}");
            assert_eq!(sum.state_hash(), dataset.state_hash(), "seed {seed}");
        }
    }

    #[test]
    fn a_wrong_hash_is_reported() {
        let mut shard = shard_of(MemoryTables::new(), 0, LIMITS);
        shard.expect(StateHash(1), ReadError::TooEarly).unwrap();
        assert!(matches!(shard.read(&mut |_| Ok(())), Err(ReadError::TooEarly)));
    }

    /// The memory of the largest slice. Half of the keys are in the snapshot. The others are
    /// written under one name, and then renamed.
    fn largest_slice(keys: u64, limits: MemoryLimits) -> Result<u64, ReadError> {
        let value = "v".repeat(100);
        let mut dataset = Dataset::new(DATABASES_MAX);
        let mut tables = MemoryTables::new();
        for number in 0..keys / 2 {
            run(&mut dataset, &format!("SET {{tag}}{number} {value}"), 0);
        }
        stage(&mut dataset, &mut tables);

        let mut shard = shard_of(tables, keys * 120, limits);
        for number in keys / 2..keys {
            for line in [format!("SET new {value}"), format!("RENAME new {number}")] {
                run(&mut dataset, &line, 0)
                    .into_iter()
                    .try_for_each(|effect| shard.apply(effect))?;
            }
        }
        let mut largest_bytes = 0;
        shard.read(&mut |slice| {
            largest_bytes = largest_bytes.max(slice.memory_bytes());
            Ok(())
        })?;
        Ok(largest_bytes)
    }

    #[test]
    fn slices_do_not_grow_with_the_data() {
        let [small, large] = [500, 4_000].map(|keys| largest_slice(keys, LIMITS).unwrap());
        assert!(large < 2 * small, "{small} and {large} bytes");
    }

    #[test]
    fn a_slice_that_does_not_fit_is_refused() {
        let limits = MemoryLimits { slice_len_bytes: 1 << 20, max_bytes: 50_000 };
        let refusal = largest_slice(500, limits).unwrap_err();
        assert!(matches!(refusal, ReadError::NoMemory { max_bytes: 50_000, .. }), "{refusal}");
    }
}

//! Tables in memory that lose recent commits in a power failure, for the simulator.
//!
//! **Problem:** tables on disk are not synced with every commit. After a power failure, a node
//! finds an older state and must catch up from its log. In-memory tables that remember everything
//! would hide bugs in that. **Idea:** each space keeps the durable state and the state after every
//! commit that no [`Persist::persist`] has covered. The maps are persistent data structures, so
//! each state costs only what its commit changed. After a power failure, the caller chooses one of
//! these states. Durable commits go through the flushes and merges of [`FileSet`](crate::FileSet),
//! and a power failure leaves what these files contain. **Invariant:** a power failure leaves the
//! state after some commit, but never an older one than the last persisted one.

use crate::files::MemoryFiles;
use crate::memory::Maps;
use crate::{
    Batch, Bounds, Direction, Engine, Persist, Read, Rows, Snapshot, TableError, TableId, Tables,
};
use quorate_types::{Bytes, Lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// As on a real disk, a cleanup leaves space for the log and for other commits, but it can always
/// write a little.
const KEPT_FREE_BYTES: u64 = 768 << 10;
const SPARE_MIN_BYTES: u64 = 64 << 10;

/// Spaces of tables on a simulated disk with delayed durability, in one process's memory. Clones
/// share them.
///
/// Like tables on disk they belong to one process at a time: [`LaggingEngine::lose_power`],
/// [`LaggingEngine::restart`] and [`LaggingEngine::wipe`] end it, and every commit through a handle
/// of an earlier one fails.
#[derive(Clone, Default, Debug)]
pub struct LaggingEngine {
    state: Arc<Mutex<Slots>>,
}

#[derive(Default, Debug)]
struct Slots {
    live: BTreeMap<String, SlotId>,
    staged: BTreeMap<String, SlotId>,
    /// The targets of the handles. If a handle's slot is gone, its tables were replaced, and nobody
    /// sees its writes.
    slots: BTreeMap<SlotId, Slot>,
    next_slot: SlotId,
    /// Handles of an earlier process are dead.
    process: u64,
    next_commit_fails: bool,
    capacity_bytes: Option<u64>,
}

type SlotId = u64;

/// One set of tables.
#[derive(Clone, Default, Debug)]
struct Slot {
    durable: Arc<Maps>,
    /// The same rows in files.
    files: MemoryFiles,
    /// The commits that are not durable and the states after them, oldest first. The last one is
    /// what readers see.
    unsynced: Vec<(Batch, Arc<Maps>)>,
}

impl Slot {
    fn visible(&self) -> &Arc<Maps> {
        self.unsynced.last().map_or(&self.durable, |(_, state)| state)
    }

    /// The files, and the commits that are on their way into files.
    fn len_bytes(&self) -> u64 {
        let unsynced: usize = self.unsynced.iter().map(|(batch, _)| batch.len_bytes()).sum();
        self.files.len_bytes() + unsynced as u64
    }

    /// Makes the first `commits` of the unsynced ones durable and forgets the others.
    fn keep(&mut self, commits: usize) {
        self.unsynced.truncate(commits);
        self.durable = self.visible().clone();
        self.files.flush(self.unsynced.drain(..).map(|(batch, _)| batch));
    }

    fn make_durable(&mut self) {
        self.keep(usize::MAX);
    }

    /// A copy in which all commits are durable.
    fn durable_copy(&self) -> Slot {
        let mut copy = self.clone();
        copy.make_durable();
        copy
    }
}

impl Slots {
    fn new_slot(&mut self) -> SlotId {
        let id = self.next_slot;
        self.next_slot += 1;
        self.slots.insert(id, Slot::default());
        id
    }

    fn len_bytes(&self) -> u64 {
        self.slots.values().map(Slot::len_bytes).sum()
    }

    /// `None` without a limit.
    fn free_bytes(&self) -> Option<u64> {
        Some(self.capacity_bytes?.saturating_sub(self.len_bytes()))
    }

    /// Staged tables are unfinished, and are lost with the process that staged them.
    fn end_process(&mut self) {
        for slot in std::mem::take(&mut self.staged).into_values() {
            self.slots.remove(&slot);
        }
        self.process += 1;
        self.next_commit_fails = false;
    }

    fn check(&self, process: u64) -> Result<(), TableError> {
        if process == self.process { Ok(()) } else { Err(failed("opened before the last restart")) }
    }
}

fn failed(detail: &str) -> TableError {
    TableError::Io { detail: detail.into() }
}

impl LaggingEngine {
    /// An engine without any space.
    #[must_use]
    pub fn new() -> Self {
        LaggingEngine::default()
    }

    /// Whether `space` has tables, which may be empty or staged.
    #[must_use]
    pub fn contains(&self, space: &str) -> bool {
        let state = self.state.hold();
        state.live.contains_key(space) || state.staged.contains_key(space)
    }

    /// How many commits of `space` a power failure could still lose; 0 for a space that was never
    /// opened.
    #[must_use]
    pub fn unsynced(&self, space: &str) -> usize {
        let state = self.state.hold();
        state.live.get(space).map_or(0, |slot| state.slots[slot].unsynced.len())
    }

    /// The disk space of all tables, with their garbage and with the staged ones.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.state.hold().len_bytes()
    }

    /// Limits [`LaggingEngine::len_bytes`]. A commit beyond that fails with [`TableError::Full`].
    /// `None` removes the limit.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.state.hold().capacity_bytes = capacity_bytes;
    }

    /// Executes the merges that a node with this reserve would, if the capacity is limited.
    pub fn reclaim(&self, reserve_len_bytes: u64) {
        let mut state = self.state.hold();
        for id in state.live.values().copied().collect::<Vec<_>>() {
            let Some(free_bytes) = state.free_bytes() else { return };
            let files = &mut state.slots.get_mut(&id).expect("tables have their slot").files;
            files.reclaim(files.len_bytes() + free_bytes, reserve_len_bytes);
        }
    }

    /// Simulates a power failure, which ends the process. `kept` is called for each space, in order
    /// of their names. It gets the number of unsynced commits, and returns how many of the oldest
    /// ones survive; a larger number means all. The surviving commits are durable from then on.
    /// Unfinished staged tables and a planned failure are discarded.
    pub fn lose_power(&self, mut kept: impl FnMut(usize) -> usize) {
        let lags: Vec<(SlotId, usize)> = {
            let state = self.state.hold();
            state.live.values().map(|id| (*id, state.slots[id].unsynced.len())).collect()
        };
        let kept: Vec<(SlotId, usize)> =
            lags.into_iter().map(|(id, count)| (id, kept(count))).collect();
        let mut state = self.state.hold();
        state.end_process();
        for (id, commits) in kept {
            if let Some(slot) = state.slots.get_mut(&id) {
                slot.keep(commits);
                let mut recovered = Maps::default();
                recovered.apply(&slot.files.recover());
                slot.durable = Arc::new(recovered);
            }
        }
    }

    /// Checks that merges bring the files of each space down to twice its rows, and that they
    /// finish on a full disk.
    ///
    /// # Errors
    /// What went wrong, and in which space.
    pub fn check_space(&self) -> Result<(), String> {
        let state = self.state.hold();
        state.live.iter().try_for_each(|(space, slot)| {
            state.slots[slot]
                .files
                .check_space()
                .map_err(|problem| format!("in space {space}, {problem}"))
        })
    }

    /// Ends the process without a power failure: all commits are still there, but unsynced ones
    /// stay unsynced. Unfinished staged tables and a planned failure are discarded.
    pub fn restart(&self) {
        self.state.hold().end_process();
    }

    /// The next commit through whichever handle fails with [`TableError::Io`], and so do all later
    /// commits of that handle. The plan is forgotten when the process ends.
    pub fn fail_next_commit(&self) {
        self.state.hold().next_commit_fails = true;
    }

    /// Cancels a planned failure that has not happened yet.
    pub fn forget_plans(&self) {
        self.state.hold().next_commit_fails = false;
    }

    /// Loses everything, as a new disk would. The process that had the tables ends.
    pub fn wipe(&self) {
        let mut state = self.state.hold();
        state.end_process();
        state.live.clear();
        state.slots.clear();
    }

    /// A copy of everything that was committed, which no process has opened yet.
    #[must_use]
    pub fn copy(&self) -> LaggingEngine {
        let state = self.state.hold();
        let mut copy = Slots::default();
        for (space, slot) in &state.live {
            let id = copy.new_slot();
            copy.slots.insert(id, state.slots[slot].durable_copy());
            copy.live.insert(space.clone(), id);
        }
        LaggingEngine { state: Arc::new(Mutex::new(copy)) }
    }

    /// Replaces the tables of a space by those that `copy` has. No process may use them.
    pub fn replace(&self, space: &str, copy: &LaggingEngine) {
        let mut state = self.state.hold();
        let copy = copy.state.hold();
        let Some(copied) = copy.live.get(space) else { return };
        let id = state.new_slot();
        state.slots.insert(id, copy.slots[copied].durable_copy());
        state.live.insert(space.to_owned(), id).and_then(|old| state.slots.remove(&old));
    }

    fn handle(&self, state: &Slots, slot: SlotId) -> Box<dyn Tables> {
        let maps = Arc::clone(state.slots[&slot].visible());
        let place = CommitTarget { engine: self.clone(), slot, process: state.process };
        Box::new(LaggingTables { maps, place, failed: false })
    }
}

impl Engine for LaggingEngine {
    fn open(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        let mut state = self.state.hold();
        let slot = match state.live.get(space) {
            Some(slot) => *slot,
            None => {
                let slot = state.new_slot();
                state.live.insert(space.to_owned(), slot);
                slot
            }
        };
        Ok(self.handle(&state, slot))
    }

    fn stage(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        let mut state = self.state.hold();
        let slot = state.new_slot();
        if let Some(unfinished) = state.staged.insert(space.to_owned(), slot) {
            state.slots.remove(&unfinished);
        }
        Ok(self.handle(&state, slot))
    }

    /// Once this has returned, the staged tables are durable and the old ones are gone, whatever
    /// happens.
    fn promote(&self, space: &str, staged: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError> {
        let mut state = self.state.hold();
        let Some(slot) = state.staged.remove(space) else {
            return Err(failed(&format!("space `{space}` has no staged tables")));
        };
        state.slots.get_mut(&slot).expect("staged tables have their slot").make_durable();
        if let Some(old) = state.live.insert(space.to_owned(), slot) {
            state.slots.remove(&old);
        }
        Ok(staged)
    }

    fn remove(&self, is_removed: &dyn Fn(&str) -> bool) -> Result<(), TableError> {
        let Slots { live, staged, slots, .. } = &mut *self.state.hold();
        for spaces in [live, staged] {
            spaces.retain(|space, slot| !(is_removed(space) && slots.remove(slot).is_some()));
        }
        Ok(())
    }
}

/// Where a handle's commits go.
#[derive(Clone)]
struct CommitTarget {
    engine: LaggingEngine,
    slot: SlotId,
    process: u64,
}

struct LaggingTables {
    maps: Arc<Maps>,
    place: CommitTarget,
    /// A commit failed, so all later ones fail, too.
    failed: bool,
}

impl Read for LaggingTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.maps.get(table, key)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.maps.range(table, keys, direction)
    }
}

impl Tables for LaggingTables {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        let mut state = self.place.engine.state.hold();
        state.check(self.place.process)?;
        self.failed |= std::mem::take(&mut state.next_commit_fails);
        if self.failed {
            return Err(failed("a commit failed"));
        }
        if state.free_bytes().is_some_and(|free_bytes| batch.len_bytes() as u64 > free_bytes) {
            self.failed = true;
            return Err(TableError::Full);
        }
        Arc::make_mut(&mut self.maps).apply(&batch);
        if let Some(slot) = state.slots.get_mut(&self.place.slot) {
            slot.unsynced.push((batch, Arc::clone(&self.maps)));
        }
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::clone(&self.maps) as Arc<dyn Snapshot>
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        Arc::new(self.place.clone())
    }

    fn len_bytes(&self) -> u64 {
        self.maps.len_bytes().max(1)
    }

    fn spare_len_bytes(&self) -> u64 {
        let free_bytes = self.place.engine.state.hold().free_bytes();
        free_bytes
            .map_or(u64::MAX, |free| free.saturating_sub(KEPT_FREE_BYTES).max(SPARE_MIN_BYTES))
    }
}

impl Persist for CommitTarget {
    fn persist(&self) -> Result<(), TableError> {
        let mut state = self.engine.state.hold();
        state.check(self.process)?;
        if let Some(slot) = state.slots.get_mut(&self.slot) {
            slot.make_durable();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::LaggingEngine;
    use crate::{Batch, Engine, Read, TableError, TableId, Tables};
    use quorate_types::Bytes;

    const TABLE: TableId = TableId(1);

    fn put(tables: &mut dyn Tables, value: u8) -> Result<(), TableError> {
        let mut batch = Batch::new();
        batch.put(TABLE, Bytes::from_static(b"key"), Bytes::copy_from_slice(&[value]));
        tables.commit(batch)
    }

    fn get(rows: &(impl Read + ?Sized)) -> Option<u8> {
        rows.get(TABLE, b"key").unwrap().map(|value| value[0])
    }

    fn opened(engine: &LaggingEngine, space: &str) -> Option<u8> {
        get(&*engine.open(space).unwrap())
    }

    /// Tables of `space` after the commits 1, …, `persisted`, a persist, and more up to
    /// `committed`.
    fn lagging(
        engine: &LaggingEngine,
        space: &str,
        persisted: u8,
        committed: u8,
    ) -> Box<dyn Tables> {
        let mut tables = engine.open(space).unwrap();
        for value in 1..=committed {
            put(&mut *tables, value).unwrap();
            if value == persisted {
                tables.persist_handle().persist().unwrap();
            }
        }
        tables
    }

    #[test]
    fn a_power_failure_leaves_a_prefix_not_shorter_than_what_was_persisted() {
        // (persisted, committed, surviving unsynced commits), and the expected state.
        let cases = [
            ((0, 3, 0), None),
            ((0, 3, 1), Some(1)),
            ((0, 3, 3), Some(3)),
            ((0, 3, 99), Some(3)),
            ((2, 5, 0), Some(2)),
            ((2, 5, 2), Some(4)),
            ((5, 5, 0), Some(5)),
        ];
        for ((persisted, committed, kept), found) in cases {
            let engine = LaggingEngine::new();
            let tables = lagging(&engine, "one", persisted, committed);
            let unsynced = usize::from(committed - persisted);
            assert_eq!((get(&*tables), engine.unsynced("one")), (Some(committed), unsynced));
            engine.lose_power(|count| {
                assert_eq!(count, unsynced);
                kept
            });
            assert_eq!((opened(&engine, "one"), engine.unsynced("one")), (found, 0));
            engine.lose_power(|_| 0);
            assert_eq!(opened(&engine, "one"), found, "what survived is durable");
        }
    }

    #[test]
    fn each_space_lags_by_itself() {
        let engine = LaggingEngine::new();
        let _one = lagging(&engine, "one", 1, 4);
        let _two = lagging(&engine, "two", 0, 2);
        let mut counts = Vec::new();
        engine.lose_power(|count| {
            counts.push(count);
            counts.len()
        });
        assert_eq!(counts, [3, 2], "in order of names");
        assert_eq!((opened(&engine, "one"), opened(&engine, "two")), (Some(2), Some(2)));
        assert_eq!(engine.unsynced("never opened"), 0);
    }

    #[test]
    fn a_restart_keeps_what_was_committed_but_does_not_make_it_durable() {
        let engine = LaggingEngine::new();
        let _tables = lagging(&engine, "one", 1, 3);
        engine.restart();
        assert_eq!((opened(&engine, "one"), engine.unsynced("one")), (Some(3), 2));
        engine.lose_power(|_| 0);
        assert_eq!(opened(&engine, "one"), Some(1));
    }

    #[test]
    fn handles_end_with_their_process() {
        let ends: [fn(&LaggingEngine); 3] =
            [LaggingEngine::restart, |engine| engine.lose_power(|_| 0), LaggingEngine::wipe];
        for end in ends {
            let engine = LaggingEngine::new();
            let mut old = lagging(&engine, "one", 3, 3);
            engine.fail_next_commit();
            end(&engine);
            let kept = opened(&engine, "one");
            assert!(matches!(put(&mut *old, 9), Err(TableError::Io { .. })));
            assert!(matches!(old.persist_handle().persist(), Err(TableError::Io { .. })));
            assert_eq!(opened(&engine, "one"), kept);
            put(&mut *engine.open("one").unwrap(), 4)
                .expect("the planned failure went with its process");
        }
    }

    #[test]
    fn a_failed_commit_shows_nothing_and_ends_its_handle() {
        let engine = LaggingEngine::new();
        let mut tables = lagging(&engine, "one", 0, 2);
        let mut other = engine.open("two").unwrap();
        engine.fail_next_commit();
        for value in [3, 4] {
            assert!(matches!(put(&mut *tables, value), Err(TableError::Io { .. })));
            assert_eq!((get(&*tables), opened(&engine, "one")), (Some(2), Some(2)));
        }
        put(&mut *other, 1).expect("only the next commit was to fail");
        engine.restart();
        put(&mut *engine.open("one").unwrap(), 3).expect("a new process has new handles");
        assert_eq!(opened(&engine, "one"), Some(3));
    }

    #[test]
    fn promotion_is_durable_at_once_and_unfinished_stages_are_lost() {
        let engine = LaggingEngine::new();
        let mut old = lagging(&engine, "one", 1, 2);
        put(&mut *engine.stage("one").unwrap(), 10).unwrap();
        let mut staged = engine.stage("one").unwrap();
        assert_eq!(get(&*staged), None, "an earlier unfinished one is thrown away");
        put(&mut *staged, 11).unwrap();
        assert_eq!(opened(&engine, "one"), Some(2));
        let mut promoted = engine.promote("one", staged).unwrap();
        put(&mut *old, 3).expect("the replaced tables take commits, for nobody");
        assert_eq!((opened(&engine, "one"), engine.unsynced("one")), (Some(11), 0));
        put(&mut *promoted, 12).unwrap();
        assert_eq!(engine.unsynced("one"), 1);

        let unfinished = engine.stage("one").unwrap();
        engine.lose_power(|_| 0);
        assert_eq!(opened(&engine, "one"), Some(11));
        assert!(
            engine.promote("one", unfinished).is_err(),
            "what was staged went with its process"
        );
    }

    #[test]
    fn all_spaces_share_the_capacity() {
        let engine = LaggingEngine::new();
        let _one = lagging(&engine, "one", 1, 1);
        engine.set_capacity_bytes(Some(engine.len_bytes() + 4));

        put(&mut *engine.stage("one").unwrap(), 2).unwrap();
        assert!(matches!(put(&mut *engine.open("two").unwrap(), 3), Err(TableError::Full)));
        engine.restart();
        put(&mut *engine.open("two").unwrap(), 3).expect("the staged tables are gone");
    }

    #[test]
    fn a_copy_stays_as_it_was() {
        let engine = LaggingEngine::new();
        let mut tables = lagging(&engine, "one", 1, 2);
        let copy = engine.copy();
        put(&mut *tables, 3).unwrap();
        put(&mut *copy.open("one").unwrap(), 4).unwrap();
        assert_eq!(opened(&engine, "one"), Some(3));
        copy.lose_power(|_| 0);
        assert_eq!(opened(&copy, "one"), Some(2));
    }

    #[test]
    fn a_wiped_disk_has_nothing() {
        let engine = LaggingEngine::new();
        let tables = lagging(&engine, "one", 2, 3);
        assert_eq!(tables.len_bytes(), 4);
        engine.clone().wipe();
        assert_eq!((opened(&engine, "one"), engine.unsynced("one")), (None, 0));
        assert_eq!(engine.open("one").unwrap().len_bytes(), 1);
    }
}

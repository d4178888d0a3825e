//! Records what changes replace, as long as they may have to be undone.
//!
//! A change moves the old data into the undo log, so that recording a large hash costs no more than
//! a string. Steps are undone in reverse order. Each one then finds the state that it created, so
//! it can refer to keys by their positions.
//!
//! **Invariant:** undoing all steps since a point restores the state at that point, with orders,
//! encodings and versions.

use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::{Incarnation, Incarnations};
use crate::databases::entry::{Position, Record};
use crate::databases::keys::Keys;
use crate::databases::usage::Uses;
use crate::value::{self, Body, Recorder};
use std::collections::VecDeque;

/// A change to a key or a whole database.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) database: u16,
    pub(crate) position: Position,
    /// The version that watchers saw before: that of the key, or that of missing keys if it was
    /// deleted.
    pub(crate) version: u64,
    pub(crate) before: Before,
}

/// The data before a step.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// The key did not exist. It is the last one of its bucket now.
    Absent,
    /// The key, which was deleted.
    Present(Record),
    /// The name and version of the key. The next step has moved its value elsewhere.
    Lifted(Box<[u8]>, u64),
    /// Another value and expiry.
    Value(Body),
    /// The old data of a value that was partly changed.
    Part(value::Before),
    /// Another expiry.
    Expiry(Option<i64>),
    /// All of these keys, and the versions of missing keys.
    Keys(Box<(Keys, Vec<u64>)>),
}

/// Freeing more values at once can take longer than a heartbeat may wait.
const LARGE_BYTES: usize = 256 << 10;
/// The log keeps memory for this many steps after a burst of changes.
const STEPS_KEPT: usize = 16 << 10;

/// The maximum number of short values that wait to be freed.
const GARBAGE_MAX: usize = 1_024;

impl Before {
    /// The memory of the whole value or database that it keeps, unless that is one short
    /// allocation.
    fn kept_bytes(&self) -> Option<usize> {
        match self {
            Before::Keys(_) => Some(usize::MAX),
            Before::Present(Record { body, .. }) | Before::Value(body) => {
                body.is_large().then(|| body.memory_bytes())
            }
            _ => None,
        }
    }

    fn is_slow_to_free(&self) -> bool {
        match self {
            Before::Present(Record { body, .. }) | Before::Value(body) => {
                body.is_large()
                    && body.memory_bytes() > LARGE_BYTES
                    && !matches!(body.value(), value::Value::String(_))
            }
            other => matches!(other, Before::Keys(_)),
        }
    }

    /// Whether an undo restores parts that have rows, and does not mark all of them as changed.
    fn is_restored_unmarked(&self) -> bool {
        match self {
            Before::Present(Record { body, .. }) | Before::Value(body) => {
                body.open().content.parts().is_some()
            }
            other => matches!(other, Before::Keys(_) | Before::Part(value::Before::Stream(_))),
        }
    }
}

/// The number of changes, and the recorded steps.
#[derive(Clone, Default, Debug)]
pub(crate) struct UndoLog {
    steps: Option<VecDeque<Step>>,
    /// The number of forgotten steps.
    forgotten: u64,
    /// Short values of steps that were just forgotten. The next changes free them, on the thread
    /// that allocates: a commit arrives on another one, which would take their memory out of that
    /// thread's cache.
    garbage: VecDeque<Step>,
    /// Large data that no undo needs. Freeing millions of elements takes too long for a request to
    /// wait.
    pub(crate) discarded: Vec<Before>,
    /// The number of steps up to the last one with large data.
    upto_large: u64,
    /// The same for the last one that is [restored unmarked](Before::is_restored_unmarked).
    upto_collection: u64,
    /// The same for the last one with any value that is not packed.
    upto_allocated: u64,
    /// The memory of the values in the steps since the last ones were forgotten.
    kept_bytes: usize,
    /// The number of effects that changed something.
    changes: u64,
    pub(crate) incarnations: Incarnations,
    /// For the tables that changes create.
    pub(crate) hash_seed: HashSeed,
    /// Records that changed keys were used.
    pub(crate) uses: Uses,
}

impl UndoLog {
    /// A log without steps that continues the counters of this one.
    pub(crate) fn continued(&self) -> UndoLog {
        quorate_types::bug!(
            CHILD_WITHOUT_COUNTERS,
            return UndoLog::new(Incarnations::default(), self.hash_seed)
        );
        UndoLog {
            changes: self.changes,
            uses: self.uses.continued(),
            ..UndoLog::new(self.incarnations, self.hash_seed)
        }
    }

    pub(crate) fn new(incarnations: Incarnations, hash_seed: HashSeed) -> UndoLog {
        UndoLog { hash_seed, incarnations, ..UndoLog::default() }
    }

    /// Starts recording, or stops and forgets all steps.
    pub(crate) fn record(&mut self, records: bool) {
        // Changes without recording have the number before the first recorded step.
        self.forgotten = self.len() + 1;
        self.steps = records.then(VecDeque::new);
    }

    pub(crate) fn is_recorded(&self) -> bool {
        self.steps.is_some()
    }

    /// The number of all steps since the first recording.
    pub(crate) fn len(&self) -> u64 {
        self.forgotten + self.steps.as_ref().map_or(0, VecDeque::len) as u64
    }

    /// Whether all steps from number `to` on are recorded.
    pub(crate) fn remembers(&self, to: u64) -> bool {
        self.steps.is_some() && (self.forgotten..=self.len()).contains(&to)
    }

    /// The number of the current change. Everything that it touches gets this version.
    pub(crate) fn version(&self) -> u64 {
        self.changes + 1
    }

    /// The current effect is complete.
    pub(crate) fn end_change(&mut self) {
        self.changes += 1;
    }

    /// Records a step, if recording is on.
    pub(crate) fn step(
        &mut self,
        database: u16,
        position: Position,
        version: u64,
        before: impl FnOnce() -> Before,
    ) {
        if let Some(steps) = &mut self.steps {
            self.garbage.pop_front();
            let before = before();
            let upto = self.forgotten + steps.len() as u64 + 1;
            if let Some(kept_bytes) = before.kept_bytes() {
                self.kept_bytes = self.kept_bytes.saturating_add(kept_bytes);
                if self.kept_bytes > LARGE_BYTES {
                    self.upto_large = upto;
                }
                self.upto_allocated = upto;
            }
            if before.is_restored_unmarked() {
                self.upto_collection = upto;
            }
            steps.push_back(Step { database, position, version, before });
        } else {
            self.discarded.extend(Some(before()).filter(Before::is_slow_to_free));
        }
    }

    /// Runs `work` on a new value without recording, because the value is recorded as a whole when
    /// it is added.
    pub(crate) fn silently<T>(&mut self, work: impl FnOnce(&mut ValueUndoLog<'_>) -> T) -> T {
        let steps = self.steps.take();
        let done = work(&mut ValueUndoLog {
            undo_log: self,
            database: 0,
            position: Position::default(),
            version: 0,
        });
        self.steps = steps;
        done
    }

    /// Whether some recorded steps have large data.
    pub(crate) fn has_large(&self) -> bool {
        self.upto_large > self.forgotten
    }

    pub(crate) fn free_garbage(&mut self) {
        self.garbage = VecDeque::new();
    }

    pub(crate) fn has_collections(&self) -> bool {
        self.upto_collection > self.forgotten
    }

    /// Forgets the steps before number `upto`.
    pub(crate) fn forget(&mut self, upto: u64) {
        let Some(steps) = &mut self.steps else { return };
        let count = upto.saturating_sub(self.forgotten).min(steps.len() as u64);
        if self.upto_large > self.forgotten {
            let slow =
                steps.range_mut(..count as usize).filter(|step| step.before.is_slow_to_free());
            self.discarded
                .extend(slow.map(|step| std::mem::replace(&mut step.before, Before::Absent)));
        }
        let kept =
            if self.upto_allocated > self.forgotten { 0 } else { GARBAGE_MAX - self.garbage.len() };
        self.garbage.extend(
            steps
                .drain(..count as usize)
                .take(kept)
                .filter(|step| matches!(step.before, Before::Value(_))),
        );
        if steps.capacity() > STEPS_KEPT && steps.len() < steps.capacity() / 4 {
            steps.shrink_to(STEPS_KEPT);
        }
        self.forgotten += count;
        self.kept_bytes = 0;
    }

    /// The newest step, if it is not before number `to`.
    pub(crate) fn pop(&mut self, to: u64) -> Option<Step> {
        if self.len() > to { self.steps.as_mut()?.pop_back() } else { None }
    }
}

/// The undo log for the value of a key.
pub(crate) struct ValueUndoLog<'a> {
    pub(crate) undo_log: &'a mut UndoLog,
    pub(crate) database: u16,
    pub(crate) position: Position,
    /// The version of the key before this change.
    pub(crate) version: u64,
}

impl Recorder for ValueUndoLog<'_> {
    fn is_recorded(&self) -> bool {
        self.undo_log.is_recorded()
    }

    fn record(&mut self, before: value::Before) {
        self.undo_log.step(self.database, self.position, self.version, || Before::Part(before));
    }

    fn hash_seed(&self) -> HashSeed {
        self.undo_log.hash_seed
    }

    fn new_incarnation(&mut self) -> Incarnation {
        self.undo_log.incarnations.begin()
    }
}

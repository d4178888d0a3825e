//! Histories of objects in a sequential keyspace, whose reads can return an earlier state.
//!
//! **Idea:** every response contains a log index, and a session never reads a state before the last
//! index that it knows. So an operation took effect between the index that its client knew before
//! and the one in its response. With these indexes as time, the objects must be linearizable. This
//! implies sequential consistency, which is hard to decide from the operations alone. Writes must
//! also be linearizable in real time.

use quorate_check::history::{Builder, History, Invoke, Op, OpId, Order, Return, Stamp, Value};
use quorate_types::LogIndex;
use std::collections::BTreeMap;

/// Number of timestamps per log index. There are fewer operations with the same index.
const STEP: i64 = 1 << 20;

/// The objects of one kind.
pub(super) struct Objects {
    in_real_time: Builder,
    in_positions: Option<Positions>,
}

struct Positions {
    builder: Builder,
    latest: BTreeMap<String, i64>,
}

impl Positions {
    /// A timestamp that is at least `at` and later than the last one of this process.
    fn stamp(&mut self, process: &str, at: i64) -> Stamp {
        let latest = self.latest.entry(process.to_owned()).or_insert(i64::MIN);
        *latest = at.max(latest.saturating_add(1));
        Stamp::At(*latest)
    }
}

fn stamp_of(position: LogIndex) -> i64 {
    i64::try_from(position.0).unwrap_or_default().saturating_mul(STEP)
}

impl Objects {
    pub(super) fn new(reads_may_lag: bool) -> Self {
        let builder = || Builder::new(Order::RealTime);
        let positions = || Positions { builder: builder(), latest: BTreeMap::new() };
        Objects { in_real_time: builder(), in_positions: reads_may_lag.then(positions) }
    }

    /// An operation starts. `position` is the log index that its client knows.
    pub(super) fn call(&mut self, called: Invoke<'_>, position: LogIndex) {
        if let Some(positions) = &mut self.in_positions {
            // After all operations that ended with this log index.
            let at = positions.stamp(called.process, stamp_of(position) + STEP / 2);
            recorded(positions.builder.call(Invoke { at, ..called.clone() }));
        }
        recorded(self.in_real_time.call(called));
    }

    /// An operation ends. `position` is the log index that its client knows now.
    pub(super) fn ret(&mut self, process: &str, ret: Return, position: LogIndex) {
        if let Some(positions) = &mut self.in_positions {
            let at = positions.stamp(process, stamp_of(position));
            recorded(positions.builder.ret(process, Return { at, ..ret.clone() }));
        }
        recorded(self.in_real_time.ret(process, ret));
    }

    /// Returns the history that must be linearizable in real time and, if reads can be stale, the
    /// one that must be linearizable with log indexes as time.
    pub(super) fn finish(self) -> (History, Option<History>) {
        let sound = "clients make one call at a time, so operations of a session do not overlap";
        let all = self.in_real_time.finish().expect(sound);
        match self.in_positions {
            None => (all, None),
            Some(positions) => (changes(&all), Some(positions.builder.finish().expect(sound))),
        }
    }
}

const READS: [&str; 3] = ["read", "rank", "top"];

/// The operations that changed or may have changed something.
fn changes(history: &History) -> History {
    // The output `false` means that nothing changed. The exception is `add`, where it means that
    // the player already existed.
    let was_done = |op: &Op| op.output != Value::Bool(false) || &*op.f == "add";
    let changes = |op: &Op| !READS.contains(&&*op.f) && was_done(op);
    let ids = (0..).map(OpId).zip(&history.ops).filter(|(_, op)| changes(op));
    history.restrict(&ids.map(|(id, _)| id).collect::<Vec<_>>())
}

fn recorded<E: std::fmt::Debug>(result: Result<(), E>) {
    result.expect("a client makes one call at a time");
}

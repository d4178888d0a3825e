//! The consistency models, and which model implies which.
//!
//! **Idea.** There is one lattice for both families of models. If a history satisfies a level, it
//! satisfies all weaker ones. If it violates a level, it violates all stronger ones. So a few
//! decisions give the results for many levels.
//!
//! **Operations on objects**, for any sequential specification. Linearizable: Herlihy & Wing 1990.
//! Sequential: Lamport
//! 1979. Causal memory, causal convergence and (weak) causal consistency: Bouajjani, Enea,
//!       Guerraoui & Hamza, POPL 2017
//! (CM, CCv, CC). PRAM: Lipton & Sandberg 1988. The four session guarantees: Terry et al. 1994,
//! with one view per session: session `s` has an order of all writes, and each of its operations
//! sees some of them.
//!
//! **Transactions.** Read committed, read atomic and (transactional) causal consistency: Biswas &
//! Enea, OOPSLA 2019. Snapshot isolation and serializability: Adya 1999, in the existential form:
//! there is a version order that satisfies the definition. `strong session` adds the order within
//! sessions, `strong` and `strict` add the real-time order.

use std::fmt;
use std::str::FromStr;

/// A consistency model.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Level {
    /// There is one order of all operations that respects real time.
    Linearizable,
    /// There is one order of all operations that respects the order within each session.
    Sequential,
    /// Each session has its own order of the operations that it knows, with causes before effects.
    CausalMemory,
    /// All sessions agree on one order of conflicting operations, with causes before effects.
    CausalConvergence,
    /// The causes of each operation explain its result, in some order.
    Causal,
    /// Each session sees the writes of every other session in the order in which they were made.
    Pram,
    ReadYourWrites,
    /// A session never reads older versions than before.
    MonotonicReads,
    /// The writes of a session are seen in their order.
    MonotonicWrites,
    /// A write is seen only after the writes that its session had read before.
    WritesFollowReads,
    /// A serial order that respects real time.
    StrictSerializable,
    /// A serial order that respects the order within sessions.
    StrongSessionSerializable,
    Serializable,
    /// Snapshot isolation that respects real time.
    StrongSnapshotIsolation,
    /// Snapshot isolation that respects the order within sessions.
    StrongSessionSnapshotIsolation,
    /// Each transaction reads a snapshot. If two transactions write the same key, one of them saw
    /// the other.
    SnapshotIsolation,
    /// Transactions see the complete effects of their causes.
    TransactionalCausal,
    /// The effects of each transaction are visible completely or not at all.
    ReadAtomic,
    /// Transactions read no uncommitted or intermediate values, and later reads of a transaction
    /// never see less than earlier ones.
    ReadCommitted,
    /// The invariant of a workload that is not a consistency model, for example the total of the
    /// bank.
    Invariant,
}

use Level::{
    Causal, CausalConvergence, CausalMemory, Invariant, Linearizable, MonotonicReads,
    MonotonicWrites, Pram, ReadAtomic, ReadCommitted, ReadYourWrites, Sequential, Serializable,
    SnapshotIsolation, StrictSerializable, StrongSessionSerializable,
    StrongSessionSnapshotIsolation, StrongSnapshotIsolation, TransactionalCausal,
    WritesFollowReads,
};

/// The levels of operations on objects, strongest first.
pub const OBJECT_LEVELS: [Level; 10] = [
    Linearizable,
    Sequential,
    CausalMemory,
    CausalConvergence,
    Causal,
    Pram,
    ReadYourWrites,
    MonotonicReads,
    MonotonicWrites,
    WritesFollowReads,
];

/// The levels of transactions, strongest first.
pub const TXN_LEVELS: [Level; 9] = [
    StrictSerializable,
    StrongSessionSerializable,
    Serializable,
    StrongSnapshotIsolation,
    StrongSessionSnapshotIsolation,
    SnapshotIsolation,
    TransactionalCausal,
    ReadAtomic,
    ReadCommitted,
];

impl Level {
    /// The levels that this one implies directly.
    pub fn implies(self) -> &'static [Level] {
        match self {
            Linearizable => &[Sequential],
            Sequential => &[CausalMemory, CausalConvergence],
            CausalMemory => &[Causal, Pram, WritesFollowReads],
            CausalConvergence => {
                &[Causal, ReadYourWrites, MonotonicReads, MonotonicWrites, WritesFollowReads]
            }
            Pram => &[ReadYourWrites, MonotonicReads, MonotonicWrites],
            StrictSerializable => &[StrongSessionSerializable, StrongSnapshotIsolation],
            StrongSessionSerializable => &[Serializable, StrongSessionSnapshotIsolation],
            Serializable => &[SnapshotIsolation],
            StrongSnapshotIsolation => &[StrongSessionSnapshotIsolation],
            StrongSessionSnapshotIsolation => &[SnapshotIsolation, TransactionalCausal],
            SnapshotIsolation | TransactionalCausal => &[ReadAtomic],
            ReadAtomic => &[ReadCommitted],
            Causal | ReadYourWrites | MonotonicReads | MonotonicWrites | WritesFollowReads
            | ReadCommitted | Invariant => &[],
        }
    }

    /// Whether this level is `weaker` or implies it, directly or indirectly.
    pub fn is_at_least(self, weaker: Level) -> bool {
        self == weaker || self.implies().iter().any(|next| next.is_at_least(weaker))
    }

    /// Whether the level depends on the real-time order of different sessions.
    pub fn needs_real_time(self) -> bool {
        matches!(self, Linearizable | StrictSerializable | StrongSnapshotIsolation)
    }

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Linearizable => "linearizable",
            Sequential => "sequential",
            CausalMemory => "causal-memory",
            CausalConvergence => "causal-convergence",
            Causal => "causal",
            Pram => "pram",
            ReadYourWrites => "read-your-writes",
            MonotonicReads => "monotonic-reads",
            MonotonicWrites => "monotonic-writes",
            WritesFollowReads => "writes-follow-reads",
            StrictSerializable => "strict-serializable",
            StrongSessionSerializable => "strong-session-serializable",
            Serializable => "serializable",
            StrongSnapshotIsolation => "strong-snapshot-isolation",
            StrongSessionSnapshotIsolation => "strong-session-snapshot-isolation",
            SnapshotIsolation => "snapshot-isolation",
            TransactionalCausal => "transactional-causal",
            ReadAtomic => "read-atomic",
            ReadCommitted => "read-committed",
            Invariant => "invariant",
        }
    }

    fn all() -> impl Iterator<Item = Level> {
        OBJECT_LEVELS.into_iter().chain(TXN_LEVELS).chain([Invariant])
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// An unknown level name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no level named {given:?}; the levels are {}", names())]
pub struct NoSuchLevel {
    pub given: String,
}

fn names() -> String {
    Level::all().map(Level::name).collect::<Vec<_>>().join(", ")
}

impl FromStr for Level {
    type Err = NoSuchLevel;

    fn from_str(given: &str) -> Result<Self, NoSuchLevel> {
        let level = Level::all().find(|level| level.name() == given);
        level.ok_or_else(|| NoSuchLevel { given: given.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::{Level, OBJECT_LEVELS, TXN_LEVELS};

    #[test]
    fn names_can_be_parsed() {
        for level in Level::all() {
            assert_eq!(level.name().parse(), Ok(level));
        }
        assert!("linear".parse::<Level>().is_err());
    }

    #[test]
    fn implication_goes_from_strong_to_weak() {
        for levels in [&OBJECT_LEVELS[..], &TXN_LEVELS] {
            for (at, level) in levels.iter().enumerate() {
                assert!(levels[0].is_at_least(*level), "{level}");
                assert!(
                    levels[..at].iter().all(|stronger| !level.is_at_least(*stronger)),
                    "{level}"
                );
            }
        }
    }
}

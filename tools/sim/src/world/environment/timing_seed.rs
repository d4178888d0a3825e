//! Small random decisions, such as the delay of a message or the part of a write that survives a
//! crash.
//!
//! With a single random generator, each decision would depend on all earlier ones, and removing one
//! fault would change the whole run. So each decision has its own generator, derived from the
//! scenario's timing seed and the subject of the decision. A minimized run then behaves much like
//! the original.

use quorate_types::Rng;

#[derive(Clone, Copy, Debug)]
pub struct TimingSeed(pub u64);

pub const TOPICS: usize = Topic::Inline as usize + 1;

/// The subject of a decision.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub enum Topic {
    /// The delay of a message, by its number on the link.
    Message = 1,
    /// A batch of the log.
    LogBatch,
    MachineJob,
    /// The delay of a report to the executor.
    Report,
    /// When tables are persisted.
    Persist,
    /// The delay of reading a snapshot chunk.
    SnapshotRead,
    /// What survives a power failure.
    Survivors,
    /// The time that a clock shows after a restart.
    ClockBase,
    /// The seeds of a starting node.
    Start,
    /// When a watcher reads its next message.
    Watcher,
    /// Whether the power fails while a node starts.
    StartCrash,
    /// How long requests are collected.
    Round,
    /// How late a timer is.
    Tick,
    /// Whether a client requires a known leader.
    Client,
    /// The place of damage on a disk.
    Damage,
    /// When a node checks its members.
    LocalRead,
    /// How far a wall clock is ahead.
    WallClock,
    /// When a node is upgraded.
    Upgrade,
    /// The seed of a failure detector.
    Detector,
    /// What the clients that cache do.
    Cache,
    /// When a node follows the catalog, and the seeds of its new shards.
    Catalog,
    /// The requests to the bucket of a continuous backup, its outages, and the moments that are
    /// restored.
    Backup,
    /// The seed and the delays of a controller.
    Control,
    /// Whether a thread with other work runs a state machine, and when its turn ends.
    Inline,
}

impl TimingSeed {
    /// The random generator for one decision of `node`.
    #[must_use]
    pub fn of(self, topic: Topic, node: u64, number: u64) -> Rng {
        let mut mix = Rng::new(self.0 ^ (topic as u64) << 56 ^ node << 40 ^ number);
        Rng::new(mix.next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::{TimingSeed, Topic};

    #[test]
    fn a_decision_depends_only_on_its_subject() {
        let first = |timing_seed, topic, node, number| {
            TimingSeed(timing_seed).of(topic, node, number).next_u64()
        };
        let base = first(1, Topic::Message, 2, 3);
        assert_eq!(base, first(1, Topic::Message, 2, 3));
        let others = [
            first(2, Topic::Message, 2, 3),
            first(1, Topic::Report, 2, 3),
            first(1, Topic::Message, 3, 3),
            first(1, Topic::Message, 2, 4),
        ];
        assert!(others.iter().all(|other| *other != base));
    }
}

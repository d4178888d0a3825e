//! Compacts old history automatically.
//!
//! The leader proposes to compact up to the revision that the store had long enough ago, or a fixed
//! number of revisions back. The store itself records its revisions by log time, so restarts and
//! new leaders lose nothing.
//!
//! **Source.** The two modes of etcd. There, the age of revisions is lost with each restart.

use quorate_kv::{Command, View};
use quorate_types::{Revision, Time};
use std::time::Duration;

/// In periodic mode, the number of checks by the leader per retention period.
const CHECKS_PER_RETENTION: u32 = 10;
/// The limits for the interval between these checks.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The interval between compactions in revision mode.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// How much history is kept. A retention of 0 disables compaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AutoCompaction {
    /// All history.
    #[default]
    Off,
    /// The history of this time.
    Periodic { retention: Duration },
    /// This number of revisions.
    Revision { retention: u64 },
}

impl AutoCompaction {
    /// The interval between calls of [`Compactor::step`]; `None` without compaction.
    fn interval(self) -> Option<Duration> {
        match self {
            AutoCompaction::Periodic { retention } if !retention.is_zero() => {
                Some((retention / CHECKS_PER_RETENTION).clamp(INTERVAL_MIN, INTERVAL_MAX))
            }
            AutoCompaction::Revision { retention } if retention > 0 => Some(REVISION_INTERVAL),
            _ => None,
        }
    }
}

pub(crate) struct Compactor {
    mode: AutoCompaction,
    /// The next check, while this node leads. A new leader checks at once.
    next_at: Option<Time>,
}

impl Compactor {
    pub(crate) fn new(mode: AutoCompaction) -> Self {
        Compactor { mode, next_at: None }
    }

    /// When the next [`Compactor::step`] is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.next_at
    }

    /// The command to propose now. `log_time_ns` is `None` unless this node leads.
    pub(crate) fn step(
        &mut self,
        now: Time,
        view: &View,
        log_time_ns: Option<u64>,
    ) -> Option<Command> {
        let Some((interval, now_ns)) = self.mode.interval().zip(log_time_ns) else {
            self.next_at = None;
            return None;
        };
        if self.next_at.is_some_and(|at| now < at) {
            return None;
        }
        self.next_at = Some(now + interval);
        let compact =
            |revision| (revision > view.compacted()).then_some(Command::Compact { revision });
        match self.mode {
            AutoCompaction::Off => None,
            AutoCompaction::Revision { retention } => {
                compact(Revision(view.revision().0.saturating_sub_unsigned(retention)))
            }
            AutoCompaction::Periodic { retention } => {
                let then_ns =
                    u64::try_from(retention.as_nanos()).ok().and_then(|ns| now_ns.checked_sub(ns));
                // The log time survives a restart only as far as the log contains it.
                let is_idle =
                    Duration::from_nanos(now_ns.saturating_sub(view.log_time_ns())) >= interval;
                let has_history = view.revision() > view.compacted().max(Revision(1));
                let old = then_ns.and_then(|then_ns| view.revision_at(then_ns));
                old.and_then(compact).or((is_idle && has_history).then_some(Command::Tick))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AutoCompaction, Compactor};
    use quorate_kv::{Command, Envelope, Kv, PutRequest};
    use quorate_table::{Engine, MemoryEngine};
    use quorate_types::{Term, Time};
    use std::time::Duration;

    const HOUR: AutoCompaction = AutoCompaction::Periodic { retention: Duration::from_secs(3_600) };

    /// Simulates a leader that starts `starts` times and runs for `seconds` each. It gets one write
    /// in each of the first `writes` seconds. Returns how many old revisions are left, and how many
    /// entries it proposed in its last run.
    fn run(mode: AutoCompaction, starts: u64, seconds: u64, writes: u64) -> (i64, usize) {
        let engine = MemoryEngine::new();
        let mut result = (0, 0);
        for start in 0..starts {
            let mut kv = Kv::open(engine.open("kv").unwrap()).unwrap();
            let mut compactor = Compactor::new(mode);
            let start_ns = kv.log_time_ns();
            let mut proposed = 0;
            for second in 0..seconds {
                let now = Time::from_millis(1_000 * (second + 1));
                let log_time_ns = start_ns + now.0;
                let own = compactor.step(now, &kv.view(), Some(log_time_ns));
                proposed += own.iter().len();
                let put = Command::Put(PutRequest { key: "a".into(), ..PutRequest::default() });
                for command in
                    own.into_iter().chain((start * seconds + second < writes).then_some(put))
                {
                    let envelope = Envelope { log_time_ns, ..command.into() };
                    kv.apply(kv.applied().0.next(), Term(1), Some(&envelope))
                        .unwrap()
                        .outcome
                        .unwrap();
                }
                kv.commit().unwrap();
            }
            result = (kv.revision().0 - kv.view().compacted().0.max(1), proposed);
        }
        result
    }

    #[test]
    fn the_history_of_the_retention_is_kept_however_often_the_node_restarts() {
        for (starts, seconds) in [(1, 9_000), (15, 600), (300, 30)] {
            let (kept, _) = run(HOUR, starts, seconds, u64::MAX);
            assert!((3_600..4_600).contains(&kept), "{starts} starts, {seconds} s: {kept}");
        }
    }

    #[test]
    fn an_idle_store_is_compacted_and_then_stays_idle() {
        assert_eq!(run(HOUR, 5, 600, 100).0, 100);
        assert_eq!(run(HOUR, 10, 600, 100), (0, 0));
        assert_eq!(run(HOUR, 1, 600, 0), (0, 0));
    }

    #[test]
    fn by_revision() {
        let check = |retention, (starts, seconds), expect| {
            assert_eq!(
                run(AutoCompaction::Revision { retention }, starts, seconds, u64::MAX).0,
                expect
            );
        };
        check(500, (1, 901), 501);
        check(500, (90, 10), 510);
        check(0, (1, 900), 900);
        check(u64::MAX, (1, 900), 900);
    }

    #[test]
    fn all_history_can_be_kept() {
        assert_eq!(run(AutoCompaction::Off, 1, 900, u64::MAX), (900, 0));
        assert_eq!(
            run(AutoCompaction::Periodic { retention: Duration::MAX }, 1, 900, u64::MAX),
            (900, 0)
        );
    }
}

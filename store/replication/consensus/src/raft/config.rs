//! Settings of a core.

use quorate_types::{NodeId, Time};
use std::fmt;
use std::time::Duration;

/// Maximum clock drift for lease reads. A clock with a larger one is broken.
pub const MAX_DRIFT_PPM: u32 = 100_000;

/// The settings of one member. Start with [`Config::new`] and change fields. `lease_reads` and the
/// election timeouts must be equal on all members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub id: NodeId,
    /// Minimum of the random time without a leader after which a follower starts an election.
    pub election_timeout_min: Duration,
    /// Maximum of that time. Also the time after which a leader without responses from a quorum
    /// steps down, and the time limit of a leadership transfer.
    pub election_timeout_max: Duration,
    /// Interval of the heartbeats of a leader. Also the time after which lost messages are noticed
    /// and sent again.
    pub heartbeat_interval: Duration,
    /// Whether heartbeats are due at multiples of their interval. Then all groups of a node send
    /// theirs at once, and share a wake-up and a packet. No heartbeat is later because of this.
    pub aligns_heartbeats: bool,
    /// How long a message can wait for the next one, if no client waits for it: a new commit index,
    /// and entries for a member that the last commit has not needed. Members that read get both at
    /// once.
    pub batching_delay: Duration,
    /// Whether entries wait like that. Other groups may send to the member anyway, and then it
    /// saves nothing.
    pub defers_appends: bool,
    /// If set, reads ask only the fastest quorum at first, and all members after this time. Then
    /// later reads also get a round of their own, so that a long link has several in flight.
    pub read_hedge_delay: Option<Duration>,
    /// Maximum size of the entries in one `Append`. A larger entry is sent alone.
    pub max_append_bytes: usize,
    /// Maximum number of unacknowledged `Append`s per follower.
    pub max_inflight_appends: usize,
    /// Maximum size of the unacknowledged entries per follower. One `Append` is always allowed.
    pub max_inflight_bytes: usize,
    /// Maximum size of the uncommitted entries on a leader. Beyond it, the leader responds
    /// `Overloaded`. One proposal is always allowed.
    pub max_uncommitted_bytes: usize,
    /// Maximum number of read batches that wait for a response or, on the leader, for a
    /// confirmation.
    pub max_pending_reads: usize,
    /// Maximum size of the entries in one `Apply`. A larger entry comes alone.
    pub max_apply_bytes: usize,
    pub max_apply_entries: usize,
    /// Maximum size of the entries that were passed to `Apply` and are not applied yet. One `Apply`
    /// is always allowed.
    pub max_unapplied_bytes: usize,
    /// Maximum size of the applied entries that stay in memory for followers that are behind.
    pub max_log_tail_bytes: usize,
    /// Maximum number of the applied entries that stay in memory for followers that are behind.
    pub max_log_tail_entries: usize,
    /// Number of groups that share the log tail's limits. A follower that is receiving a snapshot
    /// still needs the entries of its group, however many groups there are.
    pub log_tail_groups: usize,
    /// Whether members that are behind the tail get entries from the disk. Otherwise, they get a
    /// snapshot.
    pub reads_log_from_disk: bool,
    /// An unacknowledged snapshot chunk is sent again after this time. The
    /// [retention](super::Retention) is repeated at the same interval.
    pub snapshot_retry: Duration,
    /// Lets the leader serve reads without a round of heartbeats. This is safe if no clock of a
    /// member runs fast or slow by more than this many parts per million (dissertation §6.4.1).
    /// `None`: do not rely on clocks.
    pub lease_reads: Option<u32>,
}

/// Limits the number of groups among which [`Config::one_of`] divides the entries in progress.
const BUSY_GROUPS: usize = 16;

/// The first multiple of `interval` after `time`. Timers at such times fire together in all groups
/// of a node.
pub(super) fn next_multiple(time: Time, interval: Duration) -> Time {
    let interval_ns = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX);
    Time(time.0 - time.0.checked_rem(interval_ns).unwrap_or(0)) + interval
}

impl Config {
    #[must_use]
    pub fn new(id: NodeId) -> Self {
        Config {
            id,
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            heartbeat_interval: Duration::from_millis(50),
            aligns_heartbeats: false,
            batching_delay: Duration::ZERO,
            defers_appends: false,
            read_hedge_delay: None,
            max_append_bytes: 1 << 20,
            max_inflight_appends: 64,
            max_inflight_bytes: 16 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_pending_reads: 16 << 10,
            max_apply_bytes: 1 << 20,
            max_apply_entries: 4096,
            max_unapplied_bytes: 32 << 20,
            max_log_tail_bytes: 32 << 20,
            max_log_tail_entries: 100_000,
            log_tail_groups: 1,
            reads_log_from_disk: false,
            snapshot_retry: Duration::from_secs(2),
            lease_reads: None,
        }
    }

    /// A write to the disk or a commit is late after this time. Large ones may take longer.
    pub(super) fn commit_timeout(&self) -> Duration {
        2 * self.election_timeout_max
    }

    /// The time from a heartbeat at `now` to the next one.
    pub(super) fn until_next_heartbeat(&self, now: Time) -> Duration {
        if self.aligns_heartbeats {
            next_multiple(now, self.heartbeat_interval).since(now)
        } else {
            self.heartbeat_interval
        }
    }

    /// The settings of one of several groups that share the memory. A busy one can have more than
    /// its share of the entries in progress.
    #[must_use]
    pub fn one_of(self, groups: usize) -> Self {
        let busy = groups.min(BUSY_GROUPS);
        Config {
            log_tail_groups: groups,
            max_uncommitted_bytes: (self.max_uncommitted_bytes / busy).max(1),
            max_unapplied_bytes: (self.max_unapplied_bytes / busy).max(1),
            ..self
        }
    }

    /// # Errors
    /// The first setting that is invalid.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        if self.id == NodeId(0) {
            return Err(InvalidConfig::IdIsZero);
        }
        if self.heartbeat_interval.is_zero() {
            return Err(InvalidConfig::Zero { field: "heartbeat_interval" });
        }
        if self.election_timeout_min > self.election_timeout_max {
            return Err(InvalidConfig::ElectionTimeoutsReversed);
        }
        if self.election_timeout_min < self.heartbeat_interval * 2 {
            return Err(InvalidConfig::ElectionTimeoutTooShort);
        }
        if self.lease_reads.is_some_and(|ppm| ppm > MAX_DRIFT_PPM) {
            return Err(InvalidConfig::DriftTooLarge);
        }
        let bounds = [
            ("max_append_bytes", self.max_append_bytes),
            ("max_inflight_appends", self.max_inflight_appends),
            ("max_inflight_bytes", self.max_inflight_bytes),
            ("max_uncommitted_bytes", self.max_uncommitted_bytes),
            ("max_pending_reads", self.max_pending_reads),
            ("max_apply_bytes", self.max_apply_bytes),
            ("max_apply_entries", self.max_apply_entries),
            ("max_unapplied_bytes", self.max_unapplied_bytes),
            ("log_tail_groups", self.log_tail_groups),
            ("snapshot_retry", self.snapshot_retry.as_nanos().min(1) as usize),
        ];
        match bounds.iter().find(|(_, bound)| *bound == 0) {
            Some((field, _)) => Err(InvalidConfig::Zero { field }),
            None => Ok(()),
        }
    }
}

/// Why a [`Config`] cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvalidConfig {
    /// `id` is 0, which means "none".
    IdIsZero,
    /// This limit or time must be above 0.
    Zero { field: &'static str },
    /// `election_timeout_min` is above `election_timeout_max`.
    ElectionTimeoutsReversed,
    /// `election_timeout_min` is under two heartbeat intervals, so a single lost heartbeat could
    /// end a leadership.
    ElectionTimeoutTooShort,
    /// `lease_reads` is above [`MAX_DRIFT_PPM`].
    DriftTooLarge,
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidConfig::IdIsZero => write!(f, "the member's id is 0"),
            InvalidConfig::Zero { field } => write!(f, "`{field}` is 0"),
            InvalidConfig::ElectionTimeoutsReversed => {
                write!(f, "`election_timeout_min` is above `election_timeout_max`")
            }
            InvalidConfig::ElectionTimeoutTooShort => {
                write!(f, "`election_timeout_min` is under two heartbeat intervals")
            }
            InvalidConfig::DriftTooLarge => write!(f, "`lease_reads` is above {MAX_DRIFT_PPM} ppm"),
        }
    }
}

impl std::error::Error for InvalidConfig {}

#[cfg(test)]
mod tests {
    use super::{Config, InvalidConfig, MAX_DRIFT_PPM};
    use quorate_types::{NodeId, Time};
    use std::time::Duration;

    #[test]
    fn aligned_heartbeats_are_due_at_the_next_multiple_of_their_interval() {
        let config = Config { aligns_heartbeats: true, ..Config::new(NodeId(1)) };
        let wait_ms = |now| config.until_next_heartbeat(Time::from_millis(now)).as_millis();
        assert_eq!([100, 101, 149].map(wait_ms), [50, 49, 1]);
    }

    #[test]
    fn each_error_is_reported() {
        let check = |change: fn(&mut Config), expect| {
            let mut config = Config::new(NodeId(1));
            change(&mut config);
            assert_eq!(config.validate(), expect);
        };
        check(|_| (), Ok(()));
        check(|c| c.id = NodeId(0), Err(InvalidConfig::IdIsZero));
        check(|c| c.max_append_bytes = 0, Err(InvalidConfig::Zero { field: "max_append_bytes" }));
        check(
            |c| c.snapshot_retry = Duration::ZERO,
            Err(InvalidConfig::Zero { field: "snapshot_retry" }),
        );
        check(
            |c| c.election_timeout_min = Duration::from_secs(9),
            Err(InvalidConfig::ElectionTimeoutsReversed),
        );
        check(
            |c| c.heartbeat_interval = Duration::from_millis(100),
            Err(InvalidConfig::ElectionTimeoutTooShort),
        );
        check(|c| c.lease_reads = Some(MAX_DRIFT_PPM + 1), Err(InvalidConfig::DriftTooLarge));
    }
}

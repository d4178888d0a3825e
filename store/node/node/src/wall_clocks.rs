//! The time on which the wall clocks of all members agree.
//!
//! **Problem:** in a keyspace without a leader, every node decides by its wall clock which keys
//! have expired and which write is the last one. A node whose clock is ahead would delete keys that
//! are still valid everywhere else. A backup needs one time for the moments and deadlines of all
//! shards.
//!
//! **Idea:** the members regularly send each other their wall-clock time. A node knows when such a
//! message was sent, with an error of half a round trip. So it knows the difference between each
//! wall clock and its own monotonic clock. The median of all clocks is the *common time*. Replicas,
//! leaders and backups use it in place of their own clock. With an even number of clocks, it is the
//! earlier one of the two in the middle, because keys that live too long do less harm.
//!
//! **Invariant:** as long as most wall clocks are right, the common time is right, too. A clock
//! that jumps does not move it.
//!
//! **Source:** Mills et al., RFC 5905 (NTP): the message with the shortest round trip has the
//! smallest error.

use quorate_membership::ClusterMetadata;
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Time, bug, reach};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a node sends its time to the others.
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// A node that starts waits this long for the members, and then for their clocks. After that, it
/// uses what it has.
const START_MAX: Duration = Duration::from_secs(1);
/// A message that was in transit for longer does not count.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// The difference between two monotonic clocks grows by less than 1 ms in this time.
const DRIFT_INTERVAL: Duration = Duration::from_secs(1);
/// A clock that is wrong by more is reported.
const WRONG_MS: i64 = 1_000;

/// A wall clock, compared with the monotonic clock of this node.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The wall-clock time when the monotonic clock was at 0.
    epoch_ms: i64,
    error_ms: i64,
    at: Time,
}

impl Reading {
    fn error_ms(&self, now: Time) -> i64 {
        let drift_ms = now.since(self.at).as_millis() / DRIFT_INTERVAL.as_millis();
        self.error_ms.saturating_add(drift_ms as i64)
    }
}

/// One reading of a node's wall clock, and the common time then.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WallTime {
    pub own: UnixMs,
    /// `None` until the node knows the members, and another clock if there is one.
    pub common: Option<UnixMs>,
}

impl WallTime {
    /// The common time, or else the node's own.
    #[must_use]
    pub fn unix(self) -> UnixMs {
        self.common.unwrap_or(self.own)
    }
}

/// The time of a node whose clock is right.
impl From<UnixMs> for WallTime {
    fn from(own: UnixMs) -> WallTime {
        WallTime { own, common: Some(own) }
    }
}

/// The limits that the clocks of the other members set for the common time. They do not depend on
/// the node's own clock, so other threads can use a copy even if that clock jumps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockBounds {
    /// The earliest and the latest wall-clock time at 0 of the monotonic clock. `None` as for
    /// [`WallTime::common`].
    epochs_ms: Option<(i64, i64)>,
}

impl ClockBounds {
    /// A node's own clock is the common time, unless the measurements show that it differs.
    #[must_use]
    #[inline]
    pub fn time(self, now: Time, own: UnixMs) -> WallTime {
        bug!(LEADER_TRUSTS_OWN_CLOCK, return own.into());
        let common = self.epochs_ms.map(|(earliest_ms, latest_ms)| {
            UnixMs(
                own.0.saturating_sub(ms(now)).clamp(earliest_ms, latest_ms).saturating_add(ms(now)),
            )
        });
        WallTime { own, common }
    }
}

/// The wall clocks of the members, as this node knows them.
pub struct WallClocks {
    me: NodeId,
    knows_members: bool,
    /// When the time was first needed. Opening the data can take long, and must not use up
    /// [`START_MAX`].
    waits_since: Option<Time>,
    sent_at: Option<Time>,
    /// The [`Reading::epoch_ms`] of this node's own wall clock.
    own_epoch_ms: i64,
    /// The other members. `None` as long as nothing is known of their clocks.
    others: BTreeMap<NodeId, Option<Reading>>,
    /// How wrong the clocks were that [`WallClocks::changed`] has reported.
    reported: BTreeMap<NodeId, i64>,
    /// Follows from `others`.
    bounds: ClockBounds,
}

fn ms(time: Time) -> i64 {
    (time.0 / 1_000_000).cast_signed()
}

impl WallClocks {
    /// Knows no other members yet.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        let others = BTreeMap::new();
        let reported = BTreeMap::new();
        WallClocks {
            me,
            knows_members: false,
            waits_since: None,
            sent_at: None,
            own_epoch_ms: 0,
            others,
            reported,
            bounds: ClockBounds { epochs_ms: None },
        }
    }

    /// Sets the members of the cluster.
    pub fn set_members(&mut self, list: &ClusterMetadata) {
        if !std::mem::replace(&mut self.knows_members, true) {
            self.waits_since = None;
        }
        let others = list.present.keys().copied().filter(|id| *id != self.me);
        self.others = others.map(|id| (id, self.others.get(&id).copied().flatten())).collect();

        // A new cluster has no members until its first leader lists them. Other shards can have
        // leaders before that.
        if !list.present.is_empty() {
            self.update_bounds();
        }
    }

    /// The median of all clocks is this node's, limited by the two in the middle of the others.
    fn update_bounds(&mut self) {
        let mut known: Vec<&Reading> = self.others.values().flatten().collect();
        known.sort_by_key(|reading| reading.epoch_ms);
        let (earlier, later) = known.split_at(known.len() / 2);

        // Both times of a reading are rounded to milliseconds.
        let margin_ms = |reading: &Reading| reading.error_ms + 1;
        let earliest_ms =
            earlier.last().map_or(i64::MIN, |last| last.epoch_ms.saturating_sub(margin_ms(last)));
        let latest_ms =
            later.first().map_or(i64::MAX, |next| next.epoch_ms.saturating_add(margin_ms(next)));
        let is_known = self.others.is_empty() || !known.is_empty();
        self.bounds = ClockBounds { epochs_ms: is_known.then_some((earliest_ms, latest_ms)) };
    }

    #[must_use]
    pub fn bounds(&self) -> ClockBounds {
        self.bounds
    }

    /// Whether the clocks of most members show the common time, to within a second. `own` is this
    /// node's.
    #[must_use]
    pub fn is_agreed(&self, now: Time, own: UnixMs) -> bool {
        let common = self.bounds.time(now, own).unix();
        let others = self.others.values().flatten();
        let shown = others.map(|reading| reading.epoch_ms.saturating_add(ms(now))).chain([own.0]);
        let agreeing = shown.filter(|at_ms| at_ms.abs_diff(common.0) <= WRONG_MS.unsigned_abs());
        2 * agreeing.count() > 1 + self.others.len()
    }

    /// The other members.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        self.others.keys().copied()
    }

    /// The wall clock of `from` showed `unix` at some moment between `sent_at` and `now`.
    pub fn on_time(&mut self, sent_at: Time, now: Time, from: NodeId, unix: UnixMs) {
        let round_trip = now.since(sent_at);
        let Some(known) = self.others.get_mut(&from).filter(|_| round_trip <= ROUND_TRIP_MAX)
        else {
            return;
        };
        let error_ms = round_trip.as_millis() as i64 / 2 + 1;
        let reading = Reading {
            epoch_ms: unix.0.saturating_sub(ms(sent_at + round_trip / 2)),
            error_ms,
            at: now,
        };
        let is_better = known.is_none_or(|known| {
            let known_error_ms = known.error_ms(now);
            // If the readings contradict each other, the clock was changed.
            error_ms <= known_error_ms
                || known.epoch_ms.abs_diff(reading.epoch_ms)
                    > (error_ms + known_error_ms).unsigned_abs()
        });
        if is_better {
            *known = Some(reading);
            self.update_bounds();
        }
    }

    /// The members that must get this node's time now, and whether they must respond with theirs at
    /// once.
    pub fn receivers(&mut self, now: Time) -> Vec<(NodeId, bool)> {
        let is_due = self.sent_at.is_none_or(|at| now.since(at) >= SEND_INTERVAL);
        if is_due {
            self.sent_at = Some(now);
        }
        let others = self.others.iter().map(|(id, known)| (*id, known.is_none()));
        others.filter(|(_, is_unknown)| is_due || *is_unknown).collect()
    }

    /// The common time. `unix` is the time of this node's wall clock. `None` while a node that has
    /// just started waits for the clocks of the others.
    pub fn common(&mut self, now: Time, unix: UnixMs) -> Option<UnixMs> {
        self.own_epoch_ms = unix.0.saturating_sub(ms(now));
        bug!(OWN_CLOCK_TRUSTED, return Some(unix));
        let common_ms = self.common_epoch_ms();
        let is_starting = now.since(*self.waits_since.get_or_insert(now)) < START_MAX;
        (!is_starting || self.is_confirmed(common_ms))
            .then(|| UnixMs(common_ms.saturating_add(ms(now))))
    }

    /// Whether the unknown clocks cannot move the median by more than [`WRONG_MS`].
    fn is_confirmed(&self, common_ms: i64) -> bool {
        let members = 1 + self.others.len();
        let agrees = |epoch_ms: &i64| epoch_ms.abs_diff(common_ms) <= WRONG_MS.unsigned_abs();
        let is_majority = 2 * self.epochs_ms().filter(agrees).count() > members;
        reach!(
            "node: a majority of clocks was known, but did not agree",
            if !is_majority && 2 * self.epochs_ms().count() > members
        );
        self.knows_members && (is_majority || self.epochs_ms().count() == members)
    }

    /// The known clocks, with that of this node.
    fn epochs_ms(&self) -> impl Iterator<Item = i64> {
        self.others.values().flatten().map(|reading| reading.epoch_ms).chain([self.own_epoch_ms])
    }

    fn common_epoch_ms(&self) -> i64 {
        let mut epochs: Vec<i64> = self.epochs_ms().collect();
        epochs.sort_unstable();
        epochs[(epochs.len() - 1) / 2]
    }

    /// How far each known clock is ahead of the common time, in milliseconds. Empty if this node
    /// knows only its own.
    #[must_use]
    pub fn ahead_ms(&self) -> BTreeMap<NodeId, i64> {
        let common_ms = self.common_epoch_ms();
        let known =
            self.others.iter().filter_map(|(id, reading)| Some((*id, reading.as_ref()?.epoch_ms)));
        let mut all: BTreeMap<NodeId, i64> = known.collect();
        if !all.is_empty() {
            all.insert(self.me, self.own_epoch_ms);
        }
        all.values_mut().for_each(|epoch_ms| *epoch_ms = epoch_ms.saturating_sub(common_ms));
        all
    }

    /// The clocks that are wrong by more than a second, or right again, if that is new since the
    /// last call. With them, how far they are ahead in milliseconds; 0 if they are right again.
    pub fn changed(&mut self) -> Vec<(NodeId, i64)> {
        let ahead_ms = self.ahead_ms();
        self.reported.retain(|id, _| ahead_ms.contains_key(id));
        let mut changed = Vec::new();
        for (id, ahead_ms) in ahead_ms {
            let reported = self.reported.get(&id).copied().unwrap_or(0);
            let is_wrong = ahead_ms.abs() > WRONG_MS;
            let is_new = if is_wrong {
                reported.abs_diff(ahead_ms) > WRONG_MS.unsigned_abs()
            } else {
                reported != 0
            };
            // A clock that is wrong by almost exactly a second must not fill the log.
            if is_new && (is_wrong || ahead_ms.abs() < WRONG_MS / 2) {
                let ahead_ms = if is_wrong { ahead_ms } else { 0 };
                self.reported.insert(id, ahead_ms);
                changed.push((id, ahead_ms));
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::WallClocks;
    use quorate_membership::{ClusterMetadata, Member};
    use quorate_redis_data::UnixMs;
    use quorate_types::{NodeId, Time};

    const UNIX_MS: i64 = 1_700_000_000_000;

    fn members(count: u64) -> ClusterMetadata {
        let member = |id| Member { id: NodeId(id), ..Member::default() };
        ClusterMetadata::of((1..=count).map(member), 1)
    }

    /// A node that was started at 10 s and knows these clocks. The first one is its own.
    fn clocks(ahead_ms: &[i64]) -> WallClocks {
        let mut clocks = WallClocks::new(NodeId(1));
        clocks.set_members(&members(ahead_ms.len() as u64));
        receive(&mut clocks, 10_010, ahead_ms);
        clocks
    }

    fn receive(clocks: &mut WallClocks, at_ms: i64, ahead_ms: &[i64]) {
        let at = Time::from_millis(at_ms as u64);
        for (id, ahead_ms) in (2..).zip(&ahead_ms[1..]) {
            clocks.on_time(at, at, NodeId(id), UnixMs(UNIX_MS + at_ms + ahead_ms));
        }
        clocks.common(at, UnixMs(UNIX_MS + at_ms + ahead_ms[0]));
    }

    fn common_ms(clocks: &mut WallClocks, at_ms: i64, own_ahead_ms: i64) -> Option<i64> {
        let common =
            clocks.common(Time::from_millis(at_ms as u64), UnixMs(UNIX_MS + at_ms + own_ahead_ms));
        common.map(|common| common.0 - UNIX_MS - at_ms)
    }

    #[test]
    fn the_common_time_is_the_median() {
        for (ahead_ms, expect) in [
            (&[6_000][..], 6_000),
            (&[6_000, 0], 0),
            (&[0, 6_000], 0),
            (&[6_000, 0, 20], 20),
            (&[0, -i64::MAX, 20], 0),
            (&[0, 6_000, 20, 6_000], 20),
            (&[0, 6_000, 20, i64::MAX / 2, -30], 20),
        ] {
            assert_eq!(
                common_ms(&mut clocks(ahead_ms), 10_020, ahead_ms[0]),
                Some(expect),
                "{ahead_ms:?}"
            );
        }
    }

    #[test]
    fn the_bounds_correct_only_a_clock_that_differs() {
        let now = Time::from_millis(10_020);
        // The clocks, the common time, and whether most show it. A reading is exact to 2 ms.
        for (ahead_ms, expect, is_agreed) in [
            (&[6_000][..], 6_000, true),
            (&[0, 1, 2], 0, true),
            (&[120_000, 0, 20], 22, true),
            (&[-120_000, 0, 20], -2, true),
            (&[0, -120_000, 20], 0, true),
            (&[6_000, 0], 2, false),
            (&[0, 6_000, -6_000], 0, false),
            (&[0, 6_000, 20, 6_000], 18, false),
        ] {
            let clocks = clocks(ahead_ms);
            let own = UnixMs(UNIX_MS + 10_020 + ahead_ms[0]);
            let common = clocks.bounds().time(now, own).common;
            assert_eq!(common, Some(UnixMs(UNIX_MS + 10_020 + expect)), "{ahead_ms:?}");
            assert_eq!(clocks.is_agreed(now, own), is_agreed, "{ahead_ms:?}");
        }

        let mut alone = WallClocks::new(NodeId(1));
        for count in [0, 3] {
            alone.set_members(&members(count));
            assert_eq!(alone.bounds().time(now, UnixMs(UNIX_MS)).common, None, "{count}");
        }
        assert!(!alone.is_agreed(now, UnixMs(UNIX_MS)));
    }

    #[test]
    fn a_clock_that_jumps_does_not_change_the_common_time() {
        let mut clocks = clocks(&[0, 10, 20]);
        assert_eq!(common_ms(&mut clocks, 11_000, 3_600_000), Some(20));
        assert_eq!(common_ms(&mut clocks, 12_000, -3_600_000), Some(10));
        receive(&mut clocks, 13_000, &[0, -9_000, 20]);
        assert_eq!(common_ms(&mut clocks, 13_000, 0), Some(0));
    }

    #[test]
    fn a_node_that_starts_waits_for_the_clocks_of_others() {
        let mut clocks = WallClocks::new(NodeId(1));
        clocks.set_members(&members(3));
        assert_eq!(common_ms(&mut clocks, 10_000, 6_000), None);
        assert_eq!(common_ms(&mut clocks, 10_900, 6_000), None);
        assert_eq!(common_ms(&mut clocks, 11_000, 6_000), Some(6_000), "it is alone");
        assert_eq!(
            clocks.receivers(Time::from_millis(11_000)),
            [(NodeId(2), true), (NodeId(3), true)]
        );
        receive(&mut clocks, 11_000, &[6_000, 0]);
        assert_eq!(clocks.receivers(Time::from_millis(11_100)), [(NodeId(3), true)]);
        assert_eq!(
            clocks.receivers(Time::from_millis(12_000)),
            [(NodeId(2), false), (NodeId(3), true)]
        );
    }

    #[test]
    fn a_node_that_starts_trusts_no_single_clock() {
        let mut clocks = WallClocks::new(NodeId(1));
        assert_eq!(common_ms(&mut clocks, 10_000, 0), None, "the members are unknown");
        clocks.set_members(&members(3));
        assert_eq!(common_ms(&mut clocks, 20_000, 0), None, "it could not ask them before");
        receive(&mut clocks, 20_010, &[0, -5_000]);
        assert_eq!(common_ms(&mut clocks, 20_010, 0), None, "either can be wrong");
        assert_eq!(common_ms(&mut clocks, 20_010, -4_990), Some(-5_000), "most agree");
        receive(&mut clocks, 20_020, &[0, -5_000, 7_000]);
        assert_eq!(common_ms(&mut clocks, 20_020, 0), Some(0), "all are known");
    }

    #[test]
    fn the_message_with_the_shortest_round_trip_counts() {
        let mut clocks = clocks(&[0, 0]);
        let mut receive = |sent_ms: u64, now_ms: u64, unix_ms: i64| {
            let sent_at = Time::from_millis(sent_ms);
            let now = Time::from_millis(now_ms);
            clocks.on_time(sent_at, now, NodeId(2), UnixMs(UNIX_MS + unix_ms));
            clocks.ahead_ms()[&NodeId(2)]
        };
        assert_eq!(receive(10_500, 10_700, 10_700), 0, "it was sent at the end of this time");
        assert_eq!(receive(11_000, 13_000, 90_000), 0, "it took too long");
        assert_eq!(receive(13_000, 13_200, 19_100), 6_000, "the clock was changed");
        assert_eq!(receive(14_000, 14_010, 20_010), 6_005);
    }

    #[test]
    fn a_wrong_clock_is_reported_once() {
        let mut clocks = clocks(&[0, 6_000, 20]);
        assert_eq!(clocks.changed(), [(NodeId(2), 5_980)]);
        for (ahead_ms, expect) in
            [(6_500, None), (900, None), (8_000, Some(7_980)), (30, Some(0)), (900, None)]
        {
            receive(&mut clocks, 11_000, &[0, ahead_ms, 20]);
            let expect: Vec<_> = expect.map(|ahead_ms| (NodeId(2), ahead_ms)).into_iter().collect();
            assert_eq!(clocks.changed(), expect, "{ahead_ms}");
        }
        receive(&mut clocks, 12_000, &[-5_000, 0, 20]);
        assert_eq!(clocks.changed(), [(NodeId(1), -5_000)]);
    }
}

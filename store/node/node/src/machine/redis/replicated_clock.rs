//! The time at which commands are executed. It determines when keys expire.
//!
//! **Problem:** a lock of ten seconds must last ten seconds on any leader. But the wall clocks of
//! nodes differ, and people change them.
//!
//! **Idea:** like leases (ADR 5), keys use a time that the log replicates. Each entry contains the
//! time of its execution, and the leader adds the time on its monotonic clock since then. The first
//! leader starts with the [common time](crate::WallClocks) of the members. If that differs later, a
//! leader converts absolute times: those that clients send (`EXPIREAT`), and those of backups.
//!
//! **Invariant:** this time never goes back, and is never faster than the leader's monotonic clock.
//!
//! A follower counts on from the entries, so that it knows the time when it is elected. But an
//! entry that was in flight during an outage is applied long after its time. So an entry that is
//! late, compared with an earlier one of the same leader, does not set the time back.
//!
//! While all nodes are down, no entry advances the time. So a node stores its wall clock when it
//! stops. After a restart, it adds the time on its wall clock since then. It does so until it
//! applies an entry of a leader that has been elected since the restart, because this leader knows
//! the time better. If there is no such entry, it does so until it becomes the leader itself.
//!
//! A stored time holds only for one leader and one wall clock. The time of the next leader is
//! behind by as long as the last entry took to reach it, and a snapshot has the wall clock of its
//! sender. In both cases, a restart adds nothing. So a replica with keys that expire makes its own
//! time durable for each leader.

use crate::wall_clocks::WallTime;
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Term, Time, bug, reach};
use std::time::Duration;

const NS_PER_MS: u64 = 1_000_000;
/// Smaller differences of the wall clock are ignored, so that clients read back the same times that
/// they sent. Each restart or change of the leader loses a little time. So a key can outlive an
/// absolute time by up to this much.
const SAME_MS: u64 = 500;

/// What the times of clients are corrected by, if the wall clock is `ahead_ms` ahead of the time of
/// the log.
#[must_use]
pub fn shown_ahead_ms(ahead_ms: i64) -> i64 {
    if ahead_ms.unsigned_abs() < SAME_MS { 0 } else { ahead_ms }
}

/// The time since a stop is not exact, because a node reads its wall clock a little before it
/// stores it. So this is subtracted: a key may exist a little longer, but never shorter.
const INEXACT_MS: i64 = 100;

/// Two monotonic clocks drift apart by at most one part in this many. A time daemon that corrects a
/// wall clock gradually also changes the speed of the monotonic one: chrony by up to a twelfth.
const DRIFT_PARTS: i64 = 10;
/// If a leader's entries seem late for longer than this, by their own times, the clock of this node
/// may have jumped. It is no outage, because a leader without a majority resigns much sooner.
const LATE_ENTRIES_MAX: Duration = Duration::from_secs(60);

/// The stored time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    pub at: UnixMs,
    /// The term of the leader whose time `at` continues.
    pub term: Term,
    /// The wall clock of `node` at that moment; 0 if it was not known.
    pub unix: UnixMs,
    pub node: NodeId,
}

impl Moment {
    pub const NONE: Moment =
        Moment { at: UnixMs(0), term: Term(0), unix: UnixMs(0), node: NodeId(0) };
}

#[derive(Debug)]
pub(super) struct ReplicatedClock {
    me: NodeId,
    /// The wall clock minus this node's time, in ms.
    offset_ms: Option<i64>,
    /// How far the wall clock is ahead of the common time, if that is known.
    skew_ms: Option<i64>,
    /// A replicated time, and this node's time at that moment if it is known.
    anchor: (UnixMs, Option<Time>),
    /// The term of the leader whose time the anchor has.
    term: Term,
    /// How far the common time is ahead of the replicated time.
    ahead_ms: i64,
    /// The last stored time from before the restart, until it is no longer needed.
    stopped: Option<Moment>,
    /// The first term with a known leader since this node was started.
    first_term: Option<Term>,
}

fn ms(time: Time) -> i64 {
    i64::try_from(time.0 / NS_PER_MS).unwrap_or(i64::MAX)
}

impl ReplicatedClock {
    /// Continues from the last stored time.
    pub fn new(me: NodeId, last: Moment) -> ReplicatedClock {
        let mut is_own = last.node == me;
        bug!(WALL_CLOCK_OF_SENDER, is_own = true);
        let stopped = (is_own && last.unix.0 > 0).then_some(last);
        ReplicatedClock {
            me,
            offset_ms: None,
            skew_ms: None,
            anchor: (last.at, None),
            term: last.term,
            ahead_ms: 0,
            stopped,
            first_term: None,
        }
    }

    /// Sets this node's time, which was not known when the clock was created.
    pub fn begin(&mut self, now: Time) {
        self.anchor.1.get_or_insert(now);
    }

    pub fn set_wall_clock(&mut self, now: Time, time: WallTime) {
        self.offset_ms = Some(time.own.0.saturating_sub(ms(now)));
        self.skew_ms = time.common.map(|common| time.own.0.saturating_sub(common.0));
        if self.anchor.0.0 == 0 {
            self.anchor = (time.unix(), Some(now));
        }
        self.compare(now);
    }

    /// Updates how far the common time is ahead.
    fn compare(&mut self, now: Time) {
        let Some(unix) = self.common(now) else { return };
        let ahead_ms = unix.0.saturating_sub(self.now(now).0);
        let distance_ms = ahead_ms.unsigned_abs();
        // The time of a restarted replica is old until the next entry. Then it must convert like
        // the others again.
        if ahead_ms.abs_diff(self.ahead_ms) >= SAME_MS || distance_ms < SAME_MS / 2 {
            self.ahead_ms = shown_ahead_ms(ahead_ms);
        }
    }

    /// The common time, or else the wall clock, if that is known.
    pub fn common(&self, now: Time) -> Option<UnixMs> {
        self.unix(now).map(|unix| UnixMs(unix.0.saturating_sub(self.skew_ms.unwrap_or(0))))
    }

    /// Whether no leader has set the time, and this node has only its own clock to do so.
    pub fn awaits_common_time(&self) -> bool {
        self.term == Term(0) && self.skew_ms.is_none()
    }

    /// The wall clock, if it is known. It measures the time since a stop: even a wrong clock does
    /// that well, and the common time can be unknown after a start.
    fn unix(&self, now: Time) -> Option<UnixMs> {
        self.offset_ms.map(|offset_ms| UnixMs(ms(now).saturating_add(offset_ms)))
    }

    /// The replicated time when this node stopped, plus what has passed on its wall clock since.
    fn since_stop(&self, now: Time) -> Option<UnixMs> {
        let stopped = self.stopped?;
        let unix = self.unix(now)?;
        let passed_ms = unix.0.saturating_sub(stopped.unix.0).saturating_sub(INEXACT_MS);
        Some(UnixMs(stopped.at.0.saturating_add(passed_ms)))
    }

    /// The leader of `term` is running.
    pub fn on_leader(&mut self, term: Term) {
        self.first_term.get_or_insert(term);
    }

    /// An entry of another leader, of `term`, has this time.
    pub fn follow(&mut self, now: Time, at: UnixMs, term: Term) {
        let mut is_other_leader = term != self.term;
        reach!(
            "node: a restarted replica got the time of another leader",
            if is_other_leader && self.stopped.is_some()
        );
        bug!(TIME_OF_EARLIER_LEADER, is_other_leader = false);
        // An entry of a leader from before the restart does not show what has passed since the
        // stop.
        if is_other_leader || self.first_term.is_some_and(|first| term >= first) {
            self.stopped = None;
        }

        let mut is_late = self.is_late(now, at, term);
        bug!(LATE_ENTRY_SETS_TIME, is_late = false);
        if !is_late {
            self.anchor = (at, Some(now));
            self.term = term;
        }
        assert!(self.counted(now) >= at, "the time is never before that of the last entry");
    }

    /// Whether an entry with this time took longer to be applied than that of the anchor. In doubt
    /// it did not: a key may exist longer, but never shorter.
    fn is_late(&self, now: Time, at: UnixMs, term: Term) -> bool {
        // The time of another leader can be behind by any amount, and its keys expire by that time.
        // Term 0 has no leader: its time is from a wall clock.
        let mut is_same_leader = term == self.term && term != Term(0);
        bug!(LEADERS_SHARE_TIME, is_same_leader = true);
        // The times of a leader only grow. An anchor that is later was a stored estimate.
        let since_anchor_ms = at.0.saturating_sub(self.anchor.0.0);
        let is_recent = u64::try_from(since_anchor_ms)
            .is_ok_and(|since_ms| Duration::from_millis(since_ms) <= LATE_ENTRIES_MAX);

        // Drift must not count as a delay, or a fast follower would get further and further ahead.
        let delay_ms = self.counted(now).0.saturating_sub(at.0);
        is_same_leader && is_recent && delay_ms > since_anchor_ms / DRIFT_PARTS
    }

    /// This node is the leader and has applied all earlier entries. From now on, only its monotonic
    /// clock is used.
    pub fn lead(&mut self, now: Time, term: Term) {
        if self.since_stop(now).is_some() {
            self.anchor = (self.now(now), Some(now));
            self.stopped = None;
        }

        // The first leader may have counted from its own clock so far.
        let differs = |common: &UnixMs| common.0.abs_diff(self.now(now).0) >= SAME_MS;
        if self.term == Term(0)
            && let Some(common) = self.common(now).filter(differs)
        {
            self.anchor = (common, Some(now));
        }

        self.term = term;
        self.compare(now);
    }

    /// The time that a command is executed with now.
    pub fn now(&self, now: Time) -> UnixMs {
        let at = self.counted(now);
        self.since_stop(now).map_or(at, |expected| at.max(expected))
    }

    /// The time of the anchor, plus what has passed on the monotonic clock since.
    fn counted(&self, now: Time) -> UnixMs {
        let (at, since) = self.anchor;
        let passed = i64::try_from(now.since(since.unwrap_or(now)).as_millis()).unwrap_or(i64::MAX);
        UnixMs(at.0.saturating_add(passed))
    }

    /// How far the common time is ahead of [`ReplicatedClock::now`].
    pub fn wall_clock_ahead_ms(&self) -> i64 {
        self.ahead_ms
    }

    /// The time to store in the tables.
    pub fn moment(&self, now: Time) -> Moment {
        // While the stored time is in use, the next restart also needs it.
        self.stopped.unwrap_or_else(|| self.present(now))
    }

    /// The current time, also while the stored one is in use.
    pub fn present(&self, now: Time) -> Moment {
        let unix = self.unix(now).unwrap_or(UnixMs(0));
        Moment { at: self.now(now), term: self.term, unix, node: self.me }
    }

    /// When [`ReplicatedClock::now`] will be later than `at`, in this node's time.
    pub fn when_after(&self, at: UnixMs) -> Time {
        let (latest, since) = self.anchor;
        let left_ms = at.0.saturating_add(1).saturating_sub(latest.0);
        since.unwrap_or_default() + Duration::from_millis(u64::try_from(left_ms).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::{Moment, ReplicatedClock};
    use crate::{WallTime, bugs};
    use quorate_redis_data::UnixMs;
    use quorate_types::{NodeId, Term, Time};

    const ME: NodeId = NodeId(1);
    const STOPPED: Moment =
        Moment { at: UnixMs(1_000), term: Term(1), unix: UnixMs(5_000), node: ME };

    fn at(ms: u64) -> Time {
        Time::from_millis(ms)
    }

    #[test]
    fn time_follows_the_leaders_monotonic_clock_and_not_its_wall_clock() {
        let mut clock = ReplicatedClock::new(ME, Moment::NONE);
        clock.begin(at(100));
        clock.set_wall_clock(at(100), UnixMs(5_000).into());
        assert_eq!(clock.now(at(200)), UnixMs(5_100), "it starts with the first wall clock");
        // The wall clock is set an hour ahead, then back.
        clock.set_wall_clock(at(200), UnixMs(3_605_100).into());
        assert_eq!((clock.now(at(300)), clock.wall_clock_ahead_ms()), (UnixMs(5_200), 3_600_000));
        clock.set_wall_clock(at(300), UnixMs(5_210).into());
        assert_eq!((clock.now(at(300)), clock.wall_clock_ahead_ms()), (UnixMs(5_200), 0));
        // Another node leads, and this one takes over from it.
        clock.follow(at(400), UnixMs(5_290), Term(1));
        clock.lead(at(1_000), Term(9));
        assert_eq!(clock.now(at(1_000)), UnixMs(5_890));
    }

    #[test]
    fn the_first_leader_starts_with_the_common_time() {
        let mut clock = ReplicatedClock::new(ME, Moment::NONE);
        clock.set_wall_clock(at(0), WallTime { own: UnixMs(125_000), common: None });
        assert!(clock.awaits_common_time());

        clock.set_wall_clock(at(7), WallTime { own: UnixMs(125_007), common: Some(UnixMs(5_007)) });
        assert!(!clock.awaits_common_time());
        clock.lead(at(8), Term(1));
        assert_eq!((clock.now(at(9)), clock.wall_clock_ahead_ms()), (UnixMs(5_009), 0));
    }

    #[test]
    fn a_wrong_clock_measures_only_the_time_since_the_stop() {
        let stopped = Moment { unix: UnixMs(121_000), ..STOPPED };
        for common in [None, Some(UnixMs(61_000))] {
            let mut clock = ReplicatedClock::new(ME, stopped);
            clock.set_wall_clock(at(7), WallTime { own: UnixMs(181_000), common });
            clock.lead(at(7), Term(9));
            assert_eq!(clock.now(at(7)), UnixMs(60_900), "{common:?}");
            assert!(common.is_none() || clock.wall_clock_ahead_ms() == 0);
        }
    }

    #[test]
    fn a_replica_that_has_caught_up_converts_times_like_the_others() {
        let mut clock = ReplicatedClock::new(ME, Moment::NONE);
        // How old the last entry is when it is applied, and the difference that clients get.
        let ages =
            [(499, 0), (2_000, 2_000), (1_900, 2_000), (400, 0), (500, 500), (499, 500), (129, 0)];
        for (age_ms, expect) in ages {
            clock.follow(at(7), UnixMs(5_000 - age_ms), Term(1));
            clock.set_wall_clock(at(7), UnixMs(5_000).into());
            assert_eq!(clock.wall_clock_ahead_ms(), expect, "{age_ms}");
        }
    }

    #[test]
    fn the_time_since_the_stop_is_added_unless_an_entry_has_a_later_time() {
        let check = |followed: Option<i64>, expect: i64| {
            let mut clock = ReplicatedClock::new(ME, STOPPED);
            clock.begin(at(7));
            clock.set_wall_clock(at(7), UnixMs(65_000).into());
            followed.into_iter().for_each(|moment| clock.follow(at(7), UnixMs(moment), Term(1)));
            clock.lead(at(7), Term(9));
            assert_eq!(clock.now(at(7)), UnixMs(expect), "{followed:?}");
            clock.set_wall_clock(at(8), UnixMs(3_665_001).into());
            assert_eq!(clock.now(at(8)), UnixMs(expect + 1), "a leader uses its monotonic clock");
        };
        check(None, 60_900);
        check(Some(1_200), 60_900);
        check(Some(60_950), 60_950);
        check(Some(70_000), 70_000);
    }

    #[test]
    fn the_time_of_a_running_leader_replaces_the_wall_clock() {
        let check = |term: Term, expect: i64| {
            let mut clock = ReplicatedClock::new(ME, Moment { term, ..STOPPED });
            clock.begin(at(7));
            // The node was down for two seconds, and its wall clock is an hour ahead now.
            clock.set_wall_clock(at(7), UnixMs(3_607_000).into());
            clock.on_leader(Term(4));
            clock.follow(at(7), UnixMs(3_000), term);
            clock.lead(at(8), Term(9));
            assert_eq!(clock.now(at(8)), UnixMs(expect), "{term:?}");
        };
        check(Term(4), 3_001);
        check(Term(5), 3_001);
        // The entry may be from before the stop.
        check(Term(3), 3_602_901);
    }

    #[test]
    fn the_time_of_the_stop_is_stored_until_this_node_leads() {
        let mut clock = ReplicatedClock::new(ME, STOPPED);
        clock.begin(at(7));
        clock.set_wall_clock(at(7), UnixMs(65_000).into());
        clock.follow(at(7), UnixMs(1_200), Term(1));
        assert_eq!(clock.moment(at(8)), STOPPED, "the node may stop again");
        clock.lead(at(8), Term(9));
        assert_eq!(
            clock.moment(at(8)),
            Moment { at: UnixMs(60_901), term: Term(9), unix: UnixMs(65_001), node: ME }
        );
    }

    /// Otherwise, the keys of the last entry would expire early.
    #[test]
    fn the_stored_time_of_another_leader_or_another_node_adds_nothing() {
        let time = |me, term| {
            let mut clock = ReplicatedClock::new(me, STOPPED);
            clock.set_wall_clock(at(7), UnixMs(65_000).into());
            clock.follow(at(7), UnixMs(1_200), term);
            clock.lead(at(7), Term(9));
            clock.now(at(7)).0
        };
        for (bug, me, term) in [
            (bugs::TIME_OF_EARLIER_LEADER, ME, Term(2)),
            (bugs::WALL_CLOCK_OF_SENDER, NodeId(2), Term(1)),
        ] {
            assert_eq!(time(me, term), 1_200, "{bug:?}");
            assert_eq!(bug.inject_into(|| time(me, term)).unwrap(), 60_900, "{bug:?}");
        }
    }

    /// The time with which a follower leads right after these entries. Each has the follower's time
    /// when it is applied, its own time, and its term.
    fn leads_after(entries: &[(u64, i64, u64)]) -> i64 {
        let mut clock = ReplicatedClock::new(ME, Moment::NONE);
        let mut now = at(0);
        for (applied_ms, entry_ms, term) in entries {
            now = at(*applied_ms);
            clock.follow(now, UnixMs(*entry_ms), Term(*term));
        }
        clock.lead(now, Term(9));
        clock.now(now).0
    }

    #[test]
    fn entries_that_an_outage_has_delayed_do_not_set_the_time_back() {
        for entries in [
            &[(1_000, 1_000, 1), (16_500, 1_500, 1)][..],
            &[(1_000, 1_000, 1), (3_600_000, 6_000, 1), (3_600_001, 6_600, 1)],
            // There are two outages.
            &[(1_000, 1_000, 1), (20_000, 1_000, 1), (40_000, 2_000, 1)],
            // The first entry was late itself.
            &[(9_000, 1_000, 1), (9_500, 9_500, 1), (30_000, 9_600, 1)],
            // Each leader has its own time.
            &[(1_000, 4_000, 1), (2_000, 2_000, 2), (30_000, 2_100, 2)],
        ] {
            let (applied_ms, entry_ms, _) = entries[entries.len() - 1];
            assert_eq!(leads_after(entries), applied_ms.cast_signed(), "{entries:?}");
            let found = bugs::LATE_ENTRY_SETS_TIME.inject_into(|| leads_after(entries));
            assert_eq!(found.unwrap(), entry_ms, "{entries:?}");
        }
    }

    /// Otherwise, its keys would expire early.
    #[test]
    fn a_leader_whose_time_is_behind_sets_the_time_back() {
        for entries in
            [[(1_000, 1_000, 1), (9_000, 1_100, 2)], [(1_000, 1_000, 0), (9_000, 1_100, 0)]]
        {
            assert_eq!(leads_after(&entries), 1_100, "{entries:?}");
            let found = bugs::LEADERS_SHARE_TIME.inject_into(|| leads_after(&entries));
            assert_eq!(found.unwrap(), 9_000, "{entries:?}");
        }
    }

    #[test]
    fn a_follower_with_a_fast_clock_does_not_get_ahead() {
        for count in 1..=20_u64 {
            let entries =
                (1..=count).map(|number| (number * 5_500, number.cast_signed() * 5_000, 1));
            assert_eq!(leads_after(&entries.collect::<Vec<_>>()), count.cast_signed() * 5_000);
        }
    }

    #[test]
    fn a_jump_of_the_followers_clock_is_forgotten() {
        let after_jump = |entry_ms: i64| (3_600_000 + entry_ms.cast_unsigned(), entry_ms, 1);
        let mut entries = vec![(1_000, 1_000, 1), after_jump(2_000), after_jump(61_000)];
        assert_eq!(leads_after(&entries), 3_661_000, "so far, it looks like an outage");
        entries.push(after_jump(61_001));
        assert_eq!(leads_after(&entries), 61_001);

        // A snapshot has the time of a node whose clock had jumped.
        assert_eq!(leads_after(&[(1_000, 3_601_000, 1), (2_000, 2_000, 1)]), 2_000);
    }

    #[test]
    fn when_after_returns_the_first_later_moment() {
        for latest in [0, 4_999, 70_000] {
            let mut clock = ReplicatedClock::new(ME, Moment::NONE);
            clock.follow(at(100), UnixMs(latest), Term(1));
            for expiry in [latest, latest + 1, latest + 12_345] {
                let when = clock.when_after(UnixMs(expiry));
                assert!(clock.now(when).0 > expiry, "{latest} {expiry}");
                assert!(clock.now(Time(when.0 - 1)).0 <= expiry, "{latest} {expiry}");
            }
        }
    }
}

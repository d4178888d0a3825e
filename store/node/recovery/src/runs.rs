//! Recognizes a copy of a member's data directory.
//!
//! **Problem:** a copy has the id of the member, but not its latest votes and entries. Nothing in
//! it shows that.
//!
//! **Idea:** a directory lists its runs, and how far its log has got in each. Peers remember the
//! latest one. They refuse a list that lacks it, and any other run while that one is still
//! connected.
//!
//! **Invariant:** a directory that has lost nothing is never refused as older, unless a copy has
//! run in its place.
//!
//! Source: ADR 52.

use quorate_storage::Run;
use quorate_types::{NodeId, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// How many runs a directory lists. A peer that has missed more of them accepts it.
pub const RUNS_MAX: usize = 64;
/// A run counts as ended if its connections are silent for this long. A machine that loses power
/// does not close them.
pub const SILENCE: Duration = Duration::from_secs(3);

/// Why a process is not accepted as a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunRefusal {
    /// Another process of the member is connected.
    SecondProcess,
    /// Its directory lacks writes that the member has made.
    OlderDisk,
}

/// Adds the run that begins with this random `token`. The log has reached `next_batch`.
pub(crate) fn begin(runs: &mut Vec<Run>, token: u64, next_batch: u64) {
    runs.last_mut().into_iter().for_each(|last| last.next_batch = next_batch);
    runs.push(Run { number: runs.last().map_or(1, |last| last.number + 1), token, next_batch: 0 });
    runs.drain(..runs.len().saturating_sub(RUNS_MAX));
}

/// Replaces the list by one that every peer accepts.
pub(crate) fn override_peers(runs: &mut Vec<Run>, unix_s: u32) {
    let number = runs.last().map_or(0, |last| last.number).max(u64::from(unix_s) << 24) + (1 << 24);
    *runs = vec![Run { number, ..Run::default() }];
}

/// The latest run of each other member.
#[derive(Debug, Default)]
pub struct PeerRuns {
    seen: BTreeMap<NodeId, Run>,
    /// The number of open connections of that run, and when data last arrived on one of them.
    open: BTreeMap<NodeId, (usize, Time)>,
}

impl PeerRuns {
    #[must_use]
    pub fn new(seen: BTreeMap<NodeId, Run>) -> PeerRuns {
        PeerRuns { seen, open: BTreeMap::new() }
    }

    /// What the data directory should remember.
    #[must_use]
    pub fn seen(&self) -> &BTreeMap<NodeId, Run> {
        &self.seen
    }

    /// Forgets the nodes that are refused for another reason.
    pub fn forget(&mut self, is_removed: impl Fn(NodeId) -> bool) {
        self.open.retain(|_, (count, _)| *count > 0);
        self.seen.retain(|id, _| !is_removed(*id) || self.open.contains_key(id));
    }

    /// Checks a process that lists these `runs`, the current one last. It is then the latest run of
    /// `from`.
    ///
    /// # Errors
    /// [`RunRefusal`]; nothing has changed.
    pub fn admit(&mut self, now: Time, from: NodeId, runs: &[Run]) -> Result<(), RunRefusal> {
        let current = runs.last().ok_or(RunRefusal::OlderDisk)?;
        let seen = *self.seen.entry(from).or_insert(*current);
        if seen.token == current.token {
            return Ok(());
        }
        let mut is_alive =
            self.open.get(&from).is_some_and(|(count, at)| *count > 0 && now.since(*at) < SILENCE);
        bug!(SECOND_PROCESS_ACCEPTED, is_alive = false);
        if is_alive {
            return Err(RunRefusal::SecondProcess);
        }
        let mut has_seen =
            runs.iter().any(|run| run.token == seen.token && run.next_batch >= seen.next_batch);
        bug!(OLDER_DISK_ACCEPTED, has_seen = true);
        if !has_seen && runs[0].number <= seen.number {
            return Err(RunRefusal::OlderDisk);
        }
        self.seen.insert(from, *current);
        self.open.remove(&from);
        Ok(())
    }

    /// Whether the run with this token is the latest one of `from`. Connections of others must end.
    #[must_use]
    pub fn is_latest(&self, from: NodeId, token: u64) -> bool {
        self.seen.get(&from).is_some_and(|seen| seen.token == token)
    }

    pub fn on_connected(&mut self, now: Time, from: NodeId, token: u64) {
        if self.is_latest(from, token) {
            self.open.entry(from).or_default().0 += 1;
            self.on_heard(now, from, token, 0);
        }
    }

    /// Data of a run has arrived. Its log has reached at least `next_batch`.
    pub fn on_heard(&mut self, now: Time, from: NodeId, token: u64, next_batch: u64) {
        if let Some(seen) = self.seen.get_mut(&from).filter(|seen| seen.token == token) {
            seen.next_batch = seen.next_batch.max(next_batch);
            self.open.entry(from).or_default().1 = now;
        }
    }

    pub fn on_closed(&mut self, from: NodeId, token: u64) {
        if self.is_latest(from, token) {
            self.open.entry(from).and_modify(|(count, _)| *count = count.saturating_sub(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: NodeId = NodeId(2);

    fn started(runs: &[Run], token: u64, next_batch: u64) -> Vec<Run> {
        let mut runs = runs.to_vec();
        begin(&mut runs, token, next_batch);
        runs
    }

    #[test]
    fn a_copy_is_refused_and_the_member_is_not() {
        let mut peer = PeerRuns::default();
        let first = started(&[], 11, 0);
        assert_eq!(peer.admit(Time(0), MEMBER, &first), Ok(()));
        peer.on_connected(Time(0), MEMBER, 11);
        peer.on_heard(Time(0), MEMBER, 11, 50);
        assert_eq!(
            peer.admit(Time(1), MEMBER, &started(&first, 12, 50)),
            Err(RunRefusal::SecondProcess)
        );
        let later = Time(0) + SILENCE;
        let mut copy = started(&first, 13, 49);
        assert_eq!(
            peer.admit(later, MEMBER, &copy),
            Err(RunRefusal::OlderDisk),
            "from the same run"
        );
        assert_eq!(peer.admit(later, MEMBER, &started(&first, 14, 50)), Ok(()));
        assert!(!peer.is_latest(MEMBER, 11));
        copy = started(&started(&copy, 15, 60), 16, 70);
        assert_eq!(
            peer.admit(later, MEMBER, &copy),
            Err(RunRefusal::OlderDisk),
            "more starts do not help"
        );
        override_peers(&mut copy, 0);
        assert_eq!(peer.admit(later, MEMBER, &started(&copy, 17, 70)), Ok(()));
    }

    #[test]
    fn a_peer_may_miss_any_number_of_runs() {
        let mut runs = started(&[], 1, 0);
        let seen = BTreeMap::from([(MEMBER, runs[0])]);
        for token in 2..3 * RUNS_MAX as u64 {
            begin(&mut runs, token, token);
            assert_eq!(PeerRuns::new(seen.clone()).admit(Time(0), MEMBER, &runs), Ok(()));
        }
    }
}

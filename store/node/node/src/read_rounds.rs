//! Reads that wait for a read index, of etcd and Redis clients alike.
//!
//! Reads that arrive together share a *round*, which requests one read index. **Invariant:** the
//! round of a read starts after the read has arrived. So once it is confirmed, the replica shows
//! everything that was acknowledged before.

use quorate_types::Time;
use std::collections::BTreeMap;
use std::ops::RangeBounds;

pub(crate) struct ReadRounds<T> {
    started: u64,
    confirmed: u64,
    /// When each round started, and its reads.
    rounds: BTreeMap<u64, (Time, Vec<T>)>,
    len: usize,
}

impl<T> Default for ReadRounds<T> {
    fn default() -> Self {
        ReadRounds { started: 0, confirmed: 0, rounds: BTreeMap::new(), len: 0 }
    }
}

impl<T> ReadRounds<T> {
    /// Returns the number of a new round.
    pub fn start(&mut self) -> u64 {
        self.started += 1;
        self.started
    }

    /// The number of the round that starts next.
    pub fn next(&self) -> u64 {
        self.started + 1
    }

    /// Lets reads wait for the round that has just started.
    pub fn hold(&mut self, now: Time, reads: Vec<T>) {
        self.len += reads.len();
        assert!(
            self.rounds.insert(self.started, (now, reads)).is_none(),
            "these reads need a new round"
        );
    }

    /// The confirmation of a round counts for all earlier ones.
    pub fn confirm(&mut self, round: u64) {
        self.confirmed = self.confirmed.max(round);
    }

    /// The newest confirmed round.
    pub fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// How many reads wait.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The rounds that are held, and when they started. The oldest is first.
    pub fn starts(&self) -> impl DoubleEndedIterator<Item = (u64, Time)> + '_ {
        self.rounds.iter().map(|(round, (at, _))| (*round, *at))
    }

    /// Removes these rounds. Returns when the newest one started, if there is one, and all their
    /// reads.
    pub fn take(&mut self, rounds: impl RangeBounds<u64> + Clone) -> (Option<Time>, Vec<T>) {
        let mut started_at = None;
        let mut taken = Vec::new();
        while let Some(round) = self.rounds.range(rounds.clone()).next().map(|(round, _)| *round) {
            let (at, reads) = self.rounds.remove(&round).expect("it was just found");
            started_at = Some(at);
            if taken.is_empty() { taken = reads } else { taken.extend(reads) }
        }
        self.len -= taken.len();
        (started_at, taken)
    }

    /// Drops the reads for which `keep` is false.
    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.rounds.values_mut().for_each(|(_, reads)| reads.retain(&mut keep));
        self.len = self.rounds.values().map(|(_, reads)| reads.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::ReadRounds;
    use quorate_types::Time;

    #[test]
    fn rounds_end_alone_or_together_and_the_newest_one_gives_the_time() {
        let mut rounds = ReadRounds::default();
        for (at, reads) in
            [(10, vec!['a', 'b']), (20, vec!['c']), (30, vec![]), (40, vec!['d', 'e'])]
        {
            rounds.start();
            rounds.hold(Time(at), reads);
        }
        assert_eq!(rounds.take(2..=2), (Some(Time(20)), vec!['c']));
        assert_eq!(rounds.take(2..=2), (None, vec![]));
        rounds.retain(|read| *read != 'd');
        rounds.confirm(3);
        rounds.confirm(1);
        assert_eq!(rounds.take(..=rounds.confirmed()), (Some(Time(30)), vec!['a', 'b']));
        assert_eq!((rounds.len(), rounds.starts().collect::<Vec<_>>()), (1, vec![(4, Time(40))]));
    }
}

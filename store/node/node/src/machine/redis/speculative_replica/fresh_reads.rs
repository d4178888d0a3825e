//! The reads that wait for a round, and what the rounds prove about the age of this replica.
//!
//! **Invariant:** a read leaves its round as confirmed only if the round has started after the read
//! arrived. The data counts as up to date as of the start of a confirmed round, never its end.

use crate::declaration::Keyspace;
use crate::machine::redis::local_reads::LocalReads;
use crate::machine::redis::used_keys::UsedKeys;
use crate::messages::redis_messages::RedisRequest;
use crate::read_rounds::ReadRounds;
use quorate_redis_data::Eviction;
use quorate_types::Time;
use std::time::Duration;

/// How many reads can wait for a round. More go to the leader.
const WAITING_MAX: usize = 65_536;
/// How long a round can take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct FreshReads {
    /// Says when a read needs no round.
    local: LocalReads,
    /// The keys that clients have read here, for a leader that evicts the least used keys.
    used_keys: Option<UsedKeys>,
    /// The leader also uses them for the responses that it holds.
    rounds: ReadRounds<RedisRequest>,
    /// Whether the last round took too long.
    is_behind: bool,
    /// The oldest unconfirmed round of this node as the leader, and when it started.
    proof: Option<(u64, Time)>,
    /// Whether reads that the leader has executed wait for a round that has not started.
    needs_round: bool,
    /// Reads that wait for the next step without an allowance. On a follower, they need no further
    /// round.
    postponed: Vec<RedisRequest>,
    /// How many reads this node has executed as a follower.
    executed: u64,
    /// How many requests it has forwarded instead.
    forwarded: u64,
}

impl FreshReads {
    pub fn new(local: LocalReads, eviction: Option<Eviction>) -> FreshReads {
        let used_keys = eviction
            .filter(|eviction| eviction.policy.depends_on_use())
            .map(|_| UsedKeys::default());
        FreshReads {
            local,
            used_keys,
            rounds: ReadRounds::default(),
            is_behind: false,
            proof: None,
            needs_round: false,
            postponed: Vec::new(),
            executed: 0,
            forwarded: 0,
        }
    }

    pub fn declare(&mut self, keyspace: &Keyspace) {
        self.local.declare(keyspace);
        let is_needed =
            keyspace.eviction().is_some_and(|eviction| eviction.policy.depends_on_use());
        self.used_keys = is_needed.then(|| self.used_keys.take().unwrap_or_default());
    }

    /// The value of [`LocalReads::up_to_date_at`].
    pub fn up_to_date_at(&self) -> Option<Time> {
        self.local.up_to_date_at()
    }

    /// When the leader must learn which keys were read here.
    pub fn next_report(&self) -> Option<Time> {
        self.used_keys.as_ref()?.next_deadline()
    }

    /// How many reads wait.
    pub fn len(&self) -> usize {
        self.rounds.len() + self.postponed.len()
    }

    /// When the oldest round has taken too long.
    pub fn next_deadline(&self) -> Option<Time> {
        self.rounds.starts().next().map(|(_, at)| at + TIMEOUT)
    }

    /// Removes all reads.
    pub fn take_all(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.is_behind = false;
        self.proof = None;
        std::mem::take(&mut self.postponed).into_iter().chain(self.rounds.take(..).1)
    }

    /// Removes the reads whose round has taken too long.
    pub fn take_late(&mut self, now: Time) -> Vec<RedisRequest> {
        let late = self.rounds.starts().take_while(|(_, at)| *at + TIMEOUT <= now).last();
        self.is_behind |= late.is_some();
        late.map_or_else(Vec::new, |(round, _)| self.rounds.take(..=round).1)
    }

    /// On a follower: removes the reads whose round is confirmed.
    pub fn take_confirmed(&mut self, now: Time) -> Vec<RedisRequest> {
        let (started_at, reads) = self.rounds.take(..=self.rounds.confirmed());
        if let Some(at) = started_at {
            self.is_behind = false;
            self.local.on_proved(now, at);
        }
        reads
    }

    /// Drops the reads in rounds for which `keep` is false.
    pub fn retain(&mut self, keep: impl FnMut(&RedisRequest) -> bool) {
        self.rounds.retain(keep);
    }

    pub fn postpone(&mut self, reads: impl IntoIterator<Item = RedisRequest>) {
        self.postponed.extend(reads);
    }

    pub fn take_postponed(&mut self) -> Vec<RedisRequest> {
        std::mem::take(&mut self.postponed)
    }

    /// Whether the last proof is recent enough for this read, so that it needs no round.
    pub fn allows(&self, now: Time, read: &RedisRequest) -> bool {
        self.local.are_allowed(now, read.max_staleness)
    }

    /// As [`LocalReads::need_proof`].
    pub fn needs_proof(&self, now: Time, read: &RedisRequest) -> bool {
        self.local.need_proof(now, read.max_staleness)
    }

    /// Whether this follower is behind, and no round could show that it has caught up.
    pub fn is_behind_without_round(&self) -> bool {
        self.is_behind && self.rounds.starts().next().is_none()
    }

    /// Whether more reads should wait for a round here. Otherwise they go to the leader.
    pub fn has_capacity(&self) -> bool {
        !self.is_behind && self.len() < WAITING_MAX
    }

    /// On a follower: starts a round for which these reads wait, and returns its number.
    pub fn start_round(&mut self, now: Time, reads: Vec<RedisRequest>) -> u64 {
        self.local.request_proof(now);
        let round = self.rounds.start();
        self.rounds.hold(now, reads);
        round
    }

    /// On the leader: a read was executed that needs the next round.
    pub fn require_round(&mut self) {
        self.needs_round = true;
    }

    pub fn needs_round(&self) -> bool {
        self.needs_round
    }

    /// The number of the round that starts next.
    pub fn next_round(&self) -> u64 {
        self.rounds.next()
    }

    /// On the leader: starts a round that confirms that it still leads, and returns its number.
    pub fn start_proof(&mut self, now: Time) -> u64 {
        self.needs_round = false;
        self.local.request_proof(now);
        let round = self.rounds.start();
        self.proof.get_or_insert((round, now));
        round
    }

    pub fn on_confirmed(&mut self, round: u64) {
        self.rounds.confirm(round);
    }

    /// The newest confirmed round.
    pub fn confirmed(&self) -> u64 {
        self.rounds.confirmed()
    }

    /// On the leader: a round has confirmed that nobody acknowledged newer data before it started.
    pub fn take_proof(&mut self, now: Time) {
        let confirmed = self.rounds.confirmed();
        if let Some((_, at)) = self.proof.take_if(|(round, _)| *round <= confirmed) {
            self.local.on_proved(now, at);
        }
    }

    /// Whether the leader must learn which keys are read here.
    pub fn reports_used_keys(&self) -> bool {
        self.used_keys.is_some()
    }

    /// A follower has executed this read.
    pub fn on_executed(&mut self, now: Time, read: &RedisRequest) {
        self.executed += 1;
        if let Some(used) = &mut self.used_keys {
            for command in read.commands().iter().filter(|command| command.touches()) {
                used.note(now, command);
            }
        }
    }

    /// The request that reports the used keys to the leader, if it is due.
    pub fn take_report(&mut self, now: Time) -> Option<RedisRequest> {
        self.used_keys.as_mut()?.take_due(now)
    }

    pub fn on_forwarded(&mut self, count: usize) {
        self.forwarded += count as u64;
    }

    pub fn executed(&self) -> u64 {
        self.executed
    }

    pub fn forwarded(&self) -> u64 {
        self.forwarded
    }
}

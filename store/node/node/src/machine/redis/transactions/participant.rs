//! The participant of two-phase commit: which requests must wait for a lock, and when to query a
//! coordinator.
//!
//! Prepared transactions lock keys in the data, and routers lock them in memory. **Invariant:** a
//! request that writes or locks a key waits behind earlier requests for this key, so nobody waits
//! forever. The holder of a lock never does, because these wait for it.

use super::lock_queue::LockQueue;
use super::router_locks::RouterLocks;
use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{
    Command, Dataset, Effect, Group, LockId, ShardRequest, Step, TransactionId, UnixMs, Watched,
};
use quorate_types::{Bytes, Term, Time, bug, reach};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The time until the outcome of a prepared transaction is queried, and between two queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(in super::super) struct Participant {
    waiting: LockQueue,
    router_locks: RouterLocks,
    /// When to query the outcome of each prepared transaction.
    query_at: BTreeMap<TransactionId, Time>,
    /// For each coordinator, the term before which its transactions were queried early.
    queried_before: BTreeMap<usize, Term>,
}

/// How a request uses keys.
#[derive(Default)]
struct Uses<'a> {
    /// Databases and keys whose versions it needs.
    watched: Vec<(u16, &'a Bytes)>,
    commands: &'a [Command],
    access: Access,
    /// The locks of its router.
    lock: Option<LockId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Access {
    /// It changes nothing.
    #[default]
    Read,
    /// It executes its commands.
    Execute,
    /// It executes its commands tentatively, and locks all its keys.
    Prepare,
    /// It locks its keys for writing.
    Lock,
}

impl<'a> Uses<'a> {
    fn of(body: &'a ShardRequest, own_step: Option<&'a Step>) -> Uses<'a> {
        let uses = |watched: &'a [Watched], commands: &'a [Command], access, lock| {
            let watched = watched.iter().map(|watched| (watched.database, &watched.key)).collect();
            Uses { watched, commands, access, lock }
        };
        let of_keys = |keys: &'a [(u16, Bytes)], access, lock| Uses {
            watched: keys.iter().map(|(database, key)| (*database, key)).collect(),
            commands: &[],
            access,
            lock,
        };
        match (body, own_step) {
            (ShardRequest::Commands(commands), _) => uses(&[], commands, Access::Execute, None),
            (ShardRequest::Transaction { watched, commands }, _) => {
                uses(watched, commands, Access::Execute, None)
            }
            (ShardRequest::Requeue { command, .. }, _) => {
                uses(&[], std::slice::from_ref(command), Access::Execute, None)
            }
            (ShardRequest::Watch(keys), _) => of_keys(keys, Access::Read, None),
            (ShardRequest::Lock { id, keys, .. }, _) => of_keys(keys, Access::Lock, Some(*id)),
            (
                ShardRequest::ReadValues { watched, .. } | ShardRequest::Rehearse { watched, .. },
                _,
            ) => uses(watched, &[], Access::Read, None),
            (ShardRequest::DryRun(input), _) => uses(&[], &input.commands, Access::Read, None),
            (ShardRequest::Prepare { step, lock, .. }, _) => {
                uses(&step.watched, &step.commands, Access::Prepare, *lock)
            }
            // Until the other shards have prepared, a coordinator needs nothing.
            (ShardRequest::Coordinate(transaction), Some(step)) => {
                uses(&step.watched, &step.commands, Access::Execute, transaction.lock)
            }
            _ => Uses::default(),
        }
    }

    fn keys(&self) -> impl Iterator<Item = &'a Bytes> {
        self.watched.iter().map(|(_, key)| *key).chain(self.commands.iter().flat_map(Command::keys))
    }

    /// Whether it is the write of an optimistic attempt.
    fn can_begin_again(&self) -> bool {
        self.lock.is_some() && self.access != Access::Lock
    }

    fn takes_locks(&self) -> bool {
        matches!(self.access, Access::Prepare | Access::Lock)
    }

    /// The commands that may change keys.
    fn writes(&self) -> impl Iterator<Item = &'a Command> {
        self.commands
            .iter()
            .filter(|command| self.access != Access::Read && !command.spec().only_reads())
    }

    /// Whether it locks the whole shard, or deletes all keys.
    fn needs_all(&self) -> bool {
        let has_no_keys = |command: &Command| command.keys().next().is_none();
        self.access == Access::Prepare && self.commands.iter().any(has_no_keys)
            || self
                .writes()
                .any(|command| has_no_keys(command) && command.spec().group != Group::Script)
    }
}

impl Participant {
    /// How many requests wait.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no request waits, and no router has a lock.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.router_locks.is_empty()
    }

    /// The databases and keys that a request names. `own_step` is that of the coordinator.
    pub fn keys_of<'a>(
        body: &'a ShardRequest,
        own_step: Option<&'a Step>,
    ) -> Vec<(u16, &'a Bytes)> {
        let Uses { mut watched, commands, .. } = Uses::of(body, own_step);
        watched.extend(
            commands.iter().flat_map(|command| command.keys().map(|key| (command.database(), key))),
        );
        watched
    }

    /// The keys for [`Participant::wait`], if a request cannot be executed now. `own_step` is that
    /// of the coordinator.
    pub fn conflict(
        &self,
        body: &ShardRequest,
        own_step: Option<&Step>,
        dataset: &Dataset,
        at: UnixMs,
    ) -> Option<Vec<Bytes>> {
        bug!(LOCKS_IGNORED, return None);
        bug!(SECOND_READ_IGNORES_LOCKS, {
            if matches!(body, ShardRequest::Transaction { watched, .. } if !watched.is_empty())
                && body.is_read()
            {
                return None;
            }
        });
        let uses = Uses::of(body, own_step);
        if uses.needs_all() && (dataset.has_locks() || !self.router_locks.is_empty()) {
            return Some(Vec::new());
        }
        let is_prepared = uses.watched.iter().any(|(database, key)| {
            dataset.is_locked(*database, key, uses.access == Access::Lock, at)
        }) || uses.commands.iter().any(|command| dataset.is_blocked(command, at));
        reach!(
            "node: the second read of a shard met a prepared transaction",
            if is_prepared && !uses.watched.is_empty() && body.is_read()
        );
        let must_wait = if self.is_preceded(&uses) { !uses.can_begin_again() } else { is_prepared };
        must_wait.then(|| uses.keys().cloned().collect())
    }

    /// Whether this step of an optimistic attempt must be refused instead of waiting. Its other
    /// steps may have locked keys that the holder of a lock finds out about only later, so both
    /// would wait until that lock expires.
    pub fn must_yield(&self, body: &ShardRequest, own_step: Option<&Step>) -> bool {
        let uses = Uses::of(body, own_step);
        uses.can_begin_again() && self.is_preceded(&uses)
    }

    /// Whether another router has locked one of the keys, or an earlier request waits for one.
    fn is_preceded(&self, uses: &Uses<'_>) -> bool {
        let is_of_other = |key| self.router_locks.excludes(key, uses.lock);
        let is_locked = if uses.takes_locks() {
            uses.keys().any(is_of_other)
        } else {
            uses.writes().flat_map(Command::keys).any(is_of_other)
        };
        let takes_turns = (uses.takes_locks() || uses.writes().next().is_some())
            && !uses.lock.is_some_and(|id| self.router_locks.contains(id));
        let is_behind = || {
            uses.keys().any(|key| self.waiting.needs(key))
                || uses.access == Access::Prepare && self.waiting.holds_back_prepares()
        };
        is_locked || takes_turns && is_behind()
    }

    /// Whether these effects change a key that a router has locked. A script can do that with
    /// undeclared keys.
    pub fn is_violated_by(&self, effects: &[Effect]) -> bool {
        let mut keys = effects.iter().flat_map(|effect| effect.change.keys()).flatten();
        !self.router_locks.is_empty() && keys.any(|key| self.router_locks.excludes(key, None))
    }

    /// Lets a request wait until a lock ends. Without keys, it needs all.
    ///
    /// # Errors
    /// Its origin, if too many wait.
    pub fn wait(&mut self, request: RedisRequest, keys: Vec<Bytes>) -> Result<(), Origin> {
        self.waiting.push(request, keys)
    }

    /// Executes a [`ShardRequest::Lock`] that has no conflict.
    pub fn lock(&mut self, now: Time, id: LockId, keys: &[(u16, Bytes)], duration_ms: u64) {
        let keys = keys.iter().map(|(_, key)| key.clone()).collect();
        self.router_locks.lock(now, id, keys, Duration::from_millis(duration_ms));
    }

    /// Releases the lock of a router. Returns the requests that can try again.
    pub fn unlock(&mut self, id: LockId) -> VecDeque<RedisRequest> {
        if self.router_locks.unlock(id) { self.take_waiting() } else { VecDeque::new() }
    }

    /// Returns the requests that can try again, because locks have expired or were undone.
    pub fn take_unblocked(&mut self, now: Time, dataset: &Dataset) -> VecDeque<RedisRequest> {
        let has_ended =
            self.router_locks.expire(now) || self.router_locks.is_empty() && !dataset.has_locks();
        if has_ended { self.take_waiting() } else { VecDeque::new() }
    }

    /// Removes all waiting requests, in order of arrival.
    pub fn take_waiting(&mut self) -> VecDeque<RedisRequest> {
        self.waiting.take_all()
    }

    /// Drops the waiting requests for which `keep` is false. If there are some, returns all others:
    /// they may have waited behind these.
    pub fn drop_unless(
        &mut self,
        keep: impl FnMut(&RedisRequest) -> bool,
    ) -> VecDeque<RedisRequest> {
        self.waiting.drop_unless(keep)
    }

    /// The prepared transactions whose outcome must be queried now. Those of earlier leaders are in
    /// the data.
    pub fn take_queries(&mut self, now: Time, dataset: &Dataset) -> Vec<TransactionId> {
        let before = std::mem::take(&mut self.query_at);
        let mut due = Vec::new();
        bug!(PREPARE_NEVER_RESOLVED, return due);
        for id in dataset.prepared_transactions() {
            let at = before.get(&id).copied();
            due.extend(at.is_some_and(|at| at <= now).then_some(id));
            self.query_at.insert(id, at.filter(|at| *at > now).unwrap_or(now + QUERY_INTERVAL));
        }
        due
    }

    /// The transaction `blocked` has found a key locked. Returns those of `prepared` that earlier
    /// leaders of its coordinator have begun, once for each term. Nobody sends an abort for these,
    /// so they must be queried now.
    pub fn take_orphans(
        &mut self,
        blocked: TransactionId,
        prepared: impl Iterator<Item = TransactionId>,
    ) -> Vec<TransactionId> {
        bug!(PREPARE_NEVER_RESOLVED, return Vec::new());
        let before = self.queried_before.entry(blocked.coordinator).or_default();
        if *before >= blocked.term {
            return Vec::new();
        }
        *before = blocked.term;
        prepared
            .filter(|id| id.coordinator == blocked.coordinator && id.term < blocked.term)
            .collect()
    }

    /// This leadership is over. Returns the waiting requests.
    pub fn clear(&mut self) -> VecDeque<RedisRequest> {
        std::mem::take(self).take_waiting()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_redis_data::Transaction;

    const ID: TransactionId = TransactionId { coordinator: 1, term: Term(1), number: 1 };
    const NOW: Time = Time(1);

    fn command(line: &'static str) -> Command {
        Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap()
    }

    fn execute(line: &'static str) -> ShardRequest {
        ShardRequest::Commands(vec![command(line)])
    }

    fn prepare(line: &'static str, lock: Option<u64>) -> ShardRequest {
        let step = Box::new(Step { watched: Vec::new(), commands: vec![command(line)] });
        ShardRequest::Prepare { id: ID, waits: true, step, lock: lock.map(LockId) }
    }

    fn lock(id: u64, key: &'static str) -> ShardRequest {
        ShardRequest::Lock { id: LockId(id), keys: vec![(0, key.into())], duration_ms: 1_000 }
    }

    fn check(
        participant: &Participant,
        dataset: &Dataset,
        pass: &[ShardRequest],
        wait: &[ShardRequest],
    ) {
        for (body, waits) in
            pass.iter().map(|body| (body, false)).chain(wait.iter().map(|body| (body, true)))
        {
            assert_eq!(
                participant.conflict(body, None, dataset, UnixMs(0)).is_some(),
                waits,
                "{body:?}"
            );
        }
    }

    /// A shard that has prepared a transaction with this command.
    fn prepared(line: &'static str) -> Dataset {
        let mut dataset = Dataset::new(1);
        dataset.record();
        let transaction = Transaction { watched: Vec::new(), commands: vec![command(line)] };
        dataset.prepare(UnixMs(0), 0, ID, &transaction, usize::MAX).unwrap();
        dataset
    }

    #[test]
    fn a_prepared_transaction_excludes_conflicting_requests() {
        let pass =
            [execute("GET a"), prepare("GET a", None), execute("SET b 1"), execute("DBSIZE")];
        let wait = [execute("SET a 1"), lock(1, "a"), execute("FLUSHALL"), prepare("DBSIZE", None)];
        check(&Participant::default(), &prepared("GET a"), &pass, &wait);
        let wait = [execute("GET b"), execute("FCALL f 0"), execute("FUNCTION LIST"), lock(1, "b")];
        check(
            &Participant::default(),
            &prepared("FUNCTION FLUSH"),
            &[ShardRequest::Query { id: ID }],
            &wait,
        );
    }

    #[test]
    fn the_holder_of_a_lock_and_readers_pass_those_who_wait_for_it() {
        let mut participant = Participant::default();
        let dataset = Dataset::new(1);
        participant.lock(NOW, LockId(1), &[(0, "a".into())], 1_000);
        let writer = RedisRequest::new(Origin::Here(1), execute("MSET a 1 b 1"), Time(9));
        let keys = participant.conflict(&writer.body, None, &dataset, UnixMs(0)).unwrap();
        participant.wait(writer, keys).unwrap();
        let pass = [
            execute("GET a"),
            ShardRequest::Watch(vec![(0, "b".into())]),
            prepare("DEL a b", Some(1)),
            lock(2, "c"),
        ];
        let wait = [
            execute("DEL a"),
            execute("DEL b"),
            lock(2, "b"),
            prepare("GET a", None),
            execute("FLUSHDB"),
        ];
        // The write of another optimistic attempt is refused instead.
        let yields = [Some(2), Some(1), None]
            .map(|lock| participant.must_yield(&prepare("GET a", lock), None));
        assert_eq!(yields, [true, false, false]);
        check(&participant, &dataset, &pass, &wait);
        assert_eq!([2, 1].map(|id| participant.unlock(LockId(id)).len()), [0, 1]);
        assert!(participant.is_idle());
    }

    #[test]
    fn the_lock_of_a_dead_router_expires() {
        let mut participant = Participant::default();
        let dataset = Dataset::new(1);
        participant.lock(Time(0), LockId(1), &[(0, "a".into())], u64::MAX);
        participant
            .wait(RedisRequest::new(Origin::Here(1), execute("DEL a"), Time(9)), vec!["a".into()])
            .unwrap();
        assert_eq!(
            [3_999, 4_000]
                .map(|ms| participant.take_unblocked(Time::from_millis(ms), &dataset).len()),
            [0, 1]
        );
    }

    #[test]
    fn an_old_prepared_transaction_is_queried_at_intervals() {
        let mut participant = Participant::default();
        let dataset = prepared("INCR a");
        let queries = [0, 499, 500, 600, 1_000]
            .map(|ms| participant.take_queries(Time::from_millis(ms), &dataset).len());
        assert_eq!(queries, [0, 0, 1, 0, 1]);
    }

    #[test]
    fn transactions_of_a_former_coordinator_are_queried_once_when_its_successor_is_blocked() {
        let id = |coordinator, term| TransactionId { coordinator, term: Term(term), number: 1 };
        let mut participant = Participant::default();
        let prepared = [id(5, 2), id(5, 3), id(6, 1)];
        let orphans =
            [2, 3, 2, 3].map(|term| participant.take_orphans(id(5, term), prepared.into_iter()));
        assert_eq!(orphans, [vec![], vec![id(5, 2)], vec![], vec![]]);
    }
}

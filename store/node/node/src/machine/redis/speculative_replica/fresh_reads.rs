//! Reads without an entry in the log.
//!
//! **Problem:** a replica does not know how far it is behind. **Idea:** reads that arrive together request one read
//! index. Once the replica has applied the log up to there, it shows everything that was acknowledged before they
//! arrived. So the leader does not execute them. They are also faster than on the leader, whose data is ahead of the
//! log: there, a read waits until what it saw is committed. **Invariant:** a read is executed here only after a round
//! that started when the read had arrived.
//!
//! If this takes too long, reads go to the leader until a round shows that this replica has caught up.
//!
//! The leader needs a round too, because another one may have replaced it. If the keyspace permits stale reads, it
//! serves them without one, like any replica. They wait for a commit only if an entry in flight changes their keys.
//!
//! Source: Raft dissertation §6.4 (read index, followers).

use super::SpeculativeReplica;
use super::evaluate::STEPS_PER_TURN;
use crate::coverage_points;
use crate::declaration::Keyspace;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::machine::redis::local_reads::LocalReads;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::machine::redis::used_keys::UsedKeys;
use crate::read_rounds::ReadRounds;
use crate::redis_messages::RedisResponse;
use crate::redis_messages::{Origin, Quorum, RedisRequest};
use quorate_redis_data::{Eviction, ShardRequest, ShardResponse, TOGETHER, UnixMs};
use quorate_types::{Term, Time, bug};
use std::time::Duration;

/// How many reads can wait for a round. More go to the leader.
const WAITING_MAX: usize = 65_536;
/// How long a round can take.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct FreshReads {
    /// Says when a read needs no round.
    local: LocalReads,
    /// The keys that clients have read here, for a leader that evicts the least used keys.
    used_keys: Option<UsedKeys>,
    /// The leader uses them too, but holds its responses elsewhere.
    pub rounds: ReadRounds<RedisRequest>,
    /// Whether the last round took too long.
    is_behind: bool,
    /// The oldest unconfirmed round of this node as the leader, and when it started.
    proof: Option<(u64, Time)>,
}

impl FreshReads {
    pub fn new(local: LocalReads, eviction: Option<Eviction>) -> FreshReads {
        let used_keys =
            eviction.filter(|eviction| eviction.policy.depends_on_use()).map(|_| UsedKeys::default());
        FreshReads { local, used_keys, rounds: ReadRounds::default(), is_behind: false, proof: None }
    }

    pub fn declare(&mut self, keyspace: &Keyspace) {
        self.local.declare(keyspace);
        let is_needed = keyspace.eviction().is_some_and(|eviction| eviction.policy.depends_on_use());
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
        self.rounds.len()
    }

    /// When the oldest round has taken too long.
    pub fn next_deadline(&self) -> Option<Time> {
        self.rounds.starts().next().map(|(_, at)| at + TIMEOUT)
    }

    /// Removes all reads.
    pub fn take_all(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.is_behind = false;
        self.proof = None;
        self.rounds.take(..).1.into_iter()
    }

    /// Removes the reads whose round has taken too long.
    fn take_late(&mut self, now: Time) -> Vec<RedisRequest> {
        let late = self.rounds.starts().take_while(|(_, at)| *at + TIMEOUT <= now).last();
        self.is_behind |= late.is_some();
        late.map_or_else(Vec::new, |(round, _)| self.rounds.take(..=round).1)
    }
}

fn is_read(request: &RedisRequest) -> bool {
    matches!(request.body, ShardRequest::Commands(_)) && request.body.is_read()
}

impl SpeculativeReplica {
    /// Handles requests while another node leads. Executes reads, at once if the keyspace's level allows that,
    /// otherwise after a round. Forwards everything else.
    pub(super) fn follow(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let has_copy = self.has_copy();
        let mut forwarded = self.fresh_reads.take_late(now);
        if !forwarded.is_empty() {
            coverage_points::FOLLOWER_BEHIND.reach();
        }
        // A deleted copy never catches up.
        let mut is_hopeless = !has_copy;
        bug!(READ_WAITS_FOR_DELETED_COPY, is_hopeless = false);
        if is_hopeless {
            forwarded.extend(self.fresh_reads.take_all());
        }
        if let (Some(at), requests) = self.fresh_reads.rounds.take(..=self.fresh_reads.rounds.confirmed()) {
            self.fresh_reads.is_behind = false;
            self.fresh_reads.local.on_proved(now, at);
            if self.in_flight.is_empty() && has_copy {
                forwarded.extend(self.execute_here(now, requests, out));
            } else {
                forwarded.extend(requests);
            }
        }
        let may_read = has_copy && self.in_flight.is_empty();
        let may_wait = has_copy && !self.fresh_reads.is_behind && self.fresh_reads.len() < WAITING_MAX;
        let mut ready = Vec::new();
        let mut waiting = Vec::new();
        let mut is_proof_needed = false;
        for request in self.queue.take_all() {
            let is_read = is_read(&request);
            is_proof_needed |= is_read
                && (self.fresh_reads.local.need_proof(now, request.max_staleness)
                    || self.fresh_reads.is_behind && self.fresh_reads.rounds.starts().next().is_none());
            if is_read && may_read && self.is_recent(now, &request) {
                ready.push(request);
            } else if matches!(request.origin, Origin::Member(..)) {
                // The member that forwarded it will find the new leader.
                self.decline(request, out);
            } else if is_read && may_wait {
                waiting.push(request);
            } else {
                forwarded.push(request);
            }
        }
        forwarded.extend(self.execute_here(now, ready, out));
        if !waiting.is_empty() || is_proof_needed && has_copy {
            self.fresh_reads.local.request_proof(now);
            self.confirm_read(None, out);
            self.fresh_reads.rounds.hold(now, waiting);
        }
        if !forwarded.is_empty() {
            self.counted.passed_on += forwarded.len() as u64;
            let group = self.group;
            let quorum = Quorum::default();
            out.push(MachineEffect::ToNode(Input::Redis { group, requests: forwarded, quorum }));
        }
        if let Some(report) = self.fresh_reads.used_keys.as_mut().and_then(|used| used.take_due(now)) {
            let group = self.group;
            let quorum = Quorum::default();
            out.push(MachineEffect::ToNode(Input::Redis { group, requests: vec![report], quorum }));
        }
    }

    /// Whether the committed data of this node is recent enough for a read.
    fn is_recent(&self, now: Time, read: &RedisRequest) -> bool {
        let mut is_allowed = self.fresh_reads.local.are_allowed(now, read.max_staleness);
        bug!(FOLLOWER_READ_TOO_EARLY, is_allowed = true);
        is_allowed && self.has_range_of(read) && read.seen <= self.applied().0
    }

    /// Starts a round that confirms that this node still leads. Returns it if these responses must wait for it. Reads
    /// that may be stale do not, but now and then a round must prove how stale they are.
    pub(super) fn confirm_responses(
        &mut self,
        now: Time,
        term: Term,
        responses: &[(RedisRequest, ShardResponse)],
        out: &mut Vec<MachineEffect>,
    ) -> Option<u64> {
        let mut requests = responses.iter().map(|(request, _)| request);
        let may_be_stale = requests.clone().all(|request| is_read(request) && self.is_recent(now, request));
        if may_be_stale && !requests.any(|read| self.fresh_reads.local.need_proof(now, read.max_staleness)) {
            return None;
        }
        let round = self.prove_leadership(now, term, out);
        (!may_be_stale).then_some(round)
    }

    /// Starts a round that confirms that this node still leads, and returns its number.
    fn prove_leadership(&mut self, now: Time, term: Term, out: &mut Vec<MachineEffect>) -> u64 {
        self.fresh_reads.local.request_proof(now);
        let round = self.confirm_read(Some(term), out);
        self.fresh_reads.proof.get_or_insert((round, now));
        round
    }

    /// On the leader: executes and removes the stale reads whose keys are committed. In the queue, they would wait for
    /// the requests of other clients, and so for a round trip to another replica.
    pub(super) fn serve_stale_reads(
        &mut self,
        now: Time,
        requests: &mut Vec<RedisRequest>,
        out: &mut Vec<MachineEffect>,
    ) {
        let would_wait = !self.in_flight.is_empty() || !self.held.is_empty();
        let Some(term) = self.leadership.evaluating().filter(|_| would_wait && !self.is_split_in_flight())
        else {
            return;
        };
        let is_ready = |read: &mut RedisRequest| {
            self.is_recent(now, read) && is_read(read) && self.reads_only_committed_keys(read)
        };
        let reads: Vec<RedisRequest> = requests.extract_if(.., is_ready).collect();
        if reads.is_empty() {
            return;
        }
        coverage_points::STALE_READ_OVERTOOK.reach();
        if reads.iter().any(|read| self.fresh_reads.local.need_proof(now, read.max_staleness)) {
            self.prove_leadership(now, term, out);
        }
        requests.extend(self.execute_here(now, reads, out));
    }

    fn reads_only_committed_keys(&self, read: &RedisRequest) -> bool {
        bug!(UNCOMMITTED_KEY_READ, return true);
        read.commands().iter().all(|command| {
            let mut keys = command.keys().peekable();
            let names_its_keys = keys.peek().is_some() && !command.reads_computed_keys();
            names_its_keys && !keys.any(|key| self.in_flight.changes(key, &self.dataset))
        })
    }

    /// On the leader: a round has confirmed that nobody acknowledged newer data before it started.
    pub(super) fn take_proof(&mut self, now: Time) {
        let confirmed = self.fresh_reads.rounds.confirmed();
        if let Some((_, at)) = self.fresh_reads.proof.take_if(|(round, _)| *round <= confirmed) {
            self.fresh_reads.local.on_proved(now, at);
        }
    }

    /// Whether a read assumes another range, meets a fence, or must wait until a transaction is finished.
    fn needs_leader(&self, request: &RedisRequest, at: UnixMs) -> bool {
        let mut has_moved = !self.has_range_of(request);
        bug!(RANGE_CHECKED_EARLY, has_moved = false);
        if has_moved || !self.fence.allows_local(&request.body) {
            return true;
        }
        bug!(FOLLOWER_IGNORES_LOCKS, return false);
        self.dataset.has_prepared()
            && request.commands().iter().any(|command| self.dataset.is_blocked(command, at))
    }

    /// Executes reads on the committed data. Returns those that need the leader.
    fn execute_here(
        &mut self,
        now: Time,
        requests: Vec<RedisRequest>,
        out: &mut Vec<MachineEffect>,
    ) -> Vec<RedisRequest> {
        if requests.is_empty() {
            return requests;
        }
        let follows = !self.leads();
        // Only an entry removes an expired key, so a follower shows no key as expired before that.
        let at = self.dataset.next_expiry().map_or(UnixMs(i64::MAX), |at| at).min(self.clock.now(now));
        let (blocked, requests): (Vec<_>, Vec<_>) =
            requests.into_iter().partition(|request| self.needs_leader(request, at));
        let steps = self.dataset.steps();
        let mut done = 0;
        for requests in requests.chunks(TOGETHER) {
            self.dataset.read_ahead(requests.iter().flat_map(RedisRequest::commands).take(TOGETHER));
            for request in requests {
                if self.dataset.steps() - steps >= STEPS_PER_TURN {
                    break;
                }
                done += 1;
                if let Some(used) = self.fresh_reads.used_keys.as_mut().filter(|_| follows) {
                    let touching = request.commands().iter().filter(|command| command.touches());
                    touching.for_each(|command| used.note(now, command));
                }
                let mut reply_limit = ReplyLimit::new(request.origin, &self.dataset);
                let mut replies = Vec::new();
                for command in request.commands() {
                    if !replies.is_empty() && !reply_limit.is_left_for(command, &self.dataset) {
                        break;
                    }
                    let reply = self.dataset.read(at, self.rng.next_u64(), command);
                    replies.push(reply_limit.take(&reply, &self.dataset).err().unwrap_or(reply));
                }
                let body = ShardResponse::Replies(replies);
                self.respond(request.origin, Ok(RedisResponse { body, seen: self.applied().0 }), out);
            }
        }
        if follows {
            coverage_points::READ_ON_FOLLOWER.reach();
            self.counted.local_reads += done as u64;
        }
        if done < requests.len() {
            // The clients get the replies so far first.
            self.queue.put_first(requests.into_iter().skip(done));
            self.queue.pause_until(now + Duration::from_nanos(1));
        }
        blocked
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Input, MachineEffect, Origin, RedisRequest, SpeculativeReplica, TIMEOUT};
    use crate::bugs;
    use crate::declaration::Declarations;
    use crate::machine::redis::LocalReads;
    use crate::machine::redis::rows::Position;
    use crate::redis_messages::RedisResponse;
    use crate::redis_messages::{ToGroup, ToMachine};
    use quorate_consensus::raft::Configuration;
    use quorate_redis_data::{Command, ShardRequest, ShardResponse};
    use quorate_resp::Reply;
    use quorate_table::{MemoryTables, Tables};
    use quorate_types::{Bytes, LogIndex, Term, Time};

    /// A replica that does not lead.
    fn follower() -> SpeculativeReplica {
        let mut replica = SpeculativeReplica::of(&MemoryTables::default());
        replica.on_other(LogIndex(1), Term(1), &mut Vec::new());
        replica
    }

    #[test]
    fn a_node_without_a_copy_sends_reads_to_the_leader() {
        let mut replica = SpeculativeReplica::of(&MemoryTables::default());
        let effects = step(&mut replica, Time::from_millis(1), get(1));
        assert!(matches!(effects[..], [MachineEffect::ToNode(Input::Redis { .. })]), "{effects:?}");
    }

    #[test]
    fn reads_that_wait_go_to_the_leader_when_the_copy_is_deleted() {
        let mut replica = follower();
        let now = Time::from_millis(1);
        started_round(&step(&mut replica, now, get(1)));
        let mut tables = MemoryTables::default();
        tables.commit(replica.without_data(now, Configuration::default())).unwrap();
        replica.reload(now, &tables, None, Position::read(&tables).unwrap(), &mut Vec::new()).unwrap();
        let effects = step(&mut replica, now, None);
        assert!(matches!(effects[..], [MachineEffect::ToNode(Input::Redis { .. })]), "{effects:?}");
    }

    #[test]
    fn a_read_that_waits_for_a_deleted_copy_is_noticed() {
        let test = reads_that_wait_go_to_the_leader_when_the_copy_is_deleted;
        assert!(bugs::READ_WAITS_FOR_DELETED_COPY.inject_into(test).is_err());
    }

    fn step(replica: &mut SpeculativeReplica, now: Time, message: Option<ToMachine>) -> Vec<MachineEffect> {
        let mut effects = Vec::new();
        message.into_iter().for_each(|message| replica.on_message(now, message, &mut effects));
        replica.work(now, &mut effects);
        effects
    }

    fn get(client: u64) -> Option<ToMachine> {
        send(client, "GET a", None)
    }

    fn send(client: u64, line: &'static str, max_staleness: Option<Duration>) -> Option<ToMachine> {
        let args = line.split(' ').map(Bytes::from).collect();
        let body = ShardRequest::Commands(vec![Command::parse(args, 0).unwrap()]);
        let request = RedisRequest::new(Origin::Here(client), body, Time(u64::MAX));
        Some(ToMachine::Execute { requests: vec![RedisRequest { max_staleness, ..request }] })
    }

    #[test]
    fn a_stale_read_on_the_leader_waits_only_for_writes_to_its_keys() {
        let is_served = |write, read, max_staleness_s: Option<u64>| {
            let mut replica = follower();
            let now = Time::from_millis(1);
            replica.on_role(Term(1), true, &mut Vec::new());
            replica.on_other(LogIndex(1), Term(1), &mut Vec::new());
            step(&mut replica, now, get(1));
            step(&mut replica, now, Some(ToMachine::ReadConfirmed { round: 1 }));
            step(&mut replica, now, send(2, "SET source 1", None));
            step(&mut replica, now, send(3, write, None));
            let effects = step(&mut replica, now, send(4, read, max_staleness_s.map(Duration::from_secs)));
            effects.iter().any(|effect| matches!(effect, MachineEffect::Respond { sequence: 4, .. }))
        };
        for (write, read) in
            [("SET b 1", "GET a"), ("SET aA 1", "GET a"), ("SET b 1", "MGET a c"), ("GET a", "GET a")]
        {
            assert!(is_served(write, read, Some(9)), "{write}, {read}");
            assert!(!is_served(write, read, None), "{write}, and a linearizable {read}");
        }
        for (write, read) in [
            ("SET a 1", "GET a"),
            ("SET b 1", "MGET a b"),
            ("RENAME source a", "GET a"),
            ("COPY source a", "GET a"),
            ("ZADD a@0 1 player", "ZSCORE a player"),
            ("FLUSHDB", "GET a"),
            ("SET b 1", "DBSIZE"),
            ("SET b 1", "SORT_RO a GET *"),
        ] {
            assert!(!is_served(write, read, Some(9)), "{write}, {read}");
        }
    }

    fn started_round(effects: &[MachineEffect]) -> u64 {
        let [
            MachineEffect::ToNode(Input::FromMachine {
                message: ToGroup::ConfirmRead { round, term: None },
                ..
            }),
        ] = effects
        else {
            panic!("{effects:?}")
        };
        *round
    }

    #[test]
    fn a_read_waits_for_a_round_that_started_after_its_arrival() {
        let mut replica = follower();
        let now = Time::from_millis(1);
        let first = started_round(&step(&mut replica, now, get(1)));
        let second = started_round(&step(&mut replica, now, get(2)));
        let replies_to = |effects: Vec<MachineEffect>| match &effects[..] {
            [
                MachineEffect::Respond {
                    sequence,
                    response: Ok(RedisResponse { body: ShardResponse::Replies(replies), .. }),
                },
            ] => {
                assert_eq!(replies[..], [Reply::Null]);
                *sequence
            }
            _ => panic!("{effects:?}"),
        };
        assert_eq!(replies_to(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round: first }))), 1);
        assert_eq!(replies_to(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round: second }))), 2);
    }

    #[test]
    fn a_leader_serves_stale_reads_without_a_round_as_long_as_they_are_fresh_enough() {
        let declared = "[[keyspace]]\nname = \"a\"\nlevel = \"sequential\"\nmax_staleness_ms = 100";
        let mut replica = follower();
        replica.fresh_reads.local = LocalReads::new(Declarations::parse(declared).unwrap().get("a").unwrap());
        replica.on_role(Term(1), true, &mut Vec::new());
        replica.on_other(LogIndex(1), Term(1), &mut Vec::new());
        let mut check = |at_ms, message, expect: (usize, Option<u64>)| {
            let effects = step(&mut replica, Time::from_millis(at_ms), message);
            let count =
                effects.iter().filter(|effect| matches!(effect, MachineEffect::Respond { .. })).count();
            let round = effects.iter().find_map(|effect| match effect {
                MachineEffect::ToNode(Input::FromMachine {
                    message: ToGroup::ConfirmRead { round, .. },
                    ..
                }) => Some(*round),
                _ => None,
            });
            assert_eq!((count, round), expect, "at {at_ms} ms");
        };
        check(1000, get(1), (0, Some(1)));
        check(1010, Some(ToMachine::ReadConfirmed { round: 1 }), (1, None));
        check(1020, get(2), (1, None));
        check(1060, get(3), (1, Some(2)));
        check(1099, get(4), (1, None));
        check(1100, get(5), (0, Some(3)));
        check(1110, Some(ToMachine::ReadConfirmed { round: 2 }), (0, None));
        check(1120, get(6), (1, None));
        check(1130, Some(ToMachine::ReadConfirmed { round: 3 }), (1, None));
    }

    #[test]
    fn reads_go_to_the_leader_until_this_replica_has_caught_up() {
        let mut replica = follower();
        let mut now = Time::from_millis(1);
        let is_forward =
            |effect: &MachineEffect| matches!(effect, MachineEffect::ToNode(Input::Redis { .. }));
        started_round(&step(&mut replica, now, get(1)));
        now = now + TIMEOUT;
        assert!(matches!(&step(&mut replica, now, None)[..], [only] if is_forward(only)));
        // The next read goes to the leader, and starts a round that shows whether later ones can be served here.
        let effects = step(&mut replica, now, get(2));
        let round = started_round(&effects[..1]);
        assert!(is_forward(&effects[1]));
        assert!(matches!(&step(&mut replica, now, get(3))[..], [only] if is_forward(only)));
        assert!(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round })).is_empty());
        started_round(&step(&mut replica, now, get(4)));
    }
}

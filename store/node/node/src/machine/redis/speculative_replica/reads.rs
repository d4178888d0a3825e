//! Reads without an entry in the log.
//!
//! **Problem:** a replica does not know how far it is behind. **Idea:** reads that arrive together
//! request one read index. Once the replica has applied the log up to there, it shows everything
//! that was acknowledged before they arrived. So the leader does not execute them.
//!
//! **Invariant:** a read is executed here only after a round that started when the read had
//! arrived.
//!
//! If this takes too long, reads go to the leader until a round shows that this replica has caught
//! up.
//!
//! The leader needs a round too, because another one may have replaced it. If the keyspace permits
//! stale reads, it serves them without one, like any replica. A read waits for a commit only if an
//! entry in flight changes its keys.
//!
//! Source: Raft dissertation §6.4 (read index, followers).

use super::SpeculativeReplica;
use super::execution::STEPS_PER_TURN;
use super::tickets::Wait;
use crate::coverage_points;
use crate::machine::input::MachineEffect;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::messages::redis_messages::{Origin, RedisRequest, RedisResponse, ToGroup};
use quorate_redis_data::{Command, ShardRequest, ShardResponse, TOGETHER, UnixMs};
use quorate_types::{Term, Time, bug};

pub(super) fn is_read(request: &RedisRequest) -> bool {
    matches!(request.body, ShardRequest::Commands(_)) && request.body.is_read()
}

impl SpeculativeReplica {
    /// Handles requests while another node leads. Executes reads, at once if the keyspace's level
    /// allows that, otherwise after a round. Forwards everything else.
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

        let mut confirmed = self.fresh_reads.take_confirmed(now);
        if !self.is_inline() {
            confirmed.append(&mut self.fresh_reads.take_postponed());
        }
        // A former leader has uncommitted data while its entries are in flight.
        let may_read = has_copy && self.in_flight.is_empty();
        forwarded.extend(if may_read { self.execute_here(now, confirmed, out) } else { confirmed });

        let may_queue = has_copy && self.fresh_reads.has_capacity();
        let mut ready = Vec::new();
        let mut waiting = Vec::new();
        let mut is_proof_needed = false;
        for request in self.queue.take_all() {
            let is_read = is_read(&request);
            is_proof_needed |= is_read
                && (self.fresh_reads.needs_proof(now, &request)
                    || self.fresh_reads.is_behind_without_round());
            if is_read && may_read && self.is_recent(now, &request) {
                ready.push(request);
            } else if matches!(request.origin, Origin::Member(..)) {
                // The member that forwarded it will find the new leader.
                self.decline(request, out);
            } else if is_read && may_queue {
                waiting.push(request);
            } else {
                forwarded.push(request);
            }
        }
        forwarded.extend(self.execute_here(now, ready, out));

        if !waiting.is_empty() || is_proof_needed && has_copy {
            let round = self.fresh_reads.start_round(now, waiting);
            out.push(self.to_group(ToGroup::ConfirmRead { round, term: None }));
        }
        if !forwarded.is_empty() {
            self.fresh_reads.on_forwarded(forwarded.len());
            out.push(self.to_leader(forwarded));
        }
        if let Some(report) = self.fresh_reads.take_report(now) {
            out.push(self.to_leader(vec![report]));
        }
    }

    /// Whether the committed data of this node is recent enough for a read.
    fn is_recent(&self, now: Time, read: &RedisRequest) -> bool {
        let mut is_allowed = self.fresh_reads.allows(now, read);
        bug!(FOLLOWER_READ_TOO_EARLY, is_allowed = true);
        is_allowed && self.has_range_of(read) && read.seen <= self.applied().0
    }

    /// Starts a round that confirms that this node still leads. Returns it if these responses must
    /// wait for it. Reads that may be stale do not, but now and then a round must prove how stale
    /// they are.
    pub(super) fn confirm_responses(
        &mut self,
        now: Time,
        term: Term,
        responses: &[(RedisRequest, ShardResponse)],
        out: &mut Vec<MachineEffect>,
    ) -> Option<u64> {
        let mut requests = responses.iter().map(|(request, _)| request);
        let may_be_stale =
            requests.clone().all(|request| is_read(request) && self.is_recent(now, request));
        if may_be_stale && !requests.any(|read| self.fresh_reads.needs_proof(now, read)) {
            return None;
        }

        let round = self.prove_leadership(now, term, out);
        (!may_be_stale).then_some(round)
    }

    /// Starts a round that confirms that this node still leads, and returns its number.
    pub(super) fn prove_leadership(
        &mut self,
        now: Time,
        term: Term,
        out: &mut Vec<MachineEffect>,
    ) -> u64 {
        let round = self.fresh_reads.start_proof(now);
        out.push(self.to_group(ToGroup::ConfirmRead { round, term: Some(term) }));
        round
    }

    /// On the leader: executes reads, and returns the other requests. In the queue, reads would
    /// wait for the writes of other clients.
    pub(super) fn serve_reads(
        &mut self,
        now: Time,
        requests: Vec<RedisRequest>,
        out: &mut Vec<MachineEffect>,
    ) -> Vec<RedisRequest> {
        let Some(term) = self.leadership.evaluating().filter(|_| requests.iter().any(is_read))
        else {
            return requests;
        };

        let steps_end = self.dataset.steps() + STEPS_PER_TURN;
        let mut others = Vec::new();
        for request in requests {
            let steps = self.dataset.steps();
            let is_next = is_read(&request) && steps < steps_end && now < request.deadline;
            let executed = if is_next { self.read_as_leader(now, term, &request) } else { None };
            match executed {
                Some((body, None)) => {
                    let response = RedisResponse::new(body, self.applied().0);
                    self.respond(request.origin, Ok(response), out);
                }
                Some((body, Some(wait))) => {
                    let steps = self.dataset.steps() - steps;
                    let ticket = self.responses.issue_ticket(wait, request.deadline, steps);
                    ticket.reads.push((request, body));
                }
                None if is_next && self.dataset.is_over_allowance() => {
                    self.postpone_reads([request]);
                }
                None => others.push(request),
            }
        }

        if self.dataset.steps() >= steps_end && !others.is_empty() {
            // The turn is over. Else, the next request would delay these responses.
            self.queue.end_turn(now);
        }
        self.close_open_work(now, out);
        others
    }

    /// On the leader: continues the reads that have exceeded an allowance.
    pub(super) fn serve_postponed_reads(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        if self.is_inline() {
            return;
        }

        let reads = self.fresh_reads.take_postponed();
        if !reads.is_empty() {
            let others = self.serve_reads(now, reads, out);
            self.queue.extend(others);
        }
    }

    fn postpone_reads(&mut self, reads: impl IntoIterator<Item = RedisRequest>) {
        self.fresh_reads.postpone(reads);
        self.postpone();
    }

    /// Executes a read. Returns its response and what that must wait for, or `None` if the read
    /// must take the queue.
    pub(super) fn read_as_leader(
        &mut self,
        now: Time,
        term: Term,
        read: &RedisRequest,
    ) -> Option<(ShardResponse, Option<Wait>)> {
        // A request without commands observes the position of the shard.
        let names_its_keys =
            !read.commands().is_empty() && read.commands().iter().all(Command::names_its_keys);
        if !names_its_keys || self.is_split_in_flight() || read.seen > self.applied().0 {
            return None;
        }

        let may_be_stale = self.is_recent(now, read);
        let mut at = self.clock.now(now);
        // Only an entry removes an expired key. A read that may be stale uses a time before the
        // expiry. Any other read takes the queue.
        if read.commands().iter().any(|command| self.dataset.may_find_expired(command, at)) {
            at = self.dataset.next_expiry().filter(|_| may_be_stale)?;
        }

        let mut needs_round = !may_be_stale && !self.leadership.is_sole_in(term);
        bug!(REDIS_READ_WITHOUT_ROUND, needs_round = false);
        let entry = self.last_write(read);
        let round = needs_round.then(|| self.fresh_reads.next_round());
        let wait = (needs_round || entry > self.in_flight.committed())
            .then_some(Wait::For { entry, round });
        let has_ticket = self.responses.can_issue_ticket() && !self.queue.must_be_alone();
        if wait.is_some() && !has_ticket || self.needs_leader(read, at) {
            return None;
        }

        let body = self.read(at, read)?;
        if may_be_stale && wait.is_none() && !self.in_flight.is_empty() {
            coverage_points::STALE_READ_OVERTOOK.reach();
        }
        if needs_round || may_be_stale && self.fresh_reads.needs_proof(now, read) {
            self.fresh_reads.require_round();
        }
        Some((body, wait))
    }

    /// The last entry that can have changed the keys of a read. It may be the open one.
    fn last_write(&mut self, read: &RedisRequest) -> u64 {
        bug!(UNCOMMITTED_KEY_READ, return 0);
        let has_open = self.open_entry.as_ref().is_some_and(|open| open.has_effects());
        self.in_flight.last_write(read.commands(), has_open)
    }

    /// Executes a request if it is a read for which this replica is recent enough, and which causes
    /// no message.
    pub(super) fn read_as_follower(
        &mut self,
        now: Time,
        read: &RedisRequest,
    ) -> Option<ShardResponse> {
        let may_read = !self.leads() && self.has_copy() && self.in_flight.is_empty();
        if !may_read || !self.is_recent(now, read) || !is_read(read) {
            return None;
        }

        let at = self.time_of_follower(now);
        let has_messages =
            self.fresh_reads.reports_used_keys() || self.fresh_reads.needs_proof(now, read);
        if has_messages || self.needs_leader(read, at) {
            return None;
        }
        self.read(at, read).inspect(|_| self.fresh_reads.on_executed(now, read))
    }

    /// Only an entry removes an expired key, so a follower shows no key as expired before that.
    fn time_of_follower(&self, now: Time) -> UnixMs {
        self.dataset.next_expiry().unwrap_or(UnixMs(i64::MAX)).min(self.clock.now(now))
    }

    /// `None` if the allowance is not enough.
    fn read(&mut self, at: UnixMs, read: &RedisRequest) -> Option<ShardResponse> {
        self.measured(read, |replica| replica.evaluate_read(at, read))
    }

    fn evaluate_read(&mut self, at: UnixMs, read: &RedisRequest) -> Option<ShardResponse> {
        let mut reply_limit = ReplyLimit::new(read.origin, &self.dataset);
        let mut replies = Vec::with_capacity(read.commands().len());
        let lookups = self.dataset.lookups();
        for commands in read.commands().chunks(TOGETHER) {
            if commands.len() > 1 {
                self.dataset.read_ahead(commands.iter());
            }
            for command in commands {
                if !replies.is_empty() && !reply_limit.is_left_for(command, &self.dataset) {
                    return Some(ShardResponse::Replies(replies));
                }
                let reply = self.dataset.read(at, self.rng.next_u64(), command);
                if self.dataset.is_over_allowance() {
                    self.give_up_inline(lookups);
                    return None;
                }
                replies.push(reply_limit.take(&reply, &self.dataset).err().unwrap_or(reply));
            }
        }
        Some(ShardResponse::Replies(replies))
    }

    /// Whether a read assumes another range, meets a fence, or must wait until a transaction is
    /// finished.
    fn needs_leader(&self, request: &RedisRequest, at: UnixMs) -> bool {
        let mut has_moved = !self.has_range_of(request);
        bug!(RANGE_CHECKED_EARLY, has_moved = false);
        if has_moved || !self.fence.allows_local(&request.body) {
            return true;
        }
        bug!(FOLLOWER_IGNORES_LOCKS, return false);
        self.dataset.has_locks()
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

        let at = self.time_of_follower(now);
        let (blocked, requests): (Vec<_>, Vec<_>) =
            requests.into_iter().partition(|request| self.needs_leader(request, at));

        let steps = self.dataset.steps();
        let mut done = 0;
        for (position, request) in requests.iter().enumerate() {
            if position % TOGETHER == 0 && request.commands().len() == 1 {
                self.dataset.read_ahead(
                    requests[position..].iter().flat_map(RedisRequest::commands).take(TOGETHER),
                );
            }
            if self.dataset.steps() - steps >= STEPS_PER_TURN {
                break;
            }
            let Some(body) = self.read(at, request) else { break };
            done += 1;
            self.fresh_reads.on_executed(now, request);
            self.respond(request.origin, Ok(RedisResponse::new(body, self.applied().0)), out);
        }

        coverage_points::READ_ON_FOLLOWER.reach();

        if done < requests.len() {
            // The clients get the replies so far first.
            self.postpone_reads(requests.into_iter().skip(done));
        }
        blocked
    }
}

#[cfg(test)]
mod tests {
    use super::super::fresh_reads::{FreshReads, TIMEOUT};
    use super::{MachineEffect, Origin, RedisRequest, SpeculativeReplica};
    use crate::bugs;
    use crate::declaration::Declarations;
    use crate::input::Input;
    use crate::machine::redis::LocalReads;
    use crate::machine::redis::rows::Position;
    use crate::messages::redis_messages::RedisResponse;
    use crate::messages::redis_messages::{ToGroup, ToMachine};
    use quorate_consensus::raft::Configuration;
    use quorate_redis_data::{Command, ShardRequest, ShardResponse};
    use quorate_resp::Reply;
    use quorate_table::{MemoryTables, Tables};
    use quorate_types::{Bytes, LogIndex, Term, Time};
    use std::time::Duration;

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
        replica
            .reload(now, &tables, None, Position::read(&tables).unwrap(), &mut Vec::new())
            .unwrap();
        let effects = step(&mut replica, now, None);
        assert!(matches!(effects[..], [MachineEffect::ToNode(Input::Redis { .. })]), "{effects:?}");
    }

    #[test]
    fn a_read_that_waits_for_a_deleted_copy_is_noticed() {
        let test = reads_that_wait_go_to_the_leader_when_the_copy_is_deleted;
        assert!(bugs::READ_WAITS_FOR_DELETED_COPY.inject_into(test).is_err());
    }

    fn step(
        replica: &mut SpeculativeReplica,
        now: Time,
        message: Option<ToMachine>,
    ) -> Vec<MachineEffect> {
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
            let effects =
                step(&mut replica, now, send(4, read, max_staleness_s.map(Duration::from_secs)));
            effects
                .iter()
                .any(|effect| matches!(effect, MachineEffect::Respond { sequence: 4, .. }))
        };
        for (write, read) in [
            ("SET b 1", "GET a"),
            ("SET aA 1", "GET a"),
            ("SET b 1", "MGET a c"),
            ("GET a", "GET a"),
        ] {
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

    #[test]
    fn a_linearizable_read_on_the_leader_waits_for_its_round_and_for_writes_to_its_keys() {
        let is_served = |before, meanwhile| {
            let mut replica = follower();
            let now = Time::from_millis(1);
            let responds = |effects: Vec<MachineEffect>| {
                effects.iter().any(|effect| matches!(effect, MachineEffect::Respond { .. }))
            };
            replica.on_role(Term(1), true, &mut Vec::new());
            step(&mut replica, now, send(1, before, None));
            assert!(!responds(step(&mut replica, now, get(2))));
            assert!(!responds(step(&mut replica, now, send(3, meanwhile, None))));
            responds(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round: 1 })))
        };
        assert!(is_served("SET b 1", "SET c 1"));
        assert!(!is_served("SET a 1", "SET c 1"));
        // The read was executed before these writes.
        assert!(is_served("SET b 1", "SET a 1"));
        assert!(is_served("SET b 1", "FLUSHDB"));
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
        assert_eq!(
            replies_to(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round: first }))),
            1
        );
        assert_eq!(
            replies_to(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round: second }))),
            2
        );
    }

    #[test]
    fn a_leader_serves_stale_reads_without_a_round_as_long_as_they_are_fresh_enough() {
        let declared =
            "[[keyspace]]\nname = \"a\"\nlevel = \"sequential\"\nmax_staleness = '100ms'";
        let mut replica = follower();
        let declared = Declarations::parse(declared).unwrap();
        replica.fresh_reads = FreshReads::new(LocalReads::new(declared.get("a").unwrap()), None);
        replica.on_role(Term(1), true, &mut Vec::new());
        replica.on_other(LogIndex(1), Term(1), &mut Vec::new());
        let mut check = |at_ms, message, expect: (usize, Option<u64>)| {
            let effects = step(&mut replica, Time::from_millis(at_ms), message);
            let count = effects
                .iter()
                .filter(|effect| matches!(effect, MachineEffect::Respond { .. }))
                .count();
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
        // The next read goes to the leader, and starts a round that shows whether later ones can be
        // served here.
        let effects = step(&mut replica, now, get(2));
        let round = started_round(&effects[..1]);
        assert!(is_forward(&effects[1]));
        assert!(matches!(&step(&mut replica, now, get(3))[..], [only] if is_forward(only)));
        assert!(step(&mut replica, now, Some(ToMachine::ReadConfirmed { round })).is_empty());
        started_round(&step(&mut replica, now, get(4)));
    }
}

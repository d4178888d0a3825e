//! The Raft group's side of its Redis machine: it proposes entries, confirms that this node leads,
//! and exchanges requests with other members.

use super::nearby_reads::{may_be_stale, received};
use crate::coverage_points;
use crate::forwarded;
use crate::group::Group;
use crate::group::forwarding::{CHECK_INTERVAL, Context, Forwarding};
use crate::input::Effect;
use crate::machine::redis::SoleLeader;
use crate::messages::redis_messages::{Origin, RedisMessage, RedisRequest, ToGroup, ToMachine};
use quorate_consensus::raft::{self, Proposal, ProposalId, ReadId, Rejection, Role};
use quorate_types::{NO_WAITER, NodeId, RequestFailure, Term, Time};

/// This bit distinguishes the ids of the machine's reads from those of clients' reads.
const ROUND: u64 = 1 << 63;

impl Group {
    /// The group serves Redis clients, and its machine has the same `sole_leader` and `range_end`.
    /// `seed` differs from start to start.
    pub fn serve_redis(&mut self, seed: u64, sole_leader: SoleLeader, range_end: crate::RangeEnd) {
        self.splits.range_end = range_end;
        self.forwarding = Some(Forwarding::new(seed, sole_leader));
    }

    /// Call this after each step of the core, before its effects let other nodes vote. From then
    /// on, the machine must know that this node is not the only voter any more.
    pub(crate) fn update_sole_leader(&self) {
        if let Some(forwarding) = &self.forwarding {
            forwarding.sole_leader.set(self.raft.leads_alone().then(|| self.raft.term()));
        }
    }

    fn forwarding_context(&self, now: Time) -> Context {
        let (term, leader) = self.leader();
        Context {
            now,
            me: self.me,
            group: self.id,
            term,
            leader: leader.filter(|_| !self.is_cut_off()),
        }
    }

    pub(super) fn leads_in(&self, term: Term) -> bool {
        self.raft.role() == Role::Leader
            && self.raft.term() == term
            && !self.checkpoints.has_diverged()
    }

    /// Requests that this node's machine does not execute, because another node leads.
    pub(super) fn on_redis_requests(
        &mut self,
        now: Time,
        mut requests: Vec<RedisRequest>,
        out: &mut Vec<Effect>,
    ) {
        let context = self.forwarding_context(now);
        let is_stale = |request: &RedisRequest| {
            matches!(request.origin, Origin::Here(_)) && may_be_stale(request)
        };
        // With a replica here, the machine has tried that one.
        let reads_nearby = requests.iter().any(is_stale) && self.is_elsewhere();
        let Some(forwarding) = &mut self.forwarding else { return };
        if reads_nearby
            && let Some(to) =
                forwarding.nearby.nearest(now, context.leader, |id| !self.unreachable.contains(&id))
        {
            for read in requests.extract_if(.., |request| is_stale(request)) {
                forwarding.read_nearby(context, to, read, out);
            }
        }
        forwarding.forward(context, requests, out);
        self.schedule_forwarding_check(now);
    }

    pub(crate) fn on_machine_message(
        &mut self,
        now: Time,
        message: ToGroup,
        out: &mut Vec<Effect>,
    ) {
        let context = self.forwarding_context(now);
        if let ToGroup::Propose { term, .. } | ToGroup::ConfirmRead { term: Some(term), .. } =
            message
            && !self.leads_in(term)
        {
            // The machine will learn of the new term or leader, and then knows that this was too
            // late.
            return;
        }
        let Some(forwarding) = &mut self.forwarding else { return };
        match message {
            ToGroup::Respond { to, number, response } => {
                forwarded::respond(self.id, Origin::Member(to, number), response, out);
            }
            ToGroup::Responded { number, response } => {
                let message = ToMachine::Responded { number, response };
                out.push(Effect::Redis { group: self.id, message });
            }
            ToGroup::ScriptRuns { to, number } => {
                forwarded::send(self.id, to, RedisMessage::ScriptRuns { number }, out);
            }
            ToGroup::Persist { index } => out.push(Effect::Persist { group: self.id, index }),
            ToGroup::Offered => {
                out.push(Effect::Redis { group: self.id, message: ToMachine::AcceptOffer })
            }
            ToGroup::Accepted { at, campaigns } => self.on_accepted(now, at, campaigns, out),
            ToGroup::Cancel { origin } => forwarding.cancel(context, origin, out),
            ToGroup::Outcomes { term, seen, outcomes, of_others } => {
                forwarding.on_outcomes(context, Term(0), term, seen, outcomes, out);
                of_others
                    .into_iter()
                    .for_each(|outcomes| self.send_outcomes(seen, term, outcomes, out));
                self.schedule_forwarding_check(now);
            }
            ToGroup::Propose { entry, number, .. } => {
                forwarding.proposing = Some(number);
                let id = ProposalId { origin: self.me, sequence: NO_WAITER };
                let proposals = vec![Proposal { id, command: entry }];
                self.raft_step(now, raft::Input::Propose { proposals }, out);
                if let Some(forwarding) = &mut self.forwarding {
                    forwarding.appended =
                        forwarding.proposing.take().unwrap_or(forwarding.appended);
                }
            }
            ToGroup::ConfirmRead { round, .. } => {
                self.raft_step(now, raft::Input::Read { id: ReadId(ROUND | round) }, out);
            }
        }
    }

    pub(crate) fn on_redis_message(
        &mut self,
        now: Time,
        from: NodeId,
        sent_at: Time,
        message: RedisMessage,
        out: &mut Vec<Effect>,
    ) {
        let context = self.forwarding_context(now);
        let Some(forwarding) = &mut self.forwarding else { return };
        match message {
            RedisMessage::Requests(batch) => {
                forwarding.on_requests(context, from, sent_at, batch, out);
                if !forwarding.is_idle() {
                    self.schedule_forwarding_check(now);
                }
            }
            RedisMessage::StaleRead { number, max_staleness, read } => {
                let read = received(Origin::Member(from, number), sent_at, max_staleness, *read);
                if may_be_stale(&read) && !self.disk_failed && !self.checkpoints.has_diverged() {
                    out.push(Effect::Redis {
                        group: self.id,
                        message: ToMachine::Execute { requests: vec![read] },
                    });
                } else {
                    forwarded::fail(self.id, read.origin, RequestFailure::NoLeader, out);
                }
            }
            RedisMessage::Response { number, response } => {
                forwarding.on_response(context, number, response, out);
            }
            RedisMessage::Cancel { number } => forwarding.on_cancel(self.id, from, number, out),
            RedisMessage::ScriptRuns { number } => forwarding.on_script_runs(context, number),
            RedisMessage::Leads { term, members } => self.on_leads(now, from, term, members, out),
            RedisMessage::Present { is_uninformed } => {
                self.on_present(now, from, is_uninformed, out)
            }
            RedisMessage::Outcomes { term, since, seen, outcomes } => {
                forwarding.on_outcomes(context, since, term, seen, outcomes, out);
                self.schedule_forwarding_check(now);
            }
        }
    }

    /// The core rejected an entry that has no request number. If the machine proposed it, it must
    /// know.
    pub(crate) fn on_internal_rejected(&mut self, out: &mut Vec<Effect>) {
        if let Some(number) =
            self.forwarding.as_mut().and_then(|forwarding| forwarding.proposing.take())
        {
            out.push(Effect::Redis { group: self.id, message: ToMachine::Rejected { number } });
        }
    }

    /// Returns whether the read belongs to the machine, which is then informed.
    pub(crate) fn on_round_ready(&mut self, id: ReadId, out: &mut Vec<Effect>) -> bool {
        if id.0 & ROUND == 0 {
            return false;
        }
        let message = ToMachine::ReadConfirmed { round: id.0 & !ROUND };
        out.push(Effect::Redis { group: self.id, message });
        true
    }

    /// Returns whether the read belongs to the machine. The newest round is repeated, and counts
    /// for the earlier ones.
    pub(crate) fn on_round_rejected(&mut self, now: Time, id: ReadId, reason: Rejection) -> bool {
        if id.0 & ROUND == 0 {
            return false;
        }
        if reason != Rejection::DiskFailed
            && let Some(forwarding) = &mut self.forwarding
        {
            forwarding.unconfirmed = forwarding.unconfirmed.max(Some(id.0));
            self.schedule_forwarding_check(now);
        }
        true
    }

    fn schedule_forwarding_check(&mut self, now: Time) {
        if let Some(forwarding) = &mut self.forwarding {
            forwarding.check_at.get_or_insert(now + CHECK_INTERVAL);
        }
    }

    /// Checks forwarded requests. To be called at `check_at`, and when another leader is known.
    pub(crate) fn check_forwarded(&mut self, now: Time, out: &mut Vec<Effect>) {
        let context = self.forwarding_context(now);
        let is_cut_off = self.is_cut_off();
        let Some(forwarding) = &mut self.forwarding else { return };
        if context.leader.is_some() && forwarding.known_leader != context.leader {
            forwarding.known_leader = context.leader;
            let message = ToMachine::LeaderChanged { term: context.term };
            out.push(Effect::Redis { group: self.id, message });
        }
        let responds = |id| self.raft.is_active(id) || self.non_members.is_active(now, id);
        for id in forwarding.take_lost_members(now, responds) {
            coverage_points::WAITS_OF_LOST_MEMBER_ENDED.reach();
            out.push(Effect::Redis { group: self.id, message: ToMachine::MemberLost { id } });
        }
        forwarding.check(context, out);
        if is_cut_off {
            forwarding.refuse_waiting(self.id, out);
        }
        forwarding.check_at = (!forwarding.is_idle()).then(|| now + CHECK_INTERVAL);
        if let Some(id) = forwarding.unconfirmed.take() {
            self.raft_step(now, raft::Input::Read { id: ReadId(id) }, out);
        }
    }
}

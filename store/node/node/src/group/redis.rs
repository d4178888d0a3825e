//! The Raft group's side of its Redis machine: it proposes entries, confirms that this node leads,
//! and exchanges requests with other members.

use super::nearby_reads::{may_be_stale, received};
use crate::coverage_points;
use crate::forwarded;
use crate::group::Group;
use crate::group::forwarding::{Context, Forwarding};
use crate::input::Effect;
use crate::machine::redis::SoleLeader;
use crate::messages::redis_messages::{Origin, RedisMessage, RedisRequest, ToGroup, ToMachine};
use quorate_consensus::raft::{self, Proposal, ProposalId, ReadId, Rejection};
use quorate_types::{NO_WAITER, NodeId, RequestFailure, Term, Time};

/// This bit distinguishes the ids of the machine's reads from those of clients' reads.
const ROUND: u64 = 1 << 63;

impl Group {
    /// The group serves Redis clients, and its machine has the same `sole_leader` and `range_end`.
    /// `seed` differs from start to start.
    pub fn serve_redis(&mut self, seed: u64, sole_leader: SoleLeader, range_end: crate::RangeEnd) {
        self.splits.share_range_end(range_end);
        self.machine.share_sole_leader(sole_leader);
        self.forwarding = Some(Forwarding::new(seed));
    }

    fn forwarding_context(&self, now: Time) -> Context {
        let (term, leader) = self.leader();
        Context {
            now,
            me: self.raft.id(),
            group: self.id,
            term,
            leader: leader.filter(|_| !self.is_cut_off()),
        }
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
            && let Some(to) = forwarding
                .nearby
                .nearest(now, context.leader, |id| self.reachability.is_reached(id))
        {
            for read in requests.extract_if(.., |request| is_stale(request)) {
                forwarding.read_nearby(context, to, read, out);
            }
        }

        forwarding.forward(context, requests, out);
        self.schedule_forwarding_check(now);
    }

    pub(super) fn on_machine_message(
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
                out.push(Effect::Redis { group: self.id, message: ToMachine::AcceptOffer });
            }
            ToGroup::Accepted { at, campaigns } => self.on_accepted(now, at, campaigns, out),
            ToGroup::Cancel { origin } => forwarding.cancel(context, origin, out),
            ToGroup::Outcomes { term, seen, outcomes, of_others } => {
                forwarding.on_outcomes(context, Term(0), term, seen, outcomes, out);
                if let Some(outcomes) = of_others {
                    self.non_members.send_outcomes(&self.raft, seen, term, outcomes, out);
                }
                self.schedule_forwarding_check(now);
            }
            ToGroup::Propose { entry, number, .. } => {
                self.machine.begin_proposal(number);
                let id = ProposalId { origin: self.raft.id(), sequence: NO_WAITER };
                let proposals = vec![Proposal { id, command: entry }];
                self.raft_step(now, raft::Input::Propose { proposals }, out);
                self.machine.end_proposal();
            }
            ToGroup::ConfirmRead { round, .. } => {
                self.raft_step(now, raft::Input::Read { id: ReadId(ROUND | round) }, out);
            }
        }
    }

    pub(super) fn on_redis_message(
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
                // After a refusal, the sender passes the read to the leader.
                let is_stuck = self.disk_failed || self.is_paused();
                if may_be_stale(&read) && !is_stuck && !self.checkpoints.has_diverged() {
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
                self.on_present(now, from, is_uninformed, out);
            }
            RedisMessage::Outcomes { term, since, seen, outcomes } => {
                forwarding.on_outcomes(context, since, term, seen, outcomes, out);
                self.schedule_forwarding_check(now);
            }
        }
    }

    /// The core rejected an entry that has no request number. If the machine proposed it, it must
    /// know.
    pub(super) fn on_internal_rejected(&mut self, out: &mut Vec<Effect>) {
        if let Some(number) = self.machine.reject_proposal() {
            out.push(Effect::Redis { group: self.id, message: ToMachine::Rejected { number } });
        }
    }

    /// Returns whether the read belongs to the machine, which is then informed.
    pub(super) fn on_round_ready(&mut self, id: ReadId, out: &mut Vec<Effect>) -> bool {
        if id.0 & ROUND == 0 {
            return false;
        }
        let message = ToMachine::ReadConfirmed { round: id.0 & !ROUND };
        out.push(Effect::Redis { group: self.id, message });
        true
    }

    /// Returns whether the read belongs to the machine. The newest round is repeated, and counts
    /// for the earlier ones.
    pub(super) fn on_round_rejected(&mut self, now: Time, id: ReadId, reason: Rejection) -> bool {
        if id.0 & ROUND == 0 {
            return false;
        }
        if reason != Rejection::DiskFailed {
            self.machine.on_round_rejected(id);
            self.schedule_forwarding_check(now);
        }
        true
    }

    fn schedule_forwarding_check(&mut self, now: Time) {
        if let Some(forwarding) = &mut self.forwarding {
            forwarding.schedule_check(now);
        }
    }

    /// Checks forwarded requests. To be called at their deadline, and when another leader is known.
    pub(super) fn check_forwarded(&mut self, now: Time, out: &mut Vec<Effect>) {
        let context = self.forwarding_context(now);
        let is_cut_off = self.is_cut_off();
        let Some(forwarding) = &mut self.forwarding else { return };

        if let Some(leader) = context.leader
            && self.machine.set_leader(leader)
        {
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
        forwarding.end_check(now);

        if let Some(id) = self.machine.take_rejected_round() {
            self.raft_step(now, raft::Input::Read { id }, out);
        }
    }
}

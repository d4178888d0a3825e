//! Leader elections.
//!
//! Problem: a term must have at most one leader. A new leader must soon follow a lost one, and no
//! leader should be replaced without need.
//!
//! Idea: a member that hears from no leader for a random time first asks whether it could win
//! (pre-vote). Only then does it increase its term and request votes. Members that hear from a
//! leader refuse, so a partitioned member cannot disrupt the group.
//!
//! The votes prove that the candidate has every committed entry ([`Votes`]).
//!
//! **Invariant:** a vote is durable before it is sent and before it counts for this member itself.
//! It never changes within a term.
//!
//! Source: Raft §5.2, §5.4.1; dissertation §4.2.3 (refusal while a leader is active), §9.6
//! (pre-vote), §3.10 (transfer).

mod votes;

use super::Raft;
use super::coverage_points;
use super::input::{Effect, Role, WriteId};
use super::loss::TORN;
use super::message::{Body, Message};
use quorate_types::{LogIndex, NodeId, Term, Time, bug, reach};
use std::time::Duration;
use votes::Votes;

/// After elections without a winner, the timeouts grow up to this factor.
const BACKOFF_MAX: u64 = 4;

pub(super) struct Election {
    /// When this member starts an election if it hears from no leader.
    deadline: Time,
    /// When this member last heard from any leader. A new term does not reset it, because the lease
    /// of that leader depends on it.
    contact: Option<Time>,
    /// Since when no leader has been known. Only valid if there is none.
    leaderless_since: Time,
    votes: Votes,
    /// The write that makes this candidate's vote for itself durable.
    own_vote: Option<WriteId>,
    /// When this member voted, until the vote is durable.
    voted_at: Option<Time>,
    /// How many terms have begun since a leader was known.
    terms_without_leader: u64,
}

impl Election {
    /// A lease can outlast a restart, but the member does not remember it. With
    /// `respects_unknown_lease`, the member starts as if it had just heard from a leader.
    pub(super) fn new(now: Time, respects_unknown_lease: bool) -> Self {
        Election {
            deadline: now,
            contact: respects_unknown_lease.then_some(now),
            leaderless_since: now,
            votes: Votes::default(),
            own_vote: None,
            voted_at: None,
            terms_without_leader: 0,
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Starts an election at the next tick from `now` on.
    pub(super) fn hurry(&mut self, now: Time) {
        self.deadline = now;
    }

    /// Starts the next election later, unless a leader or a candidate restarts the timer.
    pub(super) fn delay(&mut self, duration: Duration) {
        self.deadline = self.deadline + duration;
    }

    /// Takes `duration` out of the silence of the leader.
    pub(super) fn postpone(&mut self, now: Time, duration: Duration) {
        self.delay(duration);
        self.contact = self.contact.map(|at| now.min(at + duration));
    }

    pub(super) fn leaderless_since(&self) -> Time {
        self.leaderless_since
    }

    /// The factor for the election timeout. A second election is normal, after a split vote. More
    /// of them may mean that an election takes longer than the timeout: the votes of many groups
    /// wait for one disk, and each attempt adds to that.
    fn backoff(&self) -> u64 {
        bug!(ELECTIONS_WITHOUT_BACKOFF, return 1);
        self.terms_without_leader.saturating_sub(1).clamp(1, BACKOFF_MAX)
    }

    /// Whether a leader was heard from within `timeout`.
    fn has_contact(&self, now: Time, timeout: Duration) -> bool {
        self.contact.is_some_and(|at| now < at + timeout)
    }
}

impl Raft {
    pub(super) fn restart_election_timer(&mut self) {
        self.restart_election_timer_at(self.now);
    }

    /// The known leader was alive at this time.
    pub(super) fn on_leader_heard(&mut self, at: Time) {
        if self.election.contact < Some(at) {
            self.election.contact = Some(at);
            self.restart_election_timer_at(at);
        }
    }

    fn restart_election_timer_at(&mut self, start: Time) {
        let min = self.config.election_timeout_min;
        let max = self.config.election_timeout_max;
        let nanos = self.rng.between(min.as_nanos() as u64, max.as_nanos() as u64)
            * self.election.backoff();
        self.election.deadline = Time(start.0.saturating_add(nanos));
    }

    /// Whether this member heard from a leader so recently that no other one may be elected.
    fn has_active_leader(&self) -> bool {
        self.leadership.is_some()
            || self.election.has_contact(self.now, self.config.election_timeout_min)
    }

    fn is_up_to_date(&self, last_index: LogIndex, last_term: Term) -> bool {
        bug!(VOTE_FOR_SHORTER_LOG, return true);
        (last_term, last_index) >= (self.log.last_term(), self.log.last_index())
    }

    fn is_promotable(&self) -> bool {
        self.is_eligible() && !self.disk.is_stalled(self.now, self.config.commit_timeout())
    }

    /// Whether this member can lead, however slow its disk is.
    fn is_eligible(&self) -> bool {
        self.may_lead()
            && (!self.is_damaged() || self.must_pass_log_on())
            && !self.disk.has_failed()
            && !self.is_installing()
    }

    /// Whether this member had a vote before the newest configuration, which is not known to be
    /// committed. Until it is, perhaps no other member has it. Members without it cannot win
    /// against the longer log of this one. So this member must be able to lead, if only to commit
    /// its own removal (dissertation §4.2.2).
    pub(super) fn may_be_needed_to_leave(&self) -> bool {
        bug!(LEAVE_BEFORE_COMMIT, return false);
        self.log.configuration_index() > self.commit
            && self.log.previous_configuration().is_voter(self.config.id)
    }

    /// The role of a member that neither leads nor campaigns.
    pub(super) fn passive_role(&self) -> Role {
        let configuration = self.log.configuration();
        if configuration.is_voter(self.config.id) || !configuration.contains(self.config.id) {
            Role::Follower
        } else {
            Role::Learner
        }
    }

    /// Enters `term`, or stays in it, as a follower without a known leader.
    pub(super) fn become_follower(&mut self, term: Term) {
        assert!(term >= self.hard_state.term, "terms never fall");

        self.cover_end_of_leadership(term);
        self.step_down();
        if term > self.hard_state.term {
            self.enter_term(term, None);
        }

        self.role = self.passive_role();
        self.election.votes.clear();
        self.set_leader(None);
    }

    fn enter_term(&mut self, term: Term, vote: Option<NodeId>) {
        debug_assert!(term > self.hard_state.term, "a vote never changes within a term");
        self.hard_state.term = term;
        self.hard_state.vote = vote;
        self.disk.stage_hard_state();

        self.election.own_vote = None;
        self.election.voted_at = vote.map(|_| self.now);
        self.election.terms_without_leader += 1;
        // What was verified holds only for the leader of the previous term.
        self.following.reset(self.commit);
        self.forwards.on_new_term();
    }

    fn set_leader(&mut self, leader: Option<NodeId>) {
        if self.leader.is_some() && leader.is_none() {
            self.election.leaderless_since = self.now;
        }
        if leader.is_some() {
            self.election.terms_without_leader = 0;
            self.repair.refusals = 0;
        }
        self.leader = leader;
    }

    /// A message of `leader`, which leads the current term, has arrived.
    pub(super) fn follow(&mut self, leader: NodeId, out: &mut Vec<Effect>) {
        bug!(ACCEPT_STALE_TERM, {
            // Messages of a former leader reach the log, unless the log rejects them.
            if self.leader.is_some_and(|known| known != leader) {
                return;
            }
        });

        self.role = self.passive_role();
        self.election.contact = Some(self.now);
        if self.leader.is_none() {
            self.election.votes.clear();
            self.set_leader(Some(leader));
            self.repeat_read_requests(out);
        }
        self.restart_election_timer();
    }

    /// Whether the current election still waits for the disk of this member. A new one would wait
    /// behind it. A slow disk does not end the election, because all disks may be as slow.
    fn is_voting(&self) -> bool {
        bug!(ELECTION_DURING_VOTE, return false);
        self.leader.is_none() && !self.disk.has_hard_state() && self.is_eligible()
    }

    /// Whether a tick at this time would start an election.
    #[must_use]
    pub fn is_election_due(&self, now: Time) -> bool {
        self.leadership.is_none() && self.election.deadline <= now && self.can_campaign()
    }

    /// Lets the timeout that is due pass without an election, because other groups have too many. A
    /// tick must follow.
    pub fn skip_election(&mut self, now: Time) {
        assert!(self.is_election_due(now), "only a silent leader is forgotten");
        self.now = self.now.max(now);
        self.restart_election_timer();
        self.set_leader(None);
    }

    /// The next tick starts the election that was skipped.
    pub fn resume_election(&mut self, now: Time) {
        self.election.hurry(now);
    }

    /// No leader was heard from for an election timeout.
    pub(super) fn on_election_timeout(&mut self, out: &mut Vec<Effect>) {
        self.restart_election_timer();
        self.request_repair(out);
        if self.is_voting() {
            return reach!("raft: an election timed out before the vote was on disk");
        }

        if self.role == Role::Candidate {
            coverage_points::ELECTION_TIMED_OUT.reach();
        }
        self.set_leader(None);
        self.election.votes.on_timeout(self.log.configuration());

        if self.is_promotable() {
            self.campaign_for_pre_votes(out);
        } else {
            if self.log.configuration().is_voter(self.config.id) && !self.is_installing() {
                coverage_points::SLOW_DISK_KEPT_FROM_ELECTION.reach();
            }
            self.role = self.passive_role();
        }
    }

    fn campaign_for_pre_votes(&mut self, out: &mut Vec<Effect>) {
        self.role = Role::PreCandidate;
        self.election.votes.add(self.config.id, self.reported_gap(self.log.last()));
        // A single voter needs no other votes.
        if self.is_elected() {
            return self.campaign(false);
        }

        let term = self.hard_state.term.next();
        let body =
            Body::PreVote { last_index: self.log.last_index(), last_term: self.log.last_term() };
        for to in self.other_voters() {
            out.push(Effect::Send { to, message: Message { term, body: body.clone() } });
        }
    }

    /// Requests votes in a new term. The requests are sent when this member's vote for itself is
    /// durable.
    fn campaign(&mut self, transfer: bool) {
        assert!(self.is_promotable(), "only a voter with a working disk campaigns");
        self.set_leader(None);
        self.enter_term(self.hard_state.term.next(), Some(self.config.id));
        self.role = Role::Candidate;
        self.election.votes.on_campaign();
        // Its own vote counts only when this write is durable.
        self.election.own_vote = Some(self.disk.next_write());
        self.restart_election_timer();

        let body = Body::Vote {
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
            transfer,
        };
        for to in self.other_voters() {
            let message = Message { term: self.hard_state.term, body: body.clone() };
            self.disk.stage_then(to, message);
        }
    }

    /// The leader transfers its leadership. There is no pre-vote, because members that hear from
    /// the leader would refuse it.
    pub(super) fn campaign_at_once(&mut self) {
        if self.is_promotable() {
            self.campaign(true);
        }
    }

    fn other_voters(&self) -> Vec<NodeId> {
        self.log.configuration().all_voters().filter(|id| *id != self.config.id).collect()
    }

    fn is_elected(&self) -> bool {
        self.election.votes.suffice(self.log.configuration())
    }

    /// The gap in the vote of this member for a candidate whose log ends at `last`; 0 for none.
    fn reported_gap(&self, last: (Term, LogIndex)) -> Term {
        let mut is_complete = self.log.last_term() >= self.complete_since;
        bug!(LOST_ENTRIES_CONCEALED, is_complete = true);
        let unsynced = if is_complete { Term(0) } else { self.complete_since };
        match self.repair.loss.gap(last, self.repair.first_term) {
            // A candidate may overlook a torn batch, but not the other gap.
            TORN if !is_complete => unsynced.max(self.repair.first_term),
            lost => unsynced.max(lost),
        }
    }

    /// Gives the election more time if the vote of this member was slow to become durable. An
    /// election needs two such writes in sequence: the vote of the candidate, and then those of the
    /// others.
    pub(super) fn allow_for_slow_votes(&mut self) {
        bug!(ELECTIONS_WITHOUT_BACKOFF, return);
        let Some(voted_at) = self.election.voted_at.take_if(|_| self.disk.has_hard_state()) else {
            return;
        };

        let write_time =
            self.now.since(voted_at).min(self.config.election_timeout_max * BACKOFF_MAX as u32);
        if self.leader.is_none() && write_time > self.config.election_timeout_min / 2 {
            reach!("raft: an election got more time for slow votes");
            self.election.deadline = self.election.deadline + 2 * write_time;
        }
    }

    /// Counts the vote of a candidate for itself when it is durable.
    pub(super) fn on_own_vote_persisted(&mut self, out: &mut Vec<Effect>) {
        let is_durable = self.election.own_vote.is_some_and(|write| self.disk.is_persisted(write));
        if self.role == Role::Candidate && is_durable {
            self.election.own_vote = None;
            self.on_vote_reply(self.config.id, true, self.reported_gap(self.log.last()), out);
        }
    }

    /// Responds whether this member would vote for `from` in `term`. Changes nothing.
    pub(super) fn on_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last_index: LogIndex,
        last_term: Term,
        out: &mut Vec<Effect>,
    ) {
        let granted = term > self.hard_state.term
            && !self.has_active_leader()
            && self.is_up_to_date(last_index, last_term)
            && !self.disk.has_failed();

        if self.has_active_leader() {
            coverage_points::PRE_VOTE_REFUSED_FOR_LEADER.reach();
        } else if !self.is_up_to_date(last_index, last_term) {
            coverage_points::PRE_VOTE_REFUSED_FOR_SHORTER_LOG.reach();
            self.repair.refusals = self.repair.refusals.saturating_add(1);
            // A member that gets batches is usually behind. Its timeout counts for this one, so a
            // failover takes no longer.
            if self.config.defers_appends && self.leader.is_some() {
                self.election.hurry(self.now);
            }
        }

        self.send(
            from,
            Body::PreVoteReply { granted, gap_before: self.reported_gap((last_term, last_index)) },
            out,
        );
    }

    pub(super) fn on_pre_vote_reply(&mut self, from: NodeId, granted: bool, gap_before: Term) {
        if self.role != Role::PreCandidate {
            return;
        }
        if !granted {
            // A member that has resigned has had its chance. If it cannot send its longer log, it
            // would win each election before the others stop waiting for it.
            if !self.has_resigned(from) {
                self.election.votes.on_refused();
            }
            return;
        }

        self.election.votes.add(from, gap_before);
        // The disk may have failed or stalled since the pre-votes were requested.
        if self.is_elected() && self.is_promotable() {
            self.campaign(false);
        }
    }

    /// Whether to ignore a request for a vote, together with its term, because this member still
    /// hears from a leader.
    pub(super) fn ignores_vote(&self, term: Term, transfer: bool) -> bool {
        term > self.hard_state.term && !transfer && self.has_active_leader()
    }

    pub(super) fn on_vote(
        &mut self,
        from: NodeId,
        last_index: LogIndex,
        last_term: Term,
        out: &mut Vec<Effect>,
    ) {
        let mut is_free =
            self.hard_state.vote.is_none_or(|vote| vote == from) && self.leader.is_none();
        bug!(VOTE_TWICE, is_free = self.leader.is_none());
        // A repeated request gets the same vote again, because the first response may be lost.
        let is_voted = self.hard_state.vote == Some(from);
        let may_vote =
            is_free && self.is_up_to_date(last_index, last_term) && !self.disk.has_failed();
        if !may_vote && !is_voted {
            if self.hard_state.vote.is_some() {
                coverage_points::VOTE_REFUSED_AS_GIVEN.reach();
            } else if !self.is_up_to_date(last_index, last_term) {
                coverage_points::VOTE_REFUSED_FOR_SHORTER_LOG.reach();
            }
            return self.refuse_vote(from, out);
        }

        if !is_voted {
            self.hard_state.vote = Some(from);
            self.disk.stage_hard_state();
            self.election.voted_at = Some(self.now);
            self.restart_election_timer();
        }

        let gap_before = self.reported_gap((last_term, last_index));
        if gap_before > Term(0) {
            coverage_points::VOTED_WITH_GAP.reach();
        }
        let message = Message {
            term: self.hard_state.term,
            body: Body::VoteReply { granted: true, gap_before },
        };
        bug!(VOTE_WITHOUT_PERSISTING, return out.push(Effect::Send { to: from, message }));

        // The vote must be durable before it is sent.
        if self.disk.has_staged() {
            self.disk.stage_then(from, message);
        } else if self.disk.has_hard_state() {
            out.push(Effect::Send { to: from, message });
        }
        // Otherwise, the vote is being written, and the response is sent with that write.
    }

    pub(super) fn refuse_vote(&self, from: NodeId, out: &mut Vec<Effect>) {
        self.send(from, Body::VoteReply { granted: false, gap_before: Term(0) }, out);
    }

    pub(super) fn on_vote_reply(
        &mut self,
        from: NodeId,
        granted: bool,
        gap_before: Term,
        out: &mut Vec<Effect>,
    ) {
        if self.role == Role::Candidate && granted {
            self.election.votes.add(from, gap_before);
            // A quorum without the candidate's own vote, which may not be durable yet, is also a
            // quorum.
            if self.is_elected() {
                if self.election.own_vote.is_some() {
                    coverage_points::ELECTED_BEFORE_OWN_VOTE.reach();
                }
                self.become_leader(out);
            }
        }
    }

    fn become_leader(&mut self, out: &mut Vec<Effect>) {
        assert!(
            self.role == Role::Candidate && self.is_elected(),
            "only an elected candidate becomes the leader"
        );
        if !self.election.votes.are_proof(self.log.configuration()) {
            coverage_points::ELECTED_BY_ALL.reach();
        }

        self.role = Role::Leader;
        self.election.votes.on_elected(self.hard_state.term);
        self.set_leader(Some(self.config.id));
        self.election.own_vote = None;
        self.repair.elected_at = self.now;
        self.start_leadership(out);
    }
}

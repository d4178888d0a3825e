//! Linearizable reads without writes to the log.
//!
//! Problem: another member may have replaced a leader that does not know it yet. Then the state of
//! that leader is old.
//!
//! Idea: the leader notes its commit index. Then a quorum confirms with a round of heartbeats that
//! it knows no newer leader. Reads that arrive during a round share the next one, which starts as
//! soon as the current one is confirmed.
//!
//! A follower requests such an index from the leader. Its request also says that it knew no newer
//! leader when it asked. If the two are a quorum, as in a group of three, no round is needed. With
//! leases (optional), a recently confirmed round replaces a new one.
//!
//! **Invariant:** the index for a read is at least the commit index of any leader at the time when
//! the read was requested.
//!
//! Source: dissertation §6.4 (read index), §6.4.1 (leases), Raft §8 (the first entry of a leader
//! must be committed).

mod fastest;
mod queue;
mod rounds;

use super::Raft;
use super::coverage_points;
use super::input::Effect;
use super::message::{Body, ReadId, Rejection};
pub(super) use fastest::FastestQuorum;
pub(super) use queue::ReadQueue;
use quorate_types::{LogIndex, NodeId, Time, bug};
pub(super) use rounds::ReadRounds;
use std::time::Duration;

/// A read or batch that waits for a read index on the leader.
#[derive(Clone, Copy)]
pub(super) enum Waiter {
    /// A read of this node's clients.
    Local(ReadId),
    /// A batch of a follower.
    Remote(NodeId, ReadId),
}

impl Raft {
    fn reads_are_full(&self) -> bool {
        let led = self.leadership.as_ref().map_or(0, |leadership| leadership.read_count());
        self.reads.len() + led >= self.config.max_pending_reads
    }

    fn is_leaderless_too_long(&self) -> bool {
        self.leader.is_none()
            && self.now >= self.election.leaderless_since() + self.config.election_timeout_max
    }

    pub(super) fn on_read(&mut self, id: ReadId, out: &mut Vec<Effect>) {
        let refusal = if self.disk.has_failed() {
            Some(Rejection::DiskFailed)
        } else if self.reads_are_full() {
            coverage_points::READ_OVERLOADED.reach();
            Some(Rejection::Overloaded)
        } else if self.is_leaderless_too_long() {
            Some(Rejection::NotLeader { leader: None })
        } else {
            None
        };
        if let Some(reason) = refusal {
            out.push(Effect::ReadRejected { id, reason });
        } else if self.leadership.is_some() {
            self.lead_read(Waiter::Local(id), out);
        } else {
            self.reads.push([id]);
            self.request_read_index(out);
        }
    }

    pub(super) fn on_read_index(&mut self, from: NodeId, id: ReadId, out: &mut Vec<Effect>) {
        if self.leadership.is_none() || self.reads_are_full() {
            return self.send(from, Body::ReadIndexReply { id, index: None }, out);
        }
        let until = self.now + self.config.election_timeout_max;
        self.progress_mut(from).into_iter().for_each(|progress| progress.on_read(until));
        if !self.config.batching_delay.is_zero() {
            // The response names an index, and the member may lack that entry, or not know that it
            // is committed.
            self.replicate_to(from, out);
            self.send_commit_notices(false, out);
        }
        if self.is_quorum_with(from) {
            coverage_points::READ_VOUCHED.reach();
            return self.confirm_read(Waiter::Remote(from, id), self.commit, out);
        }
        self.lead_read(Waiter::Remote(from, id), out);
    }

    /// Whether this leader and `follower` are a quorum, and this leader knows everything that is
    /// committed. Then no later leader can have existed when the follower sent its message in this
    /// term.
    fn is_quorum_with(&self, follower: NodeId) -> bool {
        let knows_commit =
            self.leadership.as_ref().is_some_and(|led| led.knows_commit(self.commit));
        bug!(READ_CONFIRMED_BY_MINORITY, return knows_commit);
        knows_commit
            && self.log.configuration().has_quorum(|id| id == self.config.id || id == follower)
    }

    fn lead_read(&mut self, waiter: Waiter, out: &mut Vec<Effect>) {
        if self.has_read_lease() {
            coverage_points::LEASE_SERVED.reach();
            return self.confirm_read(waiter, self.commit, out);
        }
        let leadership = self.leadership.as_mut().expect("only a leader confirms reads");
        if leadership.knows_commit(self.commit) {
            bug!(READ_WITHOUT_ROUND, return self.confirm_read(waiter, self.commit, out));
        } else {
            coverage_points::READ_BEFORE_FIRST_COMMIT.reach();
        }
        leadership.hold_read(waiter);
        self.start_read_round_if_needed(out);
    }

    /// This member is no longer the leader. Its own reads wait for the next one. Other members
    /// repeat their requests.
    pub(super) fn requeue_reads(&mut self, rounds: ReadRounds) {
        if rounds.len() > 0 {
            coverage_points::READ_TAKEN_BACK.reach();
        }
        self.reads.push(rounds.into_reads().filter_map(|read| match read {
            Waiter::Local(id) => Some(id),
            Waiter::Remote(..) => None,
        }));
    }

    /// Starts a round for the waiting reads, unless a round is in progress or the commit index may
    /// be old.
    pub(super) fn start_read_round_if_needed(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &self.leadership else { return };
        if leadership.is_round_due(self.commit) {
            let fastest = self
                .config
                .read_hedge_delay
                .and_then(|_| leadership.fastest.get(self.config.id, self.log.configuration()));
            let fastest = fastest.map(<[NodeId]>::to_vec);
            self.start_round(fastest.as_deref(), out);
        }
    }

    /// When reads have waited so long that all members get another round.
    pub(super) fn hedge_deadline(&self) -> Option<Time> {
        Some(self.leadership.as_ref()?.unhedged_since()? + self.config.read_hedge_delay?)
    }

    /// On a leader: the newest round of heartbeats, and the last one for which no read waits any
    /// more.
    #[must_use]
    pub fn read_rounds(&self) -> Option<(u64, u64)> {
        let rounds = self.leadership.as_ref()?.read_rounds();
        Some((rounds.newest(), rounds.served()))
    }

    /// Sends heartbeats to these members, or to all. All waiting reads join this round.
    pub(super) fn start_round(&mut self, only: Option<&[NodeId]>, out: &mut Vec<Effect>) {
        let commit = self.commit;
        let Some(leadership) = &mut self.leadership else { return };
        let round = leadership.begin_round(self.now, commit);
        let term = self.hard_state.term;
        if only.is_none() {
            leadership.fastest.on_asked_all(round);
        }
        for (to, progress) in
            leadership.followers_mut().filter(|(to, _)| only.is_none_or(|only| only.contains(to)))
        {
            let mut known = commit.min(progress.matched());
            bug!(COMMIT_BEYOND_MATCHED, known = commit);
            progress.on_commit_sent(known);
            let body = Body::Heartbeat { commit: known, round };
            out.push(Effect::Send { to, message: super::Message { term, body } });
        }
        self.confirm_rounds(out);
    }

    pub(super) fn on_heartbeat_reply(&mut self, from: NodeId, round: u64, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        if leadership.on_round_confirmed(from, round, self.now) {
            leadership.fastest.on_confirmed(from, round, self.config.id, self.log.configuration());
            self.confirm_rounds(out);
        }
    }

    /// Serves the reads of all rounds that a quorum confirmed, and starts the next round if reads
    /// wait.
    fn confirm_rounds(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        let Some(reads) = leadership.take_confirmed_reads(self.config.id, self.log.configuration())
        else {
            return;
        };
        for (waiter, index) in reads {
            self.confirm_read(waiter, index, out);
        }
        self.start_read_round_if_needed(out);
    }

    /// No newer leader existed when this read was requested.
    fn confirm_read(&mut self, waiter: Waiter, index: LogIndex, out: &mut Vec<Effect>) {
        match waiter {
            Waiter::Remote(to, id) => {
                self.send(to, Body::ReadIndexReply { id, index: Some(index) }, out);
            }
            Waiter::Local(id) if index <= self.apply.applied() => {
                out.push(Effect::ReadReady { id, index });
            }
            Waiter::Local(id) => {
                bug!(READ_BEFORE_APPLIED, return out.push(Effect::ReadReady { id, index }));
                self.reads.confirm(id, index);
            }
        }
    }

    /// Whether no other leader can exist yet. Members that heard from this leader refuse other
    /// candidates until the shortest election timeout is over. This computes how long that takes at
    /// least on the leader's clock.
    fn has_read_lease(&self) -> bool {
        let (Some(drift_ppm), Some(leadership)) = (self.config.lease_reads, &self.leadership)
        else {
            return false;
        };
        if !leadership.knows_commit(self.commit) {
            return false;
        }
        let own = self.config.id;
        let now = self.now;
        let Some(start) = leadership.lease_start(own, self.log.configuration(), now) else {
            return false;
        };
        // One clock may be fast and the other one slow.
        let trusted_ppm = 1_000_000 - 2 * u64::from(drift_ppm);
        let mut term_nanos =
            self.config.election_timeout_min.as_nanos() * u128::from(trusted_ppm) / 1_000_000;
        bug!(LEASE_TOO_LONG, term_nanos = 2 * self.config.election_timeout_max.as_nanos());
        if start > Time(0) && now >= start + Duration::from_nanos(term_nanos as u64) {
            coverage_points::LEASE_ENDED.reach();
            return false;
        }
        start > Time(0)
    }

    /// Requests an index for the waiting reads from the leader, unless too many batches are
    /// unanswered.
    fn request_read_index(&mut self, out: &mut Vec<Effect>) {
        let Some(leader) = self.leader.filter(|leader| *leader != self.config.id) else { return };
        if let Some(id) = self.reads.send_request(self.now) {
            self.send(leader, Body::ReadIndex { id }, out);
        }
    }

    /// A new leader is known. It gets the requests that an earlier one did not answer.
    pub(super) fn repeat_read_requests(&mut self, out: &mut Vec<Effect>) {
        let Some(leader) = self.leader else { return };
        for id in self.reads.request_again(self.now, Duration::ZERO) {
            coverage_points::READ_SENT_TO_NEXT_LEADER.reach();
            self.send(leader, Body::ReadIndex { id }, out);
        }
        self.request_read_index(out);
    }

    pub(super) fn on_read_index_reply(
        &mut self,
        id: ReadId,
        index: Option<LogIndex>,
        out: &mut Vec<Effect>,
    ) {
        // Without an index, the batch stays here and is requested again after a heartbeat interval.
        let Some(index) = index else { return };
        let Some(reads) = self.reads.take_batch(id) else { return };
        // The response can contain a newer commit index than the last heartbeat.
        self.commit_to(index.min(self.following.verified()), out);
        for read in reads {
            self.confirm_read(Waiter::Local(read), index, out);
        }
        self.request_read_index(out);
    }

    /// This member is now the leader, so its reads need no messages.
    pub(super) fn take_over_reads(&mut self, out: &mut Vec<Effect>) {
        for id in self.reads.take_unconfirmed() {
            self.lead_read(Waiter::Local(id), out);
        }
    }

    /// Serves the reads whose index is now applied.
    pub(super) fn serve_applied_reads(&mut self, out: &mut Vec<Effect>) {
        while let Some((index, id)) = self.reads.take_applied(self.apply.applied()) {
            out.push(Effect::ReadReady { id, index });
        }
    }

    /// When a member that is not the leader must call `on_reads_tick` for its reads.
    pub(super) fn reads_deadline(&self) -> Option<Time> {
        if self.leader.is_none() {
            let due = self.election.leaderless_since() + self.config.election_timeout_max;
            return self.reads.are_unconfirmed().then_some(due);
        }
        self.reads.request_again_at(self.config.heartbeat_interval)
    }

    /// Repeats unanswered requests. Rejects the reads if there has been no leader for too long.
    pub(super) fn on_reads_tick(&mut self, out: &mut Vec<Effect>) {
        if self.is_leaderless_too_long() {
            return self.reject_unconfirmed_reads(Rejection::NotLeader { leader: None }, out);
        }
        let Some(leader) = self.leader.filter(|_| self.leadership.is_none()) else { return };
        for id in self.reads.request_again(self.now, self.config.heartbeat_interval) {
            coverage_points::READ_REQUESTED_AGAIN.reach();
            self.send(leader, Body::ReadIndex { id }, out);
        }
    }

    fn reject_unconfirmed_reads(&mut self, reason: Rejection, out: &mut Vec<Effect>) {
        let ids = self.reads.take_unconfirmed();
        if !ids.is_empty() && matches!(reason, Rejection::NotLeader { .. }) {
            coverage_points::READ_REJECTED_WITHOUT_LEADER.reach();
        }
        out.extend(ids.into_iter().map(|id| Effect::ReadRejected { id, reason }));
    }

    /// The state machine will not apply anything any more.
    pub(super) fn reject_all_reads(&mut self, reason: Rejection, out: &mut Vec<Effect>) {
        self.reject_unconfirmed_reads(reason, out);
        out.extend(self.reads.take_confirmed().map(|id| Effect::ReadRejected { id, reason }));
    }
}

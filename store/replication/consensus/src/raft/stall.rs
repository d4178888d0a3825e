//! Members that did not run for a while, because their machine was busy.
//!
//! Problem: all timeouts of Raft conclude from silence that another member or a disk has failed.
//! But a member that does not run neither sends nor reads.
//!
//! Idea: the driver knows when that happens. It sends keepalives for the member, and reports the
//! time afterwards.
//!
//! **Invariant:** a keepalive promises nothing, and a stall never extends a lease. So safety
//! depends on neither.

use super::Raft;
use super::coverage_points;
use super::message::{Body, Message};
use quorate_types::{LogIndex, NodeId};
use std::time::Duration;

impl Raft {
    /// Messages that only say that this member is alive: heartbeats of a leader, or a follower's
    /// response. They can be sent at any later time, and any number of times.
    pub fn keepalives(&self) -> impl Iterator<Item = (NodeId, Message)> + '_ {
        let heartbeats =
            self.progress().map(|(to, _)| (to, Body::Heartbeat { commit: LogIndex(0), round: 0 }));
        let leader = self.leader.filter(|leader| *leader != self.config.id);
        let response = leader.map(|to| (to, Body::HeartbeatReply { round: 0 }));
        heartbeats
            .chain(response)
            .map(|(to, body)| (to, Message { term: self.hard_state.term, body }))
    }

    pub(super) fn on_stalled(&mut self, duration: Duration) {
        coverage_points::STALL_DISCOUNTED.reach();
        self.election.postpone(self.now, duration);
        self.disk.postpone(self.now, duration);

        let Some(leadership) = &mut self.leadership else { return };
        leadership.timer.postpone(self.now, duration);
        for (_, progress) in leadership.followers_mut() {
            progress.on_contact(self.now.min(progress.last_contact() + duration));
        }
    }
}

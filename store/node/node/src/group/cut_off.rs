//! Refuses requests while this node cannot reach a majority of the group.
//!
//! **Problem:** a request waits for a leader until its deadline. On the minority side of a
//! partition, each one would wait for seconds in vain. **Idea:** once the node has known for
//! seconds that it is cut off, waiting requests fail at their next periodic check, so their clients
//! can use another node. This short delay also slows down clients that retry without a pause.
//!
//! **Invariant:** a write is refused only if no leader can have it.

use super::Group;
use crate::coverage_points;
use crate::input::Effect;
use quorate_types::{NodeId, RequestFailure, Time};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Group {
    pub(super) fn on_unreachable(
        &mut self,
        now: Time,
        members: Arc<BTreeSet<NodeId>>,
        out: &mut Vec<Effect>,
    ) {
        self.unreachable = members;
        self.submit(now, out);
    }

    /// Whether this node reaches neither a leader nor a majority of the voters.
    pub(super) fn is_cut_off(&self) -> bool {
        let is_reached = |id| !self.unreachable.contains(&id);
        if self.unreachable.is_empty() || self.leader().1.is_some_and(is_reached) {
            return false;
        }
        let members = Some(self.members()).filter(|members| !members.voters().is_empty());
        let members = members.as_ref().or(self.non_members.placed_on());
        members.is_some_and(|members| !members.has_quorum(is_reached))
    }

    pub(super) fn refuse_if_cut_off(&mut self, out: &mut Vec<Effect>) {
        if self.is_cut_off() {
            for sequence in
                self.pending.take_unsent().into_iter().chain(self.reads.expire(Time(u64::MAX)))
            {
                coverage_points::REFUSED_NO_MAJORITY.reach();
                out.push(Effect::Fail { sequence, failure: RequestFailure::NoMajority });
            }
        }
    }
}

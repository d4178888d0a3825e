//! Refuses the writes of clients to the keys that a job is restoring.
//!
//! **Problem:** scripts, `FLUSHDB` and leaderboards change keys that their requests do not name.
//!
//! **Idea:** the leader executes the request, and looks at its effects. If one changes a held key,
//! it undoes the request, and refuses it as a fence does. The client's node repeats it. So nothing
//! waits here, and no other request waits behind it.
//!
//! Source: ADR 80.

use super::SpeculativeReplica;
use super::execution::Batch;
use super::long_scripts::Point;
use crate::coverage_points;
use crate::machine::input::MachineEffect;
use crate::messages::redis_messages::RedisRequest;
use quorate_redis_data::{ShardRequest, UnixMs};
use quorate_types::{RequestFailure, Term, Time};

impl SpeculativeReplica {
    /// Executes one request, or refuses it. Returns whether others can join the batch.
    #[inline]
    pub(super) fn execute_unless_held(
        &mut self,
        now: Time,
        term: Term,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> bool {
        // A coordinator checks its own step before it decides.
        let may_be_held = self.dataset.running_merge().is_some()
            && request.body.client_commands().is_some()
            && !matches!(request.body, ShardRequest::Coordinate(_));
        if !may_be_held {
            return self.execute_any(now, term, request, batch, out);
        }

        let origin = request.origin;
        let before = Point::of(&self.dataset, batch);
        let can_join = self.execute_any(now, term, request, batch, out);

        if self.has_changed_held_keys(&before, batch) {
            let mut served = before.undo(&mut self.dataset, batch);
            served.retain(|request| request.origin != origin);
            self.requeue_served(served);
            // `XREADGROUP` can change its consumer, and then wait.
            self.waiters.cancel(origin);
            self.respond(origin, Err(RequestFailure::Fenced), out);
        }
        can_join
    }

    #[inline]
    pub(super) fn has_changed_held_keys(&self, before: &Point, batch: &Batch) -> bool {
        let has_changed = self.dataset.changes_held_keys(before.effects(batch));
        if has_changed {
            coverage_points::WRITE_HELD.reach();
        }
        has_changed
    }

    /// Lets the requests try again that a step of a merge has locked or released.
    pub(super) fn after_merge_step(&mut self, at: UnixMs) {
        self.queue.put_first(self.participant.take_waiting());
        if self.dataset.running_merge().is_some() {
            self.queue.put_first(self.waiters.take_blocked(&self.dataset, at));
        } else {
            // The merge may have brought elements back.
            self.queue.put_first(self.waiters.take_all());
        }
    }
}

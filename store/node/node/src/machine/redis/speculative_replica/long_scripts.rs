//! Long-running scripts.
//!
//! **Problem.** The leader executes one request at a time. While a script runs for a minute, nobody
//! else would get a response, not even clients whose commands were executed before it. **Idea.** A
//! script gets a short time first. If that is not enough, its changes are undone, and it waits
//! until all earlier responses are sent. Then it runs again, alone. Meanwhile, the
//! [`ScriptSupervisor`] refuses other requests with `BUSY`. **Invariant.** A refused request is
//! never executed.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::coverage_points;
use crate::machine::input::MachineEffect;
use crate::machine::redis::script_supervisor::ScriptSupervisor;
use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{Dataset, Effect, Savepoint};
use quorate_types::{NO_WAITER, Time};
use std::sync::Arc;
use std::time::Duration;

impl SpeculativeReplica {
    /// Sets the supervisor of scripts.
    pub fn set_supervisor(&mut self, supervisor: Arc<dyn ScriptSupervisor>) {
        self.dataset.set_supervisor(Some(supervisor.clone()));
        self.supervision.set_supervisor(supervisor);
    }

    /// Executes a request, and keeps its duration for its response.
    #[inline]
    pub(super) fn measured<T>(
        &mut self,
        request: &RedisRequest,
        execute: impl FnOnce(&mut Self) -> T,
    ) -> T {
        // An inline request is short, and its connection reads the clock anyway.
        if request.origin == Origin::Here(NO_WAITER) {
            return execute(self);
        }

        let begun_at = self.supervision.now();
        let result = execute(self);
        self.supervision.on_executed(request.origin, begun_at);
        result
    }

    /// Whether a long-running script can run now: all earlier responses are sent.
    pub(super) fn is_alone(&self) -> bool {
        self.in_flight.is_empty() && self.responses.is_empty()
    }

    /// Executes a request with scripts. Returns whether others can join the batch.
    pub(super) fn execute_scripts(
        &mut self,
        now: Time,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> bool {
        let runs_alone = self.queue.take_alone() && batch.responses.is_empty();
        let before = Point::of(&self.dataset, batch);
        let Some(supervisor) = self.supervision.supervisor() else {
            self.execute(now, request, batch, out);
            self.undo_if_locked(&before, batch, out);
            return true;
        };

        // The supervisor gets the other requests while a script runs alone, to refuse them.
        let others =
            runs_alone.then(|| self.waiters.take_all().chain(self.queue.take_all()).collect());
        supervisor.begin(request.origin, others);
        self.execute(now, request, batch, out);
        let ended = supervisor.end();
        self.dataset.note_script_time(ended.took);

        if ended.is_postponed {
            // The script will run into the same lock again.
            let _ = self.dataset.take_met_lock();
            let mut undone = before.undo(&mut self.dataset, batch);
            // The responses to the blocking commands that it served are before its own.
            undone.rotate_right(1);
            self.requeue(undone.into_iter());
            self.queue.set_alone();
            // The thread of this step may have other work.
            self.queue.pause_until(now + Duration::from_nanos(1));
            return false;
        }

        self.undo_if_locked(&before, batch, out);
        if runs_alone {
            self.queue.extend(ended.others);
            // The next step knows how late it is.
            self.queue.pause_until(now + Duration::from_nanos(1));
            // The commit may take as long as for any other request.
            for (request, _) in batch.responses.iter_mut().skip(before.responses) {
                request.deadline = request.deadline + ended.took;
            }
        }
        !runs_alone
    }

    pub(super) fn has_met_lock(&mut self, before: &Point, batch: &Batch) -> bool {
        self.dataset.take_met_lock() || self.participant.is_violated_by(before.effects(batch))
    }

    /// A script can use keys that it does not declare. If a transaction or a router has locked one
    /// of them, undoes the script, which then waits.
    pub(super) fn undo_if_locked(
        &mut self,
        before: &Point,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) {
        if self.has_met_lock(before, batch) {
            coverage_points::SCRIPT_MET_LOCK.reach();
            let mut undone = before.undo(&mut self.dataset, batch);
            let script = undone.pop();
            self.requeue_served(undone);
            if let Some(script) = script {
                self.wait_for_locks(script, Vec::new(), out);
            }
        }
    }
}

/// The state before a script, or before another request that may have to be undone.
pub(super) struct Point {
    data: Savepoint,
    effects: usize,
    responses: usize,
}

impl Point {
    pub fn of(dataset: &Dataset, batch: &Batch) -> Point {
        Point {
            data: dataset.savepoint(),
            effects: batch.effects.len(),
            responses: batch.responses.len(),
        }
    }

    /// The effects since then.
    pub fn effects<'a>(&self, batch: &'a Batch) -> &'a [Effect] {
        &batch.effects[self.effects..]
    }

    /// Undoes everything since then, and returns the requests.
    pub fn undo(&self, dataset: &mut Dataset, batch: &mut Batch) -> Vec<RedisRequest> {
        dataset.retract(self.data);
        batch.effects.truncate(self.effects);
        batch.responses.split_off(self.responses).into_iter().map(|(request, _)| request).collect()
    }
}

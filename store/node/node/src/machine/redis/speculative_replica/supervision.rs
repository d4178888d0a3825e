//! Measures how long requests run, and limits the time of inline scripts. The
//! [`ScriptSupervisor`] has the clock for both.
//!
//! **Invariant:** without a supervisor, no request takes any time. With one, the time of each
//! inline script counts toward the limit of its step.

use super::execution_times::ExecutionTimes;
use crate::machine::redis::script_supervisor::ScriptSupervisor;
use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_types::Time;
use std::sync::Arc;
use std::time::Duration;

/// After scripts have taken this long in one step, no further one begins.
const SCRIPTS_TIME_MAX: Duration = Duration::from_millis(1);
/// After a script was stopped, none runs inline for this long: its work so far is lost.
const SCRIPTS_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Supervision {
    supervisor: Option<Arc<dyn ScriptSupervisor>>,
    execution_times: ExecutionTimes,
    /// How long inline scripts have run in this step.
    inline_time: Duration,
    inline_paused_until: Time,
}

impl Supervision {
    pub fn set_supervisor(&mut self, supervisor: Arc<dyn ScriptSupervisor>) {
        self.supervisor = Some(supervisor);
    }

    pub fn supervisor(&self) -> Option<Arc<dyn ScriptSupervisor>> {
        self.supervisor.clone()
    }

    /// The time of the supervisor. It advances during a step.
    pub fn now(&self) -> Time {
        self.supervisor.as_ref().map_or(Time(0), |supervisor| supervisor.now())
    }

    /// An attempt to execute a request has ended. `begun_at` is from [`Supervision::now`].
    pub fn on_executed(&mut self, origin: Origin, begun_at: Time) {
        let took = self.now().since(begun_at);
        self.execution_times.add(origin, took);
    }

    /// How long all attempts to execute this request have taken.
    pub fn take_time(&mut self, origin: Origin) -> Duration {
        self.execution_times.take(origin)
    }

    pub fn begin_step(&mut self) {
        self.inline_time = Duration::ZERO;
    }

    /// Whether another script may run inline.
    pub fn admits_inline(&self, now: Time) -> bool {
        self.inline_paused_until <= now && self.inline_time < SCRIPTS_TIME_MAX
    }

    /// A request begins inline. Returns whether it is supervised, and so needs
    /// [`Supervision::end_inline`].
    pub fn begin_inline(&self, request: &RedisRequest) -> bool {
        let Some(supervisor) = self.supervisor.as_ref().filter(|_| request.body.runs_scripts())
        else {
            return false;
        };
        supervisor.begin_inline(request.origin);
        true
    }

    /// Returns whether the request is complete: it has exceeded neither its allowance nor its time.
    pub fn end_inline(&mut self, now: Time, is_within_allowance: bool) -> bool {
        let ended = self.supervisor.as_ref().expect("the request is supervised").end();
        self.inline_time += ended.took;

        let is_complete = is_within_allowance && !ended.is_postponed;
        if !is_complete {
            self.inline_paused_until = now + SCRIPTS_PAUSE;
        }
        is_complete
    }
}

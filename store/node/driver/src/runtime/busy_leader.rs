//! What clients see while the leader of a keyspace is busy with a script.
//!
//! **Problem.** A script blocks the apply thread of its keyspace, perhaps for minutes. **Idea.**
//! The interpreter periodically checks whether the script may continue. Each check also polls the
//! requests that wait for this thread. As in Redis, they get `BUSY` after some time, and
//! `SCRIPT KILL` stops the script. If its client is connected to another member, that member is
//! regularly notified that the script still runs.

use crate::clock::Clock;
use crate::runtime::apply_thread::{ApplyJob, Jobs};
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::shared::NodeShared;
use crate::runtime::waiters::Completion;
use quorate_node::{
    CONFIRMATION_INTERVAL, EndedScript, Input, MachineInput, Origin, RedisRequest, RedisResponse,
    ScriptSupervisor, ToGroup, ToMachine, WhileBusy,
};
use quorate_redis_data::{ShardResponse, Supervisor};
use quorate_resp::Reply;
use quorate_types::{GroupId, Lock, LogIndex};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// No interpreter uses more memory.
const SCRIPT_MAX_BYTES: u64 = 128 << 20;
/// A shorter script cannot fill more than a few megabytes.
const MEASURED_AFTER: Duration = Duration::from_millis(1);
/// A script that needs longer is undone, and runs again when no response waits for its end.
const SHORT_MAX: Duration = Duration::from_millis(250);
/// The same limit for a script that runs inline, on a thread with other work.
const INLINE_RUN_MAX: Duration = Duration::from_millis(5);
/// When other clients get `BUSY`. Together with [`SHORT_MAX`], this is Redis'
/// `busy-reply-threshold`: 5 seconds. It must be less than the timeout of a request.
const BUSY_AFTER: Duration = Duration::from_millis(4_700);
/// The time that a script gets for each step that it may take: a minute by default. A usual step
/// needs a sixth of it. This stops a script whose instructions are slow, for example because they
/// compare long strings.
const STEP_TIME_MAX_NS: u64 = 60;
/// The minimum time limit of a script.
const TIME_MIN: Duration = Duration::from_secs(60);
/// The interval at which the waiting requests are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Supervises the scripts of one group.
pub struct BusyLeader {
    group: GroupId,
    jobs: Arc<Jobs>,
    inbox: Inbox,
    clock: Clock,
    shared: Arc<NodeShared>,
    /// How many instructions a script may execute.
    steps_max: u64,
    running: Mutex<Option<Running>>,
    /// When the current step of a cross-shard transaction began, and how long it may take.
    step: Mutex<Option<(Instant, Duration)>>,
}

/// A request with scripts that is being executed.
struct Running {
    origin: Origin,
    began_at: Instant,
    confirmed_at: Instant,
    polled_at: Instant,
    /// The requests that wait for its end. `None`: it has only a short time.
    others: Option<VecDeque<RedisRequest>>,
    short_time: Duration,
    must_stop: bool,
    /// Its share of the node's memory.
    memory_bytes: u64,
}

impl BusyLeader {
    pub fn new(
        group: GroupId,
        jobs: Arc<Jobs>,
        inbox: Inbox,
        clock: Clock,
        shared: Arc<NodeShared>,
        steps_max: u64,
    ) -> BusyLeader {
        BusyLeader {
            group,
            jobs,
            inbox,
            clock,
            shared,
            steps_max,
            running: Mutex::default(),
            step: Mutex::default(),
        }
    }

    fn supervise(
        &self,
        origin: Origin,
        others: Option<VecDeque<RedisRequest>>,
        short_time: Duration,
    ) {
        let now = Instant::now();
        if others.is_some() {
            self.confirm(origin);
        }

        // A pipeline can start a script in each shard, and nobody knows what they need.
        let meter = self.shared.memory_meter.as_ref();
        let memory_bytes =
            meter.map_or(SCRIPT_MAX_BYTES, |meter| meter.reserve_half(SCRIPT_MAX_BYTES));
        let running = Running {
            origin,
            began_at: now,
            confirmed_at: now,
            polled_at: now,
            others,
            short_time,
            must_stop: false,
            memory_bytes,
        };
        *self.running.hold() = Some(running);
    }

    fn is_step_late(&self) -> bool {
        self.step.hold().is_some_and(|(began_at, time_max)| began_at.elapsed() > time_max)
    }

    /// Polls the waiting requests, and removes those that got a response. Returns whether the
    /// script must stop.
    fn poll(&self, others: &mut VecDeque<RedisRequest>, is_busy: bool) -> bool {
        let mut must_stop = false;
        let mut waits = |request: &mut RedisRequest| {
            if matches!(request.origin, Origin::Shard(..)) {
                // The other shard has a time limit.
                return true;
            }
            let response = match WhileBusy::of(&request.body) {
                // A blocking command times out. If it is from another member, that renews it.
                WhileBusy::Wait
                    if request.is_blocking() && request.deadline <= self.clock.now() =>
                {
                    ShardResponse::Replies(vec![Reply::NullArray])
                }
                WhileBusy::Refuse(response) if is_busy => response,
                WhileBusy::Kill(response) if is_busy => {
                    must_stop = true;
                    response
                }
                _ => return true,
            };
            self.respond(request.origin, response);
            false
        };
        others.retain_mut(&mut waits);
        let mut is_over = false;
        self.jobs.retain(|job| match job.as_mut().map(|job: &mut ApplyJob| &mut job.input) {
            Some(MachineInput::Redis { message: ToMachine::Execute { requests }, .. }) => {
                requests.retain_mut(&mut waits);
                !requests.is_empty()
            }
            // The node stops, or no longer leads: nobody would get the result.
            None | Some(MachineInput::Role { leads: false, .. }) => {
                is_over = true;
                true
            }
            _ => true,
        });
        must_stop || is_over
    }

    fn respond(&self, origin: Origin, body: ShardResponse) {
        let response = Ok(RedisResponse::new(body, LogIndex(0)));
        match origin {
            Origin::Here(sequence) => {
                self.shared.waiters.complete_all(vec![(sequence, Completion::of_redis(response))]);
            }
            Origin::Member(to, number) => {
                self.send_to_group(ToGroup::Respond { to, number, response });
            }
            Origin::Shard(..) => unreachable!("requests of other shards wait"),
        }
    }

    /// Confirms that the script of this request runs.
    fn confirm(&self, origin: Origin) {
        if let Origin::Member(to, number) = origin {
            self.send_to_group(ToGroup::ScriptRuns { to, number });
        }
    }

    fn send_to_group(&self, message: ToGroup) {
        let input = Input::FromMachine { group: self.group, message };
        self.inbox.complete_while_busy(Event::Input(input));
    }
}

/// Whether a request has used up the time for its scripts.
fn is_overdue(elapsed: Duration, steps_max: u64) -> bool {
    elapsed > Duration::from_nanos(steps_max.saturating_mul(STEP_TIME_MAX_NS)).max(TIME_MIN)
}

impl Supervisor for BusyLeader {
    fn steps_max(&self) -> u64 {
        self.steps_max
    }

    fn memory_max_bytes(&self) -> usize {
        let share = self.running.hold().as_ref().map(|running| running.memory_bytes);
        share.and_then(|share| usize::try_from(share).ok()).unwrap_or(usize::MAX)
    }

    fn may_continue(&self) -> bool {
        let mut running = self.running.hold();
        let Some(Running {
            origin,
            began_at,
            confirmed_at,
            polled_at,
            others,
            short_time,
            must_stop,
            ..
        }) = &mut *running
        else {
            return !self.is_step_late();
        };
        let now = Instant::now();
        match others {
            _ if *must_stop => {}
            None => *must_stop = now - *began_at > *short_time,
            Some(others) if now - *polled_at > POLL_INTERVAL => {
                *must_stop = self.poll(others, now - *began_at > BUSY_AFTER)
                    || is_overdue(now - *began_at, self.steps_max);
                *polled_at = now;
                if now - *confirmed_at > CONFIRMATION_INTERVAL {
                    self.confirm(*origin);
                    *confirmed_at = now;
                }
            }
            Some(_) => {}
        }
        !*must_stop
    }

    fn is_overdue(&self) -> bool {
        self.running
            .hold()
            .as_ref()
            .is_some_and(|running| is_overdue(running.began_at.elapsed(), self.steps_max))
    }
}

impl ScriptSupervisor for BusyLeader {
    fn now(&self) -> quorate_types::Time {
        self.clock.now()
    }

    fn begin(&self, origin: Origin, others: Option<VecDeque<RedisRequest>>) {
        self.supervise(origin, others, SHORT_MAX);
    }

    fn begin_inline(&self, origin: Origin) {
        self.supervise(origin, None, INLINE_RUN_MAX);
    }

    fn end(&self) -> EndedScript {
        let Some(Running { began_at, others, must_stop, memory_bytes, .. }) =
            self.running.hold().take()
        else {
            return EndedScript::default();
        };
        let took = began_at.elapsed();
        if let Some(meter) = &self.shared.memory_meter {
            // This thread keeps the freed memory for a while, which the next script must see.
            if took >= MEASURED_AFTER {
                meter.measure();
            }
            meter.release(memory_bytes);
        }

        let is_postponed = must_stop && others.is_none();
        EndedScript { is_postponed, others: others.unwrap_or_default(), took }
    }

    fn begin_step(&self, time_max: Duration) {
        *self.step.hold() = Some((Instant::now(), time_max));
    }

    fn end_step(&self) -> bool {
        let is_late = self.is_step_late();
        *self.step.hold() = None;
        is_late
    }
}

#[cfg(test)]
mod tests {
    use super::is_overdue;
    use quorate_redis_data::STEPS_MAX;
    use std::time::Duration;

    #[test]
    fn the_time_of_a_script_grows_with_its_steps() {
        for (steps_max, seconds) in
            [(1, 60), (STEPS_MAX, 60), (10 * STEPS_MAX, 600), (u64::MAX, 1 << 34)]
        {
            assert!(!is_overdue(Duration::from_secs(seconds), steps_max), "{steps_max}");
            assert_eq!(
                is_overdue(Duration::from_secs(seconds + 1), steps_max),
                steps_max < u64::MAX
            );
        }
    }
}

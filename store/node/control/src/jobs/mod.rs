//! Jobs: operations with several steps.
//!
//! **Problem:** the node that runs a job can crash in any step, or stall and continue after another
//! one has taken over.
//!
//! **Idea:** a job is a [record](quorate_membership::Job) in the metadata. The controller of the
//! leader runs a *runner* for it. A runner builds its result in a hidden keyspace, and publishes it
//! with one compare-and-set. No runner continues the attempt of another one: it undoes it, and
//! begins again under a new keyspace id. So whatever an old runner still sends goes to a keyspace
//! that nobody will see.
//!
//! **Invariant:** until its commit point, one compare-and-set undoes a job. After it, a job only
//! goes forward.
//!
//! | module | what it does |
//! |---|---|
//! | `orders` | starts and cancels jobs, on any node |
//! | `runner`, `calls`, `stop` | what all runners share |
//! | `create`, `transfer`, `load`, `replace`, `recover` | the steps of each kind of job |
//! | `fences`, `loader`, `keys` | fence a keyspace, and fill one with Redis data or etcd keys |
//! | `owner` | limits the loads of users other than root |
//! | `holders` | checks that a new keyspace hides no keys |
//! | `feed`, `delivery` | take the data of a command, on any node |
//! | `restore`, `merge` | write loaded Redis data or etcd keys into a keyspace that serves clients |
//! | `overlap` | compares loaded Redis data with the keyspace that it replaces |
//! | `fit` | checks the room, the quota and the backup before a job changes anything |

mod calls;
mod create;
mod delivery;
mod feed;
mod fences;
mod fit;
mod holders;
mod keys;
mod load;
mod loader;
mod merge;
mod orders;
mod overlap;
mod owner;
mod recover;
mod replace;
mod restore;
mod runner;
mod stop;
mod transfer;

pub use delivery::Delivery;
pub use feed::{Feed, FeedPlan, FeedRequest, plan_feed};
pub(crate) use fit::is_backed_up;
pub use orders::{JobRefusal, Started, cancel, start};
pub use owner::{check_owner_feed, check_owner_load, check_owner_pages, check_owner_quota};
pub use recover::describe_obstacle;
pub use restore::RestoreLimits;
pub use stop::Stop;
pub use transfer::DELETED_KEPT_S;

use crate::coverage_points;
use crate::interface::{CallId, Cluster, Effect, Outcome};
use quorate_membership::{Job, JobId, Phase, Task};
use quorate_types::{RequestFailure, Rng, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

use runner::{Attempt, Context, Runner};

/// Each further attempt waits this much longer before it begins.
const BACKOFF: Duration = Duration::from_millis(100);

/// The runners of one controller.
pub(crate) struct Jobs {
    running: BTreeMap<JobId, Running>,
    last_call: CallId,
    rng: Rng,
    index_gap: u64,
    restore_limits: RestoreLimits,
}

struct Running {
    attempt: Attempt,
    runner: Box<dyn Runner>,
    /// Why the attempt must be undone.
    stop: Option<Stop>,
    begins_at: Time,
}

impl Jobs {
    pub fn new(seed: u64, index_gap: u64, restore_limits: RestoreLimits) -> Jobs {
        let rng = Rng::new(seed);
        Jobs { running: BTreeMap::new(), last_call: CallId(0), rng, index_gap, restore_limits }
    }

    pub fn next_call(&mut self) -> CallId {
        self.last_call.0 += 1;
        self.last_call
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.running.values().map(|running| running.attempt.next_deadline()).min()
    }

    pub fn on_done(&mut self, now: Time, call: CallId, outcome: Result<Outcome, RequestFailure>) {
        // The calls of an attempt that has ended belong to no runner.
        if let Some(running) =
            self.running.values_mut().find(|running| running.attempt.calls.contains(call))
        {
            running.attempt.calls.on_done(now, call, outcome);
        }
    }

    /// Lets each runner take the steps that are possible now.
    pub fn advance(&mut self, now: Time, cluster: &Cluster<'_>, out: &mut Vec<Effect>) {
        let mut before = std::mem::take(&mut self.running);
        for (id, job) in cluster.metadata.running_jobs().filter(|_| cluster.leads) {
            let same = before.remove(&id).filter(|running| running.attempt.epoch == job.epoch);
            let mut running = same.unwrap_or_else(|| self.begin(now, job));
            let attempt = &mut running.attempt;
            let mut context =
                Context { now, cluster, id, job, attempt, last_call: &mut self.last_call, out };
            let is_foreign = job.hidden.is_some() && job.runner != context.attempt.runner;
            if is_foreign && running.stop.is_none() && !running.runner.can_take_over(&context) {
                bug!(ATTEMPT_NEVER_TAKEN_OVER, continue);
                coverage_points::JOB_TAKEN_OVER.reach();
                running.stop = Some(Stop::Again("another node has taken over".to_owned()));
            }
            if running.stop.is_none() && now >= running.begins_at {
                running.stop =
                    context.poll_calls().and_then(|()| running.runner.advance(&mut context)).err();
            }
            match &running.stop {
                Some(stop) => context.undo(stop),
                None => context.report_progress(),
            }
            running.attempt.on_advanced(now);
            self.running.insert(id, running);
        }
    }

    fn begin(&mut self, now: Time, job: &Job) -> Running {
        let runner: Box<dyn Runner> = match &job.task {
            Task::Create { .. } => Box::new(create::Create::default()),
            Task::Copy { .. } | Task::Convert { .. } => Box::new(transfer::Transfer::default()),
            Task::Load(_) => Box::new(load::LoadRunner::new(self.restore_limits)),
            Task::Replace { .. } => Box::new(replace::Replace::default()),
            Task::Recover { .. } => Box::new(recover::Recover::new(now, self.index_gap)),
        };
        let backoff =
            if job.phase == Phase::Checking { BACKOFF * job.epoch } else { Duration::ZERO };
        Running {
            attempt: Attempt::new(now, job, self.rng.next_u64()),
            runner,
            stop: None,
            begins_at: now + backoff,
        }
    }
}

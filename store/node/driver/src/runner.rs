//! A thread that runs the state machines of many shards.
//!
//! **Problem.** With many shards, nearly every request concerns a different machine. Waking its thread costs more than
//! the request, on the leader and on each follower.
//!
//! **Idea.** Their wake-ups go to one thread per executor, which runs the machines [inline](crate::actors). Many
//! requests share a wake-up. A machine that was slow is left to its own thread for a while, and so are long scripts and
//! snapshots.

use crate::actors::{self, Actor, InlinePolicy};
use crate::job_queue::JobQueue;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum time that the output of the actors is held back for batching.
const ROUND_MAX: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct Runner {
    /// The actors that were woken. There are no more than their jobs. `None` stops the thread.
    woken: JobQueue<Option<Arc<dyn Actor>>>,
}

/// An actor that wakes a runner instead of its own thread.
struct RunnerActor {
    actor: Arc<dyn Actor>,
    runner: Arc<Runner>,
}

impl Actor for RunnerActor {
    fn try_run(&self, help: InlinePolicy) -> bool {
        self.actor.try_run(help)
    }

    fn wake(&self) {
        self.runner.woken.push(Some(self.actor.clone()));
        self.runner.woken.wake();
    }
}

impl Runner {
    /// Wraps an actor, so that its wake-ups go to this runner.
    pub fn wrap(self: &Arc<Self>, actor: Arc<dyn Actor>) -> Arc<dyn Actor> {
        Arc::new(RunnerActor { actor, runner: self.clone() })
    }

    /// Runs on the runner's thread until [`Runner::stop`].
    pub fn run(&self) {
        self.woken.open();
        actors::run_on_own_thread(&self.woken, || {
            // The output of these actors is sent as one batch.
            let begun_at = Instant::now();
            for _ in (0..self.woken.len()).take_while(|_| begun_at.elapsed() < ROUND_MAX) {
                let actor = self.woken.pop()??;
                if !actor.try_run(InlinePolicy::All) {
                    actor.wake();
                }
            }
            Some(Duration::MAX)
        });
    }

    pub fn stop(&self) {
        self.woken.push(None);
        self.woken.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::{Actor, Arc, InlinePolicy, Runner};
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    #[derive(Default)]
    struct Noted {
        needs_long: bool,
        has_run: AtomicBool,
        is_woken: AtomicBool,
    }

    impl Actor for Noted {
        fn try_run(&self, _: InlinePolicy) -> bool {
            self.has_run.store(!self.needs_long, Relaxed);
            !self.needs_long
        }

        fn wake(&self) {
            self.is_woken.store(true, Relaxed);
        }
    }

    #[test]
    fn only_an_actor_that_needs_long_wakes_its_own_thread() {
        let runner = Arc::<Runner>::default();
        let actors = [true, false].map(|needs_long| Arc::new(Noted { needs_long, ..Noted::default() }));
        actors.iter().for_each(|actor| runner.wrap(actor.clone()).wake());
        runner.stop();
        runner.run();
        let seen = actors.map(|actor| (actor.has_run.load(Relaxed), actor.is_woken.load(Relaxed)));
        assert_eq!(seen, [(false, true), (true, false)]);
    }
}

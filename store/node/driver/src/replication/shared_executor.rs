//! An executor that other threads can run, too.

use crate::clock::Clock;
use crate::replication::executor::Executor;
use crate::runtime::actors::{self, Actor};
use crate::runtime::sync::{self, Mutex};
use quorate_types::Time;
use std::sync::TryLockError;
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Default)]
pub struct SharedExecutor {
    /// `None` before its thread has started, and after it has stopped.
    running: Mutex<Option<Running>>,
    woken: Notify,
}

struct Running {
    executor: Executor,
    /// When its own thread wakes up by itself.
    wakes_at: Time,
    /// Whether it executes the commands of clients, which can take long.
    runs_commands: bool,
}

impl SharedExecutor {
    /// Runs on the executor's own thread until the node stops. Must run inside a `LocalSet`.
    pub async fn run(&self, executor: Executor, clock: Clock, runs_commands: bool) {
        self.set(Some(Running { executor, wakes_at: Time::default(), runs_commands }));
        let sleep = sync::sleep(Duration::ZERO);
        tokio::pin!(sleep);

        while let Some((wakes_at, is_idle)) = self.run_on_own_thread() {
            if is_idle {
                sleep.as_mut().reset(clock.instant(wakes_at).into());
                tokio::select! {
                    biased;
                    () = self.woken.notified() => {}
                    () = &mut sleep => {}
                }
            } else {
                actors::wake_notified();
                // Lets the tasks of the sockets run, even if the inbox is never empty.
                tokio::task::yield_now().await;
            }
        }
        self.set(None);
    }

    fn set(&self, running: Option<Running>) {
        // After a panic, the node has failed, and nothing here can be trusted.
        if let Ok(mut locked) = self.running.lock() {
            *locked = running;
        }
    }

    /// Returns the next deadline, and whether the inbox is empty. `None` if the executor must stop.
    fn run_on_own_thread(&self) -> Option<(Time, bool)> {
        let mut running =
            self.running.lock().expect("if another thread panics here, so does this one");
        let Running { executor, wakes_at, .. } = running.as_mut()?;
        if !executor.run_waiting() {
            return None;
        }
        executor.update_status();
        *wakes_at = executor.next_deadline();
        Some((*wakes_at, executor.is_idle()))
    }
}

impl Actor for SharedExecutor {
    fn try_run(&self, _: bool) -> bool {
        let mut running = match self.running.try_lock() {
            Ok(running) => running,
            Err(TryLockError::WouldBlock | TryLockError::Poisoned(_)) => return false,
        };
        let Some(Running { executor, wakes_at, runs_commands: false }) = running.as_mut() else {
            return false;
        };

        // Its own thread must stop it, take the remaining events, or sleep for a shorter time.
        executor.run_waiting() && executor.is_idle() && executor.next_deadline() >= *wakes_at
    }

    fn wake(&self) {
        self.woken.notify_one();
    }
}

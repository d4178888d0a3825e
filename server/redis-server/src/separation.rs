//! Moves the connections of busy users to other threads.
//!
//! **Problem:** parsing a request, encoding a reply or matching patterns can take as long as a
//! client likes. Meanwhile, the other connections of the thread wait. A list of such work is never
//! complete.
//!
//! **Idea:** measure each poll of a connection. The tasks of a [busy](crate::busy_time) user
//! continue on a second set of threads, and the operating system shares the processors. Their
//! sockets stay with the first event loop.
//!
//! Source: ADR 56.

use crate::accounts::Holder;
use crate::busy_time::now_us;
use crate::standby::BeforeSleep;
use crate::threads::Threads;
use quorate_os::thread_cpu_time;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::JoinSet;

/// A longer poll may have been preempted, so its CPU time counts. Reading that needs a system call.
const SHORT_US: u64 = 1_000;

/// A task that works for one connection.
pub type ClientTask = Pin<Box<dyn Future<Output = ()> + Send>>;

thread_local! {
    /// A recent time, and the CPU time of this thread then.
    static CPU_TIME: Cell<(u64, Duration)> = const { Cell::new((0, Duration::ZERO)) };
}

/// Runs `task` here, or on other threads while its user is busy. These call `before_sleep` when
/// they are idle.
pub async fn run_fairly(holder: Arc<Holder>, before_sleep: BeforeSleep, mut task: ClientTask) {
    static BUSY_THREADS: OnceLock<Option<Threads>> = OnceLock::new();
    while poll_fn(|context| poll_until_moved(&holder, &mut task, false, context)).await {
        let Some(threads) = BUSY_THREADS
            .get_or_init(|| Threads::start("busy", quorate_os::cores(), before_sleep).ok())
        else {
            return task.await;
        };
        let thread = threads.of(holder.id);
        let holder = holder.clone();
        // If this task is aborted, the set aborts the other one.
        let mut moved = JoinSet::new();
        moved.spawn_on(
            async move {
                poll_fn(|context| poll_until_moved(&holder, &mut task, true, context))
                    .await
                    .then_some(task)
            },
            thread,
        );
        let Some(Ok(Some(returned))) = moved.join_next().await else { return };
        task = returned;
    }
}

/// Returns true if the task must change its thread, and false if it is done.
#[inline]
fn poll_until_moved(
    holder: &Holder,
    task: &mut ClientTask,
    is_apart: bool,
    context: &mut Context<'_>,
) -> Poll<bool> {
    let Some(user) = holder.user() else { return task.as_mut().poll(context).map(|()| false) };
    let began_us = now_us();
    if user.busy_time.is_apart(began_us) != is_apart {
        return Poll::Ready(true);
    }
    if began_us > CPU_TIME.get().0 + SHORT_US {
        CPU_TIME.set((began_us, thread_cpu_time()));
    }
    let polled = task.as_mut().poll(context);
    let ended_us = now_us();
    let mut took = Duration::from_micros(ended_us - began_us);
    if ended_us > began_us + SHORT_US {
        took = took.min(thread_cpu_time().saturating_sub(CPU_TIME.get().1));
    }
    let has_neighbors = || {
        holder
            .accounts
            .users()
            .iter()
            .any(|other| other.id != user.id && other.busy_time.is_active())
    };
    user.busy_time.add(ended_us, took, has_neighbors);
    polled.map(|()| false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::{Accounts, Owner, PortKind};

    #[tokio::test]
    async fn only_the_busy_user_changes_its_thread() {
        let accounts = Accounts::new(1 << 30);
        for (user, work_ms, moves) in
            [("quiet", 0, false), ("busy", 20, true), ("quiet", 0, false), ("busy", 0, true)]
        {
            let holder = accounts.open(PortKind::Redis, true, || ());
            holder.assign(Owner::User(user), 10).unwrap();
            let (sender, ended_on) = tokio::sync::oneshot::channel();
            let task = async move {
                let until = thread_cpu_time() + Duration::from_millis(work_ms);
                while thread_cpu_time() < until {}
                tokio::task::yield_now().await;
                sender.send(std::thread::current().id()).unwrap();
            };
            run_fairly(holder, || None, Box::pin(task)).await;
            assert_eq!(ended_on.await.unwrap() != std::thread::current().id(), moves, "{user}");
        }
    }
}

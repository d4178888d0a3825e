//! The threads that load the data of a node.

use crate::runtime::threads::STACK_LEN_BYTES;
use quorate_recovery::LoadTask;
use quorate_types::Lock;
use std::sync::Mutex;
use std::thread::{self, Builder};

/// More threads mostly wait for the disk, and each needs memory for the rows that it reads.
const THREADS_MAX: usize = 8;

fn builder() -> Builder {
    Builder::new().name("load".to_owned()).stack_size(STACK_LEN_BYTES)
}

/// Runs `load` on a thread that ends. The allocator returns freed memory to the system only through
/// the thread that has allocated it, as long as that one exists, and the caller's thread may never
/// allocate again.
pub fn on_own_thread<T: Send>(load: impl FnOnce() -> T + Send) -> std::io::Result<T> {
    let span = tracing::Span::current();
    thread::scope(|scope| {
        let loaded = builder().spawn_scoped(scope, || span.in_scope(load))?.join();
        Ok(loaded.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Runs the tasks on up to one thread for each core, including the calling one.
pub fn load_in_parallel(tasks: Vec<LoadTask<'_>>) {
    run_on(quorate_os::cores().min(THREADS_MAX), tasks);
}

fn run_on(threads: usize, tasks: Vec<LoadTask<'_>>) {
    let threads = threads.min(tasks.len());
    let queue = Mutex::new(tasks.into_iter());
    let next = || queue.hold().next();
    let span = tracing::Span::current();
    let work = || span.in_scope(|| std::iter::from_fn(next).for_each(|task| task()));

    thread::scope(|scope| {
        for _ in 1..threads {
            // If a thread cannot start, the others do its work.
            drop(builder().spawn_scoped(scope, work));
        }
        work();
    });
}

#[cfg(test)]
mod tests {
    use super::{LoadTask, run_on};
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn a_task_runs_while_an_earlier_one_waits() {
        let (sender, receiver) = mpsc::channel();
        let tasks: Vec<LoadTask<'_>> = vec![
            Box::new(move || receiver.recv_timeout(Duration::from_secs(60)).expect("it has run")),
            Box::new(move || sender.send(()).expect("the first task waits")),
        ];
        run_on(2, tasks);
    }
}

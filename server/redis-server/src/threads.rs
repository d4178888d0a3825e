//! The threads that serve connections.
//!
//! **Problem.** A small request costs less than waking a thread. A pool with work stealing wakes
//! threads for nearly every request of a client that sends one at a time. **Idea.** Each thread has
//! its own event loop, and a connection stays in its loop.
//!
//! Every request has a timeout. For each timer that is earlier than all others, tokio wakes the
//! loop with a system call. So each loop has a timer that is always earlier.

use crate::standby::{self, BeforeSleep, Exit};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// Shorter than any timeout of a request.
const NEAREST_LIMIT: Duration = Duration::from_secs(1);

/// Scripts can convert deeply nested data on these threads. Only the used part takes up memory.
const STACK_LEN_BYTES: usize = 16 << 20;

/// The event loop of one thread.
struct Loop {
    handle: Handle,
    /// Has at most one work, because the thread takes it before it is idle again.
    exits: UnboundedSender<Exit>,
}

/// Ends the loop, with all its tasks.
impl Drop for Loop {
    fn drop(&mut self) {
        let _ = self.exits.send(Exit::End);
    }
}

/// Threads that run until this is dropped.
pub struct Threads {
    loops: Vec<Loop>,
    next: AtomicUsize,
}

impl Threads {
    /// Starts this number of threads with names like `name-0`; at least one. They call
    /// `before_sleep` whenever no task is ready.
    ///
    /// # Errors
    /// If the operating system has no more threads or files.
    pub fn start(name: &str, count: usize, before_sleep: BeforeSleep) -> io::Result<Threads> {
        let loops = (0..count.max(1)).map(|number| {
            let (exits, next_exits) = unbounded_channel();
            let own_exits = exits.clone();
            let on_idle = move || standby::on_idle(before_sleep, &own_exits);
            let runtime = Builder::new_current_thread()
                .thread_keep_alive(quorate_os::THREAD_KEEP_ALIVE)
                .enable_all()
                .on_thread_park(on_idle)
                .build()?;
            let handle = runtime.handle().clone();

            let thread = |name| std::thread::Builder::new().name(name).stack_size(STACK_LEN_BYTES);
            let standby_thread = thread(format!("standby-{name}"));
            let always_near = async {
                loop {
                    tokio::time::sleep(NEAREST_LIMIT).await;
                }
            };
            let body = move || {
                runtime.spawn(always_near);
                standby::run(&runtime, next_exits, standby_thread, before_sleep);
                // Tasks that end here may still have work for others.
                drop(runtime);
                standby::finish(before_sleep);
            };

            thread(format!("{name}-{number}")).spawn(body)?;
            Ok(Loop { handle, exits })
        });
        Ok(Threads { loops: loops.collect::<io::Result<_>>()?, next: AtomicUsize::new(0) })
    }

    /// The same thread for the same number.
    pub(crate) fn of(&self, number: u64) -> &Handle {
        &self.loops[(number % self.loops.len() as u64) as usize].handle
    }

    /// The threads in turns, for the next connection.
    pub fn next(&self) -> &Handle {
        let next = self.next.fetch_add(1, Ordering::Relaxed) % self.loops.len();
        &self.loops[next].handle
    }
}

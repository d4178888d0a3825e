//! The number of cores for which this process starts threads, and how long it keeps spare ones.

use std::num::NonZero;
use std::sync::OnceLock;
use std::time::Duration;

/// How long a thread for blocking work waits for more of it before it ends.
///
/// Tokio wakes these threads in turn. With its default of 10 s, a few tasks per second keep all
/// threads of the largest burst alive, and each one keeps about 1 MB in the allocator.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(200);

static CORES: OnceLock<NonZero<usize>> = OnceLock::new();

/// The number from [`set_cores`], or else that of the cores which this process may use. It never
/// changes.
pub fn cores() -> usize {
    CORES
        .get_or_init(|| std::thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN))
        .get()
}

/// Replaces the number of the machine. It does not limit the CPU time of the process.
///
/// # Panics
/// If the number was already read or set.
pub fn set_cores(cores: NonZero<usize>) {
    assert!(CORES.set(cores).is_ok(), "the number of cores is set before any thread depends on it");
}

//! The locks, threads and timers of the wake-up protocol.
//!
//! The test `wake_ups` compiles the files of that protocol with another version of this module, in
//! which a model checker schedules the threads. So these files must import such things from here.

pub(crate) use quorate_types::Lock;
pub(crate) use std::sync::atomic::AtomicU8;
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
pub(crate) use std::time::Instant;
pub(crate) use std::{thread, thread_local};
pub(crate) use tokio::time::sleep;

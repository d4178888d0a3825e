//! The files of the driver, with replacements for `sync` and `threads`.

#[path = "../../../src/runtime/actors.rs"]
pub mod actors;
#[path = "../../../src/runtime/inbox.rs"]
pub mod inbox;
#[path = "../../../src/runtime/job_queue.rs"]
pub mod job_queue;
#[path = "../../../src/runtime/pool.rs"]
pub mod pool;
#[path = "../../../src/runtime/run_state.rs"]
pub mod run_state;
pub mod sync;
pub mod threads;

//! What the operating system knows about this machine: cores, free ports, memory, and the resources
//! of processes.

#![forbid(unsafe_code)]

mod cores;
#[cfg(any(target_os = "macos", test))]
#[cfg_attr(not(target_os = "macos"), expect(dead_code, reason = "the test runs only a part"))]
mod macos;
mod ports;
mod proc;

pub use cores::{THREAD_KEEP_ALIVE, cores, set_cores};
pub use ports::ReservedPort;
pub use proc::{
    CpuTime, Memory, Process, available_memory_bytes, machine_memory_bytes, run_queue_delay,
    tcp_segments, thread_cpu_time,
};

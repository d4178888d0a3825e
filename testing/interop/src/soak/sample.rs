//! Measures what a node uses, from Linux's `/proc` and its data directory.

use super::growth::Tolerance;
use super::nodes::{MIB, disk_len_bytes};
use quorate_os::Process;
use std::path::Path;

/// A quantity that must not keep growing.
pub struct Metric {
    pub title: &'static str,
    /// Its column in the file with the samples.
    pub column: &'static str,
    pub tolerance: Tolerance,
}

/// The position of the disk space in [`METRICS`].
pub const DISK: usize = 0;
/// CPU time has the largest tolerance, because it depends on what else the machine does.
pub const METRICS: [Metric; 5] = [
    metric("Disk (MiB)", "disk_mib", 0.05, 16.0),
    metric("Resident memory (MiB)", "memory_mib", 0.05, 4.0),
    metric("Threads", "threads", 0.0, 2.0),
    metric("Open files", "open_files", 0.05, 4.0),
    metric("CPU time per request (µs)", "cpu_us_per_request", 0.25, 0.0),
];

const fn metric(title: &'static str, column: &'static str, share: f64, amount: f64) -> Metric {
    Metric { title, column, tolerance: Tolerance { share, amount } }
}

/// One node at one moment.
pub struct Sample {
    pub at_s: f64,
    pub node: String,
    /// In the order of [`METRICS`].
    pub values: [f64; METRICS.len()],
    /// How large the data directory may be.
    pub disk_bound_mib: f64,
}

/// Measures one process again and again.
pub struct Meter {
    pid: u32,
    /// The CPU time of the process and the requests of all clients, at the last measurement with requests.
    cpu_us: f64,
    requests: u64,
}

impl Meter {
    pub fn new(pid: u32, requests: u64) -> Meter {
        Meter { pid, cpu_us: cpu_us(pid).unwrap_or_default(), requests }
    }

    /// The values of [`METRICS`]. `requests` counts the requests to all nodes. `None` if the process has exited, or
    /// there was no request since the last measurement.
    pub fn measure(&mut self, data_dir: &Path, requests: u64) -> Option<[f64; METRICS.len()]> {
        let new_requests = Some(requests - self.requests).filter(|count| *count > 0)?;
        let process = Process::with_id(self.pid);
        let cpu_us = cpu_us(self.pid)?;
        let values = [
            disk_len_bytes(data_dir) as f64 / MIB as f64,
            process.memory().ok()?.resident_bytes as f64 / MIB as f64,
            process.thread_count().ok()? as f64,
            process.open_file_count().ok()? as f64,
            (cpu_us - self.cpu_us) / new_requests as f64,
        ];
        self.cpu_us = cpu_us;
        self.requests = requests;
        Some(values)
    }
}

fn cpu_us(pid: u32) -> Option<f64> {
    Some(Process::with_id(pid).cpu_time().ok()?.total().as_micros() as f64)
}

//! Metrics of the process from the operating system. They are left out where the system does not provide them.

use crate::http_api::vars;
use quorate_http::MetricsText;
use std::fs;

/// Linux reports CPU time to programs in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn add(text: &mut MetricsText) {
    if let Ok(status) = fs::read_to_string("/proc/self/status") {
        for (name, field, help) in [
            ("process_resident_memory_bytes", "VmRSS:", "Resident memory size in bytes."),
            ("process_virtual_memory_bytes", "VmSize:", "Virtual memory size in bytes."),
        ] {
            if let Some(len_bytes) = size(&status, field) {
                text.gauge(name, help, len_bytes);
            }
        }
    }
    if let Ok(files) = fs::read_dir("/proc/self/fd") {
        text.gauge("process_open_fds", "Number of open file descriptors.", files.count());
    }
    if let Some(limit) = vars::open_files_max() {
        text.gauge("process_max_fds", "Maximum number of open file descriptors.", limit);
    }
    let Some(times) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(Times::read) else {
        return;
    };
    text.counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.", times.used);
    if let Some(boot) = fs::read_to_string("/proc/stat").ok().as_deref().and_then(boot_time) {
        text.gauge(
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds.",
            boot + times.started,
        );
    }
}

/// In bytes.
fn size(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

/// In seconds.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Times {
    used: f64,
    /// Since the system started.
    started: f64,
}

impl Times {
    fn read(stat: &str) -> Option<Times> {
        // The program's name can contain anything. It ends with the last parenthesis.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let seconds = |at: usize| Some(fields.get(at)?.parse::<f64>().ok()? / TICKS_PER_SECOND);
        Some(Times { used: seconds(11)? + seconds(12)?, started: seconds(19)? })
    }
}

fn boot_time(stat: &str) -> Option<f64> {
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Times, boot_time, size};

    #[test]
    fn sizes_and_times_are_found() {
        let status = "VmPeak:\t  9 kB\nVmRSS:\t     12 kB\n";
        assert_eq!((size(status, "VmRSS:"), size(status, "VmSize:")), (Some(12_288), None));
        let stat = "7 (a ) b) S 1 1 1 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 9 0 1200 1 1";
        assert_eq!(Times::read(stat), Some(Times { used: 2.0, started: 12.0 }));
        assert_eq!(Times::read("7 (a) S 1"), None);
        assert_eq!(boot_time("cpu 1 2\nbtime 1700000000\n"), Some(1_700_000_000.0));
    }
}

//! Metrics of the process from the operating system. They are left out where the system does not
//! provide them.

use quorate_http::MetricsText;
use quorate_os::Process;

pub(super) fn add(text: &mut MetricsText) {
    let process = Process::current();
    if let Ok(memory) = process.memory() {
        text.gauge(
            "process_resident_memory_bytes",
            "Resident memory size in bytes.",
            memory.resident_bytes,
        );
        text.gauge(
            "process_virtual_memory_bytes",
            "Virtual memory size in bytes.",
            memory.virtual_bytes,
        );
    }
    if let Ok(count) = process.open_file_count() {
        text.gauge("process_open_fds", "Number of open file descriptors.", count);
    }
    if let Some(limit) = process.open_file_limit() {
        text.gauge("process_max_fds", "Maximum number of open file descriptors.", limit);
    }
    if let Ok(time) = process.cpu_time() {
        let help = "Total user and system CPU time spent in seconds.";
        text.counter("process_cpu_seconds_total", help, time.total().as_secs_f64());
    }
    if let Ok(time) = process.start_time() {
        let help = "Start time of the process since unix epoch in seconds.";
        text.gauge("process_start_time_seconds", help, time.as_secs_f64());
    }
}

//! The resources of processes and of this machine, from Linux's `/proc`. On macOS, only memory is
//! known. The other functions return an error or `None` there.

#[cfg(target_os = "macos")]
pub use crate::macos::machine_memory_bytes;
use procfs_core::process::{LimitValue, Limits, Schedstat, Stat, Status};
use procfs_core::{
    ExplicitSystemInfo, FromRead, FromReadSI, KernelStats, ProcessCGroup, ProcessCGroups,
};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// Linux reports CPU time to programs in hundredths of a second.
const TICKS_PER_SECOND: u64 = 100;

/// A process on this machine. Each method reads its current state, and fails if the process has
/// exited.
#[derive(Clone, Debug)]
pub struct Process(PathBuf);

/// The memory of a process.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub resident_bytes: u64,
    /// The maximum since the process started, if the system reports it.
    pub resident_peak_bytes: Option<u64>,
    /// The resident part of mapped files, such as the program, if the system reports it.
    pub file_bytes: Option<u64>,
    pub virtual_bytes: u64,
}

/// The CPU time of all threads of a process.
#[derive(Clone, Copy, Debug)]
pub struct CpuTime {
    pub user: Duration,
    pub system: Duration,
}

impl CpuTime {
    pub fn total(self) -> Duration {
        self.user + self.system
    }
}

impl Process {
    pub fn current() -> Self {
        Process("/proc/self".into())
    }

    pub fn with_id(pid: u32) -> Self {
        Process(format!("/proc/{pid}").into())
    }

    #[cfg(target_os = "macos")]
    pub fn memory(&self) -> io::Result<Memory> {
        let pid = self.0.file_name().and_then(|name| name.to_str()?.parse().ok());
        let [resident_bytes, virtual_bytes] =
            crate::macos::memory_bytes(pid.unwrap_or_else(std::process::id))?;
        Ok(Memory { resident_bytes, resident_peak_bytes: None, file_bytes: None, virtual_bytes })
    }

    /// Requests wait for this, so it looks up a few lines and does not parse the whole file.
    #[cfg(not(target_os = "macos"))]
    pub fn memory(&self) -> io::Result<Memory> {
        let status = fs::read_to_string(self.0.join("status"))?;
        let size = |field| size_bytes(&status, field).ok_or(io::ErrorKind::InvalidData);
        Ok(Memory {
            resident_bytes: size("VmRSS:")?,
            resident_peak_bytes: size("VmHWM:").ok(),
            file_bytes: size("RssFile:").ok(),
            virtual_bytes: size("VmSize:")?,
        })
    }

    pub fn cpu_time(&self) -> io::Result<CpuTime> {
        let stat: Stat = self.read("stat")?;
        Ok(CpuTime { user: ticks(stat.utime), system: ticks(stat.stime) })
    }

    /// When the process started, since the Unix epoch.
    pub fn start_time(&self) -> io::Result<Duration> {
        // The parser stores these values, and the boot time does not depend on them.
        let system = ExplicitSystemInfo {
            boot_time_secs: 0,
            ticks_per_second: TICKS_PER_SECOND,
            page_size: 0,
            is_little_endian: true,
        };
        let kernel = KernelStats::from_file("/proc/stat", &system).map_err(io::Error::other)?;
        Ok(Duration::from_secs(kernel.btime) + ticks(self.read::<Stat>("stat")?.starttime))
    }

    pub fn thread_count(&self) -> io::Result<u64> {
        Ok(self.read::<Status>("status")?.threads)
    }

    /// The signals that the process ignores. The lowest bit stands for signal 1.
    pub fn ignored_signals(&self) -> io::Result<u64> {
        Ok(self.read::<Status>("status")?.sigign)
    }

    pub fn open_file_count(&self) -> io::Result<usize> {
        Ok(fs::read_dir(self.0.join("fd"))?.count())
    }

    /// The soft limit on open files; `None` if there is none, or if it is unknown.
    pub fn open_file_limit(&self) -> Option<u64> {
        match self.read::<Limits>("limits").ok()?.max_open_files.soft_limit {
            LimitValue::Value(limit) => Some(limit),
            LimitValue::Unlimited => None,
        }
    }

    fn read<T: FromRead>(&self, file: &str) -> io::Result<T> {
        T::from_file(self.0.join(file)).map_err(io::Error::other)
    }
}

/// The memory of this machine. The default memory limit depends on it, so it must also be found in
/// sandboxes, whose file lacks lines that a full parser requires.
#[cfg(not(target_os = "macos"))]
pub fn machine_memory_bytes() -> Option<u64> {
    size_bytes(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// The memory of this machine, or the limit of this process's control groups if that is less.
#[must_use]
pub fn available_memory_bytes() -> Option<u64> {
    let groups = Process::current().read::<ProcessCGroups>("cgroup").ok();
    let limit = groups.and_then(|groups| cgroup_limit_bytes(Path::new("/sys/fs/cgroup"), &groups));
    machine_memory_bytes().into_iter().chain(limit).min()
}

/// The lowest memory limit of these groups and their parents, of version 1 or 2.
fn cgroup_limit_bytes(root: &Path, groups: &ProcessCGroups) -> Option<u64> {
    let lowest = |group: &ProcessCGroup| {
        let (root, file) = match group.hierarchy {
            0 => (root.to_path_buf(), "memory.max"),
            _ if group.controllers.iter().any(|name| name == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let limit = |group: &Path| -> Option<u64> {
            fs::read_to_string(root.join(group).join(file)).ok()?.trim().parse().ok()
        };
        // In a container, the root can be the own group, although its path is that on the host.
        Path::new(group.pathname.strip_prefix('/')?).ancestors().filter_map(limit).min()
    };
    groups.0.iter().filter_map(lowest).min()
}

/// The total time in which the calling thread was ready to run but did not run.
pub fn run_queue_delay() -> Option<Duration> {
    let times = Schedstat::from_file("/proc/thread-self/schedstat").ok()?;
    Some(Duration::from_nanos(times.run_delay))
}

fn ticks(count: u64) -> Duration {
    Duration::from_millis(count * 1000 / TICKS_PER_SECOND)
}

/// The value in a line such as `VmRSS: 12 kB`.
#[cfg(any(not(target_os = "macos"), test))]
fn size_bytes(text: &str, field: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// The CPU time of this thread so far.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// The TCP segments that this machine or container has sent, and those that it had to send again.
#[must_use]
pub fn tcp_segments() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/net/snmp").ok()?;
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:"));
    let fields = lines.next()?.split(' ').zip(lines.next()?.split(' '));
    let field = |wanted: &str| fields.clone().find(|(name, _)| *name == wanted)?.1.parse().ok();
    field("OutSegs").zip(field("RetransSegs"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_are_in_kibibytes() {
        let size = |field| super::size_bytes("VmPeak:\t  9 kB\nVmRSS:\t     12 kB\n", field);
        assert_eq!((size("VmRSS:"), size("VmSize:")), (Some(12_288), None));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_is_measured() {
        let process = super::Process::with_id(std::process::id());
        let memory = process.memory().expect("memory");
        assert!((1 << 20..memory.virtual_bytes).contains(&memory.resident_bytes), "{memory:?}");
        assert!(super::machine_memory_bytes() > Some(memory.resident_bytes));
        let now = std::time::UNIX_EPOCH.elapsed().expect("a clock after 1970");
        assert!(now.abs_diff(process.start_time().expect("a start time")).as_secs() < 600);
        assert!(process.cpu_time().expect("CPU time").total().as_secs() < 600);
        assert!(process.thread_count().expect("threads") >= 1);
        assert!(process.open_file_limit() > Some(process.open_file_count().expect("files") as u64));
        // Rust programs ignore SIGPIPE, which is signal 13.
        assert_ne!(process.ignored_signals().expect("signals") & (1 << 12), 0);
    }

    #[test]
    fn control_groups_of_both_versions_limit_the_memory() {
        use procfs_core::FromRead;

        let root = std::env::temp_dir().join(format!("quorate-cgroups-{}", std::process::id()));
        for (dir, file, limit) in [
            ("a", "memory.max", "700"),
            ("a/b", "memory.max", "max"),
            ("memory", "memory.limit_in_bytes", "900"),
            ("memory/a", "memory.limit_in_bytes", "500"),
        ] {
            std::fs::create_dir_all(root.join(dir)).expect("a temporary directory");
            std::fs::write(root.join(dir).join(file), limit).expect("a temporary file");
        }
        let limit = |groups: &str| {
            let groups = super::ProcessCGroups::from_read(groups.as_bytes()).expect("valid lines");
            super::cgroup_limit_bytes(&root, &groups)
        };

        let limits = ["0::/a/b", "4:memory:/a\n0::/", "4:memory:/host/x", "3:cpu:/a"].map(limit);
        std::fs::remove_dir_all(&root).expect("it was created above");
        assert_eq!(limits, [Some(700), Some(500), Some(900), None]);
    }

    #[test]
    fn a_missing_process_is_an_error() {
        assert!(super::Process::with_id(u32::MAX).cpu_time().is_err());
    }
}

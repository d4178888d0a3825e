//! Memory on macOS, which has no `/proc`. Its system calls need unsafe code, so this runs `ps` and
//! `sysctl`.

use std::io;
use std::process::{Command, Stdio};
use std::sync::{LazyLock, Mutex, Once, PoisonError};
use std::time::Duration;

/// How often the memory of this process is measured.
const INTERVAL: Duration = Duration::from_millis(500);

/// The resident and the virtual memory of a process. Requests must not wait for a program, so a
/// thread measures this process in the background.
pub(crate) fn memory_bytes(pid: u32) -> io::Result<[u64; 2]> {
    static OWN: Mutex<Option<[u64; 2]>> = Mutex::new(None);
    static START: Once = Once::new();
    if pid != std::process::id() {
        return measure(pid).ok_or(io::ErrorKind::NotFound.into());
    }
    let own = || OWN.lock().unwrap_or_else(PoisonError::into_inner);
    let update = move || {
        if let Some(memory) = measure(pid) {
            *own() = Some(memory);
        }
    };
    START.call_once(|| {
        update();
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(INTERVAL);
                update();
            }
        });
    });
    own().ok_or(io::ErrorKind::NotFound.into())
}

/// The memory of this machine.
pub fn machine_memory_bytes() -> Option<u64> {
    static BYTES: LazyLock<Option<u64>> =
        LazyLock::new(|| numbers("/usr/sbin/sysctl", &["-n", "hw.memsize"])?.first().copied());
    *BYTES
}

fn measure(pid: u32) -> Option<[u64; 2]> {
    let sizes_kib = numbers("/bin/ps", &["-o", "rss=", "-o", "vsz=", "-p", &pid.to_string()])?;
    Some(<[u64; 2]>::try_from(sizes_kib).ok()?.map(|kib| kib << 10))
}

/// The output of a program that prints only numbers.
fn numbers(program: &str, arguments: &[&str]) -> Option<Vec<u64>> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output().ok()?;
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .map(|word| word.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    /// Linux's `ps` has the same options.
    #[test]
    fn ps_measures_a_process() {
        let memory = super::memory_bytes(std::process::id());
        assert_eq!(memory.is_ok(), std::path::Path::new("/bin/ps").exists());
        if let Ok([resident_bytes, virtual_bytes]) = memory {
            assert!((1 << 20..virtual_bytes).contains(&resident_bytes), "{memory:?}");
        }
        assert!(super::memory_bytes(i32::MAX.cast_unsigned()).is_err());
    }
}

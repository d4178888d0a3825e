//! Describes the machine of a run. Like the measurements of CPU time and memory, this needs Linux.

use super::results::{Fact, median, readable};
use crate::process::output;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const BLOCK: [u8; 4096] = [1; 4096];
const SYNCS: usize = 200;

/// The facts for the page. `dir` is on the disk of the servers.
///
/// # Errors
/// If the system does not report one of them.
pub fn facts(dir: &Path) -> Result<Vec<Fact>, String> {
    let read =
        |path| fs::read_to_string(path).map_err(|source| format!("cannot read {path}: {source}"));
    let processors = read("/proc/cpuinfo")?;
    let kernel = read("/proc/sys/kernel/osrelease")?;
    let model =
        processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    let memory_bytes =
        quorate_os::machine_memory_bytes().ok_or("cannot read the size of the memory")?;
    let file_system = output(Command::new("df").arg("--output=fstype").arg(dir))?;
    let sync_ms =
        sync_ms(dir).map_err(|source| format!("cannot sync in {}: {source}", dir.display()))?;
    Ok(vec![
        ("date", output(Command::new("date").args(["-u", "+%F"]))?.trim().to_owned()),
        ("processor", model.map_or(std::env::consts::ARCH, |(_, model)| model.trim()).to_owned()),
        ("cores", std::thread::available_parallelism().map_or(1, usize::from).to_string()),
        ("memory", format!("{} GiB", memory_bytes >> 30)),
        ("kernel", kernel.trim().split('.').take(2).collect::<Vec<_>>().join(".")),
        ("file system", file_system.lines().last().unwrap_or_default().to_owned()),
        ("sync", format!("{} ms", readable(sync_ms))),
    ])
}

/// The median time to overwrite a block and sync it.
fn sync_ms(dir: &Path) -> io::Result<f64> {
    let file = File::create(dir.join("sync"))?;
    let sync = |_| {
        let started = Instant::now();
        file.write_all_at(&BLOCK, 0)?;
        file.sync_data()?;
        Ok(started.elapsed().as_secs_f64() * 1e3)
    };
    Ok(median(&(0..SYNCS).map(sync).collect::<io::Result<Vec<_>>>()?))
}

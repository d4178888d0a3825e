//! Three nodes for one program, and a directory for the program's files and logs.

use crate::etcd::{Binaries, Servers, System};
use crate::process::output;
use quorate_processes::Process;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

const NODES: usize = 3;
/// How long a check may take. An API server needs half a minute on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);
/// The number of lines of each log that an error message shows.
const LOG_LINES: usize = 4;
const LINE_MAX_CHARS: usize = 500;

/// The cluster and the directory of one program.
pub struct Stage<'a> {
    binaries: &'a Binaries,
    servers: Servers,
    /// Files ending with `.log` are logs.
    pub dir: PathBuf,
}

impl<'a> Stage<'a> {
    /// Starts the nodes, with empty data.
    ///
    /// # Errors
    /// If they do not start.
    pub fn set(system: System, binaries: &'a Binaries, dir: PathBuf) -> Result<Stage<'a>, String> {
        let servers = Servers::start(system, binaries, &dir, NODES)?;
        Ok(Stage { binaries, servers, dir })
    }

    /// The URLs of the nodes.
    pub fn urls(&self) -> Vec<String> {
        self.servers.endpoints().split(',').map(|address| format!("http://{address}")).collect()
    }

    /// The comma-separated addresses of the nodes.
    pub fn addresses(&self) -> String {
        self.servers.endpoints()
    }

    /// Writes a key.
    ///
    /// # Errors
    /// If it fails.
    pub fn put(&self, key: &str, value: &str) -> Result<(), String> {
        let mut put = Command::new(&self.binaries.quorate);
        output(put.args(["kv", "put", key, value, "--endpoints", &self.addresses()])).map(drop)
    }

    /// Fails unless the program has compacted the first revisions.
    ///
    /// # Errors
    /// The result of reading the first write.
    pub fn is_compacted(&self) -> Result<(), String> {
        let mut get = Command::new(&self.binaries.quorate);
        match output(get.args([
            "kv",
            "get",
            "x",
            "--revision",
            "2",
            "--endpoints",
            &self.addresses(),
        ])) {
            Err(error) if error.contains("compacted") => Ok(()),
            other => Err(format!("revision 2 can still be read: {other:?}")),
        }
    }

    /// Starts a program with a log in the directory.
    pub fn start(&self, name: &str, command: &mut Command) -> Process {
        Process::start(command, &self.dir.join(format!("{name}.log")))
    }

    /// Kills the leader.
    ///
    /// # Errors
    /// If there is none.
    pub fn kill_leader(&mut self) -> Result<(), String> {
        println!("  the leader of the nodes is killed");
        self.servers.kill_leader(&self.binaries.quorate)
    }

    /// Kills all nodes, and starts them again.
    ///
    /// # Errors
    /// If one is not ready in time.
    pub fn restart(&mut self) -> Result<(), String> {
        println!("  all nodes are killed, and started again");
        self.servers.restart(&self.binaries.quorate).map(drop)
    }

    /// The errors in the logs.
    pub fn complaints(&self) -> String {
        let mut text = format!("The logs are in {}.", self.dir.display());
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut logs: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        logs.sort();
        for path in
            logs.iter().filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        {
            let log = fs::read(path).unwrap_or_default();
            let name = path.file_name().unwrap_or_default().display();
            for line in complaints(&String::from_utf8_lossy(&log)) {
                let _ = write!(text, "\n{name}: {line}");
            }
        }
        text
    }
}

/// The last lines about errors.
fn complaints(log: &str) -> Vec<String> {
    // Kubernetes marks them with the first letter, the others with a word.
    let is_error = |line: &&str| {
        line.starts_with("E1")
            || ["ERROR", "WARN", "panic", "\"error\""].iter().any(|word| line.contains(word))
    };
    let lines =
        log.lines().filter(is_error).map(|line| line.chars().take(LINE_MAX_CHARS).collect());
    let mut lines: Vec<String> = lines.collect();
    lines.split_off(lines.len().saturating_sub(LOG_LINES))
}

/// Repeats `attempt` until it succeeds, then prints `shown` and how long it took.
///
/// # Errors
/// The last error when time is up.
pub fn check<T>(shown: &str, attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let since = Instant::now();
    let done = retry(attempt).map_err(|error| format!("this was not seen: {shown}\n{error}"))?;
    println!("  {shown} ({:.1} s)", since.elapsed().as_secs_f64());
    Ok(done)
}

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// The last error when time is up.
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let since = Instant::now();
    loop {
        match attempt() {
            Err(_) if since.elapsed() < TIMEOUT => thread::sleep(POLL),
            result => return result,
        }
    }
}

/// Writes a file of the program, and returns its path as an argument.
///
/// # Errors
/// If it cannot be written.
pub fn write(path: &Path, text: &str) -> Result<String, String> {
    fs::write(path, text).map_err(|source| format!("cannot write {}: {source}", path.display()))?;
    Ok(path.display().to_string())
}

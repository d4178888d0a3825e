//! A process of a test, and what it prints.

#![expect(clippy::unwrap_used, reason = "what cannot continue has failed, and the place says why")]

use crate::interrupt::enable_ctrl_c_for_children;
use std::fs::{File, read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long a process may take to print a line, or to exit.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);
/// How much of its log a failed test shows.
const SHOWN_LOG_LINES: usize = 30;

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn succeed(command: &mut Command) -> String {
    let output =
        command.output().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A running process. It is killed when this is dropped, or when the test itself is killed.
pub struct Process {
    child: Child,
    /// `None` once the process has exited, because another one can get its ID.
    watchdog: Option<Watchdog>,
    log: PathBuf,
    /// How much of the log [`Process::wait_for`] has returned.
    seen_bytes: usize,
}

/// A shell that kills a process when its own input ends. Only the test has the other end of this
/// pipe, and the system closes it however the test ends.
struct Watchdog(Child);

impl Watchdog {
    fn start(id: u32) -> Watchdog {
        let mut shell = Command::new("/bin/sh");
        // A signal to the group of the test must not reach it.
        shell.args(["-c", &format!("read line; kill -s KILL {id}")]).process_group(0);
        Watchdog(
            shell
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Process {
    /// Starts a command. What it prints is appended to the file `log`.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(command: &mut Command, log: &Path) -> Process {
        enable_ctrl_c_for_children();
        let file = File::options().create(true).append(true).open(log).unwrap();
        let seen_bytes = file.metadata().unwrap().len() as usize;
        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        let child =
            command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Process {
            watchdog: Some(Watchdog::start(child.id())),
            child,
            log: log.to_owned(),
            seen_bytes,
        }
    }

    /// Waits until it has printed a line with `part`. Returns all lines since the last call.
    ///
    /// # Panics
    /// If it exits before, or takes too long.
    pub fn wait_for(&mut self, part: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let has_exited = self.has_exited();
            let log = read(&self.log).unwrap();
            let new = &log[self.seen_bytes..];
            let mut end = 0;
            for line in
                new.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"))
            {
                end += line.len();
                if String::from_utf8_lossy(line).contains(part) {
                    self.seen_bytes += end;
                    return String::from_utf8_lossy(&new[..end]).into_owned();
                }
            }
            assert!(!has_exited, "the process exited before it printed {part:?}");
            assert!(Instant::now() < deadline, "the process did not print {part:?} in time");
            sleep(POLL);
        }
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether it has exited by itself.
    ///
    /// # Panics
    /// If the system does not know the process.
    pub fn has_exited(&mut self) -> bool {
        let has_exited = self.child.try_wait().unwrap().is_some();
        self.watchdog.take_if(|_| has_exited);
        has_exited
    }

    /// Sends a signal, named without its `SIG`.
    ///
    /// # Panics
    /// If the process has exited.
    pub fn signal(&self, name: &str) {
        // The shell's `kill` needs no package.
        let line = format!("kill -s {name} {}", self.id());
        assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success(), "{line}");
    }

    /// Kills it, and does not wait.
    pub(crate) fn send_kill(&mut self) {
        // This fails only if it has already exited.
        let _ = self.child.kill();
    }

    /// Sends `SIGTERM`, and waits until it has exited.
    ///
    /// # Panics
    /// If it takes too long.
    pub fn terminate(self) -> ExitStatus {
        self.signal("TERM");
        self.wait()
    }

    /// Waits until it exits by itself.
    ///
    /// # Panics
    /// If it takes too long.
    pub fn wait(mut self) -> ExitStatus {
        let deadline = Instant::now() + TIMEOUT;
        while !self.has_exited() {
            assert!(Instant::now() < deadline, "the process does not exit");
            sleep(POLL);
        }
        self.child.wait().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.send_kill();
        self.watchdog = None;
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = read(&self.log).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            let shown = &lines[lines.len().saturating_sub(SHOWN_LOG_LINES)..];
            eprintln!("the end of {}:\n{}\n", self.log.display(), shown.join("\n"));
        }
    }
}

/// Runs one test of this program in another process. `wrapper` gets the command line as its last
/// arguments, as `env` does. `name` includes the modules of the test.
///
/// # Panics
/// If the test fails, or does not exist.
pub fn run_test_in_child(wrapper: &mut Command, name: &str) {
    let program = std::env::current_exe().expect("a running program has a path");
    let report =
        succeed(wrapper.arg(program).args(["--exact", name, "--nocapture", "--include-ignored"]));
    assert!(report.contains(" 1 passed"), "no test is named {name}: {report}");
}

#[cfg(test)]
mod tests {
    use super::{Process, run_test_in_child};
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn ctrl_c_arrives() {
        let process = Process::start(Command::new("sleep").arg("100"), Path::new("/dev/null"));
        process.signal("INT");
        assert_eq!(process.wait().signal(), Some(2));
    }

    #[test]
    fn ctrl_c_arrives_in_the_background_of_a_script() {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#""$0" "$@" & wait $!"#]);
        run_test_in_child(&mut shell, "process::tests::ctrl_c_arrives");
    }

    #[test]
    #[should_panic(expected = "no test is named")]
    fn a_child_that_runs_no_test_fails() {
        run_test_in_child(&mut Command::new("env"), "ctrl_c_arrives");
    }

    #[test]
    fn a_process_dies_with_its_test() {
        let mut process = Process::start(Command::new("sleep").arg("100"), Path::new("/dev/null"));
        // This is all that the system does when it kills the test.
        drop(process.watchdog.as_mut().unwrap().0.stdin.take());
        assert_eq!(process.wait().signal(), Some(9));
    }
}

//! Processes of the tested binary.

use quorate_processes::ROOT_PASSWORD;
pub use quorate_processes::{Process, free_address};
use std::cell::RefCell;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::rc::{Rc, Weak};
use std::sync::{LockResult, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

/// How long a test waits for a condition. It only ends a test that fails, so it suffices on a busy
/// machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The binary. It logs in as `root`, unless it gets `--user`.
pub fn quorate() -> Command {
    let mut command = without_login();
    command.env("QUORATE_USER", format!("root:{ROOT_PASSWORD}"));
    command
}

/// The binary, for servers without users.
pub fn without_login() -> Command {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
}

/// Runs the binary until it ends by itself.
pub fn run<S: AsRef<OsStr>>(arguments: &[S]) -> Output {
    quorate().args(arguments).stdin(Stdio::null()).output().unwrap()
}

/// Held by tests that need little processor time.
static MEASURING: RwLock<()> = RwLock::new(());

type Guard = LockResult<RwLockReadGuard<'static, ()>>;
pub type Turn = Rc<Guard>;

/// Waits until no test measures. A test that failed has ended its processes.
pub fn take_turn() -> Turn {
    thread_local! {
        static HELD: RefCell<Weak<Guard>> = const { RefCell::new(Weak::new()) };
    }
    // A test with two clusters locks only once. A second lock would queue behind a test that waits
    // to measure.
    let turn = HELD.with_borrow(Weak::upgrade).unwrap_or_else(|| Rc::new(MEASURING.read()));
    HELD.set(Rc::downgrade(&turn));
    turn
}

/// Waits until no other test runs.
pub fn measure_alone() -> impl Sized {
    MEASURING.write()
}

/// Starts the binary. What it prints is appended to the file `log`. Its temporary files are beside
/// that, so the test deletes them even if it kills the process.
pub fn start<S: AsRef<OsStr>>(arguments: &[S], log: &Path) -> Process {
    Process::start(
        quorate().args(arguments).env_remove("QUORATE_LOG").env("TMPDIR", log.parent().unwrap()),
        log,
    )
}

/// What `quorate status` finds through these endpoints, whatever its exit code is.
pub fn survey(endpoints: &str) -> quorate_admin::survey::Survey {
    let output = run(&["status", "--json", "--endpoints", endpoints]);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Polls until the condition holds.
pub fn wait_until(what: &str, mut is_true: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true() {
        assert!(Instant::now() < deadline, "never true: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

//! How much work a script may still do.
//!
//! **Problem.** A script can loop forever in Lua, but also inside a single function that is written
//! in Rust, and in a coroutine that ends before its instructions are counted. **Idea.** All of them
//! spend the steps of one [`Budget`]. A step is about one instruction. Spending steps also polls
//! the [`Supervisor`] periodically, which decides whether the script may continue.
//!
//! Some instructions take a time that is proportional to the heap, such as the comparison of two
//! long strings. So the supervisor is polled more often if the heap is large, and it has a time
//! limit for them.

use mlua::{HookTriggers, Lua, VmState};
use quorate_resp::Reply;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

/// The number of steps between two polls of the supervisor, and of instructions that a coroutine
/// can execute uncounted.
pub(crate) const CHECK_INTERVAL: u64 = 256;
/// Each time the heap doubles from this size, half as many instructions are executed between two
/// polls.
const LARGE_HEAP_LEN_BYTES: usize = 4 << 20;
/// How many steps a script may take unless a supervisor says otherwise: about ten seconds.
pub const STEPS_MAX: u64 = 1_000_000_000;
/// How many bytes can be read in the time of a step.
pub(crate) const STEP_LEN_BYTES: usize = 32;

/// Watches running scripts.
pub trait Supervisor: Send + Sync {
    /// How many steps a script may take. A step is about one instruction.
    fn steps_max(&self) -> u64;

    /// How much memory the node has for the interpreter of the script that begins now, in bytes.
    fn memory_max_bytes(&self) -> usize {
        usize::MAX
    }

    /// Whether the running script may continue. Otherwise, it is stopped. This is called every few
    /// microseconds, and before each command of the script.
    fn may_continue(&self) -> bool;

    /// Whether it has stopped the running script because that has used up its time.
    fn is_overdue(&self) -> bool {
        false
    }
}

/// The script must end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Spent;

impl Spent {
    pub(crate) const TEXT: &str = "the script runs too long";
}

impl From<Spent> for mlua::Error {
    fn from(_: Spent) -> mlua::Error {
        mlua::Error::runtime(Spent::TEXT)
    }
}

/// A script was stopped. The caller must undo what it did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stopped(&'static str);

impl Stopped {
    pub(crate) const TOO_LONG: Stopped =
        Stopped("ERR nothing was done: the script ran too long. Do less work in one script");
    pub(crate) const KILLED: Stopped =
        Stopped("ERR Script killed by user with SCRIPT KILL: nothing was done");
    pub(crate) const TOO_LARGE: Stopped = Stopped(
        "ERR nothing was done: the script needs too much memory. Read less data in one script",
    );
}

impl From<Spent> for Stopped {
    fn from(_: Spent) -> Stopped {
        Stopped::TOO_LONG
    }
}

/// For functions of the interpreter that fail only if it has no memory left.
impl From<mlua::Error> for Stopped {
    fn from(_: mlua::Error) -> Stopped {
        Stopped::TOO_LARGE
    }
}

impl From<Stopped> for Reply {
    fn from(stopped: Stopped) -> Reply {
        Reply::error(stopped.0)
    }
}

/// The remaining budget of the current script.
pub(crate) struct Budget {
    steps: AtomicU64,
    /// How many the script had at its start.
    granted: AtomicU64,
    supervisor: Option<Arc<dyn Supervisor>>,
    /// Whether a script has begun. The setup of an interpreter is never stopped.
    has_begun: AtomicBool,
    /// Whether the supervisor or the host has stopped the script.
    is_killed: AtomicBool,
    /// Whether the script has reached the limit on memory.
    is_too_large: AtomicBool,
    /// The number of instructions that are counted at once. It only shrinks while a script runs.
    interval: AtomicU32,
    /// The limit on the memory of the interpreter.
    memory_limit_bytes: AtomicUsize,
}

impl Budget {
    pub(crate) fn new(supervisor: Option<Arc<dyn Supervisor>>) -> Budget {
        Budget {
            steps: AtomicU64::new(STEPS_MAX),
            granted: AtomicU64::new(STEPS_MAX),
            supervisor,
            has_begun: AtomicBool::new(false),
            is_killed: AtomicBool::new(false),
            is_too_large: AtomicBool::new(false),
            interval: AtomicU32::new(0),
            memory_limit_bytes: AtomicUsize::new(0),
        }
    }

    /// The budget that an interpreter [limits](Budget::limit) scripts with.
    ///
    /// # Panics
    /// If it has none.
    pub(crate) fn of(lua: &Lua) -> Arc<Budget> {
        lua.app_data_ref::<Arc<Budget>>().expect("each interpreter has a budget").clone()
    }

    /// Stops the scripts of an interpreter that spend too much.
    pub(crate) fn limit(self: &Arc<Budget>, lua: &Lua) -> mlua::Result<()> {
        lua.set_app_data(self.clone());
        self.count_again(lua)
    }

    /// Counts in whole portions again after a script has ended.
    pub(crate) fn count_again(self: &Arc<Budget>, lua: &Lua) -> mlua::Result<()> {
        let interval = CHECK_INTERVAL as u32;
        if self.interval.load(Ordering::Relaxed) == interval {
            Ok(())
        } else {
            self.count(lua, interval)
        }
    }

    /// Counts in smaller portions if the heap has grown.
    pub(crate) fn follow_heap(self: &Arc<Budget>, lua: &Lua) -> mlua::Result<()> {
        let halvings = (lua.used_memory() / LARGE_HEAP_LEN_BYTES).max(1).ilog2();
        let interval = (CHECK_INTERVAL >> halvings).max(1) as u32;
        if interval < self.interval.load(Ordering::Relaxed) {
            self.count(lua, interval)
        } else {
            Ok(())
        }
    }

    /// Counts the instructions of the current coroutine, and of those that it creates. After the
    /// last one, each further instruction raises an error, so that no `pcall` can catch it for
    /// good.
    fn count(self: &Arc<Budget>, lua: &Lua, interval: u32) -> mlua::Result<()> {
        self.interval.store(interval, Ordering::Relaxed);
        let budget = self.clone();
        let is_whole = u64::from(interval) == CHECK_INTERVAL;
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(interval), move |lua, _| {
            if budget.spend(interval.into()).is_err() || (!is_whole && budget.check().is_err()) {
                budget.count(lua, 1)?;
                return Err(Spent.into());
            }
            if !is_whole {
                // This coroutine may still have a longer interval.
                budget.count(lua, interval)?;
            }
            budget.follow_heap(lua)?;
            Ok(VmState::Continue)
        })
    }

    /// Begins a script, whose interpreter has this limit.
    pub(crate) fn begin(&self, memory_limit_bytes: usize) {
        self.memory_limit_bytes.store(memory_limit_bytes, Ordering::Relaxed);
        let steps = self.supervisor.as_ref().map_or(STEPS_MAX, |supervisor| supervisor.steps_max());
        self.steps.store(steps, Ordering::Relaxed);
        self.granted.store(steps, Ordering::Relaxed);
        self.has_begun.store(true, Ordering::Relaxed);
        self.is_killed.store(false, Ordering::Relaxed);
        self.is_too_large.store(false, Ordering::Relaxed);
    }

    /// Leaves at most this many steps to the script that has begun.
    pub(crate) fn shorten(&self, steps_max: u64) {
        self.steps.fetch_min(steps_max, Ordering::Relaxed);
        self.granted.fetch_min(steps_max, Ordering::Relaxed);
    }

    /// The memory limit for the next script, from [`Supervisor::memory_max_bytes`].
    pub(crate) fn memory_max_bytes(&self) -> usize {
        self.supervisor.as_ref().map_or(usize::MAX, |supervisor| supervisor.memory_max_bytes())
    }

    /// The limit for [`Values`](quorate_lua_stack::Values) of the running script. More would not
    /// fit into its interpreter.
    pub(crate) fn values_max_bytes(&self) -> usize {
        self.memory_limit_bytes.load(Ordering::Relaxed)
    }

    /// Counts steps.
    ///
    /// # Errors
    /// [`Spent`] if none are left.
    pub(crate) fn spend(&self, steps: u64) -> Result<(), Spent> {
        let before = self.steps.load(Ordering::Relaxed);
        let left = before.saturating_sub(steps);
        self.steps.store(left, Ordering::Relaxed);
        if left == 0 {
            Err(Spent)
        } else if left / CHECK_INTERVAL == before / CHECK_INTERVAL {
            Ok(())
        } else {
            self.check()
        }
    }

    /// Counts the steps for reading this many bytes.
    ///
    /// # Errors
    /// As [`Budget::spend`].
    pub(crate) fn spend_bytes(&self, len: usize) -> Result<(), Spent> {
        self.spend((len / STEP_LEN_BYTES) as u64)
    }

    /// Polls the supervisor. Call it before work of unknown length.
    ///
    /// # Errors
    /// [`Spent`] if the script must end, or no steps are left.
    pub(crate) fn check(&self) -> Result<(), Spent> {
        if let Some(supervisor) = &self.supervisor
            && !self.is_spent()
            && self.has_begun.load(Ordering::Relaxed)
            && !supervisor.may_continue()
        {
            self.is_killed.store(!supervisor.is_overdue(), Ordering::Relaxed);
            self.steps.store(0, Ordering::Relaxed);
        }
        if self.is_spent() { Err(Spent) } else { Ok(()) }
    }

    /// Stops the script within the next instructions.
    pub(crate) fn kill(&self) {
        self.is_killed.store(true, Ordering::Relaxed);
        self.steps.store(0, Ordering::Relaxed);
    }

    /// Stops a script that has reached the limit on memory. Lua cannot free memory at that point,
    /// and the budget needs some to count instructions.
    pub(crate) fn stop_for_memory(&self) {
        self.is_too_large.store(true, Ordering::Relaxed);
        self.steps.store(0, Ordering::Relaxed);
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.left() == 0
    }

    /// Why the script was stopped, once nothing is left.
    pub(crate) fn reason(&self) -> Stopped {
        match (self.is_too_large.load(Ordering::Relaxed), self.is_killed.load(Ordering::Relaxed)) {
            (true, _) => Stopped::TOO_LARGE,
            (false, true) => Stopped::KILLED,
            (false, false) => Stopped::TOO_LONG,
        }
    }

    /// How many steps the script has taken.
    pub(crate) fn spent(&self) -> u64 {
        self.granted.load(Ordering::Relaxed).saturating_sub(self.left())
    }

    /// How many steps are left.
    pub(crate) fn left(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }
}

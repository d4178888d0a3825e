//! The fixed properties of a command: number of arguments, positions of keys, flags.

use crate::argument::stream_keys;
use crate::context::{Edit, View};
use crate::failure::Failure;
use bytes::Bytes;
use quorate_resp::Reply;

/// The type of a command, as in Redis' documentation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Group {
    /// Keys of any kind.
    Generic,
    /// Strings.
    String,
    /// Hashes.
    Hash,
    /// Sets.
    Set,
    /// Lists.
    List,
    /// Sorted sets.
    SortedSet,
    /// Streams.
    Stream,
    /// Leaderboards, which Redis does not have.
    Leaderboard,
    /// Databases as a whole.
    Server,
    /// Lua scripts.
    Script,
    /// Bits of strings.
    Bitmap,
    /// HyperLogLogs, which are strings.
    HyperLogLog,
    /// Positions on the earth, which are scores of sorted sets.
    Geo,
    /// Rate limiters, which Redis has only as a module.
    Limiter,
    /// Values that clients compute again, which Redis does not have.
    Cache,
}

/// The flags in `COMMAND INFO`, one bit each.
pub(crate) mod flag {
    pub(crate) const WRITE: u16 = 1;
    pub(crate) const READONLY: u16 = 1 << 1;
    pub(crate) const DENYOOM: u16 = 1 << 2;
    pub(crate) const NOSCRIPT: u16 = 1 << 3;
    pub(crate) const BLOCKING: u16 = 1 << 4;
    pub(crate) const FAST: u16 = 1 << 5;
    pub(crate) const MOVABLEKEYS: u16 = 1 << 6;
    pub(crate) const STALE: u16 = 1 << 7;
    pub(crate) const SKIP_MONITOR: u16 = 1 << 8;
    pub(crate) const NO_MANDATORY_KEYS: u16 = 1 << 9;
    /// Not shown: its cost follows from the size of its arguments, although Redis does not call it
    /// fast.
    pub(crate) const CHEAP: u16 = 1 << 14;
    /// Not shown: it can need much work or memory, although Redis calls it fast.
    pub(crate) const COSTLY: u16 = 1 << 15;
}

const FLAG_NAMES: [&str; 10] = [
    "write",
    "readonly",
    "denyoom",
    "noscript",
    "blocking",
    "fast",
    "movablekeys",
    "stale",
    "skip_monitor",
    "no_mandatory_keys",
];

/// The reply of a command, or its error.
pub(crate) type CommandResult = Result<Reply, Failure>;

/// The result of a command that may block.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum BlockingResult {
    /// It is done.
    Done(Reply),
    /// None of its keys has elements.
    Empty {
        /// The timeout; `None` means forever.
        timeout_ms: Option<u64>,
        /// The reply if it must not block.
        otherwise: Reply,
    },
}

/// The code of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Run {
    /// Only reads.
    Read(fn(&View<'_>) -> CommandResult),
    /// May change something.
    Write(fn(&mut Edit<'_>) -> CommandResult),
    /// May write, or block until it can.
    Wait(fn(&mut Edit<'_>) -> Result<BlockingResult, Failure>),
    /// Concerns scripts, which execute commands themselves.
    Script(Script),
}

/// A command for scripts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Script {
    /// `EVAL`, or `EVAL_RO` if it only reads.
    Text { only_reads: bool },
    /// `EVALSHA`, or `EVALSHA_RO` if it only reads.
    Name { only_reads: bool },
    /// `SCRIPT`.
    Cache,
    /// `FCALL`, or `FCALL_RO` if it only reads.
    Function { only_reads: bool },
    /// `FUNCTION`.
    Libraries,
}

/// The positions of the keys in the arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys {
    /// There are none.
    None,
    /// From the first to the last, counted from the end if negative, in steps.
    Every { first: i8, last: i8, step: i8 },
    /// After their number, which is at this position.
    Counted(u8),
    /// Each with a value, after their number, which is the first argument.
    CountedPairs,
    /// The first half of what follows the word `STREAMS`.
    Streams,
    /// The first argument, and others after their number, which is the second.
    FirstAndCounted,
    /// The first argument, and those after `STORE` or `STOREDIST`.
    FirstAndStored,
}

/// A supported command.
#[derive(Debug)]
pub struct Spec {
    /// In lowercase.
    pub name: &'static str,
    /// The number of arguments, including the name; a minimum if negative.
    pub arity: i8,
    pub group: Group,
    pub(crate) flags: u16,
    pub(crate) keys: Keys,
    pub(crate) run: Run,
}

impl Spec {
    /// The names of its flags in `COMMAND`, in arbitrary order.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        (0..).zip(FLAG_NAMES).filter(|(bit, _)| self.flags >> bit & 1 == 1).map(|(_, name)| name)
    }

    /// The positions of the first and last key, and the distance between keys, as in `COMMAND`.
    /// Zeros if this does not apply.
    #[must_use]
    pub fn key_range(&self) -> (i8, i8, i8) {
        match self.keys {
            Keys::Every { first, last, step } => (first, last, step),
            Keys::FirstAndCounted | Keys::FirstAndStored => (1, 1, 1),
            Keys::None | Keys::Counted(_) | Keys::CountedPairs | Keys::Streams => (0, 0, 0),
        }
    }

    /// Whether it never writes.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(self.run, Run::Read(_))
    }

    /// Whether it never changes anything that a client could see.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.is_read() || self.flags & flag::READONLY != 0
    }

    /// Whether it is rejected if there is no memory for more data. A script runs, and its commands
    /// are rejected ([`crate::Command::note_resource_limit`]).
    #[must_use]
    pub fn may_take_memory(&self) -> bool {
        self.flags & flag::DENYOOM != 0
    }

    /// Whether it can need much more memory or work than its arguments suggest. If the commands
    /// before it in a pipeline were costly, it is postponed.
    #[must_use]
    pub fn may_be_costly(&self) -> bool {
        self.flags & (flag::FAST | flag::CHEAP) == 0 || self.flags & flag::COSTLY != 0
    }

    /// Whether it may block. Some options decide that, so see also
    /// [`Command::is_blocking`](crate::Command::is_blocking).
    #[must_use]
    pub fn is_blocking(&self) -> bool {
        matches!(self.run, Run::Wait(_))
    }

    /// Whether the number of arguments, including the name, is valid.
    pub(crate) fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    /// The keys in `arguments`, which start with the command's name. Missing ones are left out.
    pub fn keys<'a>(&self, arguments: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let count = arguments.len();
        // The argument at `at` contains the number of keys that follow it.
        let counted = |at: usize, step: usize| {
            let number = arguments.get(at).and_then(|text| quorate_resp::parse_integer(text));
            let number = number.and_then(|number| usize::try_from(number).ok()).unwrap_or(0);
            let end = (at + 1).saturating_add(number.saturating_mul(step));
            // With too few arguments, the command fails before it uses a key.
            (at + 1, if end <= count { end } else { 0 }, step)
        };
        let (first, end, step) = match self.keys {
            Keys::None => (0, 0, 1),
            Keys::Every { first, last, step } => {
                let end =
                    if last < 0 { count as i64 + i64::from(last) } else { i64::from(last) } + 1;
                (first as usize, (end.max(0) as usize).min(count), step as usize)
            }
            Keys::Counted(at) => counted(usize::from(at), 1),
            Keys::CountedPairs => counted(1, 2),
            Keys::FirstAndCounted => counted(2, 1),
            Keys::Streams => {
                let keys = stream_keys(arguments);
                (keys.start, keys.end, 1)
            }
            Keys::FirstAndStored => (1, 2.min(count), 1),
        };
        let stored = matches!(self.keys, Keys::FirstAndStored).then(|| stored(arguments)).flatten();
        let target = arguments.get(1).filter(|_| matches!(self.keys, Keys::FirstAndCounted));
        target
            .into_iter()
            .chain((first..end).step_by(step).map(|index| &arguments[index]))
            .chain(stored)
    }
}

/// The key under which `SORT` or `GEORADIUS` stores its result: the last one counts.
fn stored(arguments: &[Bytes]) -> Option<&Bytes> {
    let mut stored = None;
    let mut at = 2;
    while let Some(arg) = arguments.get(at) {
        let is = |name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
        if is("store") || is("storedist") {
            stored = arguments.get(at + 1).or(stored);
        }
        // The arguments of other options can have any value.
        at += if is("limit") {
            3
        } else if ["store", "storedist", "get", "by"].into_iter().any(is) {
            2
        } else {
            1
        };
    }
    stored
}

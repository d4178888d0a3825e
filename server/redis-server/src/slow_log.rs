//! `SLOWLOG`: the last commands whose execution took long. As in Redis, waiting for other commands
//! does not count.

use crate::clients::Clients;
use crate::store::Login;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::Lock;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// An entry shows at most this many arguments, and this much of each.
pub const SLOW_ARGUMENTS_MAX: usize = 32;
const ARGUMENT_LEN_MAX_BYTES: usize = 128;
/// The largest `slowlog-max-len` that has an effect.
const ENTRIES_MAX: u64 = 10_000;

/// The store of a port adds the entries.
pub struct SlowLog {
    /// A negative setting becomes a limit that nothing reaches.
    pub(crate) slower_than_us: AtomicU64,
    pub(crate) len_max: AtomicU64,
    pub(crate) clients: OnceLock<Arc<Clients>>,
    next_id: AtomicU64,
    /// Newest first, each with its login. A later user can have the same name.
    entries: Mutex<VecDeque<(Option<Login>, Reply)>>,
}

impl Default for SlowLog {
    fn default() -> SlowLog {
        SlowLog {
            slower_than_us: AtomicU64::new(10_000),
            len_max: AtomicU64::new(128),
            clients: OnceLock::new(),
            next_id: AtomicU64::new(0),
            entries: Mutex::default(),
        }
    }
}

impl fmt::Debug for SlowLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SlowLog").finish_non_exhaustive()
    }
}

impl SlowLog {
    #[inline]
    pub fn is_slow(&self, executed: Duration) -> bool {
        executed.as_micros() as u64 >= self.slower_than_us.load(Relaxed)
    }

    /// Adds a command of a connected client. It has `count` arguments, which begin with these. It
    /// was executed together with `others`.
    pub fn add(
        &self,
        client: u64,
        arguments: &[Bytes],
        count: usize,
        others: usize,
        executed: Duration,
    ) {
        let Some(connected) = self.clients.get().and_then(|clients| clients.get(client)) else {
            return;
        };
        let shown = if count > SLOW_ARGUMENTS_MAX { SLOW_ARGUMENTS_MAX - 1 } else { count };
        let mut arguments: Vec<Reply> = arguments.iter().take(shown).map(shortened).collect();
        if shown < count {
            arguments.push(Reply::Bulk(format!("... ({} more arguments)", count - shown).into()));
        }
        if others > 0 {
            arguments
                .push(Reply::Bulk(format!("... (together with {others} more commands)").into()));
        }
        let user = connected.seen().login.clone();
        let name = shortened(&connected.seen().name);
        let unix_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut entries = self.entries.hold();
        let fields = vec![
            Reply::Integer(self.next_id.fetch_add(1, Relaxed).cast_signed()),
            Reply::Integer(unix_s.cast_signed()),
            Reply::Integer(executed.as_micros() as i64),
            Reply::Array(arguments),
            Reply::Bulk(connected.address.to_string().into()),
            name,
        ];
        entries.push_front((user, Reply::Array(fields)));
        entries.truncate(self.len_max.load(Relaxed).min(ENTRIES_MAX) as usize);
    }

    /// The newest entries of one user, or of all.
    pub(crate) fn newest(&self, user: Option<&Option<Login>>, count: usize) -> Vec<Reply> {
        let entries = self.entries.hold();
        let own = entries.iter().filter(|(owner, _)| user.is_none_or(|user| user == owner));
        own.take(count).map(|(_, entry)| entry.clone()).collect()
    }

    pub(crate) fn reset(&self, user: Option<&Option<Login>>) {
        self.entries.hold().retain(|(owner, _)| user.is_some_and(|user| user != owner));
    }
}

/// A copy, because an argument keeps the input buffer of its connection alive.
fn shortened(argument: &Bytes) -> Reply {
    let (kept, rest) = argument.split_at(argument.len().min(ARGUMENT_LEN_MAX_BYTES));
    let note =
        if rest.is_empty() { String::new() } else { format!("... ({} more bytes)", rest.len()) };
    Reply::Bulk([kept, note.as_bytes()].concat().into())
}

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
    /// Newest first.
    entries: Mutex<VecDeque<Entry>>,
}

struct Entry {
    login: Option<Login>,
    /// Whether a tenant has sent the command, or it has used the keyspace of one.
    is_of_tenant: bool,
    reply: Reply,
}

/// The entries that a client sees.
pub(crate) enum Visible {
    All,
    /// Those of the user with this login. `has_others`: also all that concern no tenant.
    Some {
        login: Option<Login>,
        has_others: bool,
    },
}

impl Visible {
    fn includes(&self, entry: &Entry) -> bool {
        /// A later user can have the same name. The password does not matter.
        fn user(login: &Login) -> (&str, u64) {
            (&login.user, login.since)
        }

        let Visible::Some { login, has_others } = self else { return true };
        login.as_ref().map(user) == entry.login.as_ref().map(user)
            || *has_others && !entry.is_of_tenant
    }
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
    /// was executed together with `others`, and `is_of_tenant` says whether in a tenant's keyspace.
    pub fn add(
        &self,
        client: u64,
        is_of_tenant: bool,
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
        let login = connected.seen().login.clone();
        let is_of_tenant = is_of_tenant || connected.seen().is_tenant;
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
        entries.push_front(Entry { login, is_of_tenant, reply: Reply::Array(fields) });
        entries.truncate(self.len_max.load(Relaxed).min(ENTRIES_MAX) as usize);
    }

    pub(crate) fn newest(&self, visible: &Visible, count: usize) -> Vec<Reply> {
        let entries = self.entries.hold();
        let shown = entries.iter().filter(|entry| visible.includes(entry));
        shown.take(count).map(|entry| entry.reply.clone()).collect()
    }

    pub(crate) fn reset(&self, visible: &Visible) {
        self.entries.hold().retain(|entry| !visible.includes(entry));
    }
}

/// A copy, because an argument keeps the input buffer of its connection alive.
fn shortened(argument: &Bytes) -> Reply {
    let (kept, rest) = argument.split_at(argument.len().min(ARGUMENT_LEN_MAX_BYTES));
    let note =
        if rest.is_empty() { String::new() } else { format!("... ({} more bytes)", rest.len()) };
    Reply::Bulk([kept, note.as_bytes()].concat().into())
}

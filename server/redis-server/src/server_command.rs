//! The table entries of connection and server commands.
//!
//! They have the same columns as the data commands in `quorate-redis-data`. A command with
//! subcommands has an entry, and each subcommand has one with both names: `client|kill`.

use crate::info::Info;
use crate::state::ConnectionState;
use crate::visible_topics::VisibleTopics;
use bytes::Bytes;
use quorate_redis_data::pubsub::Kind;
use quorate_resp::Reply;

/// The limit for the arguments of a command that carries no data. Their parsers need not be fast
/// for long input.
const OPTIONS_LEN_MAX_BYTES: usize = 128 << 10;
/// What an argument counts in addition to its length, about as on the wire.
const ARGUMENT_LEN_BYTES: usize = 8;

/// The flags in `COMMAND INFO`, one bit each.
pub(crate) mod flag {
    pub(crate) const ADMIN: u16 = 1;
    pub(crate) const NOSCRIPT: u16 = 1 << 1;
    pub(crate) const LOADING: u16 = 1 << 2;
    pub(crate) const STALE: u16 = 1 << 3;
    pub(crate) const SKIP_SLOWLOG: u16 = 1 << 4;
    pub(crate) const FAST: u16 = 1 << 5;
    pub(crate) const NO_AUTH: u16 = 1 << 6;
    pub(crate) const ALLOW_BUSY: u16 = 1 << 7;
    pub(crate) const PUBSUB: u16 = 1 << 8;
    pub(crate) const NO_ASYNC_LOADING: u16 = 1 << 9;
    pub(crate) const NO_MULTI: u16 = 1 << 10;
    pub(crate) const BLOCKING: u16 = 1 << 11;
    pub(crate) const DENYOOM: u16 = 1 << 12;
}

const FLAG_NAMES: [&str; 13] = [
    "admin",
    "noscript",
    "loading",
    "stale",
    "skip_slowlog",
    "fast",
    "no_auth",
    "allow_busy",
    "pubsub",
    "no_async_loading",
    "no_multi",
    "blocking",
    "denyoom",
];

/// Commands that the connection executes, because they need the store or change its user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Auth,
    Hello,
    Reset,
    Multi,
    Exec { is_strict: bool },
    Discard,
    Watch,
    Unwatch,
    Unblock,
    Pause,
    Reply,
    Wait,
    WaitForDisks,
    Quorum,
    Staleness,
    Session,
    ConfigSet,
    Sync,
    Monitor,
    Track,
    Keyspace,
    Users,
    Categories,
}

/// The implementation of a command.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// Uses only the state of the connection and its port.
    Here(fn(&mut ConnectionState, &[Bytes]) -> Reply),
    /// Also uses the state of the node.
    Informed(fn(&ConnectionState, &Info, &[Bytes]) -> Reply),
    /// Uses the subscriptions of the cluster.
    Subscribed(fn(&VisibleTopics<'_>, &[Bytes]) -> Reply),
    /// Subscribes to topics of this kind.
    Subscribe(Kind),
    /// Unsubscribes from topics of this kind.
    Unsubscribe(Kind),
    /// Publishes to a channel of this kind.
    Publish(Kind),
    /// Uses the table of these commands.
    Listed(fn(&'static [ServerCommand], &[Bytes]) -> Reply),
    /// Executed by the connection.
    Step(Step),
    /// The command only has subcommands.
    Container,
}

/// A connection or server command.
pub(crate) struct ServerCommand {
    /// In lowercase.
    pub(crate) name: &'static str,
    /// The number of arguments, including the name; a minimum if negative. A subcommand has two
    /// names.
    pub(crate) arity: i8,
    pub(crate) flags: u16,
    pub(crate) run: Run,
}

impl ServerCommand {
    /// The names of its flags in `COMMAND`.
    pub(crate) fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        (0..).zip(FLAG_NAMES).filter(|(bit, _)| self.flags >> bit & 1 == 1).map(|(_, name)| name)
    }

    /// Whether the number of arguments, including the names, is valid.
    pub(crate) fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    /// Whether its arguments are keys, channels or messages. Only the limits of the port apply to
    /// these.
    fn carries_data(&self) -> bool {
        let names = [
            "echo",
            "ping",
            "cluster|keyslot",
            "command|getkeys",
            "pubsub|numsub",
            "pubsub|shardnumsub",
        ];
        matches!(
            self.run,
            Run::Publish(_) | Run::Subscribe(_) | Run::Unsubscribe(_) | Run::Step(Step::Watch)
        ) || names.contains(&self.name)
    }

    /// The error, if the arguments are too long to be parsed.
    pub(crate) fn refuse_if_long(&self, arguments: &[Bytes]) -> Option<Reply> {
        let len_bytes: usize =
            arguments.iter().map(|argument| ARGUMENT_LEN_BYTES + argument.len()).sum();
        (len_bytes > OPTIONS_LEN_MAX_BYTES && !self.carries_data()).then(|| {
            Reply::error(format!(
                "ERR nothing was done: the arguments of '{}' are longer than {} KiB",
                self.name,
                OPTIONS_LEN_MAX_BYTES >> 10
            ))
        })
    }

    /// Whether a client can use it before authentication.
    pub(crate) fn is_allowed_before_auth(&self) -> bool {
        self.flags & flag::NO_AUTH != 0
    }

    /// Whether Redis has it in the category `@admin`.
    pub(crate) fn has_admin_flag(&self) -> bool {
        self.flags & flag::ADMIN != 0
    }

    /// Whether it waits for something else than its execution.
    pub(crate) fn is_blocking(&self) -> bool {
        self.flags & flag::BLOCKING != 0
    }

    /// Whether it reads or changes the state of other clients.
    pub(crate) fn is_administration(&self) -> bool {
        ["client|pause", "client|unpause", "config|resetstat", "config|set", "monitor"]
            .contains(&self.name)
            || matches!(self.run, Run::Step(Step::Users))
    }

    /// Whether it is only for clients of a Redis Cluster.
    pub(crate) fn is_for_clusters(&self) -> bool {
        self.name.starts_with("cluster") || ["asking", "readonly", "readwrite"].contains(&self.name)
    }

    /// Whether it is executed immediately between `MULTI` and `EXEC`.
    pub(crate) fn is_never_queued(&self) -> bool {
        matches!(
            self.run,
            Run::Step(Step::Reset | Step::Multi | Step::Exec { .. } | Step::Discard | Step::Watch)
        ) || ["quit", "keyspace"].contains(&self.name)
    }
}

//! `CONFIG`: settings with Redis' names and their actual values.
//!
//! Clients and tools check whether a server evicts keys, saves to disk or closes idle connections.
//! A change that is not supported is rejected with the reason, unless the setting already has the
//! requested value.

use super::syntax_error;
use crate::info::{Info, Synced};
use crate::port::{Port, RuntimeSettings};
use crate::state::ConnectionState;
use bytes::Bytes;
use quorate_redis_data::pubsub::Notifications;
use quorate_resp::{GlobMatcher, Reply, parse_integer};
use quorate_types::units::size;
use std::sync::atomic::Ordering;

/// Applies a number.
type Apply = fn(&Port, u64);

/// Whether and how a setting can change.
enum Change {
    /// A number.
    Number(Apply),
    /// A number, or -1 for none.
    Limit(Apply),
    /// A number of clients, each of which needs a file descriptor.
    Clients(Apply),
    /// A number of bytes.
    Size(Apply),
    /// Which changes of keys are published, on all nodes.
    Notifications,
    /// Redis chooses the layout of values by it. Any number is accepted and ignored.
    Layout,
    /// Not while the node is running.
    Never,
    /// Never, for this reason.
    Refused(&'static str),
}

struct Setting {
    name: &'static str,
    value: fn(&ConnectionState, &Info) -> String,
    change: Change,
}

const DECLARED: &str =
    "a keyspace declares its policy: see `eviction` in the configuration of the cluster";
const LOG_IS_TRUTH: &str = "acknowledged writes are in the cluster's log; there are no other files";

const fn setting(
    name: &'static str,
    value: fn(&ConnectionState, &Info) -> String,
    change: Change,
) -> Setting {
    Setting { name, value, change }
}

fn yes(is_so: bool) -> String {
    if is_so { "yes" } else { "no" }.to_owned()
}

fn fixed<const NUMBER: i64>(_: &ConnectionState, _: &Info) -> String {
    NUMBER.to_string()
}

fn synced(info: &Info) -> &'static str {
    match info.synced {
        Synced::First => "always",
        Synced::Soon => "everysec",
        Synced::Never => "no",
    }
}

fn changeable(state: &ConnectionState) -> &RuntimeSettings {
    &state.port.changeable
}

#[rustfmt::skip]
static SETTINGS: [Setting; 37] = [
    setting("appendfsync", |_, info| synced(info).to_owned(), Change::Refused(LOG_IS_TRUTH)),
    setting("appendonly", |_, info| yes(info.synced != Synced::Never), Change::Refused(LOG_IS_TRUTH)),
    setting("bind", |state, _| state.port.address.ip().to_string(), Change::Never),
    setting("busy-reply-threshold", fixed::<5000>, Change::Never),
    setting("cluster-enabled", |_, _| yes(false), Change::Never),
    setting("databases", |state, _| state.databases.to_string(), Change::Never),
    setting("hash-max-listpack-entries", fixed::<512>, Change::Layout),
    setting("hash-max-listpack-value", fixed::<64>, Change::Layout),
    setting("hash-max-ziplist-entries", fixed::<512>, Change::Layout),
    setting("hash-max-ziplist-value", fixed::<64>, Change::Layout),
    setting("latency-monitor-threshold", fixed::<0>, Change::Refused("see the node's metrics for latencies")),
    setting("latency-tracking", |_, _| yes(true), Change::Never),
    setting("list-compress-depth", fixed::<0>, Change::Layout),
    setting("list-max-listpack-size", fixed::<-2>, Change::Layout),
    setting("list-max-ziplist-size", fixed::<-2>, Change::Layout),
    setting("lua-time-limit", fixed::<5000>, Change::Never),
    setting("maxclients", |state, _| changeable(state).clients_max.load(Ordering::Relaxed).to_string(),
        Change::Clients(|port, value| port.changeable.clients_max.store(usize::try_from(value).unwrap_or(usize::MAX), Ordering::Relaxed))),
    setting("maxmemory", |state, _| state.port.config.memory.max().to_string(),
        Change::Size(|port, value| port.config.memory.set_max(value))),
    setting("maxmemory-policy", |state, info| info.eviction_policy(state.database).to_owned(), Change::Refused(DECLARED)),
    setting("notify-keyspace-events", |_, info| info.notifications.to_string(), Change::Notifications),
    setting("port", |state, _| state.port.address.port().to_string(), Change::Never),
    setting("proto-max-bulk-len", |state, _| state.port.config.limits.argument_len_max_bytes.to_string(), Change::Never),
    setting("save", |_, _| String::new(), Change::Refused(LOG_IS_TRUTH)),
    setting("set-max-intset-entries", fixed::<512>, Change::Layout),
    setting("set-max-listpack-entries", fixed::<128>, Change::Layout),
    setting("set-max-listpack-value", fixed::<64>, Change::Layout),
    setting("slowlog-log-slower-than", |state, _| state.port.config.slow_log.slower_than_us.load(Ordering::Relaxed).cast_signed().to_string(),
        Change::Limit(|port, value| port.config.slow_log.slower_than_us.store(value, Ordering::Relaxed))),
    setting("slowlog-max-len", |state, _| state.port.config.slow_log.len_max.load(Ordering::Relaxed).to_string(),
        Change::Number(|port, value| port.config.slow_log.len_max.store(value, Ordering::Relaxed))),
    setting("stream-node-max-bytes", fixed::<4096>, Change::Layout),
    setting("stream-node-max-entries", fixed::<100>, Change::Layout),
    setting("tcp-keepalive", |state, _| changeable(state).keepalive_s.load(Ordering::Relaxed).to_string(),
        Change::Number(|port, value| port.changeable.keepalive_s.store(value, Ordering::Relaxed))),
    setting("timeout", |state, _| changeable(state).idle_timeout_s.load(Ordering::Relaxed).to_string(),
        Change::Number(|port, value| port.changeable.idle_timeout_s.store(value, Ordering::Relaxed))),
    setting("tls-port", |state, _| if state.port.config.tls.is_some() { state.port.address.port() } else { 0 }.to_string(), Change::Never),
    setting("zset-max-listpack-entries", fixed::<128>, Change::Layout),
    setting("zset-max-listpack-value", fixed::<64>, Change::Layout),
    setting("zset-max-ziplist-entries", fixed::<128>, Change::Layout),
    setting("zset-max-ziplist-value", fixed::<64>, Change::Layout),
];

pub(crate) fn get(state: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    let mut settings: Vec<(Reply, Reply)> = Vec::new();
    let patterns: Vec<_> =
        arguments[2..].iter().map(|pattern| (pattern, pattern.to_ascii_lowercase())).collect();
    let mut matcher = GlobMatcher::default();
    for setting in &SETTINGS {
        let found =
            patterns.iter().find(|(_, pattern)| matcher.matches(pattern, setting.name.as_bytes()));
        let Some(&(pattern, _)) = found else { continue };
        // A complete name is returned as the client wrote it.
        let is_whole = pattern.eq_ignore_ascii_case(setting.name.as_bytes());
        let name = if is_whole { Reply::Bulk(pattern.clone()) } else { Reply::text(setting.name) };
        settings.push((name, Reply::Bulk((setting.value)(state, info).into())));
    }
    Reply::Map(settings)
}

/// Whether `CONFIG SET` names no other setting than `notify-keyspace-events`.
pub(crate) fn is_only_notifications(arguments: &[Bytes]) -> bool {
    matches!(arguments, [_, _, name, _] if name.eq_ignore_ascii_case(b"notify-keyspace-events"))
}

/// The valid arguments of `CONFIG SET`.
pub(crate) struct Changes {
    numbers: Vec<(Apply, u64)>,
    /// The caller must apply it, because it concerns all nodes.
    pub notifications: Option<Notifications>,
}

impl Changes {
    /// # Errors
    /// The error reply.
    pub(crate) fn parse(
        state: &ConnectionState,
        info: &Info,
        arguments: &[Bytes],
    ) -> Result<Changes, Reply> {
        let mut numbers = Vec::new();
        let mut notifications = None;
        let mut seen = Vec::new();
        let (pairs, []) = arguments[2..].as_chunks::<2>() else { return Err(syntax_error()) };
        for [name, value] in pairs {
            let Some(setting) =
                SETTINGS.iter().find(|setting| name.eq_ignore_ascii_case(setting.name.as_bytes()))
            else {
                let text = [
                    &b"ERR Unknown option or number of arguments for CONFIG SET - '"[..],
                    name,
                    b"'",
                ];
                return Err(Reply::error(text.concat()));
            };
            if seen.contains(&setting.name) {
                return Err(refused(setting, "duplicate parameter"));
            }
            seen.push(setting.name);
            if matches!(setting.change, Change::Notifications) {
                let parsed = Notifications::parse(value);
                let parsed = parsed.ok_or_else(|| {
                    refused(setting, "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
                })?;
                notifications = Some(parsed);
            } else if matches!(setting.change, Change::Layout) {
                parse_integer(value).ok_or_else(|| {
                    refused(setting, "argument couldn't be parsed into an integer")
                })?;
            } else if !value.eq_ignore_ascii_case((setting.value)(state, info).as_bytes()) {
                numbers.push(number(&state.port, setting, value)?);
            }
        }
        Ok(Changes { numbers, notifications })
    }

    /// Changes the settings of this node.
    pub(crate) fn apply(self, port: &Port) {
        for (apply, number) in self.numbers {
            apply(port, number);
        }
    }
}

/// How to apply a new value, and its number.
fn number(port: &Port, setting: &Setting, value: &Bytes) -> Result<(Apply, u64), Reply> {
    match setting.change {
        Change::Layout | Change::Never | Change::Notifications => {
            Err(refused(setting, "can't set immutable config"))
        }
        Change::Refused(why) => Err(refused(setting, why)),
        Change::Limit(apply) => match parse_integer(value) {
            Some(number @ -1..) => Ok((apply, number.cast_unsigned())),
            _ => Err(refused(setting, "argument must be an integer of at least -1")),
        },
        Change::Size(apply) => match size(&String::from_utf8_lossy(value)).ok() {
            Some(number) => Ok((apply, number)),
            None => Err(refused(setting, "argument must be a memory value")),
        },
        Change::Clients(apply) => match parse_integer(value).map(u32::try_from) {
            Some(Ok(number)) if number as usize > port.config.open_files_max => {
                let text =
                    "The operating system is not able to handle the specified number of clients";
                Err(refused(setting, &format!("{text}, try with {}", port.config.open_files_max)))
            }
            Some(Ok(number @ 1..)) => Ok((apply, number.into())),
            Some(_) => Err(refused(setting, "argument must be between 1 and 4294967295 inclusive")),
            None => Err(refused(setting, "argument couldn't be parsed into an integer")),
        },
        Change::Number(apply) => match parse_integer(value).map(u64::try_from) {
            Some(Ok(number)) => Ok((apply, number)),
            Some(Err(_)) => Err(refused(setting, "argument must not be negative")),
            None => Err(refused(setting, "argument couldn't be parsed into an integer")),
        },
    }
}

fn refused(setting: &Setting, why: &str) -> Reply {
    Reply::error(format!(
        "ERR CONFIG SET failed (possibly related to argument '{}') - {why}",
        setting.name
    ))
}

pub(crate) fn rewrite(_: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::error("ERR The server is running without a config file")
}

pub(crate) fn resetstat(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    let port: &Port = &state.port;
    port.clients.forget_counts();
    port.statistics.reset();
    Reply::OK
}

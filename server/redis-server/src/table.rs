//! The table of all connection and server commands.
//!
//! Arity and flags are the same as in `COMMAND INFO` of Redis 8.8; a test compares them.

use crate::commands::{
    client, cluster, command, config, connection, info, pubsub, sentinel, server,
};
use crate::server_command::flag::{
    ADMIN, ALLOW_BUSY, BLOCKING, DENYOOM, FAST, LOADING, NO_ASYNC_LOADING, NO_AUTH, NO_MULTI,
    NOSCRIPT, PUBSUB, SKIP_SLOWLOG, STALE,
};
use crate::server_command::{Run, ServerCommand, Step};
use crate::statistics::Statistics;
use bytes::Bytes;
use quorate_redis_data::pubsub::Kind;
use quorate_resp::Reply;

/// The longest name, including the subcommand.
const NAME_LEN_MAX_BYTES: usize = 32;
/// How much of an unknown subcommand's name is repeated in the error.
const REPEATED_LEN_MAX_BYTES: usize = 128;

const fn row(name: &'static str, arity: i8, flags: u16, run: Run) -> ServerCommand {
    ServerCommand { name, arity, flags, run }
}

/// The flags of most subcommands.
const USUAL: u16 = NOSCRIPT | LOADING | STALE;

#[rustfmt::skip]
static COMMANDS: [ServerCommand; 120] = [
    row("acl", -2, 0, Run::Container),
    row("acl|cat", -2, USUAL, Run::Step(Step::Categories)),
    row("acl|deluser", -3, ADMIN | USUAL, Run::Step(Step::Users)),
    row("acl|getuser", 3, ADMIN | USUAL, Run::Step(Step::Users)),
    row("acl|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("acl|list", 2, ADMIN | USUAL, Run::Step(Step::Users)),
    row("acl|setuser", -3, ADMIN | USUAL, Run::Step(Step::Users)),
    row("acl|users", 2, ADMIN | USUAL, Run::Step(Step::Users)),
    row("acl|whoami", 2, USUAL, Run::Here(server::whoami)),
    row("asking", 1, FAST, Run::Here(cluster::asking)),
    row("auth", -2, USUAL | FAST | NO_AUTH | ALLOW_BUSY, Run::Step(Step::Auth)),
    row("client", -2, 0, Run::Container),
    row("client|caching", 3, USUAL, Run::Here(client::caching)),
    row("client|getname", 2, USUAL, Run::Here(client::getname)),
    row("client|getredir", 2, USUAL, Run::Here(client::getredir)),
    row("client|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("client|id", 2, USUAL, Run::Here(client::id)),
    row("client|info", 2, USUAL, Run::Here(client::info)),
    row("client|kill", -3, ADMIN | USUAL, Run::Here(client::kill)),
    row("client|list", -2, ADMIN | USUAL, Run::Here(client::list)),
    row("client|no-evict", 3, ADMIN | USUAL, Run::Here(client::no_evict)),
    row("client|no-touch", 3, USUAL, Run::Here(client::no_touch)),
    row("client|pause", -3, ADMIN | USUAL, Run::Step(Step::Pause)),
    row("client|reply", 3, USUAL, Run::Step(Step::Reply)),
    row("client|setinfo", 4, USUAL, Run::Here(client::setinfo)),
    row("client|setname", 3, USUAL, Run::Here(client::setname)),
    row("client|tracking", -3, USUAL, Run::Step(Step::Track)),
    row("client|trackinginfo", 2, USUAL, Run::Here(client::trackinginfo)),
    row("client|unblock", -3, ADMIN | USUAL, Run::Step(Step::Unblock)),
    row("client|unpause", 2, ADMIN | USUAL, Run::Step(Step::Pause)),
    row("cluster", -2, 0, Run::Container),
    row("cluster|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("cluster|info", 2, LOADING | STALE, Run::Informed(cluster::info)),
    row("cluster|keyslot", 3, LOADING | STALE, Run::Here(cluster::keyslot)),
    row("cluster|myid", 2, LOADING | STALE, Run::Informed(cluster::myid)),
    row("cluster|myshardid", 2, LOADING | STALE, Run::Informed(cluster::myshardid)),
    row("cluster|nodes", 2, LOADING | STALE, Run::Informed(cluster::nodes)),
    row("cluster|replicas", 3, ADMIN | LOADING | STALE, Run::Informed(cluster::replicas)),
    row("cluster|shards", 2, LOADING | STALE, Run::Informed(cluster::shards)),
    row("cluster|slaves", 3, ADMIN | LOADING | STALE, Run::Informed(cluster::replicas)),
    row("cluster|slots", 2, LOADING | STALE, Run::Informed(cluster::slots)),
    row("command", -1, LOADING | STALE, Run::Listed(command::respond)),
    row("command|count", 2, LOADING | STALE, Run::Listed(command::respond)),
    row("command|docs", -2, LOADING | STALE, Run::Listed(command::respond)),
    row("command|getkeys", -3, LOADING | STALE, Run::Listed(command::respond)),
    row("command|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("command|info", -2, LOADING | STALE, Run::Listed(command::respond)),
    row("command|list", -2, LOADING | STALE, Run::Listed(command::respond)),
    row("config", -2, 0, Run::Container),
    row("config|get", -3, ADMIN | USUAL, Run::Informed(config::get)),
    row("config|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("config|resetstat", 2, ADMIN | USUAL, Run::Here(config::resetstat)),
    row("config|rewrite", 2, ADMIN | USUAL, Run::Here(config::rewrite)),
    row("config|set", -4, ADMIN | USUAL, Run::Step(Step::ConfigSet)),
    row("discard", 1, USUAL | FAST | ALLOW_BUSY, Run::Step(Step::Discard)),
    row("echo", 2, LOADING | STALE | FAST, Run::Here(connection::echo)),
    row("exec", 1, USUAL | SKIP_SLOWLOG, Run::Step(Step::Exec { is_strict: false })),
    row("exec.strict", 1, USUAL | SKIP_SLOWLOG, Run::Step(Step::Exec { is_strict: true })),
    row("hello", -1, USUAL | FAST | NO_AUTH | ALLOW_BUSY, Run::Step(Step::Hello)),
    row("info", -1, LOADING | STALE, Run::Informed(info::info)),
    row("keyspace", 2, USUAL | FAST, Run::Step(Step::Keyspace)),
    row("lastsave", 1, LOADING | STALE | FAST, Run::Informed(server::lastsave)),
    row("latency", -2, 0, Run::Container),
    row("latency|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("latency|histogram", -2, ADMIN | USUAL, Run::Here(server::latencies)),
    row("latency|history", 3, ADMIN | USUAL, Run::Here(server::nothing)),
    row("latency|latest", 2, ADMIN | USUAL, Run::Here(server::nothing)),
    row("latency|reset", -2, ADMIN | USUAL, Run::Here(server::none)),
    row("module", -2, 0, Run::Container),
    row("module|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("module|list", 2, ADMIN | NOSCRIPT, Run::Here(server::nothing)),
    row("monitor", 1, ADMIN | USUAL, Run::Step(Step::Monitor)),
    row("multi", 1, USUAL | FAST | ALLOW_BUSY, Run::Step(Step::Multi)),
    row("ping", -1, FAST, Run::Here(connection::ping)),
    row("psubscribe", -2, DENYOOM | PUBSUB | USUAL, Run::Subscribe(Kind::Pattern)),
    row("publish", 3, PUBSUB | LOADING | STALE | FAST, Run::Publish(Kind::Channel)),
    row("pubsub", -2, 0, Run::Container),
    row("pubsub|channels", -2, PUBSUB | LOADING | STALE, Run::Subscribed(pubsub::channels)),
    row("pubsub|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("pubsub|numpat", 2, PUBSUB | LOADING | STALE, Run::Subscribed(pubsub::numpat)),
    row("pubsub|numsub", -2, PUBSUB | LOADING | STALE, Run::Subscribed(pubsub::numsub)),
    row("pubsub|shardchannels", -2, PUBSUB | LOADING | STALE, Run::Subscribed(pubsub::shardchannels)),
    row("pubsub|shardnumsub", -2, PUBSUB | LOADING | STALE, Run::Subscribed(pubsub::shardnumsub)),
    row("punsubscribe", -1, PUBSUB | USUAL, Run::Unsubscribe(Kind::Pattern)),
    row("quit", -1, USUAL | FAST | NO_AUTH | ALLOW_BUSY, Run::Here(connection::quit)),
    row("quorum", -1, USUAL | FAST, Run::Step(Step::Quorum)),
    row("readonly", 1, LOADING | STALE | FAST, Run::Here(cluster::readonly)),
    row("readwrite", 1, LOADING | STALE | FAST, Run::Here(cluster::readwrite)),
    row("replconf", -1, ADMIN | USUAL | ALLOW_BUSY, Run::Here(server::replconf)),
    row("reset", 1, USUAL | FAST | NO_AUTH | ALLOW_BUSY, Run::Step(Step::Reset)),
    row("role", 1, USUAL | FAST, Run::Informed(server::role)),
    row("select", 2, LOADING | STALE | FAST, Run::Here(connection::select)),
    row("sentinel", -2, 0, Run::Container),
    row("sentinel|ckquorum", 3, ADMIN | USUAL, Run::Informed(sentinel::ckquorum)),
    row("sentinel|get-master-addr-by-name", 3, ADMIN | USUAL, Run::Informed(sentinel::address)),
    row("sentinel|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("sentinel|master", 3, ADMIN | USUAL, Run::Informed(sentinel::master)),
    row("sentinel|masters", 2, ADMIN | USUAL, Run::Informed(sentinel::masters)),
    row("sentinel|myid", 2, ADMIN | USUAL, Run::Informed(cluster::myid)),
    row("sentinel|replicas", 3, ADMIN | USUAL, Run::Informed(sentinel::replicas)),
    row("sentinel|sentinels", 3, ADMIN | USUAL, Run::Informed(sentinel::sentinels)),
    row("sentinel|slaves", 3, ADMIN | USUAL, Run::Informed(sentinel::replicas)),
    row("session", -1, USUAL | FAST, Run::Step(Step::Session)),
    row("slowlog", -2, 0, Run::Container),
    row("slowlog|get", -2, ADMIN | LOADING | STALE, Run::Here(server::slowlog_get)),
    row("slowlog|help", 2, LOADING | STALE, Run::Listed(command::help)),
    row("slowlog|len", 2, ADMIN | LOADING | STALE, Run::Here(server::slowlog_len)),
    row("slowlog|reset", 2, ADMIN | LOADING | STALE, Run::Here(server::slowlog_reset)),
    row("spublish", 3, PUBSUB | LOADING | STALE | FAST, Run::Publish(Kind::ShardChannel)),
    row("ssubscribe", -2, DENYOOM | PUBSUB | USUAL, Run::Subscribe(Kind::ShardChannel)),
    row("staleness", -1, USUAL | FAST, Run::Step(Step::Staleness)),
    row("subscribe", -2, DENYOOM | PUBSUB | USUAL, Run::Subscribe(Kind::Channel)),
    row("sunsubscribe", -1, PUBSUB | USUAL, Run::Unsubscribe(Kind::ShardChannel)),
    row("sync", 1, ADMIN | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI, Run::Step(Step::Sync)),
    row("time", 1, LOADING | STALE | FAST, Run::Here(server::time)),
    row("unsubscribe", -1, PUBSUB | USUAL, Run::Unsubscribe(Kind::Channel)),
    row("unwatch", 1, USUAL | FAST | ALLOW_BUSY, Run::Step(Step::Unwatch)),
    row("wait", 3, BLOCKING, Run::Step(Step::Wait)),
    row("waitaof", 4, BLOCKING, Run::Step(Step::WaitForDisks)),
    row("watch", -2, USUAL | FAST | ALLOW_BUSY, Run::Step(Step::Watch)),
];

/// All commands, ordered by name.
pub(crate) fn commands() -> &'static [ServerCommand] {
    &COMMANDS
}

/// The position of an entry.
pub(crate) fn position(command: &'static ServerCommand) -> usize {
    (std::ptr::from_ref(command).addr() - COMMANDS.as_ptr().addr()) / size_of::<ServerCommand>()
}

/// Statistics for all commands.
pub(crate) fn statistics() -> Statistics {
    Statistics::new(COMMANDS.iter().map(|command| command.name))
}

/// The result of looking up a request.
pub(crate) enum Found {
    /// A command from this table, with a valid number of arguments.
    ServerCommand(&'static ServerCommand),
    /// A command from this table with invalid arguments.
    Refused(Reply),
    /// Not in this table.
    Nothing,
}

/// Finds the entry with this name, in any case.
fn row_of(parts: &[&[u8]]) -> Option<&'static ServerCommand> {
    let mut lower = [0; NAME_LEN_MAX_BYTES];
    let mut len = 0;
    for part in parts {
        lower.get_mut(len..len + part.len())?.copy_from_slice(part);
        len += part.len();
    }
    let lower = &mut lower[..len];
    lower.make_ascii_lowercase();
    let index = COMMANDS.binary_search_by(|command| command.name.as_bytes().cmp(lower));
    index.ok().map(|index| &COMMANDS[index])
}

/// Looks up a request by its name.
pub(crate) fn find(request: &[Bytes]) -> Found {
    // `CONFIG|GET` is how a subcommand is listed, not a command.
    let command = row_of(&[&request[0]]).filter(|command| !command.name.contains('|'));
    let Some(mut own) = command else { return Found::Nothing };
    let has_subcommands = matches!(own.run, Run::Container) || own.name == "command";
    if let Some(name) = request.get(1).filter(|_| has_subcommands) {
        match row_of(&[&request[0], b"|", name]) {
            Some(subcommand) => own = subcommand,
            None => {
                let name = String::from_utf8_lossy(&name[..name.len().min(REPEATED_LEN_MAX_BYTES)]);
                let container = own.name.to_uppercase();
                return Found::Refused(Reply::error(format!(
                    "ERR unknown subcommand '{name}'. Try {container} HELP."
                )));
            }
        }
    }
    if own.takes(request.len()) {
        Found::ServerCommand(own)
    } else {
        Found::Refused(Reply::error(format!(
            "ERR wrong number of arguments for '{}' command",
            own.name
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::{COMMANDS, NAME_LEN_MAX_BYTES};
    use std::collections::BTreeSet;

    #[test]
    fn every_command_is_found() {
        assert!(COMMANDS.is_sorted_by_key(|command| command.name));
        assert!(COMMANDS.iter().all(|command| command.name.len() <= NAME_LEN_MAX_BYTES));
        assert!(
            COMMANDS
                .iter()
                .all(|command| quorate_redis_data::find(command.name.as_bytes()).is_none())
        );
    }

    /// The compatibility page lists exactly these commands.
    #[test]
    fn the_page_lists_the_table() {
        let page = include_str!("../../../docs/reference/redis.md");
        let row = |title: &&str| {
            page.lines().find_map(|line| line.strip_prefix(&format!("| {title} | ")))
        };
        let rows =
            ["connection", "publish/subscribe", "server", "transactions"].iter().filter_map(row);
        let listed: BTreeSet<&str> =
            rows.flat_map(|row| row.trim_end_matches(" |").split(' ')).collect();
        let known = COMMANDS.iter().map(|command| command.name).filter(|name| !name.contains('|'));
        assert_eq!(listed, known.collect());
    }
}

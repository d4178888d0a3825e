//! The commands that work on a leaderboard with shards.

use quorate_redis_data::{Command, Group};

/// Whether the router must continue this command if its key is such a leaderboard. In a keyspace
/// without shards, sorted sets do not pay for this.
pub(crate) fn may_continue(command: &Command, is_sharded: bool) -> bool {
    match command.spec().group {
        Group::Leaderboard => true,
        Group::SortedSet if is_sharded => match command.spec().name {
            "zcard" | "zcount" | "zscore" | "zmscore" | "zrank" | "zrevrank" | "zrevrange" => true,
            "zrange" => !has_option(command, "byscore") && !has_option(command, "bylex"),
            _ => false,
        },
        _ => false,
    }
}

/// Whether `ZRANGE` or `ZREVRANGE` has this option.
pub(crate) fn has_option(command: &Command, name: &str) -> bool {
    command.arguments().iter().skip(4).any(|option| option.eq_ignore_ascii_case(name.as_bytes()))
}

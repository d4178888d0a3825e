//! Which commands a keyspace without a leader accepts.
//!
//! Commands that only read are accepted, except scripts and `XREAD`. A command that can write is accepted if its result
//! can be merged with whatever other replicas write at the same time.

use quorate_redis_data::{Command, Group, declares_leaderboard};
use quorate_resp::Reply;
use quorate_types::Bytes;

const FIRST: &str = "two nodes could both find that they are first: use a linearizable keyspace";
const CHANGING: &str =
    "another node may be changing what it depends on: read first, then write, or use a linearizable keyspace";
const EDIT: &str = "of two concurrent edits one would be lost: SET the whole value";
const EDIT_OR_READ: &str =
    "of two concurrent edits one would be lost: SET the whole value, and read with BITFIELD_RO";
const STORE_OR_READ: &str = "another node may be changing what it depends on: read with SORT_RO";
const TAKE: &str = "two nodes could give the same element to two clients: use a linearizable keyspace";
const LIST: &str = "concurrent changes to a list cannot be merged: use a sorted set with times as scores";
const STREAM: &str = "two nodes could add entries with the same id: use a linearizable keyspace";
const SCRIPT: &str = "another node may be changing what the script reads: use a linearizable keyspace";
const ADMIT: &str = "two nodes could admit too many requests: use a linearizable keyspace";
const SCORES: &str =
    "another node may be changing the score: declare a leaderboard with MERGE max or min for that";
const POSITION: &str = "positions cannot be merged: use a linearizable keyspace";
const LEADERBOARD: &str =
    "leaderboards with TIES time or SHARDS cannot be merged: leave that out, or use a linearizable keyspace";

#[derive(Clone, Copy, Debug)]
enum Support {
    Yes,
    /// Yes, unless one of these options is among the arguments from position `from` on.
    Without {
        from: usize,
        options: &'static [&'static str],
        why: &'static str,
    },
    No(&'static str),
}

use Support::{No, Without, Yes};

const EXPIRE: Support = Without { from: 3, options: &["nx", "xx", "gt", "lt"], why: CHANGING };

/// All commands that can write, ordered by name.
#[rustfmt::skip]
const WRITES: &[(&str, Support)] = &[
    ("append", No(EDIT)),
    ("bitfield", No(EDIT_OR_READ)),
    ("bitop", No(CHANGING)),
    ("blmove", No(LIST)),
    ("blmpop", No(LIST)),
    ("blpop", No(LIST)),
    ("brpop", No(LIST)),
    ("brpoplpush", No(LIST)),
    ("bzmpop", No(TAKE)),
    ("bzpopmax", No(TAKE)),
    ("bzpopmin", No(TAKE)),
    ("cl.throttle", No(ADMIT)),
    ("copy", No(CHANGING)),
    ("decr", Yes),
    ("decrby", Yes),
    ("del", Yes),
    ("delex", No(FIRST)),
    ("delifeq", No(FIRST)),
    ("eval", No(SCRIPT)),
    ("eval_ro", No(SCRIPT)),
    ("evalsha", No(SCRIPT)),
    ("evalsha_ro", No(SCRIPT)),
    ("expire", EXPIRE),
    ("expireat", EXPIRE),
    ("fcall", No(SCRIPT)),
    ("fcall_ro", No(SCRIPT)),
    ("flushall", Yes),
    ("flushdb", Yes),
    ("function", No(SCRIPT)),
    ("geoadd", No(POSITION)),
    ("georadius", No(CHANGING)),
    ("georadiusbymember", No(CHANGING)),
    ("geosearchstore", No(CHANGING)),
    ("getdel", No(FIRST)),
    ("getex", Yes),
    ("getset", No(FIRST)),
    ("hdel", Yes),
    ("hincrby", Yes),
    ("hincrbyfloat", Yes),
    ("hmset", Yes),
    ("hset", Yes),
    ("hsetnx", No(FIRST)),
    ("incr", Yes),
    ("incrby", Yes),
    ("incrbyfloat", Yes),
    ("lb.add", Yes),
    ("lb.create", Without { from: 2, options: &["time", "shards"], why: LEADERBOARD }),
    ("lb.drop", Yes),
    ("lb.rem", Yes),
    ("linsert", No(LIST)),
    ("lmove", No(LIST)),
    ("lmpop", No(LIST)),
    ("lpop", No(LIST)),
    ("lpush", No(LIST)),
    ("lpushx", No(LIST)),
    ("lrem", No(LIST)),
    ("lset", No(LIST)),
    ("ltrim", No(LIST)),
    ("move", No(CHANGING)),
    ("mset", Yes),
    ("msetex", No(FIRST)),
    ("msetnx", No(FIRST)),
    ("persist", Yes),
    ("pexpire", EXPIRE),
    ("pexpireat", EXPIRE),
    ("pfadd", No(EDIT)),
    ("pfmerge", No(EDIT)),
    ("psetex", Yes),
    ("rename", No(CHANGING)),
    ("renamenx", No(CHANGING)),
    ("restore", No(FIRST)),
    ("rpop", No(LIST)),
    ("rpoplpush", No(LIST)),
    ("rpush", No(LIST)),
    ("rpushx", No(LIST)),
    ("sadd", Yes),
    ("script", No(SCRIPT)),
    ("sdiffstore", No(CHANGING)),
    ("set", Without { from: 3, options: &["nx", "xx", "get", "ifeq", "ifne", "ifdeq", "ifdne"], why: FIRST }),
    ("setbit", No(EDIT)),
    ("setex", Yes),
    ("setnx", No(FIRST)),
    ("setrange", No(EDIT)),
    ("sinterstore", No(CHANGING)),
    ("smove", No(CHANGING)),
    ("sort", No(STORE_OR_READ)),
    ("spop", No(TAKE)),
    ("srem", Yes),
    ("sunionstore", No(CHANGING)),
    ("unlink", Yes),
    ("xack", No(STREAM)),
    ("xackdel", No(STREAM)),
    ("xadd", No(STREAM)),
    ("xautoclaim", No(STREAM)),
    ("xclaim", No(STREAM)),
    ("xdel", No(STREAM)),
    ("xdelex", No(STREAM)),
    ("xgroup", No(STREAM)),
    ("xread", No(STREAM)),
    ("xreadgroup", No(STREAM)),
    ("xsetid", No(STREAM)),
    ("xtrim", No(STREAM)),
    ("zadd", Without { from: 2, options: &["nx", "xx", "gt", "lt"], why: SCORES }),
    ("zdiffstore", No(CHANGING)),
    ("zincrby", Yes),
    ("zinterstore", No(CHANGING)),
    ("zmpop", No(TAKE)),
    ("zpopmax", No(TAKE)),
    ("zpopmin", No(TAKE)),
    ("zrangestore", No(CHANGING)),
    ("zrem", Yes),
    ("zremrangebylex", Yes),
    ("zremrangebyrank", Yes),
    ("zremrangebyscore", Yes),
    ("zunionstore", No(CHANGING)),
];

/// The error for a command that a keyspace without a leader does not accept. It names the keyspace's consistency level
/// and the reason. `None` if the command is accepted.
#[must_use]
pub fn refusal(command: &Command, level: &str) -> Option<Reply> {
    let spec = command.spec();
    if spec.is_read() {
        return None;
    }
    let row = WRITES.binary_search_by_key(&spec.name, |(name, _)| name);
    let honored = row.map_or(No("it is not known here: use a linearizable keyspace"), |at| WRITES[at].1);
    let why = match honored {
        // Restoring a backup writes the rules in this way.
        Yes if spec.group == Group::Hash && declares_leaderboard(spec.name, command.arguments()) => {
            "LB.CREATE declares leaderboards"
        }
        Yes => return None,
        No(why) => why,
        Without { from, options, why } => {
            let is_option =
                |arg: &Bytes| options.iter().any(|name| arg.eq_ignore_ascii_case(name.as_bytes()));
            options_of(command, from).any(is_option).then_some(why)?
        }
    };
    let name = spec.name.to_ascii_uppercase();
    Some(Reply::error(format!("ERR '{name}' was not done: this keyspace is declared {level}, and {why}")))
}

/// The arguments that can be options. The options of `ZADD` are before the first score: later arguments are members.
fn options_of(command: &Command, from: usize) -> impl Iterator<Item = &Bytes> {
    let ends_early = command.spec().name == "zadd";
    let options = command.arguments()[from..].iter();
    options.take_while(move |arg| !ends_early || quorate_redis_data::parse_score(arg).is_none())
}

#[cfg(test)]
mod tests {
    use super::{Support, WRITES, refusal};
    use quorate_redis_data::{Command, commands};
    use quorate_types::Bytes;
    use std::collections::BTreeMap;

    #[test]
    fn every_command_that_writes_has_a_row() {
        let writes: Vec<_> = commands().iter().filter(|spec| !spec.is_read()).map(|spec| spec.name).collect();
        let rows: Vec<_> = WRITES.iter().map(|(name, _)| *name).collect();
        assert_eq!(rows, writes);
    }

    #[test]
    fn the_page_lists_what_is_refused() {
        let mut refused = BTreeMap::<&str, Vec<String>>::new();
        for (name, honored) in WRITES {
            let (command, why) = match honored {
                Support::Yes => continue,
                Support::No(why) => ((*name).to_owned(), why),
                Support::Without { options, why, .. } => (format!("{name} ({})", options.join(" ")), why),
            };
            refused.entry(why).or_default().push(command);
        }
        let row = |(why, commands): (_, Vec<String>)| format!("| {} | {why} |\n", commands.join(" "));
        let table = format!("|---|---|\n{}\n", refused.into_iter().map(row).collect::<String>());
        let page = include_str!("../../../../docs/using/redis.md");
        assert!(page.contains(&table), "the page should have\n{table}");
    }

    #[test]
    fn a_refusal_says_why() {
        let check = |args: &str, expect: Option<&str>| {
            let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
            let response = refusal(&Command::parse(args, 0).unwrap(), "causal");
            let text = response.map(|response| format!("{response:?}"));
            assert_eq!(text.is_some(), expect.is_some(), "{text:?}");
            assert!(text.unwrap_or_default().contains(expect.unwrap_or_default()));
        };
        check("get a", None);
        check("llen a", None);
        check("SET nx get EX 10", None);
        check(
            "SET a b EX 10 nx",
            Some("'SET' was not done: this keyspace is declared causal, and two nodes"),
        );
        check("zadd a ch 1 nx", None);
        check("zadd a ch GT 1 b", Some("'ZADD' was not done"));
        check("zadd a inf lt", None);
        check("expire a 10", None);
        check("expire a 10 LT", Some("may be changing what it depends on"));
        check("lpush a b", Some("use a sorted set"));
    }
}

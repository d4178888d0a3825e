//! Which commands a keyspace without a leader accepts.
//!
//! Commands that only read are accepted, except `XREAD` and `CACHE.BGET`. A command that can write
//! is accepted if its result can be merged with whatever other replicas write at the same time.

use crate::bitmap::BITS_MAX;
use quorate_redis_data::{
    Command, Group, RULES_FIELD, declares_leaderboard, parse_score, rules_merge,
};
use quorate_resp::{Reply, parse_integer};
use quorate_types::Bytes;
use std::ops::Range;

const FIRST: &str = "two nodes could both find that they are first";
const CHANGING: &str = "another node may be changing what it depends on";
const EDIT: &str = "of two concurrent edits one would be lost";
const TAKE: &str = "two nodes could give the same element to two clients";
const ADMIT: &str = "each node could admit the whole limit";
/// With `local_conditions`, these are no reasons.
const CONDITIONS: [&str; 5] = [FIRST, CHANGING, EDIT, TAKE, ADMIT];
const WAIT: &str = "only a leader can serve waiting clients in turn: use a linearizable keyspace";
const RESTORE: &str = "the value may have a type that cannot be merged: use `quorate import`";
const LONG_BITMAP: &str = "only the first 8388608 bits can be merged: use several keys";
const FUNCTION: &str =
    "libraries of functions cannot be merged: use EVAL_RO, or a linearizable keyspace";
const LIST: &str =
    "concurrent changes to a list cannot be merged: use a sorted set with times as scores";
const STREAM: &str = "two nodes could add entries with the same id: use a linearizable keyspace";
pub(crate) const SCRIPT: &str =
    "another node may be changing what the script reads: use a linearizable keyspace";
const FIELD_EXPIRY: &str = "times to live of fields cannot be merged: use a key for each field, or a linearizable keyspace";
const LEADERBOARD: &str = "leaderboards with TIES time or SHARDS cannot be merged: leave that out, or use a linearizable keyspace";

#[derive(Clone, Copy, Debug)]
enum Support {
    Yes,
    /// Yes, unless the command has one of the options in these groups. Each group has its reason.
    Without(&'static [(&'static [&'static str], &'static str)]),
    No(&'static str),
}

use Support::{No, Without, Yes};

const EXPIRE: Support = Without(&[(&["nx", "xx", "gt", "lt"], CHANGING)]);

/// All commands that can write, ordered by name.
#[rustfmt::skip]
const WRITES: &[(&str, Support)] = &[
    ("append", No(EDIT)),
    ("bitfield", No(EDIT)),
    ("bitop", No(CHANGING)),
    ("blmove", No(LIST)),
    ("blmpop", No(LIST)),
    ("blpop", No(LIST)),
    ("brpop", No(LIST)),
    ("brpoplpush", No(LIST)),
    ("bzmpop", No(WAIT)),
    ("bzpopmax", No(WAIT)),
    ("bzpopmin", No(WAIT)),
    ("cache.bget", No(WAIT)),
    ("cl.throttle", No(ADMIT)),
    ("copy", No(CHANGING)),
    ("decr", Yes),
    ("decrby", Yes),
    ("del", Yes),
    ("delex", No(FIRST)),
    ("delifeq", No(FIRST)),
    ("eval", Yes),
    ("eval_ro", Yes),
    ("evalsha", Yes),
    ("evalsha_ro", Yes),
    ("expire", EXPIRE),
    ("expireat", EXPIRE),
    ("fcall", No(FUNCTION)),
    ("fcall_ro", No(FUNCTION)),
    ("flushall", Yes),
    ("flushdb", Yes),
    ("function", No(FUNCTION)),
    ("geoadd", Without(&[(&["nx", "xx"], FIRST)])),
    ("georadius", Without(&[(&["store", "storedist"], CHANGING)])),
    ("georadiusbymember", Without(&[(&["store", "storedist"], CHANGING)])),
    ("geosearchstore", No(CHANGING)),
    ("getdel", No(FIRST)),
    ("getex", Yes),
    ("getset", No(FIRST)),
    ("hdel", Yes),
    ("hexpire", No(FIELD_EXPIRY)),
    ("hexpireat", No(FIELD_EXPIRY)),
    ("hgetdel", No(FIRST)),
    ("hgetex", Without(&[(&["ex", "px", "exat", "pxat", "persist"], FIELD_EXPIRY)])),
    ("hincrby", Yes),
    ("hincrbyfloat", Yes),
    ("hmset", Yes),
    ("hpersist", No(FIELD_EXPIRY)),
    ("hpexpire", No(FIELD_EXPIRY)),
    ("hpexpireat", No(FIELD_EXPIRY)),
    ("hset", Yes),
    ("hsetex", Without(&[(&["ex", "px", "exat", "pxat"], FIELD_EXPIRY), (&["nx", "xx", "fnx", "fxx"], FIRST)])),
    ("hsetnx", No(FIRST)),
    ("incr", Yes),
    ("incrby", Yes),
    ("incrbyfloat", Yes),
    ("lb.add", Yes),
    ("lb.create", Without(&[(&["time", "shards"], LEADERBOARD)])),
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
    ("msetex", Without(&[(&["nx", "xx"], FIRST)])),
    ("msetnx", No(FIRST)),
    ("persist", Yes),
    ("pexpire", EXPIRE),
    ("pexpireat", EXPIRE),
    ("pfadd", Yes),
    ("pfmerge", Yes),
    ("psetex", Yes),
    ("rename", No(CHANGING)),
    ("renamenx", No(CHANGING)),
    ("restore", No(RESTORE)),
    ("rpop", No(LIST)),
    ("rpoplpush", No(LIST)),
    ("rpush", No(LIST)),
    ("rpushx", No(LIST)),
    ("sadd", Yes),
    ("script", Yes),
    ("sdiffstore", No(CHANGING)),
    ("set", Without(&[(&["nx", "xx", "get", "ifeq", "ifne", "ifdeq", "ifdne"], FIRST)])),
    ("setbit", Yes),
    ("setex", Yes),
    ("setnx", No(FIRST)),
    ("setrange", No(EDIT)),
    ("sinterstore", No(CHANGING)),
    ("smove", No(CHANGING)),
    ("sort", Without(&[(&["store"], LIST)])),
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
    ("xidmprecord", No(STREAM)),
    ("xread", No(STREAM)),
    ("xreadgroup", No(STREAM)),
    ("xsetid", No(STREAM)),
    ("xtrim", No(STREAM)),
    ("zadd", Without(&[(&["nx", "xx"], FIRST)])),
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

/// What the declaration of a keyspace says about commands.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// The consistency level, for error messages.
    pub level: &'static str,
    /// Whether a replica decides conditions with its own data.
    pub has_local_conditions: bool,
    /// Whether other replicas have other keys.
    pub is_sharded: bool,
}

impl Terms {
    /// Those of a keyspace that declares only its level.
    #[must_use]
    pub fn of(level: &'static str) -> Terms {
        Terms { level, has_local_conditions: false, is_sharded: false }
    }

    /// The error for a command that a replica would decide with its own data, unless the keyspace
    /// allows that.
    fn condition_refusal(self, name: &str, why: &str) -> Option<Reply> {
        let advice = "use a linearizable keyspace, or accept that risk with local_conditions = true, which makes locks unsafe";
        (!self.has_local_conditions).then(|| self.error(name, &format!("{why}: {advice}")))
    }

    /// The error for `WATCH`, unless the keyspace allows it.
    #[must_use]
    pub fn watch_refusal(self) -> Option<Reply> {
        self.condition_refusal("watch", "another node may change the key at the same time")
    }

    /// The error for a command with this name.
    #[must_use]
    pub fn error(self, name: &str, why: &str) -> Reply {
        let name = name.to_ascii_uppercase();
        let level = self.level;
        Reply::error(format!(
            "ERR '{name}' was not done: this keyspace is declared {level}, and {why} (docs/reference/limits.md)"
        ))
    }
}

/// The error for a command that a keyspace without a leader does not accept. It names the
/// keyspace's consistency level and the reason. `None` if the command is accepted.
#[must_use]
pub fn refusal(command: &Command, terms: Terms) -> Option<Reply> {
    let why = conflict(command)?;
    if !CONDITIONS.contains(&why) {
        return Some(terms.error(command.spec().name, why));
    }
    terms.condition_refusal(command.spec().name, why)
}

/// Why a command does not merge with those of other replicas.
pub(crate) fn conflict(command: &Command) -> Option<&'static str> {
    let spec = command.spec();
    let has =
        |name: &&str| options_of(command).any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    match spec.name {
        _ if spec.is_read() => return None,
        // Restoring a backup writes the rules in this way.
        _ if spec.group == Group::Hash && declares_leaderboard(spec.name, command.arguments()) => {
            let mut rules = command.arguments()[2..]
                .as_chunks()
                .0
                .iter()
                .filter(|[field, _]| *field == RULES_FIELD);
            let merges = spec.name == "hset" && rules.all(|[_, value]| rules_merge(value));
            return (!merges).then_some(LEADERBOARD);
        }
        "setbit" if parse_integer(&command.arguments()[2]) >= Some(BITS_MAX.into()) => {
            return Some(LONG_BITMAP);
        }
        "zadd" if has(&"incr") && ["gt", "lt"].iter().any(has) => return Some(CHANGING),
        _ => {}
    }
    let row = WRITES.binary_search_by_key(&spec.name, |(name, _)| name);
    match row.map_or(No("it is not known here: use a linearizable keyspace"), |at| WRITES[at].1) {
        Yes => None,
        No(why) => Some(why),
        Without(groups) => {
            groups.iter().find(|(options, _)| options.iter().any(has)).map(|(_, why)| *why)
        }
    }
}

/// The arguments that can be options: all besides keys, fields, members and their values.
fn options_of(command: &Command) -> impl Iterator<Item = &Bytes> {
    let arguments = command.arguments();
    let data = match command.spec().name {
        "hgetex" => fields(arguments, 1),
        "hsetex" => fields(arguments, 2),
        "msetex" => counted(arguments, 1, 2),
        "set" => 2..3,
        "zadd" | "geoadd" => {
            let options = arguments[2..].iter().take_while(|arg| parse_score(arg).is_none());
            2 + options.count()..arguments.len()
        }
        _ => 2..2,
    };
    arguments[2..data.start].iter().chain(&arguments[data.end..])
}

/// The positions of the arguments after `FIELDS` and their number, `width` for each field. Options
/// can come before and after them.
pub(crate) fn fields(arguments: &[Bytes], width: usize) -> Range<usize> {
    let keyword = arguments[2..].iter().position(|arg| arg.eq_ignore_ascii_case(b"fields"));
    keyword.map_or(2..2, |keyword| counted(arguments, 3 + keyword, width))
}

/// The positions of the arguments that the number at `at` announces, `width` for each. They end
/// with the command.
fn counted(arguments: &[Bytes], at: usize, width: usize) -> Range<usize> {
    let count = arguments.get(at).and_then(|count| usize::try_from(parse_integer(count)?).ok());
    let end = count.unwrap_or(0).saturating_mul(width).saturating_add(at + 1);
    (at + 1).min(arguments.len())..end.min(arguments.len())
}

#[cfg(test)]
mod tests {
    use super::{CONDITIONS, Support, Terms, WRITES, refusal};
    use quorate_redis_data::{Command, commands};
    use quorate_types::Bytes;
    use std::collections::BTreeMap;

    #[test]
    fn every_command_that_writes_has_a_row() {
        let writes: Vec<_> =
            commands().iter().filter(|spec| !spec.is_read()).map(|spec| spec.name).collect();
        let rows: Vec<_> = WRITES.iter().map(|(name, _)| *name).collect();
        assert_eq!(rows, writes);
    }

    #[test]
    fn the_page_lists_what_is_refused() {
        let mut refused = BTreeMap::<&str, Vec<String>>::new();
        for (name, honored) in WRITES {
            let mut add = |why, command| refused.entry(why).or_default().push(command);
            match honored {
                Support::Yes => {}
                Support::No(why) => add(*why, (*name).to_owned()),
                Support::Without(groups) => {
                    groups.iter().for_each(|(options, why)| {
                        add(*why, format!("{name} ({})", options.join(" ")));
                    });
                }
            }
        }
        let row = |(why, commands): (_, Vec<String>)| {
            let served = if CONDITIONS.contains(&why) { "with `local_conditions`" } else { "no" };
            format!("| {} | yes | {served} | {why} |\n", commands.join(", "))
        };
        let table = format!(
            "|---|---|---|---|\n{}| all others | yes | yes | |\n",
            refused.into_iter().map(row).collect::<String>()
        );
        let page = include_str!("../../../../docs/reference/limits.md");
        assert!(page.contains(&table), "the page should have\n{table}");
    }

    #[test]
    fn a_refusal_says_why() {
        let check = |args: &str, expect: Option<&str>| {
            let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
            let response = refusal(&Command::parse(args, 0).unwrap(), Terms::of("causal"));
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
        check("zadd a ch GT 1 b", None);
        check("setnx a b", Some("local_conditions = true"));
        check("setbit a 8388608 1", Some("several keys"));
        check("zadd a incr GT 1 b", Some("'ZADD' was not done"));
        check("zadd a inf lt", None);
        check("expire a 10", None);
        check("expire a 10 LT", Some("may be changing what it depends on"));
        check("httl a fields 1 f", None);
        check("hexpire a 10 fields 1 f", Some("times to live of fields cannot be merged"));
        check("hsetex ex keepttl fields 2 ex nx fields px", None);
        check("hsetex a EX 10 fields 1 f v", Some("times to live of fields"));
        check("hsetex a fields 1 fields 9 pxat 10", Some("times to live of fields"));
        check("hsetex a fields 1 f v fnx", Some("they are first"));
        check("hsetex a fields 9223372036854775807 f v", None);
        check("hsetex a keepttl fields 2 f v leaderboard x", None);
        check("hsetex a fields 1 f leaderboard", None);
        check("hgetex a fields 2 ex 10", None);
        check("hgetex a fields 1 f ex 10", Some("times to live of fields"));
        check("hgetex a b c fields", None);
        check("msetex 2 nx xx b nx ex 10", None);
        check("msetex 1 a b NX", Some("they are first"));
        check("set a b ifeq c", Some("they are first"));
        check("lpush a b", Some("use a sorted set"));
    }
}

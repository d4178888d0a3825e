//! The table of all commands.
//!
//! Arity, flags and positions of keys are the same as in `COMMAND INFO` of Redis 8.8; a test
//! compares them. `OBJECT` and `MEMORY` are exceptions: in Redis, each of their subcommands has an
//! entry.

use crate::commands::hash_expiry::{self, Time};
use crate::commands::sorted_set::algebra::Operation::{Diff, Inter, Union};
use crate::commands::sorted_set::range::RangeKind;
use crate::commands::sorted_set::{algebra as zalgebra, pop as zpop, range as zrange};
use crate::commands::{
    algebra, bits, cache, compare, draw, dump, expiry, geo, hash, hyper_log_log, key, lcs,
    leaderboard, list, object, pop, scan, set, sort, sorted_set, stream, string, string_edit,
    throttle,
};
use crate::spec::flag::{
    BLOCKING, CHEAP, COSTLY, DENYOOM, FAST, MOVABLEKEYS, NO_MANDATORY_KEYS, NOSCRIPT, READONLY,
    SKIP_MONITOR, STALE, WRITE,
};
use crate::spec::{Group, Keys, Run, Script, Spec};
use crate::value::End::{Left, Right};
use indexmap::IndexMap;
use quorate_resp::Reply;
use rustc_hash::FxBuildHasher;
use std::sync::LazyLock;

/// The longest name.
const NAME_LEN_MAX_BYTES: usize = 20;
/// The flags of commands that run scripts.
const SCRIPT: u16 = MOVABLEKEYS | NO_MANDATORY_KEYS | NOSCRIPT | SKIP_MONITOR | STALE;

const fn row(
    name: &'static str,
    arity: i8,
    group: Group,
    flags: u16,
    keys: Keys,
    run: Run,
) -> Spec {
    Spec { name, arity, group, flags, keys, run }
}

const fn keys(first: i8, last: i8, step: i8) -> Keys {
    Keys::Every { first, last, step }
}

/// Every command, ordered by name.
#[must_use]
pub fn commands() -> &'static [Spec] {
    &COMMANDS
}

/// Finds a command by its name, in any case.
#[must_use]
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    if let Some(word) = short_name(name) {
        return BY_SHORT_NAME.get(&word).copied();
    }
    let mut lower = [0; NAME_LEN_MAX_BYTES];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// A name of up to seven bytes as one number, which is cheaper to compare.
fn short_name(name: &[u8]) -> Option<u64> {
    (name.len() < 8)
        .then(|| name.iter().fold(1, |word, byte| word << 8 | u64::from(byte.to_ascii_lowercase())))
}

static BY_SHORT_NAME: LazyLock<IndexMap<u64, &Spec, FxBuildHasher>> = LazyLock::new(|| {
    COMMANDS.iter().filter_map(|spec| Some((short_name(spec.name.as_bytes())?, spec))).collect()
});
static BY_NAME: LazyLock<IndexMap<&[u8], &Spec, FxBuildHasher>> =
    LazyLock::new(|| COMMANDS.iter().map(|spec| (spec.name.as_bytes(), spec)).collect());

#[rustfmt::skip]
static COMMANDS: [Spec; 218] = [
    row("append", 3, Group::String, COSTLY | DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(string_edit::append)),
    row("bitcount", -2, Group::Bitmap, READONLY, keys(1, 1, 1), Run::Read(bits::bitcount)),
    row("bitfield", -2, Group::Bitmap, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(bits::bitfield)),
    row("bitfield_ro", -2, Group::Bitmap, FAST | READONLY, keys(1, 1, 1), Run::Read(bits::bitfield_ro)),
    row("bitop", -4, Group::Bitmap, DENYOOM | WRITE, keys(2, -1, 1), Run::Write(bits::bitop)),
    row("bitpos", -3, Group::Bitmap, READONLY, keys(1, 1, 1), Run::Read(bits::bitpos)),
    row("blmove", 6, Group::List, BLOCKING | DENYOOM | WRITE, keys(1, 2, 1), Run::Wait(pop::blmove)),
    row("blmpop", -5, Group::List, BLOCKING | MOVABLEKEYS | WRITE, Keys::Counted(2), Run::Wait(pop::blmpop)),
    row("blpop", -3, Group::List, BLOCKING | WRITE, keys(1, -2, 1), Run::Wait(|edit| pop::blocking_pop(edit, Left))),
    row("brpop", -3, Group::List, BLOCKING | WRITE, keys(1, -2, 1), Run::Wait(|edit| pop::blocking_pop(edit, Right))),
    row("brpoplpush", 4, Group::List, BLOCKING | DENYOOM | WRITE, keys(1, 2, 1), Run::Wait(pop::brpoplpush)),
    row("bzmpop", -5, Group::SortedSet, BLOCKING | MOVABLEKEYS | WRITE, Keys::Counted(2), Run::Wait(sorted_set::bzmpop)),
    row("bzpopmax", -3, Group::SortedSet, BLOCKING | FAST | WRITE, keys(1, -2, 1), Run::Wait(|edit| zpop::blocking_pop(edit, Right))),
    row("bzpopmin", -3, Group::SortedSet, BLOCKING | FAST | WRITE, keys(1, -2, 1), Run::Wait(|edit| zpop::blocking_pop(edit, Left))),
    row("cache.bget", 4, Group::Cache, BLOCKING | READONLY, keys(1, 1, 1), Run::Wait(cache::blocking_get)),
    row("cache.get", 3, Group::Cache, FAST | READONLY, keys(1, 1, 1), Run::Read(cache::get)),
    row("cl.throttle", -5, Group::Limiter, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(throttle::throttle)),
    row("copy", -3, Group::Generic, DENYOOM | WRITE, keys(1, 2, 1), Run::Write(key::copy)),
    row("dbsize", 1, Group::Server, COSTLY | FAST | READONLY, Keys::None, Run::Read(key::dbsize)),
    row("decr", 2, Group::String, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| string_edit::increment(edit, -1))),
    row("decrby", 3, Group::String, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(string_edit::decrby)),
    row("del", -2, Group::Generic, CHEAP | WRITE, keys(1, -1, 1), Run::Write(key::del)),
    row("delex", -2, Group::String, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(compare::delex)),
    row("delifeq", 3, Group::String, FAST | WRITE, keys(1, 1, 1), Run::Write(compare::delifeq)),
    row("digest", 2, Group::String, COSTLY | FAST | READONLY, keys(1, 1, 1), Run::Read(compare::digest)),
    row("dump", 2, Group::Generic, READONLY, keys(1, 1, 1), Run::Read(dump::dump)),
    row("eval", -3, Group::Script, SCRIPT, Keys::Counted(2), Run::Script(Script::Text { only_reads: false })),
    row("eval_ro", -3, Group::Script, READONLY | SCRIPT, Keys::Counted(2), Run::Script(Script::Text { only_reads: true })),
    row("evalsha", -3, Group::Script, SCRIPT, Keys::Counted(2), Run::Script(Script::Name { only_reads: false })),
    row("evalsha_ro", -3, Group::Script, READONLY | SCRIPT, Keys::Counted(2), Run::Script(Script::Name { only_reads: true })),
    row("exists", -2, Group::Generic, FAST | READONLY, keys(1, -1, 1), Run::Read(key::exists)),
    row("expire", -3, Group::Generic, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| expiry::expire_after(edit, edit.now.0, 1000, "expire"))),
    row("expireat", -3, Group::Generic, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| expiry::expire_at(edit, 1000, "expireat"))),
    row("expiretime", 2, Group::Generic, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| expiry::expiretime(view, 1000))),
    row("fcall", -3, Group::Script, SCRIPT, Keys::Counted(2), Run::Script(Script::Function { only_reads: false })),
    row("fcall_ro", -3, Group::Script, READONLY | SCRIPT, Keys::Counted(2), Run::Script(Script::Function { only_reads: true })),
    row("flushall", -1, Group::Server, WRITE, Keys::None, Run::Write(key::flushall)),
    row("flushdb", -1, Group::Server, WRITE, Keys::None, Run::Write(key::flushdb)),
    row("function", -2, Group::Script, 0, Keys::None, Run::Script(Script::Libraries)),
    row("geoadd", -5, Group::Geo, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(geo::geoadd)),
    row("geodist", -4, Group::Geo, READONLY, keys(1, 1, 1), Run::Read(geo::geodist)),
    row("geohash", -2, Group::Geo, READONLY, keys(1, 1, 1), Run::Read(geo::geohash)),
    row("geopos", -2, Group::Geo, READONLY, keys(1, 1, 1), Run::Read(geo::geopos)),
    row("georadius", -6, Group::Geo, DENYOOM | MOVABLEKEYS | WRITE, Keys::FirstAndStored, Run::Write(|edit| geo::radius_with_store(edit, false))),
    row("georadius_ro", -6, Group::Geo, READONLY, keys(1, 1, 1), Run::Read(|view| geo::radius_ro(view, false))),
    row("georadiusbymember", -5, Group::Geo, DENYOOM | MOVABLEKEYS | WRITE, Keys::FirstAndStored, Run::Write(|edit| geo::radius_with_store(edit, true))),
    row("georadiusbymember_ro", -5, Group::Geo, READONLY, keys(1, 1, 1), Run::Read(|view| geo::radius_ro(view, true))),
    row("geosearch", -7, Group::Geo, READONLY, keys(1, 1, 1), Run::Read(geo::geosearch)),
    row("geosearchstore", -8, Group::Geo, DENYOOM | WRITE, keys(1, 2, 1), Run::Write(geo::geosearchstore)),
    row("get", 2, Group::String, FAST | READONLY, keys(1, 1, 1), Run::Read(string::get)),
    row("getbit", 3, Group::Bitmap, FAST | READONLY, keys(1, 1, 1), Run::Read(bits::getbit)),
    row("getdel", 2, Group::String, FAST | WRITE, keys(1, 1, 1), Run::Write(string::getdel)),
    row("getex", -2, Group::String, FAST | WRITE, keys(1, 1, 1), Run::Write(string::getex)),
    row("getrange", 4, Group::String, READONLY, keys(1, 1, 1), Run::Read(string_edit::getrange)),
    row("getset", 3, Group::String, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(string::getset)),
    row("hdel", -3, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(hash::hdel)),
    row("hexists", 3, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(hash::hexists)),
    row("hexpire", -6, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| hash_expiry::hexpire(edit, Time::In(1000)))),
    row("hexpireat", -6, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| hash_expiry::hexpire(edit, Time::At(1000)))),
    row("hexpiretime", -5, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| hash_expiry::httl(view, Time::At(1000)))),
    row("hget", 3, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(hash::hget)),
    row("hgetall", 2, Group::Hash, READONLY, keys(1, 1, 1), Run::Read(hash::hgetall)),
    row("hgetdel", -5, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(hash_expiry::hgetdel)),
    row("hgetex", -5, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(hash_expiry::hgetex)),
    row("hincrby", 4, Group::Hash, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(hash::hincrby)),
    row("hincrbyfloat", 4, Group::Hash, COSTLY | DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(hash::hincrbyfloat)),
    row("hkeys", 2, Group::Hash, READONLY, keys(1, 1, 1), Run::Read(hash::hkeys)),
    row("hlen", 2, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(hash::hlen)),
    row("hmget", -3, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(hash::hmget)),
    row("hmset", -4, Group::Hash, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| hash::put_all(edit, "hmset").map(|_| Reply::OK))),
    row("hpersist", -5, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(hash_expiry::hpersist)),
    row("hpexpire", -6, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| hash_expiry::hexpire(edit, Time::In(1)))),
    row("hpexpireat", -6, Group::Hash, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| hash_expiry::hexpire(edit, Time::At(1)))),
    row("hpexpiretime", -5, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| hash_expiry::httl(view, Time::At(1)))),
    row("hpttl", -5, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| hash_expiry::httl(view, Time::In(1)))),
    row("hrandfield", -2, Group::Hash, READONLY, keys(1, 1, 1), Run::Read(draw::hrandfield)),
    row("hscan", -3, Group::Hash, READONLY, keys(1, 1, 1), Run::Read(scan::hscan)),
    row("hset", -4, Group::Hash, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| hash::put_all(edit, "hset").map(Reply::count))),
    row("hsetex", -6, Group::Hash, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(hash_expiry::hsetex)),
    row("hsetnx", 4, Group::Hash, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(hash::hsetnx)),
    row("hstrlen", 3, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(hash::hstrlen)),
    row("httl", -5, Group::Hash, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| hash_expiry::httl(view, Time::In(1000)))),
    row("hvals", 2, Group::Hash, READONLY, keys(1, 1, 1), Run::Read(hash::hvals)),
    row("incr", 2, Group::String, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| string_edit::increment(edit, 1))),
    row("incrby", 3, Group::String, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(string_edit::incrby)),
    row("incrbyfloat", 3, Group::String, COSTLY | DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(string_edit::incrbyfloat)),
    row("keys", 2, Group::Generic, READONLY, Keys::None, Run::Read(key::keys)),
    row("lb.add", -4, Group::Leaderboard, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(leaderboard::add)),
    row("lb.ahead", -4, Group::Leaderboard, FAST | READONLY, keys(1, 1, 1), Run::Read(leaderboard::ahead)),
    row("lb.around", -4, Group::Leaderboard, READONLY, keys(1, 1, 1), Run::Read(leaderboard::around)),
    row("lb.create", -2, Group::Leaderboard, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(leaderboard::create)),
    row("lb.drop", 2, Group::Leaderboard, WRITE, keys(1, 1, 1), Run::Write(leaderboard::drop)),
    row("lb.estimate", -3, Group::Leaderboard, FAST | READONLY, keys(1, 1, 1), Run::Read(leaderboard::estimate)),
    row("lb.info", 2, Group::Leaderboard, FAST | READONLY, keys(1, 1, 1), Run::Read(leaderboard::info)),
    row("lb.rank", -3, Group::Leaderboard, FAST | READONLY, keys(1, 1, 1), Run::Read(leaderboard::rank)),
    row("lb.rem", -3, Group::Leaderboard, FAST | WRITE, keys(1, 1, 1), Run::Write(leaderboard::rem)),
    row("lb.steps", -3, Group::Leaderboard, READONLY, keys(1, 1, 1), Run::Read(leaderboard::steps)),
    row("lb.top", -3, Group::Leaderboard, READONLY, keys(1, 1, 1), Run::Read(leaderboard::top)),
    row("lcs", -3, Group::String, READONLY, keys(1, 2, 1), Run::Read(lcs::lcs)),
    row("lindex", 3, Group::List, READONLY, keys(1, 1, 1), Run::Read(list::lindex)),
    row("linsert", 5, Group::List, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(list::linsert)),
    row("llen", 2, Group::List, FAST | READONLY, keys(1, 1, 1), Run::Read(list::llen)),
    row("lmove", 5, Group::List, DENYOOM | WRITE, keys(1, 2, 1), Run::Write(pop::lmove)),
    row("lmpop", -4, Group::List, MOVABLEKEYS | WRITE, Keys::Counted(1), Run::Write(pop::lmpop)),
    row("lpop", -2, Group::List, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| pop::pop(edit, Left, "lpop"))),
    row("lpos", -3, Group::List, READONLY, keys(1, 1, 1), Run::Read(list::lpos)),
    row("lpush", -3, Group::List, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| list::push(edit, Left, false))),
    row("lpushx", -3, Group::List, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| list::push(edit, Left, true))),
    row("lrange", 4, Group::List, READONLY, keys(1, 1, 1), Run::Read(list::lrange)),
    row("lrem", 4, Group::List, WRITE, keys(1, 1, 1), Run::Write(list::lrem)),
    row("lset", 4, Group::List, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(list::lset)),
    row("ltrim", 4, Group::List, WRITE, keys(1, 1, 1), Run::Write(list::ltrim)),
    row("memory", -2, Group::Generic, 0, keys(2, 2, 1), Run::Read(object::memory)),
    row("mget", -2, Group::String, FAST | READONLY, keys(1, -1, 1), Run::Read(string::mget)),
    row("move", 3, Group::Generic, FAST | WRITE, keys(1, 1, 1), Run::Write(key::shift)),
    row("mset", -3, Group::String, CHEAP | DENYOOM | WRITE, keys(1, -1, 2), Run::Write(string::mset)),
    row("msetex", -4, Group::String, CHEAP | DENYOOM | MOVABLEKEYS | WRITE, Keys::CountedPairs, Run::Write(string::msetex)),
    row("msetnx", -3, Group::String, DENYOOM | WRITE, keys(1, -1, 2), Run::Write(string::msetnx)),
    row("object", -2, Group::Generic, 0, keys(2, 2, 1), Run::Read(object::object)),
    row("persist", 2, Group::Generic, FAST | WRITE, keys(1, 1, 1), Run::Write(expiry::persist)),
    row("pexpire", -3, Group::Generic, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| expiry::expire_after(edit, edit.now.0, 1, "pexpire"))),
    row("pexpireat", -3, Group::Generic, FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| expiry::expire_at(edit, 1, "pexpireat"))),
    row("pexpiretime", 2, Group::Generic, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| expiry::expiretime(view, 1))),
    row("pfadd", -2, Group::HyperLogLog, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(hyper_log_log::pfadd)),
    row("pfcount", -2, Group::HyperLogLog, READONLY, keys(1, -1, 1), Run::Read(hyper_log_log::pfcount)),
    row("pfmerge", -2, Group::HyperLogLog, DENYOOM | WRITE, keys(1, -1, 1), Run::Write(hyper_log_log::pfmerge)),
    row("psetex", 4, Group::String, CHEAP | DENYOOM | WRITE, keys(1, 1, 1), Run::Write(|edit| string::set_for(edit, 1, "psetex"))),
    row("pttl", 2, Group::Generic, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| expiry::ttl(view, 1))),
    row("randomkey", 1, Group::Generic, READONLY, Keys::None, Run::Read(key::randomkey)),
    row("rename", 3, Group::Generic, WRITE, keys(1, 2, 1), Run::Write(key::rename)),
    row("renamenx", 3, Group::Generic, FAST | WRITE, keys(1, 2, 1), Run::Write(key::renamenx)),
    row("restore", -4, Group::Generic, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(dump::restore)),
    row("rpop", -2, Group::List, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| pop::pop(edit, Right, "rpop"))),
    row("rpoplpush", 3, Group::List, DENYOOM | WRITE, keys(1, 2, 1), Run::Write(pop::rpoplpush)),
    row("rpush", -3, Group::List, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| list::push(edit, Right, false))),
    row("rpushx", -3, Group::List, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| list::push(edit, Right, true))),
    row("sadd", -3, Group::Set, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(set::sadd)),
    row("scan", -2, Group::Generic, READONLY, Keys::None, Run::Read(scan::scan)),
    row("scard", 2, Group::Set, FAST | READONLY, keys(1, 1, 1), Run::Read(set::scard)),
    row("script", -2, Group::Script, 0, Keys::None, Run::Script(Script::Cache)),
    row("sdiff", -2, Group::Set, READONLY, keys(1, -1, 1), Run::Read(|view| algebra::read(view, algebra::difference))),
    row("sdiffstore", -3, Group::Set, DENYOOM | WRITE, keys(1, -1, 1), Run::Write(|edit| algebra::store(edit, algebra::difference))),
    row("set", -3, Group::String, CHEAP | DENYOOM | WRITE, keys(1, 1, 1), Run::Write(string::set)),
    row("setbit", 4, Group::Bitmap, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(bits::setbit)),
    row("setex", 4, Group::String, CHEAP | DENYOOM | WRITE, keys(1, 1, 1), Run::Write(|edit| string::set_for(edit, 1000, "setex"))),
    row("setnx", 3, Group::String, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(string::setnx)),
    row("setrange", 4, Group::String, DENYOOM | WRITE, keys(1, 1, 1), Run::Write(string_edit::setrange)),
    row("sinter", -2, Group::Set, READONLY, keys(1, -1, 1), Run::Read(|view| algebra::read(view, algebra::intersection))),
    row("sintercard", -3, Group::Set, MOVABLEKEYS | READONLY, Keys::Counted(1), Run::Read(algebra::sintercard)),
    row("sinterstore", -3, Group::Set, DENYOOM | WRITE, keys(1, -1, 1), Run::Write(|edit| algebra::store(edit, algebra::intersection))),
    row("sismember", 3, Group::Set, FAST | READONLY, keys(1, 1, 1), Run::Read(set::sismember)),
    row("smembers", 2, Group::Set, READONLY, keys(1, 1, 1), Run::Read(set::smembers)),
    row("smismember", -3, Group::Set, FAST | READONLY, keys(1, 1, 1), Run::Read(set::smismember)),
    row("smove", 4, Group::Set, FAST | WRITE, keys(1, 2, 1), Run::Write(set::smove)),
    row("sort", -2, Group::Generic, DENYOOM | MOVABLEKEYS | WRITE, Keys::FirstAndStored, Run::Write(sort::sort)),
    row("sort_ro", -2, Group::Generic, MOVABLEKEYS | READONLY, keys(1, 1, 1), Run::Read(sort::sort_ro)),
    row("spop", -2, Group::Set, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(draw::spop)),
    row("srandmember", -2, Group::Set, READONLY, keys(1, 1, 1), Run::Read(draw::srandmember)),
    row("srem", -3, Group::Set, FAST | WRITE, keys(1, 1, 1), Run::Write(set::srem)),
    row("sscan", -3, Group::Set, READONLY, keys(1, 1, 1), Run::Read(scan::sscan)),
    row("strlen", 2, Group::String, FAST | READONLY, keys(1, 1, 1), Run::Read(string::strlen)),
    row("substr", 4, Group::String, READONLY, keys(1, 1, 1), Run::Read(string_edit::getrange)),
    row("sunion", -2, Group::Set, READONLY, keys(1, -1, 1), Run::Read(|view| algebra::read(view, algebra::union))),
    row("sunionstore", -3, Group::Set, DENYOOM | WRITE, keys(1, -1, 1), Run::Write(|edit| algebra::store(edit, algebra::union))),
    row("touch", -2, Group::Generic, FAST | READONLY, keys(1, -1, 1), Run::Read(key::touch)),
    row("ttl", 2, Group::Generic, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| expiry::ttl(view, 1000))),
    row("type", 2, Group::Generic, FAST | READONLY, keys(1, 1, 1), Run::Read(key::kind)),
    row("unlink", -2, Group::Generic, FAST | WRITE, keys(1, -1, 1), Run::Write(key::del)),
    row("xack", -4, Group::Stream, FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xack)),
    row("xackdel", -6, Group::Stream, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xackdel)),
    row("xadd", -5, Group::Stream, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xadd)),
    row("xautoclaim", -6, Group::Stream, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xautoclaim)),
    row("xclaim", -6, Group::Stream, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xclaim)),
    row("xdel", -3, Group::Stream, FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xdel)),
    row("xdelex", -5, Group::Stream, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xdelex)),
    row("xgroup", -2, Group::Stream, 0, keys(2, 2, 1), Run::Write(stream::xgroup)),
    row("xidmprecord", 5, Group::Stream, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xidmprecord)),
    row("xinfo", -2, Group::Stream, 0, keys(2, 2, 1), Run::Read(stream::xinfo)),
    row("xlen", 2, Group::Stream, FAST | READONLY, keys(1, 1, 1), Run::Read(stream::xlen)),
    row("xpending", -3, Group::Stream, READONLY, keys(1, 1, 1), Run::Read(stream::xpending)),
    row("xrange", -4, Group::Stream, READONLY, keys(1, 1, 1), Run::Read(stream::xrange)),
    row("xread", -4, Group::Stream, BLOCKING | MOVABLEKEYS | READONLY, Keys::Streams, Run::Wait(stream::xread)),
    row("xreadgroup", -7, Group::Stream, BLOCKING | MOVABLEKEYS | WRITE, Keys::Streams, Run::Wait(stream::xreadgroup)),
    row("xrevrange", -4, Group::Stream, READONLY, keys(1, 1, 1), Run::Read(stream::xrevrange)),
    row("xsetid", -3, Group::Stream, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(stream::xsetid)),
    row("xtrim", -4, Group::Stream, WRITE, keys(1, 1, 1), Run::Write(stream::xtrim)),
    row("zadd", -4, Group::SortedSet, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(sorted_set::zadd)),
    row("zcard", 2, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(sorted_set::zcard)),
    row("zcount", 4, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| zrange::count(view, RangeKind::Score))),
    row("zdiff", -3, Group::SortedSet, MOVABLEKEYS | READONLY, Keys::Counted(1), Run::Read(|view| zalgebra::read(view, Diff))),
    row("zdiffstore", -4, Group::SortedSet, DENYOOM | MOVABLEKEYS | WRITE, Keys::FirstAndCounted, Run::Write(|edit| zalgebra::keep(edit, Diff))),
    row("zincrby", 4, Group::SortedSet, DENYOOM | FAST | WRITE, keys(1, 1, 1), Run::Write(sorted_set::zincrby)),
    row("zinter", -3, Group::SortedSet, MOVABLEKEYS | READONLY, Keys::Counted(1), Run::Read(|view| zalgebra::read(view, Inter))),
    row("zintercard", -3, Group::SortedSet, MOVABLEKEYS | READONLY, Keys::Counted(1), Run::Read(sorted_set::zintercard)),
    row("zinterstore", -4, Group::SortedSet, DENYOOM | MOVABLEKEYS | WRITE, Keys::FirstAndCounted, Run::Write(|edit| zalgebra::keep(edit, Inter))),
    row("zlexcount", 4, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| zrange::count(view, RangeKind::Lex))),
    row("zmpop", -4, Group::SortedSet, MOVABLEKEYS | WRITE, Keys::Counted(1), Run::Write(sorted_set::zmpop)),
    row("zmscore", -3, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(sorted_set::zmscore)),
    row("zpopmax", -2, Group::SortedSet, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| zpop::pop(edit, Right))),
    row("zpopmin", -2, Group::SortedSet, COSTLY | FAST | WRITE, keys(1, 1, 1), Run::Write(|edit| zpop::pop(edit, Left))),
    row("zrandmember", -2, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(sorted_set::zrandmember)),
    row("zrange", -4, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(|view| zrange::read(view, None, None))),
    row("zrangebylex", -4, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(|view| zrange::read(view, Some(RangeKind::Lex), Some(false)))),
    row("zrangebyscore", -4, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(|view| zrange::read(view, Some(RangeKind::Score), Some(false)))),
    row("zrangestore", -5, Group::SortedSet, DENYOOM | WRITE, keys(1, 2, 1), Run::Write(sorted_set::zrangestore)),
    row("zrank", -3, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| sorted_set::rank(view, false))),
    row("zrem", -3, Group::SortedSet, FAST | WRITE, keys(1, 1, 1), Run::Write(sorted_set::zrem)),
    row("zremrangebylex", 4, Group::SortedSet, WRITE, keys(1, 1, 1), Run::Write(|edit| zrange::remove(edit, RangeKind::Lex))),
    row("zremrangebyrank", 4, Group::SortedSet, WRITE, keys(1, 1, 1), Run::Write(|edit| zrange::remove(edit, RangeKind::Rank))),
    row("zremrangebyscore", 4, Group::SortedSet, WRITE, keys(1, 1, 1), Run::Write(|edit| zrange::remove(edit, RangeKind::Score))),
    row("zrevrange", -4, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(|view| zrange::read(view, Some(RangeKind::Rank), Some(true)))),
    row("zrevrangebylex", -4, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(|view| zrange::read(view, Some(RangeKind::Lex), Some(true)))),
    row("zrevrangebyscore", -4, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(|view| zrange::read(view, Some(RangeKind::Score), Some(true)))),
    row("zrevrank", -3, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(|view| sorted_set::rank(view, true))),
    row("zscan", -3, Group::SortedSet, READONLY, keys(1, 1, 1), Run::Read(scan::zscan)),
    row("zscore", 3, Group::SortedSet, FAST | READONLY, keys(1, 1, 1), Run::Read(sorted_set::zscore)),
    row("zunion", -3, Group::SortedSet, MOVABLEKEYS | READONLY, Keys::Counted(1), Run::Read(|view| zalgebra::read(view, Union))),
    row("zunionstore", -4, Group::SortedSet, DENYOOM | MOVABLEKEYS | WRITE, Keys::FirstAndCounted, Run::Write(|edit| zalgebra::keep(edit, Union))),
];

#[cfg(test)]
mod tests {
    use super::{COMMANDS, NAME_LEN_MAX_BYTES, find};

    #[test]
    fn every_command_is_found() {
        assert!(COMMANDS.is_sorted_by_key(|spec| spec.name));
        for spec in &COMMANDS {
            assert!(spec.name.len() <= NAME_LEN_MAX_BYTES);
            assert!(
                find(spec.name.to_uppercase().as_bytes())
                    .is_some_and(|found| found.name == spec.name)
            );
        }
        assert!(find(b"").is_none() && find(b"gett").is_none() && find(&[b'a'; 99]).is_none());
    }
}

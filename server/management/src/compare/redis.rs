//! Compares Redis data with the commands that clients have, so it works with every level and any number of shards.
//!
//! A pass has two parts for each database: one scans the source, and one the destination, for keys that the source
//! lacks. The last part has the functions.

use super::{CompareError, CompareMode, ComparePosition, Step, bad_position};
use quorate_driver::{Keyspace, RedisOptions, audit_name};
use quorate_node::Quorum;
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::rdb::{Item, Key, Kind, Part, Reader};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::{Reply, parse_integer};
use quorate_types::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

const PAGE_KEYS: &[u8] = b"256";
/// The commands for the destination are sent when they have this size.
const TOGETHER_LEN_BYTES: usize = 256 << 10;
/// Expiries that are closer count as equal, because each keyspace has its own clock.
const EXPIRY_TOLERANCE_MS: i64 = 1000;

/// The value of a key as `DUMP` returns it, and its expiry in Unix milliseconds.
type Dumped = Option<(Bytes, Option<i64>)>;

/// One database of a keyspace.
struct Database<'a> {
    keyspace: &'a Keyspace,
    number: u16,
    /// Without a leader, only all replicas together know every write.
    quorum: Quorum,
}

pub(super) async fn page(
    step: &mut Step<'_>,
    mode: CompareMode,
    at: &ComparePosition,
) -> Result<Option<ComparePosition>, CompareError> {
    let number = at.part / 2 % DATABASES_MAX;
    let members = u8::try_from(step.handle.members().len()).unwrap_or(u8::MAX);
    let [from, to] = [step.from, step.to].map(|keyspace| {
        let all = keyspace.declaration().replicas.unwrap_or(members).min(members);
        let all = Some(all).filter(|_| !keyspace.has_leader());
        Database { keyspace, number, quorum: Quorum { reads: all, writes: all } }
    });
    let part = |part: u16| Some(ComparePosition { part, cursor: String::new() });
    if at.part >= 2 * DATABASES_MAX {
        if mode == CompareMode::Compare {
            functions(step, &from, &to).await?;
        }
        return Ok(None);
    } else if mode == CompareMode::Prepare {
        let Reply::Integer(keys) = to.run(&[b"DBSIZE"]).await? else { return Err(bad_position()) };
        step.result.keys += keys.unsigned_abs();
        if keys > 0 {
            check_database(step, step.from, step.to, number)?;
        }
        return Ok(part(at.part + 2));
    }
    let is_forward = at.part.is_multiple_of(2);
    let (cursor, keys) = if is_forward { &from } else { &to }.scan(&at.cursor).await?;
    if is_forward && !keys.is_empty() {
        check_database(step, step.to, step.from, number)?;
        compare(step, &from, &to, &keys).await?;
    } else if !keys.is_empty() {
        find_others(step, &from, &to, &keys).await?;
    }
    Ok(if cursor == "0" { part(at.part + 1) } else { Some(ComparePosition { part: at.part, cursor }) })
}

/// Executes the commands of a restore.
pub(super) async fn load(keyspace: &Keyspace, request: Bytes) -> Result<(), CompareError> {
    let parse = |(database, arguments): (u16, Vec<Bytes>)| {
        let is_valid = database < DATABASES_MAX && !arguments.is_empty();
        is_valid
            .then(|| Command::parse(arguments, database).ok())?
            .filter(|command| !command.spec().may_wait())
    };
    let commands =
        quorate_backup::decode_commands(request).ok().and_then(|all| all.into_iter().map(parse).collect());
    let to = Database { keyspace, number: 0, quorum: Quorum::default() };
    to.write(&mut commands.ok_or_else(super::bad_batch)?, &mut 0).await
}

/// Checks that the clients of `keyspace` can select a database in which `other` has keys.
fn check_database(
    step: &Step<'_>,
    keyspace: &Keyspace,
    other: &Keyspace,
    number: u16,
) -> Result<(), CompareError> {
    if step.handle.declarations().databases_of(&keyspace.declaration()).any(|database| database == number) {
        return Ok(());
    }
    Err(CompareError::Refused(format!(
        "keyspace {:?} has keys in database {number}, which the clients of {:?} cannot select. Keys keep their database \
         numbers: copy into a keyspace without `select`",
        other.name(),
        keyspace.name()
    )))
}

async fn compare(
    step: &mut Step<'_>,
    from: &Database<'_>,
    to: &Database<'_>,
    mut keys: &[Bytes],
) -> Result<(), CompareError> {
    while !keys.is_empty() {
        let wanted = from.dump(keys).await?;
        let found = to.dump(&keys[..wanted.len()]).await?;
        for (key, (wanted, found)) in keys.iter().zip(wanted.iter().zip(&found)) {
            step.result.keys += 1;
            if !is_same(key, wanted, found, step.handle.unix_s() as i64 * 1000)? {
                step.note_difference(key);
            }
        }
        keys = &keys[found.len()..];
    }
    Ok(())
}

async fn find_others(
    step: &mut Step<'_>,
    from: &Database<'_>,
    to: &Database<'_>,
    keys: &[Bytes],
) -> Result<(), CompareError> {
    let exists = from.run_all(keys.iter().map(|key| from.command(&[b"EXISTS", key])).collect()).await?;
    let others = keys.iter().zip(exists).filter(|(_, exists)| *exists == Reply::Integer(0));
    let others: Vec<&Bytes> = others.map(|(key, _)| key).collect();
    let left = to.run_all(others.iter().map(|key| to.command(&[b"PTTL", key])).collect()).await?;
    for (key, left_ms) in others.into_iter().zip(left) {
        if matches!(left_ms, Reply::Integer(-2 | 0..=EXPIRY_TOLERANCE_MS)) {
            // It is gone, or about to expire.
            continue;
        }
        step.note_difference(key);
    }
    Ok(())
}

/// A keyspace without a leader has no functions.
async fn functions(step: &mut Step<'_>, from: &Database<'_>, to: &Database<'_>) -> Result<(), CompareError> {
    if !from.keyspace.has_leader() || !to.keyspace.has_leader() {
        return Ok(());
    }
    if from.run(&[b"FUNCTION", b"DUMP"]).await? != to.run(&[b"FUNCTION", b"DUMP"]).await? {
        step.note_difference(b"the functions");
    }
    Ok(())
}

fn is_same(key: &Bytes, one: &Dumped, other: &Dumped, now_ms: i64) -> Result<bool, CompareError> {
    let (Some((one, expiry)), Some((other, other_expiry))) = (one, other) else {
        // The key may have expired between the two reads.
        let is_due = |at_ms: i64| at_ms <= now_ms + 2 * EXPIRY_TOLERANCE_MS;
        return Ok(one.iter().chain(other).all(|(_, expiry)| expiry.is_some_and(is_due)));
    };
    let is_close = |left: i64, right: i64| left.abs_diff(right) <= EXPIRY_TOLERANCE_MS.unsigned_abs();
    if expiry != other_expiry && !expiry.zip(*other_expiry).is_some_and(|(left, right)| is_close(left, right))
    {
        return Ok(false);
    } else if one == other {
        return Ok(true);
    }
    let (one, fields) = sorted(key, one)?;
    let (other, other_fields) = sorted(key, other)?;
    let mut expiries = fields.values().zip(other_fields.values());
    Ok(one == other
        && fields.keys().eq(other_fields.keys())
        && expiries.all(|(left, right)| is_close(*left, *right)))
}

fn items(key: &Bytes, value: &[u8]) -> Result<Vec<Item>, CompareError> {
    let unreadable = |error| CompareError::Refused(format!("key {}: {error}", audit_name(key)));
    let mut reader = Reader::of_value(value, key, usize::MAX).map_err(unreadable)?;
    std::iter::from_fn(|| reader.next().transpose()).collect::<Result<_, _>>().map_err(unreadable)
}

/// The content of a value, in an order that does not depend on how it was built, and the expiries of its fields.
fn sorted(key: &Bytes, value: &[u8]) -> Result<(Vec<Item>, BTreeMap<Bytes, i64>), CompareError> {
    let mut items = items(key, value)?;
    let mut expiries = BTreeMap::new();
    items.retain(|item| match item {
        Item::Command(arguments) if arguments[0] == "HPEXPIREAT" => {
            let at_ms = parse_integer(&arguments[2]).unwrap_or_default();
            expiries.extend(arguments[5..].iter().map(|field| (field.clone(), at_ms)));
            false
        }
        _ => true,
    });
    if let [Item::Key(Key { kind: Kind::Set | Kind::Hash | Kind::SortedSet, .. }), parts @ ..] =
        &mut items[..]
    {
        parts.sort_by_cached_key(|item| match item {
            Item::Part(Part::Element(name) | Part::Field(name, _) | Part::Scored(name, _)) => {
                Some(name.clone())
            }
            _ => None,
        });
    }
    Ok((items, expiries))
}

impl Database<'_> {
    fn command(&self, arguments: &[&[u8]]) -> Command {
        let arguments = arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect();
        Command::parse(arguments, self.number).expect("the commands here exist and are whole")
    }

    /// Executes some of the commands: fewer than all after a long reply, but at least one.
    async fn run_some(&self, commands: &[Command]) -> Result<Vec<Reply>, CompareError> {
        let max_staleness = self.keyspace.has_leader().then_some(Duration::ZERO);
        let options = RedisOptions { max_staleness, quorum: self.quorum, ..RedisOptions::default() };
        let response = self.keyspace.execute_redis(Request::Commands(commands.to_vec()), options).await?;
        if let Some((_, failure)) = response.failures.first() {
            return Err((*failure).into());
        }
        let Response::Replies(replies) = response.body else { unreachable!("commands have replies") };
        for (command, reply) in commands.iter().zip(&replies) {
            let Reply::Error(text) = reply else { continue };
            let key =
                command.keys().next().map(|key| format!(" for key {}", audit_name(key))).unwrap_or_default();
            let name = self.keyspace.name();
            let text = String::from_utf8_lossy(text);
            return Err(CompareError::Refused(format!(
                "keyspace {name:?} has refused a command{key}: {text}"
            )));
        }
        Ok(replies)
    }

    async fn run_all(&self, commands: Vec<Command>) -> Result<Vec<Reply>, CompareError> {
        let mut replies = Vec::with_capacity(commands.len());
        while replies.len() < commands.len() {
            // A large value has many commands, and a request has a limited size.
            let rest = &commands[replies.len()..];
            let mut len_bytes = 0;
            let count = rest.iter().take_while(|command| {
                let has_room = len_bytes < TOGETHER_LEN_BYTES;
                len_bytes += command.len_bytes();
                has_room
            });
            let count = count.count();
            replies.extend(self.run_some(&rest[..count]).await?);
        }
        Ok(replies)
    }

    async fn run(&self, arguments: &[&[u8]]) -> Result<Reply, CompareError> {
        Ok(self.run_all(vec![self.command(arguments)]).await?.pop().unwrap_or(Reply::Null))
    }

    async fn write(&self, commands: &mut Vec<Command>, len_bytes: &mut usize) -> Result<(), CompareError> {
        *len_bytes = 0;
        if !commands.is_empty() {
            self.keyspace.admit_growth(0).map_err(|quota| CompareError::Refused(quota.to_string()))?;
        }
        self.run_all(std::mem::take(commands)).await.map(drop)
    }

    /// The next cursor, and some keys.
    async fn scan(&self, cursor: &str) -> Result<(String, Vec<Bytes>), CompareError> {
        let cursor = if cursor.is_empty() { "0" } else { cursor };
        let Reply::Array(page) = self.run(&[b"SCAN", cursor.as_bytes(), b"COUNT", PAGE_KEYS]).await? else {
            return Err(bad_position());
        };
        let [Reply::Bulk(next), Reply::Array(keys)] = &page[..] else { return Err(bad_position()) };
        let keys =
            keys.iter().filter_map(|key| if let Reply::Bulk(key) = key { Some(key.clone()) } else { None });
        Ok((String::from_utf8_lossy(next).into_owned(), keys.collect()))
    }

    /// The first keys, as many as fit into one response.
    async fn dump(&self, keys: &[Bytes]) -> Result<Vec<Dumped>, CompareError> {
        let all = |name: &[u8], keys: &[Bytes]| {
            keys.iter().map(|key| self.command(&[name, key])).collect::<Vec<_>>()
        };
        let values = self.run_some(&all(b"DUMP", keys)).await?;
        let expiries = self.run_all(all(b"PEXPIRETIME", &keys[..values.len()])).await?;
        let dumped = |pair| match pair {
            (Reply::Bulk(value), Reply::Integer(at_ms @ -1..)) => {
                Some((value, Some(at_ms).filter(|at_ms| *at_ms >= 0)))
            }
            _ => None,
        };
        Ok(values.into_iter().zip(expiries).map(dumped).collect())
    }
}

//! Compares merged data with a single store that executes all commands in the order of their
//! timestamps.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

use super::world::{DATABASES, Sent, contents, described};
use quorate_redis_data::{Command, Dataset, Group, Outcome, UnixMs};
use quorate_types::Bytes;
use std::collections::BTreeMap;

/// Decides whether a single order can explain the result of concurrent commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Nature {
    /// The result depends on the arguments only.
    Write,
    /// It adds to what its replica saw. It survives a concurrent write only if that write is older
    /// and the share began later.
    Increment(Group),
    /// It removes what its replica saw in a range.
    Range,
}

impl Nature {
    fn of(command: &Command) -> Nature {
        let name = command.spec().name;
        let adds = name == "zadd" && command.arguments()[2].eq_ignore_ascii_case(b"incr");
        match name {
            // On a leaderboard, or on a sorted set where one may be declared.
            _ if matches!(command.arguments().get(1).map_or(&b""[..], |key| key), b"l" | b"s")
                && name.ends_with("add") =>
            {
                Nature::Increment(Group::Leaderboard)
            }
            _ if adds || name.contains("incr") || name.contains("decr") => {
                Nature::Increment(command.spec().group)
            }
            _ if name.starts_with("zremrange") => Nature::Range,
            _ => Nature::Write,
        }
    }
}

/// The keys of a command; `None` is the whole database.
fn touched(command: &Command) -> Vec<(u16, Option<Bytes>)> {
    let keys: Vec<_> = command.keys().map(|key| (command.database(), Some(key.clone()))).collect();
    if keys.is_empty() { vec![(command.database(), None)] } else { keys }
}

/// Compares all keys that a single order can explain.
pub fn compare(sent: &[Sent], merged: &Dataset) {
    let mut order: Vec<&Sent> = sent.iter().collect();
    order.sort_by_key(|sent| (sent.time, sent.dot.replica));
    let mut dataset = Dataset::new(DATABASES);
    let commands = order.iter().flat_map(|sent| &sent.commands);
    commands.for_each(|command| evaluate(&mut dataset, &fractional(command)));
    let mut expect = contents(&dataset, i64::MIN);
    let mut shown = contents(merged, i64::MIN);
    for (at, one) in sent.iter().enumerate() {
        let is_concurrent =
            |other: &&Sent| !one.past.contains(other.dot) && !other.past.contains(one.dot);
        for other in sent[at + 1..].iter().filter(is_concurrent) {
            for (database, key, is_explained) in meetings(one, other) {
                let all = expect.keys().chain(shown.keys()).cloned().collect::<Vec<_>>();
                // The scores of a leaderboard are under `name@season`.
                let is_at = |at: &Bytes, key: &Bytes| {
                    at.split(|byte| *byte == b'@').next() == Some(&key[..])
                };
                let meant = |at: &(u16, Bytes)| {
                    at.0 == database && key.as_ref().is_none_or(|key| is_at(&at.1, key))
                };
                for at in all.into_iter().filter(meant) {
                    for contents in [&mut expect, &mut shown] {
                        if !is_explained {
                            contents.remove(&at);
                        } else if let Some((expires_at_ms, _)) = contents.get_mut(&at) {
                            // Whether a write created the key, and so started without a time to
                            // live, depends on what its replica saw.
                            *expires_at_ms = None;
                        }
                    }
                }
            }
        }
    }
    let described =
        || order.iter().map(|sent| format!("{} {}", sent.dot, described(&sent.commands)));
    assert_eq!(shown, expect, "in the order of timestamps: {:#?}", described().collect::<Vec<_>>());
}

/// The keys that two concurrent updates share, and whether a single order can explain the result.
fn meetings(one: &Sent, other: &Sent) -> Vec<(u16, Option<Bytes>, bool)> {
    let touches = |sent: &Sent| {
        let all = sent.commands.iter().flat_map(|command| {
            touched(command).into_iter().map(|(database, key)| (database, key, Nature::of(command)))
        });
        all.collect::<Vec<_>>()
    };
    let others = touches(other);
    let mut found = BTreeMap::new();
    for (database, key, nature) in touches(one) {
        for (other_database, other_key, other_nature) in &others {
            let meet = key.is_none() || other_key.is_none() || key == *other_key;
            if database == *other_database && meet {
                let key = key.clone().or(other_key.clone());
                let is_explained = nature == *other_nature && nature != Nature::Range;
                *found.entry((database, key)).or_insert(true) &= is_explained;
            }
        }
    }
    found.into_iter().map(|((database, key), is_explained)| (database, key, is_explained)).collect()
}

/// In a single order, `INCR` can follow the fraction of another replica. Redis would refuse that.
fn fractional(command: &Command) -> Command {
    let mut args = command.arguments().to_vec();
    match command.spec().name {
        "incr" => args.push("1".into()),
        "decrby" => args[2] = [b"-", &args[2][..]].concat().into(),
        "hincrby" => {}
        _ => return command.clone(),
    }
    args[0] = if args[0][0] == b'h' { "hincrbyfloat".into() } else { "incrbyfloat".into() };
    Command::parse(args, command.database()).unwrap()
}

/// Writes replace values of other types instead of failing.
fn evaluate(dataset: &mut Dataset, command: &Command) {
    let now = UnixMs(0);
    let Outcome::Reply(reply) = dataset.evaluate(now, 0, command).outcome else {
        panic!("nothing waits")
    };
    let removes = matches!(command.spec().name, "srem" | "hdel" | "zrem" | "getex" | "hgetex")
        || Nature::of(command) == Nature::Range;
    if format!("{reply:?}").contains("WRONGTYPE") && !removes {
        let delete = vec!["del".into(), command.arguments()[1].clone()];
        dataset.evaluate(now, 0, &Command::parse(delete, command.database()).unwrap());
        dataset.evaluate(now, 0, command);
    }
}

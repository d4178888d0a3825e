//! Prefetches data for several commands or effects at once.
//!
//! Finding a member among millions and moving it takes about ten reads that miss every cache, each
//! waiting for the previous one. The reads of different commands do not depend on each other. So
//! before a few commands are evaluated, or a few effects applied, all data that they need is read
//! at once. The results of these reads are not used.

use crate::command::Command;
use crate::databases::database::Database;
use crate::databases::effect::{Change, Effect};
use crate::number::parse_score;
use crate::spec::Group;
use crate::value::Value;
use bytes::Bytes;
use quorate_ranking::Score;

/// How many commands or effects are prefetched at a time. Their data must still be in the cache
/// when it is needed.
pub const TOGETHER: usize = 16;

/// Smaller sorted sets are in the cache anyway.
const LEN_MIN: usize = 30_000;
/// The same for databases.
const KEYS_MIN: usize = 10_000;
/// Hashing a longer name twice costs more than the wait.
const NAME_LEN_MAX_BYTES: usize = 256;

/// Keys that will be needed. They count as keys of the database of the first one.
#[derive(Default)]
struct PrefetchedKeys<'a> {
    database: Option<u16>,
    names: [Option<&'a [u8]>; TOGETHER],
    len: usize,
}

impl<'a> PrefetchedKeys<'a> {
    #[inline]
    fn add(&mut self, database: u16, name: Option<&'a [u8]>) {
        self.database.get_or_insert(database);
        self.names[self.len % TOGETHER] = name.filter(|name| name.len() <= NAME_LEN_MAX_BYTES);
        self.len += 1;
    }

    fn touch(&self, databases: &[Database]) {
        let keys = databases[usize::from(self.database.unwrap_or(0))].keys();
        if self.len > 1 && keys.len() >= KEYS_MIN {
            keys.read_ahead(&self.names);
        }
    }
}

/// How a member's score changes.
#[derive(Clone, Copy)]
enum Next<'a> {
    Same,
    To(Score),
    /// The score that a client wrote.
    Written(&'a [u8]),
    /// The increment that a client wrote.
    By(&'a [u8]),
}

impl Next<'_> {
    fn of(self, old: Option<Score>) -> Option<Score> {
        match self {
            Next::Same => None,
            Next::To(score) => Some(score),
            Next::Written(score) => parse_score(score),
            Next::By(amount) => parse_score(amount)?.plus(old?),
        }
    }
}

/// A member of a sorted set that will be needed.
#[derive(Clone, Copy)]
struct PrefetchedMember<'a> {
    database: u16,
    key: &'a Bytes,
    member: &'a [u8],
    next: Next<'a>,
}

impl<'a> PrefetchedMember<'a> {
    fn by_command(command: &'a Command) -> Option<PrefetchedMember<'a>> {
        if command.spec.group != Group::SortedSet {
            return None;
        }
        let (key, member, next) = match (command.spec.name, &command.arguments[..]) {
            ("zadd", [_, key, .., score, member]) => (key, member, Next::Written(score)),
            ("zincrby", [_, key, amount, member]) => (key, member, Next::By(amount)),
            ("zscore" | "zrank" | "zrevrank" | "zrem", [_, key, member]) => {
                (key, member, Next::Same)
            }
            _ => return None,
        };
        Some(PrefetchedMember { database: command.database, key, member, next })
    }

    fn by_effect(effect: &'a Effect) -> Option<PrefetchedMember<'a>> {
        let (key, member, next) = match &effect.change {
            Change::PutScore { key, member, score } => (key, member, Next::To(*score)),
            Change::RemoveScores { key, members } if members.len() == 1 => {
                (key, &members[0], Next::Same)
            }
            _ => return None,
        };
        Some(PrefetchedMember { database: effect.database, key, member, next })
    }
}

pub(crate) fn for_commands<'a>(
    databases: &[Database],
    commands: impl Iterator<Item = &'a Command>,
) {
    let mut keys = PrefetchedKeys::default();
    // The first argument is nearly always a key, and a wrong guess does no harm.
    let commands = commands.inspect(|command| {
        keys.add(
            command.database,
            command.arguments.get(if command.runs_script() { 3 } else { 1 }).map(|key| &key[..]),
        );
    });
    touch(databases, commands.filter_map(PrefetchedMember::by_command));
    keys.touch(databases);
}

pub(crate) fn for_keys<'a>(databases: &[Database], all: impl Iterator<Item = (u16, &'a [u8])>) {
    let mut keys = PrefetchedKeys::default();
    all.for_each(|(database, name)| keys.add(database, Some(name)));
    keys.touch(databases);
}

pub(crate) fn for_effects(databases: &[Database], effects: &[Effect]) {
    let keys =
        effects.iter().filter_map(|effect| Some((effect.database, &effect.change.key()?[..])));
    for_keys(databases, keys);
    touch(databases, effects.iter().filter_map(PrefetchedMember::by_effect));
}

fn touch<'a>(databases: &[Database], needed: impl Iterator<Item = PrefetchedMember<'a>>) {
    let needed: Vec<_> = needed.collect();
    let is_alike = |previous: &PrefetchedMember<'_>, next: &PrefetchedMember<'_>| {
        (previous.database, previous.key) == (next.database, next.key)
    };
    for alike in needed.chunk_by(is_alike).filter(|alike| alike.len() > 1) {
        let entry = databases[usize::from(alike[0].database)].get(alike[0].key);
        let Some(Value::SortedSet(set)) = entry.map(|entry| entry.value) else { continue };
        if set.len() >= LEN_MIN {
            let members: Vec<_> = alike.iter().map(|needed| needed.member).collect();
            set.read_ahead(&members, |at, old| alike[at].next.of(old));
        }
    }
}

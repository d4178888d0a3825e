//! Turns effects into the commands that a Redis server sends to its replicas.
//!
//! **Problem:** the log has effects, such as "remove the elements 3 and 7", and a replica executes
//! only commands. **Idea:** most effects are one command. The others need the value that they
//! change, so each effect is translated just before it is applied. A few rare ones have no command.
//! They make their key *stale*: it gets no further commands, and its whole value is sent once.
//!
//! **Invariant:** a server that had the keys of the dataset has them again after these commands, if
//! it lets nothing expire by itself. Only the times of a stream's consumers can differ, and it gets
//! no receipts of `XADD IDMP`.
//!
//! Source: ADR 93. The commands need Valkey 9 or Redis 7.4.

use crate::commands::leaderboard::is_leaderboard;
use crate::databases::effect::{Change, Effect, Expiry};
use crate::databases::entry::UnixMs;
use crate::databases::keys::is_service_key;
use crate::dataset::Dataset;
use crate::inspect::Held;
use crate::rdb::Writer;
use crate::value::{
    End, GroupChange, GroupPosition, List, Stream, StreamChange, StreamGroup, StreamId, Value,
};
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::{double_text, put_request};
use quorate_types::bug;
use std::collections::BTreeSet;
use std::fmt::Display;

/// A command has at most this many elements. The number is even, so that pairs stay together.
const ELEMENTS_MAX: usize = 1024;
/// In the year 3084. Redis allows fields twice that.
const FAR_DEADLINE_MS: i64 = 1 << 45;
/// At this time, no key has expired.
const BEFORE_ALL: UnixMs = UnixMs(i64::MIN);

/// The commands of one transaction, as they are sent.
#[derive(Clone, Debug)]
pub struct ReplicaStream {
    out: Vec<u8>,
    /// `None` before the first command.
    database: Option<u16>,
    /// Takes the place of an element for a moment, because commands for lists find it by its value.
    marker: Bytes,
    /// What is added to the times of the present effect.
    ahead_ms: i64,
    /// The databases and keys that wait for [`ReplicaStream::send_stale`].
    stale: BTreeSet<(u16, Bytes)>,
}

/// The key that an effect makes stale, if any.
type Resent<'a> = Option<&'a Bytes>;

impl ReplicaStream {
    /// No client may know `secret`.
    #[must_use]
    pub fn new(secret: u64) -> ReplicaStream {
        let marker = format!("quorate-marker-{secret:016x}").into();
        let stale = BTreeSet::new();
        ReplicaStream { out: Vec::new(), database: None, marker, ahead_ms: 0, stale }
    }

    /// Applies an effect, and adds its commands. The wall clock is `ahead_ms` ahead of the times in
    /// the dataset. Scripts and the records of transactions have no commands. Call
    /// [`ReplicaStream::send_stale`] before the next dataset, and before this one is split.
    ///
    /// # Panics
    /// As [`Dataset::apply`].
    pub fn apply(&mut self, dataset: &mut Dataset, effect: &Effect, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
        let before = (self.out.len(), self.database);
        let mut stale = None;
        if self.is_stale(effect) {
            stale = destination(effect);
        } else if effect.database < dataset.databases() {
            self.select(effect.database);
            stale = self.change(dataset, effect).map(|key| (effect.database, key));
        } else if effect.database == dataset.library_database() {
            self.change_library(&effect.change);
        }

        // A log can have effects that change nothing. Their commands could fail.
        if dataset.apply(effect).changed {
            self.stale.extend(stale.map(|(database, key)| (database, key.clone())));
        } else {
            self.out.truncate(before.0);
            self.database = before.1;
        }
    }

    fn is_stale(&self, effect: &Effect) -> bool {
        let key = effect.change.key().filter(|_| !self.stale.is_empty());
        key.is_some_and(|key| self.stale.contains(&(effect.database, key.clone())))
    }

    /// Adds the values of the keys whose effects had no commands. `dataset` has got these effects.
    pub fn send_stale(&mut self, dataset: &Dataset) {
        for (database, key) in std::mem::take(&mut self.stale) {
            self.select(database);
            match dataset.get(database, &key) {
                Some(held) => self.restore(held),
                None => self.put(&[b"DEL", &key]),
            }
        }
    }

    /// Adds commands that set all deadlines again, because `ahead_ms` has changed.
    pub fn renew_deadlines(&mut self, dataset: &Dataset, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
        for database in 0..dataset.databases() {
            for Held { key, value, expires_at_ms } in dataset.entries(database, BEFORE_ALL) {
                if let Some(at_ms) = expires_at_ms {
                    self.select(database);
                    self.put(&[b"PEXPIREAT", key, &self.deadline(at_ms)]);
                }

                let Value::Hash(hash) = value else { continue };
                if hash.first_expiry_ms().is_some() {
                    self.select(database);
                    for field in hash.fields().filter(|field| field.expires_at_ms.is_some()) {
                        self.expire_fields(key, &[&*field.name], field.expires_at_ms);
                    }
                }
            }
        }
    }

    /// The commands since the last call, between `MULTI` and `EXEC`. Empty if there are none.
    ///
    /// # Panics
    /// If keys wait for [`ReplicaStream::send_stale`].
    pub fn take_transaction(&mut self) -> Bytes {
        assert!(self.stale.is_empty(), "a transaction has all changes of its keys");
        if !self.out.is_empty() {
            self.put(&[b"EXEC"]);
        }
        self.database = None;
        std::mem::take(&mut self.out).into()
    }

    /// Adds the commands for an effect that is not applied yet.
    fn change<'a>(&mut self, dataset: &Dataset, effect: &'a Effect) -> Resent<'a> {
        let old = effect.change.key().and_then(|key| dataset.get(effect.database, key));
        let old = old.map(|held| held.value);

        match &effect.change {
            Change::Delete { key } | Change::Expire { key } => self.put(&[b"DEL", key]),
            Change::ExpireAt { key, at_ms } => {
                self.put(&[b"PEXPIREAT", key, &self.deadline(*at_ms)]);
            }
            Change::Persist { key } => self.put(&[b"PERSIST", key]),
            // Quorate itself would rename the scores a second time.
            Change::Rename { key, to } if old.is_some_and(is_leaderboard) => {
                self.put(&[b"DEL", key]);
                return Some(to);
            }
            Change::Rename { key, to } => self.put(&[b"RENAME", key, to]),
            Change::Copy { key, to_database, to } => {
                self.put(&[b"COPY", key, to, b"DB", &number(to_database), b"REPLACE"]);
            }
            Change::Move { key, to_database } => {
                self.select(*to_database);
                self.put(&[b"DEL", key]);
                self.select(effect.database);
                self.put(&[b"MOVE", key, &number(to_database)]);
            }
            // `FLUSHDB` would also delete the keys of other shards, and those of services.
            Change::Flush => {
                let keys = dataset.keys(effect.database, BEFORE_ALL);
                self.put_all(&[b"DEL"], keys.filter(|key| !is_service_key(key)));
            }

            Change::PutString { key, value, expiry, .. } => match expiry {
                Expiry::Never => self.put(&[b"SET", key, value]),
                Expiry::Kept => self.put(&[b"SET", key, value, b"KEEPTTL"]),
                Expiry::At(at_ms) => {
                    self.put(&[b"SET", key, value, b"PXAT", &self.deadline(*at_ms)]);
                }
            },
            // `SETRANGE` without bytes creates nothing.
            Change::Overwrite { key, bytes, .. } if bytes.is_empty() => return Some(key),
            Change::Overwrite { key, offset, bytes } => {
                self.put(&[b"SETRANGE", key, &number(offset), bytes]);
            }

            Change::PutFields { key, pairs } => self.write_fields(key, old, pairs, Expiry::Never),
            Change::WriteFields { key, pairs, expiry } => {
                self.write_fields(key, old, pairs, *expiry);
            }
            Change::SetFieldExpiry { key, fields, at_ms } => {
                self.expire_fields(key, fields, *at_ms);
            }
            Change::ExpireFields { key, now_ms, count_max } => {
                let Some(Value::Hash(hash)) = old else { return None };
                self.put_all(&[b"HDEL", key], hash.expired_names(*now_ms, *count_max));
            }
            Change::RemoveFields { key, fields } => self.put_all(&[b"HDEL", key], fields),

            Change::AddMembers { key, members } => self.put_all(&[b"SADD", key], members),
            Change::RemoveMembers { key, members } => {
                bug!(REPLICA_MISSES_CHANGE, return None);
                self.put_all(&[b"SREM", key], members);
            }
            Change::PutSet { key, members } => {
                self.put(&[b"DEL", key]);
                self.put_all(&[b"SADD", key], members);
            }

            Change::Push { key, end: End::Left, values } => self.put_all(&[b"LPUSH", key], values),
            Change::Push { key, end: End::Right, values } => self.put_all(&[b"RPUSH", key], values),
            Change::Pop { key, .. }
            | Change::SetAt { key, .. }
            | Change::Insert { key, .. }
            | Change::RemoveAt { key, .. }
            | Change::Keep { key, .. } => self.change_list(key, old, &effect.change),

            Change::PutScore { key, member, score } => {
                self.put(&[b"ZADD", key, &score_text(*score), member]);
            }
            Change::PutScores { key, scores } => self.add_scores(key, scores),
            Change::RemoveScores { key, members } => self.put_all(&[b"ZREM", key], members),
            Change::RemoveBetween { key, ends } => {
                let Some(Value::SortedSet(set)) = old else { return None };
                let members = set.range(set.ranks_between(ends)).map(|(member, _)| member);
                self.put_all(&[b"ZREM", key], members);
            }
            Change::PutSortedSet { key, scores } => {
                self.put(&[b"DEL", key]);
                self.add_scores(key, scores);
            }

            Change::Stream { key, change } => return self.change_stream(key, old, change),
        }
        None
    }

    fn change_library(&mut self, change: &Change) {
        match change {
            Change::PutString { value, .. } => self.put(&[b"FUNCTION", b"LOAD", b"REPLACE", value]),
            Change::Delete { key } => self.put(&[b"FUNCTION", b"DELETE", key]),
            Change::Flush => self.put(&[b"FUNCTION", b"FLUSH"]),
            // A restore also says that a library does not expire.
            _ => {}
        }
    }

    fn write_fields(
        &mut self,
        key: &[u8],
        old: Option<Value<'_>>,
        pairs: &[(Bytes, Bytes)],
        expiry: Expiry,
    ) {
        // This removes the deadlines of the fields.
        self.put_all(&[b"HSET", key], pairs.iter().flat_map(|(name, value)| [name, value]));

        let names = pairs.iter().map(|(name, _)| name);
        match (expiry, old) {
            (Expiry::At(at_ms), _) => self.expire_fields(key, &Vec::from_iter(names), Some(at_ms)),
            (Expiry::Kept, Some(Value::Hash(hash))) => {
                let kept = names.filter_map(|name| Some((name, hash.field(name)?.expires_at_ms?)));
                kept.for_each(|(name, at_ms)| self.expire_fields(key, &[name], Some(at_ms)));
            }
            (Expiry::Kept | Expiry::Never, _) => {}
        }
    }

    fn expire_fields(&mut self, key: &[u8], names: &[impl AsRef<[u8]>], at_ms: Option<i64>) {
        // A replica of Redis 8.8 ignores `HPERSIST` if the deadline has passed by its own clock,
        // which the lag makes likely. It still accepts a later deadline.
        let at = at_ms.map_or(number(FAR_DEADLINE_MS), |at_ms| self.deadline(at_ms));

        for names in names.chunks(ELEMENTS_MAX) {
            let count = number(names.len());
            self.put_all(&[b"HPEXPIREAT", key, &at, b"FIELDS", &count], names);
            if at_ms.is_none() {
                self.put_all(&[b"HPERSIST", key, b"FIELDS", &count], names);
            }
        }
    }

    fn change_list(&mut self, key: &[u8], old: Option<Value<'_>>, change: &Change) {
        let Some(Value::List(list)) = old else { return };
        match change {
            Change::Pop { end: End::Left, count, .. } => self.put(&[b"LPOP", key, &number(count)]),
            Change::Pop { end: End::Right, count, .. } => self.put(&[b"RPOP", key, &number(count)]),
            Change::SetAt { index, value, .. } => self.put(&[b"LSET", key, &number(index), value]),
            Change::Insert { index, value, .. } => self.insert(key, list, *index, value),
            Change::RemoveAt { indices, .. } => self.remove_at(key, list, indices),
            Change::Keep { len: 0, .. } => self.put(&[b"DEL", key]),
            Change::Keep { start, len, .. } => {
                self.put(&[b"LTRIM", key, &number(start), &number(start + len - 1)]);
            }
            other => unreachable!("{other:?} is no change of a list"),
        }
    }

    fn insert(&mut self, key: &[u8], list: List<'_>, index: usize, value: &[u8]) {
        let Some(next) = list.at(index) else { return self.put(&[b"RPUSH", key, value]) };

        let marker = self.marker.clone();
        self.put(&[b"LSET", key, &number(index), &marker]);
        self.put(&[b"LINSERT", key, b"BEFORE", &marker, value]);
        self.put(&[b"LSET", key, &number(index + 1), &next]);
    }

    fn remove_at(&mut self, key: &[u8], list: List<'_>, indices: &[usize]) {
        let (Some(first), Some(last)) = (indices.first(), indices.last()) else { return };

        let marker = self.marker.clone();
        for index in indices {
            self.put(&[b"LSET", key, &number(index), &marker]);
        }

        // The search begins at the nearer end.
        let sign = if *last < list.len() - first { "" } else { "-" };
        self.put(&[b"LREM", key, format!("{sign}{}", indices.len()).as_bytes(), &marker]);
    }

    fn add_scores(&mut self, key: &[u8], scores: &[(Bytes, Score)]) {
        let pairs = scores.iter().map(|(member, score)| [score_text(*score), member.clone()]);
        self.put_all(&[b"ZADD", key], pairs.flatten());
    }

    fn change_stream<'a>(
        &mut self,
        key: &'a Bytes,
        old: Option<Value<'_>>,
        change: &StreamChange,
    ) -> Resent<'a> {
        match change {
            StreamChange::Add { id, pairs } => {
                let id = number(id);
                let head = [&b"XADD"[..], key, &id].into_iter();
                self.put(&Vec::from_iter(head.chain(pairs.iter().map(|text| &text[..]))));
            }
            StreamChange::Trim { upto } => match upto.next() {
                Some(first) => self.put(&[b"XTRIM", key, b"MINID", &number(first)]),
                None => self.put(&[b"XTRIM", key, b"MAXLEN", b"0"]),
            },
            StreamChange::Delete { ids } => self.put_all(&[b"XDEL", key], ids.iter().map(number)),
            // `XSETID` neither creates a stream, nor lowers each counter.
            StreamChange::SetCounters(_) => return Some(key),
            StreamChange::Group { group, change } => {
                let Some(Value::Stream(stream)) = old else { return None };
                if !has_commands(stream, change) {
                    return Some(key);
                }
                self.change_group(key, group, stream.group(group), change);
            }
            StreamChange::Remember { .. } => {}
        }
        None
    }

    fn change_group(
        &mut self,
        key: &[u8],
        name: &[u8],
        old: Option<&StreamGroup>,
        change: &GroupChange,
    ) {
        match change {
            GroupChange::SetPosition(position) => self.set_position(key, name, old, *position),
            GroupChange::Remove => self.put(&[b"XGROUP", b"DESTROY", key, name]),
            GroupChange::Deliver { consumer, position, entries, .. } => {
                if old.is_some_and(|old| old.consumer(consumer).is_none()) {
                    self.put(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer]);
                }
                for (id, delivered_ms, deliveries) in entries {
                    let [id, time, count] =
                        [number(id), self.deadline(*delivered_ms), number(deliveries)];
                    let claim: [&[u8]; 6] = [b"XCLAIM", key, name, consumer, b"0", &id];
                    self.put_all(
                        &claim,
                        [&b"TIME"[..], &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"],
                    );
                }
                self.set_position(key, name, old, *position);
            }
            GroupChange::Acknowledge { ids } => {
                self.put_all(&[b"XACK", key, name], ids.iter().map(number));
            }
            GroupChange::RemoveConsumer { consumer } => {
                self.put(&[b"XGROUP", b"DELCONSUMER", key, name, consumer]);
            }
        }
    }

    fn set_position(
        &mut self,
        key: &[u8],
        name: &[u8],
        old: Option<&StreamGroup>,
        position: GroupPosition,
    ) {
        let subcommand: &[u8] = match old {
            Some(old) if old.position() == position => return,
            Some(_) => b"SETID",
            None => b"CREATE",
        };
        let read = position.read.map_or(number(-1), number);
        let last = number(position.last);
        self.put(&[b"XGROUP", subcommand, key, name, &last, b"ENTRIESREAD", &read]);
    }

    /// Replaces a key by this value.
    fn restore(&mut self, held: Held<'_>) {
        let mut writer = Writer::of_value(Vec::new());
        let written = held.write(&mut writer, self.ahead_ms).and_then(|()| writer.finish());
        let (dumped, _) = written.expect("a block of a stream is shorter than the format allows");

        let deadline = held.expires_at_ms.map_or(number(0), |at_ms| self.deadline(at_ms));
        self.put(&[b"RESTORE", held.key, &deadline, &dumped, b"REPLACE", b"ABSTTL"]);
    }

    /// The time by the wall clock. Commands accept only positive ones.
    fn deadline(&self, at_ms: i64) -> Bytes {
        number(at_ms.saturating_add(self.ahead_ms).max(1))
    }

    fn select(&mut self, database: u16) {
        if self.database.replace(database) != Some(database) {
            self.put(&[b"SELECT", &number(database)]);
        }
    }

    fn put(&mut self, command: &[&[u8]]) {
        if self.out.is_empty() {
            put_request(&mut self.out, &[b"MULTI"]);
        }
        put_request(&mut self.out, command);
    }

    /// Adds as many commands as the elements need. Each begins with `head`.
    fn put_all(&mut self, head: &[&[u8]], elements: impl IntoIterator<Item: AsRef<[u8]>>) {
        let mut elements = elements.into_iter().peekable();
        while elements.peek().is_some() {
            let some = Vec::from_iter(elements.by_ref().take(ELEMENTS_MAX));
            let command = head.iter().copied().chain(some.iter().map(AsRef::as_ref));
            self.put(&Vec::from_iter(command));
        }
    }
}

/// The other key that gets the value of this effect's key, with its database.
fn destination(effect: &Effect) -> Option<(u16, &Bytes)> {
    match &effect.change {
        Change::Rename { to, .. } => Some((effect.database, to)),
        Change::Copy { to_database, to, .. } => Some((*to_database, to)),
        Change::Move { key, to_database } => Some((*to_database, key)),
        _ => None,
    }
}

/// False if the commands would correct the change: they let no group read more than was added, and
/// deliver no deleted entry.
fn has_commands(stream: &Stream, change: &GroupChange) -> bool {
    let is_within = |position: &GroupPosition| position.read <= Some(stream.counters().added);
    let exists = |(id, ..): &(StreamId, i64, u64)| stream.get(*id).is_some();
    match change {
        GroupChange::SetPosition(position) => is_within(position),
        GroupChange::Deliver { position, entries, .. } => {
            is_within(position) && entries.iter().all(exists)
        }
        GroupChange::Remove
        | GroupChange::Acknowledge { .. }
        | GroupChange::RemoveConsumer { .. } => true,
    }
}

fn number(value: impl Display) -> Bytes {
    format!("{value}").into()
}

fn score_text(score: Score) -> Bytes {
    double_text(score.get()).into()
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Change, Dataset, Effect, ReplicaStream};
    use crate::bugs::REPLICA_MISSES_CHANGE;

    #[test]
    fn the_changes_of_a_cut_are_one_transaction() {
        let sent = || {
            let mut dataset = Dataset::new(2);
            let mut stream = ReplicaStream::new(0);
            let [key, member] = ["set", "a"].map(Bytes::from);
            let added = Change::AddMembers { key: key.clone(), members: vec![member.clone()] };
            for change in [added, Change::RemoveMembers { key, members: vec![member] }] {
                stream.apply(&mut dataset, &Effect { database: 1, change }, 0);
            }

            let bytes = stream.take_transaction();
            let change = Change::Delete { key: "missing".into() };
            let database = dataset.library_database();
            stream.apply(&mut dataset, &Effect { database, change }, 0);
            assert!(stream.take_transaction().is_empty());
            let lines = str::from_utf8(&bytes).unwrap().lines();
            Vec::from_iter(lines.filter(|line| !line.starts_with(['*', '$']))).join(" ")
        };
        assert_eq!(sent(), "MULTI SELECT 1 SADD set a SREM set a EXEC");
        assert_ne!(REPLICA_MISSES_CHANGE.inject_into(sent).unwrap(), sent());
    }
}

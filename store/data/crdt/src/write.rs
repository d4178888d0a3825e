//! Turns commands into deltas.
//!
//! A delta follows from the command's arguments, not from what changed on this replica. For example, `SADD` writes a
//! member even if it exists: it must win over an older `SREM` that has not arrived yet. Results that Redis computes
//! from the arguments, such as expiry times, come from the dataset and from the effects of the command.

use crate::delta::{Deleted, Delta, Key, Kind, RegisterId};
use crate::register::{Register, ReplicaIncrements};
use crate::stamp::Stamp;
use crate::state::MergedState;
use crate::value::{Combine, Value};
use quorate_redis_data::{Change, Command, Dataset, Effect, Expiry, UnixMs, parse_score, value};
use quorate_resp::{Reply, parse_integer};
use quorate_types::{Bytes, HybridClock, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Collects the deltas of a command after its evaluation in the dataset.
pub struct Writer<'a> {
    pub state: &'a MergedState,
    pub dataset: &'a Dataset,
    pub now: UnixMs,
    /// The stamp of the last write.
    pub stamp: Stamp,
    pub deltas: Vec<Delta>,
}

impl Writer<'_> {
    /// Adds the deltas of a command that succeeded with these effects.
    pub fn command(&mut self, command: &Command, effects: &[Effect]) {
        let arguments = command.arguments();
        let key = |at: usize| Key::new(command.database(), &arguments[at]);
        let names = || arguments[2..].iter().map(|name| &name[..]);
        match command.spec().name {
            "del" | "unlink" | "lb.drop" => {
                (1..arguments.len()).for_each(|at| self.delete(key(at)));
                // The scores of a leaderboard are under other keys.
                let named: BTreeSet<_> = arguments[1..].iter().collect();
                let is_other = |effect: &&Effect| match &effect.change {
                    Change::Delete { key } => !named.contains(key),
                    _ => false,
                };
                effects.iter().filter(is_other).for_each(|effect| self.effect(effect));
            }
            "flushdb" => self.flush(command.database()),
            "flushall" => (0..self.dataset.databases()).for_each(|database| self.flush(database)),
            "sadd" => self.put(&key(1), Kind::Set, names().map(|name| (name, Value::Member))),
            "srem" => self.remove(&key(1), Kind::Set, names()),
            "hset" | "hmset" => {
                let pairs = arguments[2..].chunks_exact(2);
                let pairs = pairs.map(|pair| (&pair[0][..], bytes(&pair[1])));
                self.put(&key(1), Kind::Hash, pairs);
            }
            "hdel" => self.remove(&key(1), Kind::Hash, names()),
            "lb.add" if arguments[2].eq_ignore_ascii_case(b"once") => {
                // A repetition has no effects.
                let record = effects.iter().find(|effect| matches!(effect.change, Change::PutString { .. }));
                if let Some(record) = record {
                    self.add_scores(key(1), &arguments[4..]);
                    self.effect(record);
                }
            }
            "zadd" | "lb.add" => self.add_scores(key(1), &arguments[2..]),
            "zincrby" => {
                let (key, _) = self.sorted_set(key(1));
                self.add(&key, Kind::SortedSet, &arguments[3], Combine::Sum, score(&arguments[2]));
            }
            "zrem" | "lb.rem" => {
                let (key, _) = self.sorted_set(key(1));
                self.remove(&key, Kind::SortedSet, names());
            }
            "lb.create" => self.declare(&key(1)),
            "incr" => self.increase(&key(1), bytes(b"1")),
            "decr" => self.increase(&key(1), bytes(b"-1")),
            "decrby" => self.increase(&key(1), negated(&arguments[2])),
            "incrby" | "incrbyfloat" => self.increase(&key(1), bytes(&arguments[2])),
            "hincrby" | "hincrbyfloat" => {
                self.add(&key(1), Kind::Hash, &arguments[2], Combine::Sum, bytes(&arguments[3]));
            }
            _ => effects.iter().for_each(|effect| self.effect(effect)),
        }
    }

    fn stamp(&mut self) -> Stamp {
        self.stamp = self.stamp.next();
        self.stamp
    }

    /// Commands on strings and times to live: their effects contain the complete result.
    fn effect(&mut self, effect: &Effect) {
        let key = |name: &[u8]| Key::new(effect.database, name);
        match &effect.change {
            Change::PutString { key: name, value, expiry, .. } => {
                let (key, value) = (key(name), bytes(value));
                if *expiry == Expiry::Kept {
                    return self.put(&key, Kind::String, std::iter::once((&b""[..], value)));
                }
                // Skips one stamp, which belongs to the tombstone (`Register::deletes_upto`).
                self.stamp();
                let id = RegisterId::string(key.clone());
                let register =
                    Register { written: self.stamp(), value, replaces_key: true, ..Register::default() };
                self.deltas.push(Delta::Register { id, register });
                if let Expiry::At(at_ms) = expiry {
                    self.write(RegisterId::expiry(key, Kind::String), Value::ExpiresAt(*at_ms));
                }
            }
            Change::ExpireAt { key: name, at_ms } => self.set_expiry(key(name), Value::ExpiresAt(*at_ms)),
            Change::Persist { key: name } => self.set_expiry(key(name), Value::Absent),
            Change::Delete { key: name } => self.delete(key(name)),
            // `MergedData::write` handles expired keys.
            Change::Expire { .. } => {}
            other => unreachable!("other commands are translated from their arguments: {other:?}"),
        }
    }

    fn write(&mut self, id: RegisterId, value: Value) {
        let register = Register { written: self.stamp(), value, ..Register::default() };
        self.deltas.push(Delta::Register { id, register });
    }

    fn flush(&mut self, database: u16) {
        let upto = self.stamp();
        self.deltas.push(Delta::Flushed { database, upto });
    }

    fn delete(&mut self, key: Key) {
        let upto = [self.stamp(); Kind::ALL.len()];
        self.deltas.push(Delta::Deleted { key, upto });
    }

    /// Deletes an expired key as of the time when it expired, not as of now. Other replicas may have written to the key
    /// since then, for example to a counter that restarts every minute. These writes stay.
    pub fn expire(&mut self, key: Key) {
        let registers = || Kind::ALL.into_iter().flat_map(|kind| self.state.registers(&key, kind));
        let newest = registers().map(|(_, register)| register.newest().timestamp.time).max();
        let ended = registers().filter_map(|(_, register)| match register.value {
            Value::ExpiresAt(at_ms) => Some(last_time_of(at_ms)),
            _ => None,
        });
        // Stamps can be ahead of the wall clock. All visible registers must be deleted in any case.
        let time = ended.max().max(newest.map(|time| time + 1)).unwrap_or_default();
        if time > self.stamp.timestamp.time {
            return self.delete(key);
        }
        let timestamp = Timestamp { time, ..self.stamp.timestamp };
        let upto = [Stamp { timestamp, position: 0, ..self.stamp }; Kind::ALL.len()];
        self.deltas.push(Delta::Deleted { key, upto });
    }

    fn set_expiry(&mut self, key: Key, value: Value) {
        let kind = self.dataset.get(key.database, &key.name).and_then(|held| Kind::of(held.value));
        let kind = kind.expect("only existing keys get a time to live");
        self.write(RegisterId::expiry(key, kind), value);
    }

    fn put<'a>(&mut self, key: &Key, kind: Kind, elements: impl Iterator<Item = (&'a [u8], Value)>) {
        self.begin(key, kind);
        for (name, value) in elements {
            self.write(RegisterId::element(key.clone(), kind, name), value);
        }
    }

    fn remove<'a>(&mut self, key: &Key, kind: Kind, names: impl Iterator<Item = &'a [u8]>) {
        names.for_each(|name| self.write(RegisterId::element(key.clone(), kind, name), Value::Absent));
    }

    /// The first delta of every write to a key: it replaces values of other types.
    fn begin(&mut self, key: &Key, kind: Kind) {
        let stamp = self.stamp();
        let mut upto = [stamp; Kind::ALL.len()];
        upto[kind as usize] = Stamp::NEVER;
        self.deltas.push(Delta::Deleted { key: key.clone(), upto });
        // Two cases need a new time to live: the last element of the old value was removed, or `KEEPTTL` was used on a
        // value of another type.
        let expiry = RegisterId::expiry(key.clone(), kind);
        let known = self.state.register(&expiry).map_or(Value::Absent, |register| register.value.clone());
        let expires_at_ms = self.dataset.get(key.database, &key.name).and_then(|held| held.expires_at_ms);
        let shown = expires_at_ms.map_or(Value::Absent, Value::ExpiresAt);
        if known != shown {
            self.write(expiry, shown);
        }
    }

    /// The rules of a leaderboard are stored as a hash.
    fn declare(&mut self, name: &Key) {
        let dataset = self.dataset;
        if let Some(value::Value::Hash(hash)) = dataset.get(name.database, &name.name).map(|held| held.value)
        {
            let fields = hash.iter().map(|(field, value)| (field.as_slice(), bytes(&value)));
            self.put(name, Kind::Hash, fields);
        }
    }

    /// The sorted set that a command refers to. For a leaderboard, this is the set of the current season; its `MERGE`
    /// rule says how scores are combined. `None` means that a new score replaces the old one.
    fn sorted_set(&self, key: Key) -> (Key, Option<Combine>) {
        let held = self.dataset.get(key.database, &key.name);
        if held.is_none_or(|held| Kind::of(held.value) != Some(Kind::Hash)) {
            return (key, None);
        }
        let command = vec![Bytes::from_static(b"lb.info"), Bytes::copy_from_slice(&key.name)];
        let command = Command::parse(command, key.database).expect("the command exists");
        let Reply::Map(info) = self.dataset.read(self.now, 0, &command) else {
            unreachable!("commands on sorted sets fail if a hash is not a leaderboard")
        };
        let text = |name| match info.iter().find(|(field, _)| *field == Reply::text(name)) {
            Some((_, Reply::Bulk(text))) => &text[..],
            _ => b"",
        };
        let combine = match text("merge") {
            b"sum" => Some(Combine::Sum),
            b"max" => Some(Combine::Max),
            b"min" => Some(Combine::Min),
            _ => None,
        };
        (Key::new(key.database, text("key")), combine)
    }

    /// `ZADD` and `LB.ADD`: options, then scores and members.
    fn add_scores(&mut self, key: Key, arguments: &[Bytes]) {
        let options = arguments.iter().take_while(|arg| parse_score(arg).is_none());
        let increments = options.clone().any(|arg| arg.eq_ignore_ascii_case(b"incr"));
        let pairs = arguments[options.count()..].chunks_exact(2);
        let pairs = pairs.map(|pair| (&pair[1][..], score(&pair[0])));
        let (key, combine) = self.sorted_set(key);
        let Some(combine) = combine.or(increments.then_some(Combine::Sum)) else {
            return self.put(&key, Kind::SortedSet, pairs);
        };
        let mut scores = BTreeMap::new();
        for (member, score) in pairs {
            let known = scores.entry(member).or_insert(Value::Absent);
            *known = known.combined(combine, &score);
        }
        for (member, score) in scores {
            self.add(&key, Kind::SortedSet, member, combine, score);
        }
    }

    fn increase(&mut self, key: &Key, amount: Value) {
        self.add(key, Kind::String, b"", Combine::Sum, amount);
    }

    /// Adds to this replica's share of a register.
    fn add(&mut self, key: &Key, kind: Kind, name: &[u8], combine: Combine, amount: Value) {
        let id = RegisterId::element(key.clone(), kind, name);
        let replica = self.stamp.timestamp.replica;
        let shares = self.state.register(&id).map_or(&[][..], |register| &register.shares);
        let own = shares.iter().find(|share| share.replica() == replica && share.combine == combine);
        let share = match own {
            Some(share) if combine == Combine::Sum => {
                // Other replicas may not have the first increment yet, which replaced values of other types.
                let deleted: Option<&Deleted> = self.state.deleted(key);
                self.deltas.extend(deleted.map(|upto| Delta::Deleted { key: key.clone(), upto: *upto }));
                let amount = share.amount.combined(combine, &amount);
                ReplicaIncrements { since: share.since, last: self.stamp(), combine, amount }
            }
            // The replica already has a better score.
            Some(share) if share.amount.combined(combine, &amount) == share.amount => return,
            _ => {
                self.begin(key, kind);
                let stamp = self.stamp();
                ReplicaIncrements { since: stamp, last: stamp, combine, amount }
            }
        };
        let register = Register { shares: vec![share], ..Register::default() };
        self.deltas.push(Delta::Register { id, register });
    }
}

/// The last timestamp of a millisecond.
fn last_time_of(unix_ms: i64) -> u64 {
    HybridClock::default().next(unix_ms.saturating_add(1)) - 1
}

fn bytes(text: &[u8]) -> Value {
    Value::Bytes(text.into())
}

fn negated(text: &[u8]) -> Value {
    let number = parse_integer(text).and_then(i64::checked_neg).expect("the dataset has subtracted it");
    bytes(number.to_string().as_bytes())
}

fn score(text: &[u8]) -> Value {
    Value::Score(parse_score(text).expect("the dataset has read it"))
}

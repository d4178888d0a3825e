//! Translates commands into writes that can be merged.
//!
//! A write follows from the command's arguments, not from what changed on this replica. For
//! example, `SADD` writes a member even if it exists: it must win over an older `SREM` that has not
//! arrived yet. Results that Redis computes from the arguments, such as expiry times, come from the
//! dataset and from the effects of the command.

use crate::delta::{Key, Kind, RegisterId};
use crate::show;
use crate::supported::fields;
use crate::value::{Combine, Value};
use quorate_redis_data::{
    Change, Command, Dataset, Effect, Expiry, UnixMs, hyper_log_log_of, parse_score, value,
};
use quorate_resp::{Reply, parse_integer};
use quorate_types::{Bytes, bug};
use std::collections::{BTreeMap, BTreeSet};

/// One step of a command. It has no stamp yet.
#[derive(Debug)]
pub enum Write {
    Flush {
        database: u16,
    },
    Delete {
        key: Key,
    },
    /// Deletes a key that has expired, when no write from before its expiry can arrive any more.
    Expire {
        key: Key,
    },
    /// Deletes what this replica has of a key.
    RemoveSeen {
        key: Key,
    },
    /// Sets or clears a bit. It includes [`Write::Begin`].
    Bit {
        key: Key,
        offset: u32,
        is_set: bool,
        expiry: Value,
    },
    /// Replaces everything under the key by a string.
    Replace {
        key: Key,
        value: Value,
    },
    /// Comes before the elements of a key are set. It deletes values of other types, and leaves the
    /// key this expiry.
    Begin {
        key: Key,
        kind: Kind,
        expiry: Value,
    },
    Set {
        id: RegisterId,
        value: Value,
    },
    /// Adds to this replica's share of a register. It includes [`Write::Begin`].
    Add {
        id: RegisterId,
        combine: Combine,
        amount: Value,
        expiry: Value,
    },
}

impl Write {
    /// The key to which it adds elements, if it leaves the others there.
    pub fn extended_key(&self) -> Option<&Key> {
        match self {
            Write::Begin { key, .. } | Write::Bit { key, .. } => Some(key),
            Write::Add { id, .. } => Some(&id.key),
            _ => None,
        }
    }

    /// The size of the names and the value that it writes.
    pub fn len_bytes(&self) -> usize {
        match self {
            Write::Replace { key, value } => key.heap_bytes() + value.heap_bytes(),
            Write::Set { id, value } | Write::Add { id, amount: value, .. } => {
                id.heap_bytes() + value.heap_bytes()
            }
            _ => 0,
        }
    }
}

/// Collects the writes of a command, while the dataset shows its result.
pub struct Writer<'a> {
    pub dataset: &'a Dataset,
    pub now: UnixMs,
    pub writes: Vec<Write>,
}

impl Writer<'_> {
    /// Adds the writes for the keys that had expired before a command.
    pub fn expired(&mut self, effects: &[Effect]) {
        // Another replica may have renewed the key. So it stays unless a new value needs its place.
        if effects.iter().all(|effect| matches!(effect.change, Change::Expire { .. })) {
            return;
        }
        for effect in effects {
            if let Change::Expire { key } = &effect.change {
                self.writes.push(Write::RemoveSeen { key: Key::new(effect.database, key) });
            }
        }
    }

    /// Adds the writes of a command that succeeded with these effects.
    pub fn command(&mut self, command: &Command, effects: &[Effect]) {
        let arguments = command.arguments();
        let key = |at: usize| Key::new(command.database(), &arguments[at]);
        let names = || arguments[2..].iter().map(|name| &name[..]);

        match command.spec().name {
            "del" | "unlink" | "lb.drop" => {
                for at in 1..arguments.len() {
                    self.delete(key(at));
                }

                // The scores of a leaderboard are under other keys.
                let named: BTreeSet<_> = arguments[1..].iter().collect();
                let is_other = |effect: &&Effect| match &effect.change {
                    Change::Delete { key } => !named.contains(key),
                    _ => false,
                };
                for effect in effects.iter().filter(is_other) {
                    self.effect(effect);
                }
            }
            "flushdb" => self.flush(command.database()),
            "flushall" => {
                for database in 0..self.dataset.databases() {
                    self.flush(database);
                }
            }
            "sadd" => self.put(&key(1), Kind::Set, names().map(|name| (name, Value::Member))),
            "srem" => self.remove(&key(1), Kind::Set, names()),
            "hset" | "hmset" => self.put_fields(&key(1), &arguments[2..]),
            "hsetex" => self.put_fields(&key(1), &arguments[fields(arguments, 2)]),
            "hdel" => self.remove(&key(1), Kind::Hash, names()),
            "lb.add" if arguments[2].eq_ignore_ascii_case(b"once") => {
                // A repetition has no effects.
                let record =
                    effects.iter().find(|effect| matches!(effect.change, Change::PutString { .. }));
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
            "geoadd" => self.put_positions(&key(1), &arguments[2..]),
            "pfadd" => self.add(
                &key(1),
                Kind::String,
                b"",
                Combine::Union,
                bytes(&hyper_log_log_of(&arguments[2..])),
            ),
            "pfmerge" => self.add(&key(1), Kind::String, b"", Combine::Union, self.string(&key(1))),
            "setbit" => {
                let offset = parse_integer(&arguments[2]).expect("the dataset has read it") as u32;
                self.writes.push(Write::Bit {
                    key: key(1),
                    offset,
                    is_set: arguments[3] == "1",
                    expiry: self.expiry(&key(1)),
                });
            }
            "lb.create" => self.declare(&key(1)),
            "incr" => self.increase(&key(1), bytes(b"1")),
            "decr" => self.increase(&key(1), bytes(b"-1")),
            "decrby" => self.increase(&key(1), negated(&arguments[2])),
            "incrby" | "incrbyfloat" => self.increase(&key(1), bytes(&arguments[2])),
            "hincrby" | "hincrbyfloat" => {
                self.add(&key(1), Kind::Hash, &arguments[2], Combine::Sum, bytes(&arguments[3]));
            }
            _ => {
                for effect in effects {
                    self.effect(effect);
                }
            }
        }
    }

    /// Adds the writes of a command that this replica has decided with its own data.
    pub fn decided(&mut self, effects: &[Effect], reply: &Reply) {
        for (position, effect) in effects.iter().enumerate() {
            match &effect.change {
                // Only the reply of a pop names all its members.
                Change::RemoveBetween { key, .. } => {
                    self.remove(
                        &Key::new(effect.database, key),
                        Kind::SortedSet,
                        popped(reply).into_iter(),
                    );
                }
                // The last one writes the whole string.
                Change::Overwrite { .. } if position + 1 < effects.len() => {}
                _ => self.effect(effect),
            }
        }
    }

    fn string(&self, key: &Key) -> Value {
        show::value(self.dataset, &RegisterId::string(key.clone())).unwrap_or_default()
    }

    /// Replaces a key by the value that the dataset shows.
    fn put_whole(&mut self, key: &Key) {
        self.delete(key.clone());
        let held = self.dataset.get(key.database, &key.name);
        for (id, value) in held.map(|held| show::registers(key.database, held)).unwrap_or_default()
        {
            self.write(id, value);
        }
    }

    /// `GEOADD`: options, then a longitude, a latitude and a name for each member.
    fn put_positions(&mut self, key: &Key, arguments: &[Bytes]) {
        let dataset = self.dataset;
        let names = arguments
            .iter()
            .skip_while(|argument| parse_score(argument).is_none())
            .skip(2)
            .step_by(3);
        let score =
            |name| show::value(dataset, &RegisterId::element(key.clone(), Kind::SortedSet, name));
        self.put(key, Kind::SortedSet, names.filter_map(|name| Some((&name[..], score(name)?))));
    }

    /// Translates an effect that contains the complete result.
    fn effect(&mut self, effect: &Effect) {
        let key = |name: &[u8]| Key::new(effect.database, name);
        match &effect.change {
            Change::PutString { key: name, value, expiry, .. } => {
                let key = key(name);
                let value = bytes(value);
                // A replacement would also remove the time to live.
                if *expiry == Expiry::Kept {
                    return self.put(&key, Kind::String, std::iter::once((&b""[..], value)));
                }

                self.writes.push(Write::Replace { key: key.clone(), value });
                if let Expiry::At(at_ms) = expiry {
                    self.write(RegisterId::expiry(key, Kind::String), Value::ExpiresAt(*at_ms));
                }
            }
            Change::ExpireAt { key: name, at_ms } => {
                self.set_expiry(key(name), Value::ExpiresAt(*at_ms));
            }
            Change::Persist { key: name } => self.set_expiry(key(name), Value::Absent),
            Change::Delete { key: name } => self.delete(key(name)),
            Change::Overwrite { key: name, .. } => {
                self.put(
                    &key(name),
                    Kind::String,
                    std::iter::once((&b""[..], self.string(&key(name)))),
                );
            }
            Change::PutFields { key: name, pairs }
            | Change::WriteFields { key: name, pairs, .. } => {
                self.put(
                    &key(name),
                    Kind::Hash,
                    pairs.iter().map(|(field, value)| (&field[..], bytes(value))),
                );
            }
            Change::AddMembers { key: name, members } => {
                self.put(
                    &key(name),
                    Kind::Set,
                    slices(members).map(|member| (member, Value::Member)),
                );
            }
            Change::PutScore { key: name, member, score } => {
                self.put(
                    &key(name),
                    Kind::SortedSet,
                    std::iter::once((&member[..], Value::Score(*score))),
                );
            }
            Change::PutScores { key: name, scores } => {
                self.put(
                    &key(name),
                    Kind::SortedSet,
                    scores.iter().map(|(member, score)| (&member[..], Value::Score(*score))),
                );
            }
            Change::RemoveFields { key: name, fields } => {
                self.remove(&key(name), Kind::Hash, slices(fields));
            }
            Change::RemoveMembers { key: name, members } => {
                self.remove(&key(name), Kind::Set, slices(members));
            }
            Change::RemoveScores { key: name, members } => {
                self.remove(&key(name), Kind::SortedSet, slices(members));
            }
            Change::Rename { key: name, .. } | Change::Move { key: name, .. } => {
                self.delete(key(name));
                if let Some(key) = rewritten(effect) {
                    self.put_whole(&key);
                }
            }
            Change::Copy { .. } | Change::PutSet { .. } | Change::PutSortedSet { .. } => {
                if let Some(key) = rewritten(effect) {
                    self.put_whole(&key);
                }
            }
            // `Writer::expired` handles these.
            Change::Expire { .. } => {}
            other => unreachable!("other commands are translated from their arguments: {other:?}"),
        }
    }

    fn write(&mut self, id: RegisterId, value: Value) {
        self.writes.push(Write::Set { id, value });
    }

    fn flush(&mut self, database: u16) {
        self.writes.push(Write::Flush { database });
    }

    fn delete(&mut self, key: Key) {
        self.writes.push(Write::Delete { key });
    }

    fn set_expiry(&mut self, key: Key, value: Value) {
        let kind = show::kind(self.dataset, &key).expect("only existing keys get a time to live");
        self.write(RegisterId::expiry(key, kind), value);
    }

    fn put<'a>(
        &mut self,
        key: &Key,
        kind: Kind,
        elements: impl Iterator<Item = (&'a [u8], Value)>,
    ) {
        self.writes.push(Write::Begin { key: key.clone(), kind, expiry: self.expiry(key) });
        for (name, value) in elements {
            self.write(RegisterId::element(key.clone(), kind, name), value);
        }
    }

    fn put_fields(&mut self, key: &Key, pairs: &[Bytes]) {
        self.put(
            key,
            Kind::Hash,
            pairs.as_chunks().0.iter().map(|[field, value]| (&field[..], bytes(value))),
        );
    }

    fn remove<'a>(&mut self, key: &Key, kind: Kind, names: impl Iterator<Item = &'a [u8]>) {
        names.for_each(|name| {
            self.write(RegisterId::element(key.clone(), kind, name), Value::Absent);
        });
    }

    fn expiry(&self, key: &Key) -> Value {
        let expires_at_ms =
            self.dataset.get(key.database, &key.name).and_then(|held| held.expires_at_ms);
        expires_at_ms.map_or(Value::Absent, Value::ExpiresAt)
    }

    /// The rules of a leaderboard are stored as a hash.
    fn declare(&mut self, name: &Key) {
        let dataset = self.dataset;
        if let Some(value::Value::Hash(hash)) =
            dataset.get(name.database, &name.name).map(|held| held.value)
        {
            let fields = hash.iter().map(|(field, value)| (field.as_slice(), bytes(&value)));
            self.put(name, Kind::Hash, fields);
        }
    }

    /// The sorted set that a command refers to. For a leaderboard, this is the set of the current
    /// season; its `MERGE` rule says how scores are combined. `None` means that a new score
    /// replaces the old one.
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
        let has = |name: &str| options.clone().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
        let wanted = [("incr", Combine::Sum), ("gt", Combine::Max), ("lt", Combine::Min)]
            .into_iter()
            .find(|(name, _)| has(name));
        let pairs = arguments[options.clone().count()..].as_chunks().0.iter();
        let pairs = pairs.map(|[text, member]| (&member[..], score(text)));
        let (key, combine) = self.sorted_set(key);
        bug!(
            BEST_SCORE_REPLACED,
            if has("gt") {
                return self.put(&key, Kind::SortedSet, pairs);
            }
        );
        let Some(combine) = combine.or(wanted.map(|(_, combine)| combine)) else {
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

    fn add(&mut self, key: &Key, kind: Kind, name: &[u8], combine: Combine, amount: Value) {
        let id = RegisterId::element(key.clone(), kind, name);
        self.writes.push(Write::Add { id, combine, amount, expiry: self.expiry(key) });
    }
}

/// The key whose whole value is written again because of an effect.
pub fn rewritten(effect: &Effect) -> Option<Key> {
    match &effect.change {
        Change::Copy { to_database, to: key, .. } | Change::Move { key, to_database } => {
            Some(Key::new(*to_database, key))
        }
        Change::Rename { to: key, .. }
        | Change::Overwrite { key, .. }
        | Change::PutSet { key, .. }
        | Change::PutSortedSet { key, .. } => Some(Key::new(effect.database, key)),
        _ => None,
    }
}

/// The members in the reply of `ZPOPMIN`, `ZPOPMAX` or `ZMPOP`. Each one is followed by its score.
fn popped(reply: &Reply) -> Vec<&[u8]> {
    match reply {
        Reply::Array(pair) if let [Reply::Bulk(member), Reply::Double(_)] = &pair[..] => {
            vec![member]
        }
        Reply::Array(items) => items.iter().flat_map(popped).collect(),
        Reply::Pairs(pairs) => pairs
            .iter()
            .filter_map(
                |pair| if let (Reply::Bulk(member), _) = pair { Some(&member[..]) } else { None },
            )
            .collect(),
        _ => Vec::new(),
    }
}

fn slices(names: &[Bytes]) -> impl Iterator<Item = &[u8]> {
    names.iter().map(|name| &name[..])
}

/// The counter of a command that adds an integer, and that integer.
pub fn increment(command: &Command) -> Option<(RegisterId, i64)> {
    let arguments = command.arguments();
    let (kind, name, amount): (_, &[u8], _) = match command.spec().name {
        "incr" => (Kind::String, b"", 1),
        "decr" => (Kind::String, b"", -1),
        "incrby" => (Kind::String, b"", parse_integer(&arguments[2])?),
        "decrby" => (Kind::String, b"", parse_integer(&arguments[2])?.checked_neg()?),
        "hincrby" => (Kind::Hash, &arguments[2], parse_integer(&arguments[3])?),
        _ => return None,
    };
    Some((RegisterId::element(Key::new(command.database(), &arguments[1]), kind, name), amount))
}

fn bytes(text: &[u8]) -> Value {
    Value::Bytes(text.into())
}

fn negated(text: &[u8]) -> Value {
    let number =
        parse_integer(text).and_then(i64::checked_neg).expect("the dataset has subtracted it");
    bytes(number.to_string().as_bytes())
}

fn score(text: &[u8]) -> Value {
    Value::Score(parse_score(text).expect("the dataset has read it"))
}

//! Compares each type of value with its simplest model.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};

struct Sut {
    dataset: Dataset,
    seed: u64,
}

impl Sut {
    fn new() -> Sut {
        Sut { dataset: Dataset::new(1), seed: 0 }
    }

    fn send_request(&mut self, args: &[&str]) -> Reply {
        let args = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let command = Command::parse(args, 0).unwrap_or_else(|refusal| panic!("{refusal:?}"));
        self.seed += 1;
        match self.dataset.evaluate(UnixMs(1_000), self.seed, &command).outcome {
            Outcome::Reply(reply) => reply,
            Outcome::WouldBlock { .. } => panic!("nothing here waits"),
        }
    }
}

fn bulk(text: impl AsRef<str>) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(text.as_ref().as_bytes()))
}

fn bulks<'a>(items: impl IntoIterator<Item = &'a String>) -> Vec<Reply> {
    items.into_iter().map(bulk).collect()
}

/// The texts in a reply, in a canonical order.
fn texts(reply: &Reply) -> Vec<String> {
    let text = |item: &Reply| match item {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => panic!("{other:?} is no string"),
    };
    let mut texts: Vec<String> = match reply {
        Reply::Array(items) | Reply::Set(items) => items.iter().map(text).collect(),
        Reply::Map(pairs) => {
            pairs.iter().map(|(key, value)| format!("{}={}", text(key), text(value))).collect()
        }
        other => panic!("{other:?} is no collection"),
    };
    texts.sort();
    texts
}

/// Members with their scores.
fn scored<'a>(members: impl Iterator<Item = &'a (i64, String)>) -> Reply {
    Reply::Pairs(
        members.map(|(score, member)| (bulk(member), Reply::Double(*score as f64))).collect(),
    )
}

/// No pairs and no elements are the same on the wire.
fn pairs(reply: Reply) -> Reply {
    if reply == Reply::Array(Vec::new()) { Reply::Pairs(Vec::new()) } else { reply }
}

/// Names, of which some are integers, so that sets change their representation.
fn name() -> impl Strategy<Value = String> {
    prop_oneof![(0..12i32).prop_map(|number| number.to_string()), "[a-d]"]
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn a_string_is_its_bytes(steps in prop::collection::vec((0..4u8, "[a-c]{0,4}", 0..8usize, -6..6i64), 1..30)) {
        let mut sut = Sut::new();
        let mut model = None::<Vec<u8>>;
        for (kind, text, offset, index) in steps {
            match kind {
                0 => {
                    sut.send_request(&["SET", "k", &text]);
                    model = Some(text.into_bytes());
                }
                1 => {
                    let bytes = model.get_or_insert_default();
                    bytes.extend(text.bytes());
                    prop_assert_eq!(sut.send_request(&["APPEND", "k", &text]), Reply::count(bytes.len()));
                }
                2 => {
                    if !text.is_empty() {
                        let bytes = model.get_or_insert_default();
                        bytes.resize(bytes.len().max(offset + text.len()), 0);
                        bytes[offset..offset + text.len()].copy_from_slice(text.as_bytes());
                    }
                    let len = model.as_ref().map_or(0, Vec::len);
                    prop_assert_eq!(sut.send_request(&["SETRANGE", "k", &offset.to_string(), &text]), Reply::count(len));
                }
                _ => {
                    let bytes = model.clone().unwrap_or_default();
                    let start = if index < 0 { index + bytes.len() as i64 } else { index }.max(0) as usize;
                    let expect = bytes.get(start..).unwrap_or_default().to_vec();
                    prop_assert_eq!(sut.send_request(&["GETRANGE", "k", &index.to_string(), "-1"]), Reply::Bulk(expect.into()));
                }
            }
            prop_assert_eq!(sut.send_request(&["GET", "k"]), Reply::from(model.clone().map(Bytes::from)));
        }
    }

    #[test]
    fn a_hash_is_a_map(steps in prop::collection::vec((0..4u8, name(), name()), 1..40)) {
        let mut sut = Sut::new();
        let mut model = BTreeMap::new();
        for (kind, field, value) in steps {
            match kind {
                0 => {
                    let is_new = model.insert(field.clone(), value.clone()).is_none();
                    prop_assert_eq!(sut.send_request(&["HSET", "k", &field, &value]), Reply::flag(is_new));
                }
                1 => {
                    let is_new = !model.contains_key(&field);
                    model.entry(field.clone()).or_insert(value.clone());
                    prop_assert_eq!(sut.send_request(&["HSETNX", "k", &field, &value]), Reply::flag(is_new));
                }
                2 => {
                    let was_there = model.remove(&field).is_some();
                    prop_assert_eq!(sut.send_request(&["HDEL", "k", &field]), Reply::flag(was_there));
                }
                _ => prop_assert_eq!(sut.send_request(&["HGET", "k", &field]), model.get(&field).map_or(Reply::Null, bulk)),
            }
            let mut sorted: Vec<_> = model.iter().map(|(field, value)| format!("{field}={value}")).collect();
            sorted.sort();
            prop_assert_eq!(texts(&sut.send_request(&["HGETALL", "k"])), sorted);
            prop_assert_eq!(sut.send_request(&["HLEN", "k"]), Reply::count(model.len()));
            prop_assert_eq!(sut.send_request(&["EXISTS", "k"]), Reply::flag(!model.is_empty()));
        }
    }

    #[test]
    fn sets_are_sets(steps in prop::collection::vec((0..8u8, any::<bool>(), name()), 1..40)) {
        let mut sut = Sut::new();
        let mut models = [BTreeSet::new(), BTreeSet::new()];
        for (kind, first, member) in steps {
            let at = usize::from(!first);
            let (key, other) = if first { ("a", "b") } else { ("b", "a") };
            match kind {
                0..=2 => {
                    let is_new = models[at].insert(member.clone());
                    prop_assert_eq!(sut.send_request(&["SADD", key, &member]), Reply::flag(is_new));
                }
                3 => {
                    let was_there = models[at].remove(&member);
                    prop_assert_eq!(sut.send_request(&["SREM", key, &member]), Reply::flag(was_there));
                }
                4 => {
                    let was_there = models[at].remove(&member);
                    if was_there {
                        models[1 - at].insert(member.clone());
                    }
                    prop_assert_eq!(sut.send_request(&["SMOVE", key, other, &member]), Reply::flag(was_there));
                }
                5 => {
                    let popped = sut.send_request(&["SPOP", key, "2"]);
                    let gone = texts(&popped);
                    prop_assert_eq!(gone.len(), models[at].len().min(2));
                    prop_assert!(gone.iter().all(|member| models[at].remove(member)));
                }
                6 => {
                    models[at] = models[0].union(&models[1]).cloned().collect();
                    prop_assert_eq!(sut.send_request(&["SUNIONSTORE", key, "a", "b"]), Reply::count(models[at].len()));
                }
                _ => {
                    let common: Vec<String> = models[0].intersection(&models[1]).cloned().collect();
                    prop_assert_eq!(texts(&sut.send_request(&["SINTER", "a", "b"])), common);
                    let only: Vec<String> = models[at].difference(&models[1 - at]).cloned().collect();
                    prop_assert_eq!(texts(&sut.send_request(&["SDIFF", key, other])), only);
                }
            }
            let expect: Vec<String> = models[at].iter().cloned().collect();
            prop_assert_eq!(texts(&sut.send_request(&["SMEMBERS", key])), expect);
            prop_assert_eq!(sut.send_request(&["SISMEMBER", key, &member]), Reply::flag(models[at].contains(&member)));
        }
    }

    #[test]
    fn a_list_is_a_vector(steps in prop::collection::vec((0..9u8, name(), -5..5i64, -5..5i64), 1..40)) {
        let mut sut = Sut::new();
        let mut model = Vec::<String>::new();
        for (kind, text, one, other) in steps {
            let len = model.len() as i64;
            let absolute = |index: i64| if index < 0 { index + len } else { index };
            match kind {
                0 | 1 => {
                    model.insert(0, text.clone());
                    prop_assert_eq!(sut.send_request(&["LPUSH", "k", &text]), Reply::count(model.len()));
                }
                2 | 3 => {
                    model.push(text.clone());
                    prop_assert_eq!(sut.send_request(&["RPUSH", "k", &text]), Reply::count(model.len()));
                }
                4 => {
                    let popped = if model.is_empty() { Reply::Null } else { bulk(model.remove(0)) };
                    prop_assert_eq!(sut.send_request(&["LPOP", "k"]), popped);
                }
                5 => prop_assert_eq!(sut.send_request(&["RPOP", "k"]), model.pop().map_or(Reply::Null, bulk)),
                6 => {
                    let kept = (0i64..).zip(model.clone());
                    let start = absolute(one);
                    let end = absolute(other);
                    model = kept.filter(|(index, _)| (start..=end).contains(index)).map(|(_, text)| text).collect();
                    prop_assert_eq!(sut.send_request(&["LTRIM", "k", &one.to_string(), &other.to_string()]), Reply::OK);
                }
                7 => {
                    let before = model.len();
                    model.retain(|element| *element != text);
                    prop_assert_eq!(sut.send_request(&["LREM", "k", "0", &text]), Reply::count(before - model.len()));
                }
                _ => {
                    let pivot = model.iter().position(|element| *element == text);
                    let reply = sut.send_request(&["LINSERT", "k", "AFTER", &text, "new"]);
                    match pivot {
                        Some(pivot) => {
                            model.insert(pivot + 1, "new".to_owned());
                            prop_assert_eq!(reply, Reply::count(model.len()));
                        }
                        None => prop_assert_eq!(reply, Reply::Integer(if model.is_empty() { 0 } else { -1 })),
                    }
                }
            }
            prop_assert_eq!(sut.send_request(&["LRANGE", "k", "0", "-1"]), Reply::Array(bulks(&model)));
            let at = usize::try_from(absolute(one)).ok().and_then(|_| {
                let len = model.len() as i64;
                model.get(usize::try_from(if one < 0 { one + len } else { one }).ok()?)
            });
            if one >= 0 {
                prop_assert_eq!(sut.send_request(&["LINDEX", "k", &one.to_string()]), at.map_or(Reply::Null, bulk));
            }
            prop_assert_eq!(sut.send_request(&["EXISTS", "k"]), Reply::flag(!model.is_empty()));
        }
    }

    /// One long member stands in for many: it gives the set the large form.
    #[test]
    fn a_sorted_set_is_a_map_and_an_order(
        is_large: bool,
        steps in prop::collection::vec((0..9u8, name(), -4..9i64, -4..9i64), 1..60),
    ) {
        let mut sut = Sut::new();
        let mut model = BTreeMap::<String, i64>::new();
        if is_large {
            let long = "long".repeat(20);
            sut.send_request(&["ZADD", "k", "3", &long]);
            model.insert(long, 3);
        }
        for (kind, member, one, other) in steps {
            let order = |model: &BTreeMap<String, i64>| -> Vec<(i64, String)> {
                let all: BTreeSet<_> = model.iter().map(|(member, score)| (*score, member.clone())).collect();
                all.into_iter().collect()
            };
            let before = order(&model);
            let text = [one.to_string(), other.to_string()];
            let gone: Vec<(i64, String)> = match kind {
                0..=2 => {
                    let is_new = model.insert(member.clone(), one).is_none();
                    prop_assert_eq!(sut.send_request(&["ZADD", "k", &text[0], &member]), Reply::flag(is_new));
                    Vec::new()
                }
                3 => {
                    let score = *model.entry(member.clone()).and_modify(|score| *score += one).or_insert(one);
                    prop_assert_eq!(sut.send_request(&["ZINCRBY", "k", &text[0], &member]), Reply::Double(score as f64));
                    Vec::new()
                }
                4 => {
                    let old = model.get(&member).copied();
                    let is_higher = old.is_none_or(|old| one > old);
                    if is_higher {
                        model.insert(member.clone(), one);
                    }
                    let reply = sut.send_request(&["ZADD", "k", "GT", "CH", &text[0], &member, &text[0], &member]);
                    prop_assert_eq!(reply, Reply::flag(is_higher));
                    Vec::new()
                }
                5 => {
                    let is_there = model.contains_key(&member);
                    prop_assert_eq!(sut.send_request(&["ZREM", "k", &member]), Reply::flag(is_there));
                    model.remove(&member);
                    Vec::new()
                }
                6 => {
                    let popped = sut.send_request(&["ZPOPMAX", "k", "2"]);
                    let gone: Vec<_> = before.iter().rev().take(2).cloned().collect();
                    prop_assert_eq!(pairs(popped), scored(gone.iter()));
                    gone
                }
                _ => {
                    let is_in = |(score, _): &&(i64, String)| (one..=other).contains(score);
                    let gone: Vec<_> = before.iter().filter(is_in).cloned().collect();
                    prop_assert_eq!(sut.send_request(&["ZCOUNT", "k", &text[0], &text[1]]), Reply::count(gone.len()));
                    let removed = sut.send_request(&["ZREMRANGEBYSCORE", "k", &text[0], &text[1]]);
                    prop_assert_eq!(removed, Reply::count(gone.len()));
                    gone
                }
            };
            model.retain(|member, _| !gone.iter().any(|(_, other)| other == member));
            let now = order(&model);
            prop_assert_eq!(pairs(sut.send_request(&["ZRANGE", "k", "0", "-1", "WITHSCORES"])), scored(now.iter()));
            let rank = now.iter().position(|(_, other)| *other == member).map_or(Reply::Null, Reply::count);
            prop_assert_eq!(sut.send_request(&["ZRANK", "k", &member]), rank);
            prop_assert_eq!(sut.send_request(&["EXISTS", "k"]), Reply::flag(!model.is_empty()));
        }
        sut.dataset.check_invariants();
    }

    /// A scan sees everything that exists from its start to its end, whatever is added or removed
    /// meanwhile. It can continue on any replica, also on one that got its content in another
    /// order.
    #[test]
    fn a_walk_misses_nothing(
        size in 1..200usize,
        steps in prop::collection::vec((0..3u8, 0..300usize), 0..60),
        count in 1..30usize,
        of in 0..3usize,
    ) {
        let mut suts = [Sut::new(), Sut::new()];
        let (adds, removes, walks) = [
            (&["SADD", "s"][..], &["SREM", "s"][..], &["SSCAN", "s"][..]),
            (&["ZADD", "s", "1"], &["ZREM", "s"], &["ZSCAN", "s"]),
            (&["MSET", "v", "v"], &["DEL"], &["SCAN"]),
        ][of];
        let add = |sut: &mut Sut, name: &str| {
            let value = if of == 2 { &["v"][..] } else { &[] };
            sut.send_request(&[adds, &[name], value].concat())
        };
        // One long member makes a sorted set large.
        suts.iter_mut().for_each(|sut| drop(add(sut, &"long".repeat(20))));
        let put = |sut: &mut Sut, number: usize| add(sut, &format!("n{number}"));
        let remove = |sut: &mut Sut, number: usize| sut.send_request(&[removes, &[&format!("n{number}")]].concat());
        (0..size).for_each(|number| drop(put(&mut suts[0], number)));
        (0..size).rev().for_each(|number| drop(put(&mut suts[1], number)));
        let mut steady: BTreeSet<String> = (0..size).map(|number| format!("n{number}")).collect();
        let mut seen = BTreeSet::new();
        let mut cursor = "0".to_owned();
        let mut changes = steps.into_iter();
        for turn in 0.. {
            let sut = &mut suts[turn % 2];
            let count = count.to_string();
            let reply = sut.send_request(&[walks, &[&cursor, "COUNT", &count]].concat());
            let Reply::Array(parts) = reply else { panic!("a scan returns an array") };
            seen.extend(texts(&parts[1]));
            let Reply::Bulk(next) = &parts[0] else { panic!("a cursor is a string") };
            cursor = String::from_utf8_lossy(next).into_owned();
            if cursor == "0" {
                break;
            }
            prop_assert!(cursor.parse::<u64>().unwrap() < 1 << 53, "clients may keep cursors as floats");
            prop_assert!(turn < 1000, "a walk ends");
            for (kind, number) in changes.by_ref().take(3) {
                for sut in &mut suts {
                    if kind == 0 { put(sut, number) } else { remove(sut, number) };
                }
                if kind > 0 {
                    steady.remove(&format!("n{number}"));
                }
            }
        }
        prop_assert!(steady.is_subset(&seen), "missed {:?}", steady.difference(&seen).collect::<Vec<_>>());
    }
}

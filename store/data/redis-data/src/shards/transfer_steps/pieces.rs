//! A value as the effects that create it, and as a summary.

use crate::databases::effect::{Change, Expiry};
use crate::databases::entry::UnixMs;
use crate::inspect::Held;
use crate::transfer::Summary;
use crate::value::digest::{self, link, under};
use crate::value::{
    Element, Field, GroupChange, Stream, StreamChange, StreamGroup, StreamId, Value,
};
use bytes::Bytes;
use quorate_types::bug;
use quorate_types::codec::Codec;
use std::collections::{BTreeMap, BTreeSet};

/// One effect has at most this many elements. It ends earlier when they have this size.
const ELEMENTS_MAX: usize = 256;
const ELEMENTS_LEN_BYTES: usize = 64 << 10;

/// Passes the elements to `put`, in portions for one effect each.
fn in_portions<T>(
    elements: impl Iterator<Item = T>,
    len_of: fn(&T) -> usize,
    mut put: impl FnMut(Vec<T>),
) {
    let mut portion = Vec::new();
    let mut len_bytes = 0;
    for element in elements {
        len_bytes += len_of(&element);
        portion.push(element);
        if portion.len() >= ELEMENTS_MAX || len_bytes >= ELEMENTS_LEN_BYTES {
            put(std::mem::take(&mut portion));
            len_bytes = 0;
        }
    }
    if !portion.is_empty() {
        put(portion);
    }
}

/// Adds the changes that give the key this value and this expiry, whatever it had before.
pub(super) fn whole(held: Held<'_>, now: UnixMs, out: &mut Vec<Change>) {
    let key = Bytes::copy_from_slice(held.key);
    if let Value::String(text) = held.value {
        let expiry = held.expires_at_ms.map_or(Expiry::Never, Expiry::At);
        let encoding = text.string_encoding();
        return out.push(Change::PutString { key, value: text.to_bytes(), encoding, expiry });
    }
    let mut replaces = true;
    bug!(LOADED_VALUE_MERGED, replaces = false);
    if replaces {
        out.push(Change::Delete { key: key.clone() });
    }
    match held.value {
        Value::String(_) => unreachable!("a string is a single change"),
        Value::Hash(hash) => put_fields(&key, hash.fields(), out),
        Value::Set(set) => put_members(&key, set.iter(), out),
        Value::List(list) => {
            let end = crate::value::End::Right;
            let values = list.iter().map(Element::to_bytes);
            in_portions(values, Bytes::len, |values| {
                out.push(Change::Push { key: key.clone(), end, values });
            });
        }
        Value::SortedSet(set) => put_scores(&key, set.iter(), out),
        Value::Stream(stream) => {
            let changes = stream_changes(stream, now).into_iter();
            out.extend(changes.map(|change| Change::Stream { key: key.clone(), change }));
        }
    }
    out.extend(held.expires_at_ms.map(|at_ms| Change::ExpireAt { key, at_ms }));
}

/// Adds the changes that bring these elements of a value, and its expiry, up to date.
pub(super) fn elements(held: Held<'_>, names: &BTreeSet<Bytes>, out: &mut Vec<Change>) {
    let key = Bytes::copy_from_slice(held.key);
    // Removals follow additions, so that the key is never empty between them.
    match held.value {
        Value::Hash(hash) => {
            put_fields(&key, names.iter().filter_map(|name| hash.field(name)), out);
            let gone = names.iter().filter(|name| hash.field(name).is_none()).cloned();
            in_portions(gone, Bytes::len, |fields| {
                out.push(Change::RemoveFields { key: key.clone(), fields });
            });
        }
        Value::Set(set) => {
            put_members(&key, names.iter().filter(|name| set.contains(name)).cloned(), out);
            let gone = names.iter().filter(|name| !set.contains(name)).cloned();
            in_portions(gone, Bytes::len, |members| {
                out.push(Change::RemoveMembers { key: key.clone(), members });
            });
        }
        Value::SortedSet(set) => {
            put_scores(
                &key,
                names.iter().filter_map(|name| Some((&name[..], set.score(name)?))),
                out,
            );
            let gone = names.iter().filter(|name| set.score(name).is_none()).cloned();
            in_portions(gone, Bytes::len, |members| {
                out.push(Change::RemoveScores { key: key.clone(), members });
            });
        }
        Value::String(_) | Value::List(_) | Value::Stream(_) => {
            assert!(names.is_empty(), "only the expiry of these values changes by itself");
        }
    }
    out.push(match held.expires_at_ms {
        Some(at_ms) => Change::ExpireAt { key, at_ms },
        None => Change::Persist { key },
    });
}

fn put_fields<'a>(key: &Bytes, fields: impl Iterator<Item = Field<'a>>, out: &mut Vec<Change>) {
    let len_of = |field: &Field<'_>| field.name.len() + field.value.len();
    in_portions(fields, len_of, |fields| {
        for alike in fields.chunk_by(|left, right| left.expires_at_ms == right.expires_at_ms) {
            let key = key.clone();
            let pairs =
                alike.iter().map(|field| (field.name.to_bytes(), field.value.to_bytes())).collect();
            out.push(match alike[0].expires_at_ms {
                Some(at_ms) => Change::WriteFields { key, pairs, expiry: Expiry::At(at_ms) },
                None => Change::PutFields { key, pairs },
            });
        }
    });
}

fn put_members(key: &Bytes, members: impl Iterator<Item = Bytes>, out: &mut Vec<Change>) {
    in_portions(members, Bytes::len, |members| {
        out.push(Change::AddMembers { key: key.clone(), members });
    });
}

fn put_scores<'a>(
    key: &Bytes,
    scores: impl Iterator<Item = (&'a [u8], quorate_ranking::Score)>,
    out: &mut Vec<Change>,
) {
    let scores = scores.map(|(member, score)| (Bytes::copy_from_slice(member), score));
    in_portions(
        scores,
        |(member, _)| member.len(),
        |scores| {
            out.push(Change::PutScores { key: key.clone(), scores });
        },
    );
}

fn stream_changes(stream: &Stream, now: UnixMs) -> Vec<StreamChange> {
    let mut changes = Vec::new();
    for entry in stream.iter_from(StreamId::MIN) {
        let pairs =
            entry.pairs().flat_map(<[&[u8]; 2]>::from).map(Bytes::copy_from_slice).collect();
        changes.push(StreamChange::Add { id: entry.id, pairs });
    }
    changes.push(StreamChange::SetCounters(stream.counters()));
    for (name, group) in stream.groups() {
        let of_group = group_changes(group).into_iter();
        changes.extend(of_group.map(|change| StreamChange::Group { group: name.clone(), change }));
    }
    for (producer, receipt) in stream.receipts(now.0) {
        changes
            .push(StreamChange::Remember { producer: producer.clone(), receipt: receipt.clone() });
    }
    changes
}

fn group_changes(group: &StreamGroup) -> Vec<GroupChange> {
    let position = group.position();
    let mut pending: BTreeMap<&Bytes, Vec<_>> = BTreeMap::new();
    for entry in group.pending_from(StreamId::MIN) {
        pending.entry(&entry.consumer).or_default().push((
            entry.id,
            entry.delivered_ms,
            entry.deliveries,
        ));
    }
    let mut changes = vec![GroupChange::SetPosition(position)];
    for (name, consumer) in group.consumers() {
        let deliver = |now_ms, is_active, entries| GroupChange::Deliver {
            consumer: name.clone(),
            now_ms,
            is_active,
            position,
            entries,
        };
        // A delivery sets both times of a consumer, or only the one when it was last seen.
        changes.extend(consumer.active_ms.map(|active_ms| deliver(active_ms, true, Vec::new())));
        changes.push(deliver(consumer.seen_ms, false, Vec::new()));
        for entries in pending.remove(name).unwrap_or_default().chunks(ELEMENTS_MAX) {
            changes.push(deliver(consumer.seen_ms, false, entries.to_vec()));
        }
    }
    changes
}

/// Adds `by_ms` to all times in a change that an export sends.
pub(super) fn shift(change: &mut Change, by_ms: i64) {
    let add = |at_ms: &mut i64| *at_ms = at_ms.saturating_add(by_ms);
    match change {
        Change::ExpireAt { at_ms, .. }
        | Change::PutString { expiry: Expiry::At(at_ms), .. }
        | Change::WriteFields { expiry: Expiry::At(at_ms), .. } => add(at_ms),
        Change::Stream { change: StreamChange::Remember { receipt, .. }, .. } => {
            add(&mut receipt.at_ms);
        }
        Change::Stream {
            change: StreamChange::Group { change: GroupChange::Deliver { now_ms, entries, .. }, .. },
            ..
        } => {
            add(now_ms);
            entries.iter_mut().for_each(|(_, delivered_ms, _)| add(delivered_ms));
        }
        _ => {}
    }
}

pub(super) fn len(value: Value<'_>) -> usize {
    match value {
        Value::String(text) => text.bytes().len(),
        Value::Hash(hash) => hash.len(),
        Value::Set(set) => set.len(),
        Value::List(list) => list.len(),
        Value::SortedSet(set) => set.len(),
        Value::Stream(stream) => stream.len(),
    }
}

pub(super) fn summary(held: Held<'_>, now: UnixMs, has_digest: bool) -> Summary {
    Summary {
        len: len(held.value) as u64,
        digest: has_digest
            .then(|| link(digest::of(held.value.kind().as_bytes()), content_digest(held.value))),
        left_ms: held.expires_at_ms.map(|at_ms| at_ms.saturating_sub(now.0)),
    }
}

/// It depends neither on the form of the value, nor on its times, nor on the order of a hash table.
fn content_digest(value: Value<'_>) -> u64 {
    let of_field = |field: Field<'_>| {
        let expires = u64::from(field.expires_at_ms.is_some());
        under(under(expires, &field.name), &field.value)
    };
    match value {
        Value::String(text) => digest::of(text.bytes()),
        Value::Hash(hash) => hash.fields().map(of_field).fold(0, u64::wrapping_add),
        Value::Set(set) => set.iter().map(|member| digest::of(&member)).fold(0, u64::wrapping_add),
        Value::List(list) => list.iter().fold(0, |sum, element| under(sum, &element)),
        Value::SortedSet(set) => {
            // A zero has two signs, and a keyspace without a leader keeps only one of them.
            let bits = |score: quorate_ranking::Score| match score.get().to_bits() {
                zero if zero << 1 == 0 => 0,
                bits => bits,
            };
            set.iter().map(|(member, score)| under(bits(score), member)).fold(0, u64::wrapping_add)
        }
        Value::Stream(stream) => stream_digest(stream),
    }
}

fn stream_digest(stream: &Stream) -> u64 {
    let mut digest = digest::of(&stream.counters().encoded());
    for entry in stream.iter_from(StreamId::MIN) {
        digest = under(digest, &entry.id.encoded());
        digest = entry.pairs().flat_map(<[&[u8]; 2]>::from).fold(digest, under);
    }
    for (name, group) in stream.groups() {
        digest = under(under(digest, name), &group.position().encoded());
        digest = group.consumers().fold(digest, |digest, (consumer, _)| under(digest, consumer));
        for entry in group.pending_from(StreamId::MIN) {
            digest = under(under(digest, &(entry.id, entry.deliveries).encoded()), &entry.consumer);
        }
    }
    digest
}

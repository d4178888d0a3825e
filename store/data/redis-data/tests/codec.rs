//! The encoding of effects in the log: it round-trips, rejects noise, and never changes the meaning
//! of released bytes.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use proptest::prelude::*;
use quorate_ranking::Score;
use quorate_redis_data::value::{
    End, GroupChange, GroupPosition, Receipt, StreamChange, StreamCounters, StreamId,
    StringEncoding,
};
use quorate_redis_data::{Change, Effect, Expiry, decode_effects, encode_effects};
use quorate_types::codec::{DecodeError, Reader};
use std::path::PathBuf;

fn encoded(effects: &[Effect]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_effects(effects, &mut out);
    out
}

fn decoded(bytes: impl Into<Bytes>) -> Result<Vec<Effect>, DecodeError> {
    let mut reader = Reader::new(bytes.into());
    let effects = decode_effects(&mut reader)?;
    reader.finish()?;
    Ok(effects)
}

fn b(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn score(value: f64) -> Score {
    Score::new(value).unwrap()
}

/// One of each kind, with numbers that take more than a byte.
fn every_kind() -> Vec<Change> {
    let key = || b("k");
    let id = |ms| StreamId { ms, number: 300 };
    let stream = |change| Change::Stream { key: b("k"), change };
    let group = |change| stream(StreamChange::Group { group: b("g"), change });
    let all = || vec![b("x"), b(""), b("long enough to be a member")];
    vec![
        Change::Delete { key: key() },
        Change::Expire { key: key() },
        Change::ExpireAt { key: key(), at_ms: 1_700_000_000_000 },
        Change::Persist { key: key() },
        Change::Rename { key: key(), to: b("l") },
        Change::Copy { key: key(), to_database: 3, to: b("l") },
        Change::Move { key: key(), to_database: 15 },
        Change::Flush,
        Change::PutString {
            key: key(),
            value: b("v"),
            encoding: StringEncoding::Auto,
            expiry: Expiry::Kept,
        },
        Change::PutString {
            key: key(),
            value: b("1.5"),
            encoding: StringEncoding::Text,
            expiry: Expiry::Never,
        },
        Change::PutString {
            key: key(),
            value: b("v"),
            encoding: StringEncoding::Raw,
            expiry: Expiry::At(-5),
        },
        Change::Overwrite { key: key(), offset: 300, bytes: b("v") },
        Change::PutFields { key: key(), pairs: vec![(b("f"), b("v")), (b("g"), b(""))] },
        Change::RemoveFields { key: key(), fields: all() },
        Change::AddMembers { key: key(), members: all() },
        Change::RemoveMembers { key: key(), members: all() },
        Change::PutSet { key: key(), members: all() },
        Change::Push { key: key(), end: End::Left, values: all() },
        Change::Push { key: key(), end: End::Right, values: all() },
        Change::Pop { key: key(), end: End::Right, count: 200 },
        Change::SetAt { key: key(), index: 200, value: b("v") },
        Change::Insert { key: key(), index: 0, value: b("v") },
        Change::RemoveAt { key: key(), indices: vec![0, 5, 200] },
        Change::Keep { key: key(), start: 1, len: 200 },
        Change::PutScore { key: key(), member: b("m"), score: score(1000.0) },
        Change::PutScores { key: key(), scores: vec![(b("m"), score(0.1)), (b(""), score(-0.0))] },
        Change::RemoveScores { key: key(), members: all() },
        Change::RemoveBetween {
            key: key(),
            ends: Box::new([(b("z"), score(-2.5)), (b("a"), score(3.0))]),
        },
        Change::PutSortedSet {
            key: key(),
            scores: vec![(b("z"), score(f64::NEG_INFINITY)), (b("a"), score(1e300))],
        },
        stream(StreamChange::Add { id: id(300), pairs: vec![b("f"), b("v"), b("g"), b("")] }),
        stream(StreamChange::Trim { upto: id(300) }),
        stream(StreamChange::Delete { ids: vec![id(0), id(u64::MAX)] }),
        stream(StreamChange::SetCounters(StreamCounters {
            last: id(7),
            last_deleted: id(3),
            added: 300,
        })),
        group(GroupChange::SetPosition(GroupPosition { last: id(7), read: Some(0) })),
        group(GroupChange::Remove),
        group(GroupChange::Deliver {
            consumer: b("c"),
            now_ms: 1_700_000_000_000,
            is_active: true,
            position: GroupPosition { last: id(7), read: None },
            entries: vec![(id(7), -5, 300)],
        }),
        group(GroupChange::Acknowledge { ids: vec![id(300)] }),
        group(GroupChange::RemoveConsumer { consumer: b("c") }),
        stream(StreamChange::Remember {
            producer: b("p"),
            receipt: Receipt { message: b("m"), id: id(7), at_ms: 1_700_000_000_000 },
        }),
        Change::WriteFields { key: key(), pairs: vec![(b("f"), b("v"))], expiry: Expiry::At(300) },
        Change::SetFieldExpiry { key: key(), fields: all(), at_ms: Some(300) },
        Change::ExpireFields { key: key(), now_ms: 1_700_000_000_000, count_max: 300 },
    ]
}

fn fixture(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

/// The files stand for existing logs: a change here needs a new version. Later additions have files
/// of their own, so that no older file changes. `UPDATE=1` creates a missing file, and changes
/// none.
#[test]
fn version_1_is_what_it_was() {
    let numbered = (0u16..).zip(every_kind());
    let effects: Vec<_> =
        numbered.map(|(number, change)| Effect { database: number * 50, change }).collect();
    let (first, others) = effects.split_at(24);
    let (sorted_sets, others) = others.split_at(5);
    let (streams, fields) = others.split_at(10);
    for (name, effects) in [
        ("effects-1.bin", first),
        ("effects-1-sorted-sets.bin", sorted_sets),
        ("effects-1-streams.bin", streams),
        ("effects-1-fields.bin", fields),
    ] {
        let path = fixture(name);
        if !path.exists() && std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, encoded(effects)).unwrap();
        }
        let golden = std::fs::read(&path)
            .unwrap_or_else(|error| panic!("{}: {error}; UPDATE=1 makes it", path.display()));
        assert_eq!(encoded(effects), golden);
        assert_eq!(decoded(golden).unwrap(), effects);
    }
}

#[test]
fn invalid_data_is_refused() {
    let check = |bytes: &[u8], field: &'static str| {
        assert_eq!(decoded(bytes.to_vec()), Err(DecodeError::Invalid { field }), "{bytes:?}");
    };
    check(&[2, 0], "version");
    check(&[1, 1, 0, 0, 0], "effect");
    check(&[1, 1, 9, 0, 0], "effect");
    check(&[1, 1, 1, 0xff, 0xff, 4], "number");
    check(&[1, 1, 10, 0, 1, b'k', 0, 3, 0], "encoding");
    check(&[1, 1, 10, 0, 1, b'k', 0, 0, 3], "expiry");
    check(&[1, 1, 11, 0, 1, b'k', 0x80, 0x80, 0x80, 0x80, 2, 1, 0], "offset");
    check(&[1, 1, 32, 0, 1, b'k', 0], "members");
    check(&[1, 1, 41, 0, 1, b'k', 2, 1], "end");
    check(&[1, 1, 44, 0, 1, b'k', 2, 5, 5], "indices");
    check(&[1, 1, 50, 0, 1, b'k', 0, 0xff, 0xff, 3], "score");
    check(&[1, 1, 54, 0, 1, b'k', 0], "scores");
    check(&[1, 1, 54, 0, 1, b'k', 2, 1, b'b', 0, 1, b'a', 0], "scores");
    assert_eq!(decoded(vec![1, 200, 1]), Err(DecodeError::Truncated));
    assert_eq!(decoded(vec![1, 0, 7]), Err(DecodeError::Trailing { len_bytes: 1 }));
}

/// A score from any bits that represent a number.
fn any_score(bits: i64) -> Score {
    Score::new(f64::from_bits(bits as u64)).unwrap_or(score(1.5))
}

fn bytes() -> impl Strategy<Value = Bytes> {
    any::<Vec<u8>>().prop_map(Bytes::from)
}

/// Any kind, with any contents.
fn change() -> impl Strategy<Value = Change> {
    let parts =
        (bytes(), bytes(), prop::collection::vec(bytes(), 1..4), any::<i64>(), 0usize..1_000_000);
    (prop::sample::select(every_kind()), parts).prop_map(
        |(kind, (key, other, all, number, size))| match kind {
            Change::Delete { .. } => Change::Delete { key },
            Change::Expire { .. } => Change::Expire { key },
            Change::ExpireAt { .. } => Change::ExpireAt { key, at_ms: number },
            Change::Persist { .. } => Change::Persist { key },
            Change::Rename { .. } => Change::Rename { key, to: other },
            Change::Copy { to_database, .. } => Change::Copy { key, to_database, to: other },
            Change::Move { to_database, .. } => Change::Move { key, to_database },
            Change::Flush => Change::Flush,
            Change::PutString { encoding, expiry: Expiry::At(_), .. } => {
                Change::PutString { key, value: other, encoding, expiry: Expiry::At(number) }
            }
            Change::PutString { encoding, expiry, .. } => {
                Change::PutString { key, value: other, encoding, expiry }
            }
            Change::Overwrite { .. } => Change::Overwrite { key, offset: size, bytes: other },
            Change::PutFields { .. } => Change::PutFields {
                key,
                pairs: all.into_iter().map(|field| (field, other.clone())).collect(),
            },
            Change::RemoveFields { .. } => Change::RemoveFields { key, fields: all },
            Change::WriteFields { pairs, .. } => {
                Change::WriteFields { key, pairs, expiry: Expiry::At(number) }
            }
            Change::SetFieldExpiry { .. } => Change::SetFieldExpiry {
                key,
                fields: all,
                at_ms: (size % 2 == 0).then_some(number),
            },
            Change::ExpireFields { .. } => {
                Change::ExpireFields { key, now_ms: number, count_max: size }
            }
            Change::AddMembers { .. } => Change::AddMembers { key, members: all },
            Change::RemoveMembers { .. } => Change::RemoveMembers { key, members: all },
            Change::PutSet { .. } => Change::PutSet { key, members: all },
            Change::Push { end, .. } => Change::Push { key, end, values: all },
            Change::Pop { end, .. } => Change::Pop { key, end, count: size },
            Change::SetAt { .. } => Change::SetAt { key, index: size, value: other },
            Change::Insert { .. } => Change::Insert { key, index: size, value: other },
            Change::RemoveAt { .. } => {
                Change::RemoveAt { key, indices: (size..size + all.len()).collect() }
            }
            Change::Keep { .. } => Change::Keep { key, start: size, len: all.len() },
            Change::PutScore { .. } => {
                Change::PutScore { key, member: other, score: any_score(number) }
            }
            Change::PutScores { .. } => Change::PutScores {
                key,
                scores: all.into_iter().map(|member| (member, any_score(number))).collect(),
            },
            Change::RemoveScores { .. } => Change::RemoveScores { key, members: all },
            Change::RemoveBetween { .. } => {
                let last = all.into_iter().next().unwrap_or_default();
                Change::RemoveBetween {
                    key,
                    ends: Box::new([(other, any_score(number)), (last, any_score(!number))]),
                }
            }
            Change::PutSortedSet { .. } => {
                let scored =
                    (0..).zip(all).map(|(place, member)| (member, score(f64::from(place))));
                Change::PutSortedSet { key, scores: scored.collect() }
            }
            Change::Stream { change, .. } => Change::Stream { key, change },
        },
    )
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn effects_round_trip(database: u16, changes in prop::collection::vec(change(), 0..6)) {
        let effects: Vec<_> = changes.into_iter().map(|change| Effect { database, change }).collect();
        prop_assert_eq!(decoded(encoded(&effects)), Ok(effects));
    }

    #[test]
    fn noise_and_truncated_or_changed_effects_never_panic(
        change in change(),
        noise: Vec<u8>,
        position: prop::sample::Index,
        flip in 1u8..,
    ) {
        let whole = encoded(&[Effect { database: 7, change }]);
        let position = position.index(whole.len());
        prop_assert!(decoded(whole[..position].to_vec()).is_err());
        let mut changed = whole;
        changed[position] ^= flip;
        let _ = decoded(changed);
        let _ = decoded([&[1u8, 2][..], &noise].concat());
    }
}

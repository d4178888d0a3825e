//! The encoding of messages and log records: round trips, golden files of every kind, and random
//! input.
//!
//! The golden files in `fixtures/` pin the layout: every later version must read them. `UPDATE=1`
//! writes missing ones and never changes one.

use proptest::prelude::*;
use quorate_leaderless::{
    Acknowledgment, Body, Epoch, Fetch, Message, Placement, Record, RequestId, Rows, Update,
};
use quorate_types::codec::{Codec, DecodeError, decode_whole};
use quorate_types::{Bytes, Dot, NodeId, ReplicaId, VersionVector};
use std::path::PathBuf;

fn decode(bytes: impl Into<Bytes>) -> Result<Message, DecodeError> {
    decode_whole(bytes.into())
}

fn replica() -> impl Strategy<Value = ReplicaId> {
    (1..5u64, 1..u32::MAX)
        .prop_map(|(node, incarnation)| ReplicaId { node: NodeId(node), incarnation })
}

fn version() -> impl Strategy<Value = VersionVector> {
    proptest::collection::vec((replica(), any::<u64>()), 0..6)
        .prop_map(|entries| entries.into_iter().collect())
}

fn data() -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn update() -> impl Strategy<Value = Update> {
    (replica(), 1..u64::MAX, 0..1u64 << 62, version(), data()).prop_map(
        |(replica, sequence, time, dependencies, body)| {
            let dependencies = dependencies.iter().filter(|(other, _)| *other != replica).collect();
            Update { dot: Dot { replica, sequence }, time, dependencies, body }
        },
    )
}

fn body() -> impl Strategy<Value = Body> {
    let request = || (1..u64::MAX).prop_map(RequestId);
    let maybe = || proptest::option::of((1..u64::MAX).prop_map(RequestId));
    prop_oneof![
        (maybe(), proptest::collection::vec(update(), 0..4))
            .prop_map(|(request, updates)| Body::Updates { request, updates }),
        (maybe(), version(), version(), any::<i64>()).prop_map(
            |(request, version, durable, unix_ms)| {
                Body::Acknowledge(Acknowledgment { request, version, durable, unix_ms })
            }
        ),
        request().prop_map(|request| Body::Query { request }),
        (request(), version(), any::<u64>()).prop_map(|(request, version, sequence)| Body::Fetch(
            Fetch { request, version, sequence }
        )),
        (request(), any::<u64>(), any::<u64>(), version(), data(), any::<bool>()).prop_map(
            |(request, sequence, state, version, data, is_last)| {
                Body::Rows(Rows { request, sequence, state, version, data, is_last })
            }
        ),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    (1..u32::MAX, any::<u64>(), body()).prop_map(|(incarnation, epoch, body)| Message {
        incarnation,
        epoch: Epoch(epoch),
        body,
    })
}

/// Of three replicas, one has left for good and two are new, which have copied the data. One of
/// these has arrived.
fn moving() -> Placement {
    let mut placement = Placement::new([1, 2, 300].map(NodeId));
    placement.move_to(&[1, 2, 4, 5].map(NodeId).into_iter().collect(), |node| node == NodeId(300));
    placement.replicas.next.remove(&NodeId(300));
    placement.on_arrived(NodeId(5), Epoch(1));
    placement
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn messages_survive_the_wire(message in message()) {
        prop_assert_eq!(decode(message.encoded()), Ok(message));
    }

    #[test]
    fn records_survive_the_disk(update in update(), replica in replica(), version in version()) {
        let replicas = Record::Replicas(moving().replicas);
        for record in [Record::Update(update), Record::Incarnation(replica), replicas, Record::RowsMerged(version)] {
            prop_assert_eq!(decode_whole(record.encoded().into()), Ok(record));
        }
    }

    #[test]
    fn truncated_and_extended_messages_are_refused(message in message(), cut: prop::sample::Index) {
        let bytes = Bytes::from(message.encoded());
        prop_assert!(decode(bytes.slice(..cut.index(bytes.len()))).is_err());
        let longer = Bytes::from([&bytes[..], &[0]].concat());
        prop_assert_eq!(decode(longer), Err(DecodeError::Trailing { len_bytes: 1 }));
    }

    #[test]
    fn noise_is_refused_or_well_formed(noise: Vec<u8>) {
        if let Ok(message) = decode(noise) {
            prop_assert_eq!(decode(message.encoded()), Ok(message));
        }
    }
}

#[test]
fn an_update_that_could_never_be_delivered_is_refused() {
    let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
    let check = |sequence, time, after: Option<u64>| {
        let dependencies = after.map(|sequence| (replica, sequence)).into_iter().collect();
        let update =
            Update { dot: Dot { replica, sequence }, time, dependencies, body: Bytes::new() };
        decode_whole::<Record>(Record::Update(update).encoded().into()).is_ok()
    };
    assert!(check(1, 1, None));
    assert!(!check(1, u64::MAX, None), "no later update could follow");
    assert!(!check(0, 1, None), "updates are counted from 1");
    assert!(!check(1, 1, Some(5)), "an update depends on itself");
}

fn fixture(name: &str, bytes: &Bytes) -> Bytes {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name);
    if !path.exists() && std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, bytes).expect("the file can be written");
    }
    let golden = std::fs::read(&path);
    golden.unwrap_or_else(|error| panic!("{}: {error}; UPDATE=1 writes it", path.display())).into()
}

#[test]
fn golden_files_of_every_kind_are_read_and_written_alike() {
    let replica = |node, incarnation| ReplicaId { node: NodeId(node), incarnation };
    let version: VersionVector =
        [(replica(1, 1), 300), (replica(1, 2), 0), (replica(1 << 40, 1), 7)].into_iter().collect();
    let request = RequestId(u64::MAX >> 1);
    let data = Bytes::from_static(b"data");
    let update = Update {
        dot: Dot { replica: replica(2, 3), sequence: 301 },
        time: 1_700_000_000_000 << 16,
        dependencies: version.clone(),
        body: data.clone(),
    };
    let has = Acknowledgment {
        request: None,
        version: version.clone(),
        durable: VersionVector::new(),
        unix_ms: -1,
    };
    let rows =
        Rows { request, sequence: 2, state: 300, version: version.clone(), data, is_last: true };
    let messages = [
        ("updates", Body::Updates { request: Some(request), updates: vec![update.clone()] }),
        ("acknowledge", Body::Acknowledge(has)),
        ("query", Body::Query { request }),
        ("fetch", Body::Fetch(Fetch { request, version, sequence: 2 })),
        ("rows", Body::Rows(rows)),
        ("backpressure", Body::Backpressure),
    ];
    for (name, body) in messages {
        let message = Message { incarnation: 3, epoch: Epoch(300), body };
        let bytes = Bytes::from(message.encoded());
        let golden = fixture(&format!("message_{name}.bin"), &bytes);
        assert_eq!(golden, bytes, "{name} is written as ever");
        assert_eq!(decode(golden), Ok(message), "{name} is read as ever");
    }
    let records = [
        ("update", Record::Update(update)),
        ("incarnation", Record::Incarnation(replica(2, 3))),
        ("replicas", Record::Replicas(moving().replicas)),
        (
            "rows_merged",
            Record::RowsMerged([(replica(1, 2), 300), (replica(4, 1), 0)].into_iter().collect()),
        ),
    ];
    for (name, record) in records {
        let bytes = Bytes::from(record.encoded());
        let golden = fixture(&format!("record_{name}.bin"), &bytes);
        assert_eq!(golden, bytes, "{name} is written as ever");
        assert_eq!(decode_whole(golden), Ok(record), "{name} is read as ever");
    }
}

#[test]
fn damaged_messages_are_refused() {
    let check = |bytes: &'static [u8], expect| assert_eq!(decode(bytes), Err(expect));
    check(&[99, 1, 0], DecodeError::Invalid { field: "message kind" });
    check(&[3, 0, 0, 1], DecodeError::Invalid { field: "incarnation" });
    check(&[4, 1, 0, 1, 1, 0, 1, 5, 0], DecodeError::Invalid { field: "version" });
    check(&[1, 1, 0, 0, 255, 1], DecodeError::Truncated);
    check(&[3, 1, 0, 1, 0], DecodeError::Trailing { len_bytes: 1 });
}

#[test]
fn a_placement_is_read_as_written() {
    for replication_factor in [None, Some(3)] {
        let placement = Placement { replication_factor, ..moving() };
        assert_eq!(decode_whole(placement.encoded().into()), Ok(placement));
    }
}

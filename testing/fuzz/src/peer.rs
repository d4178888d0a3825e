//! Messages that a node receives from other nodes. The first byte selects the layer.
//!
//! Messages are only decoded: Raft trusts its members, and stops a node that is sent an impossible
//! one.

use crate::repository;
use quorate_driver::{Sample, fuzzing};
use quorate_kv::{Command, Envelope, Kv, PutRequest};
use quorate_node::{PeerMessage, RedisEntry};
use quorate_table::MemoryTables;
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, LogIndex, Term};

const MESSAGE: u8 = 0;
const HANDSHAKE: u8 = 1;
const FRAMES: u8 = 2;
const REDIS_ENTRY: u8 = 3;
/// Log entries of an etcd keyspace, each after its length. They are applied.
const ENTRIES: u8 = 4;

pub(crate) fn run(input: &[u8]) {
    let Some((layer, input)) = input.split_first() else { return };
    let bytes = Bytes::copy_from_slice(input);
    match *layer {
        MESSAGE => {
            // A group, the message, and two times.
            let body = [&[1], input, &[0; 16]].concat();
            let head = [body.len() as u32, crc32c::crc32c(&body)].map(u32::to_le_bytes).concat();
            fuzzing::peer_messages(&[head, body].concat()).iter().for_each(check_message);
        }
        HANDSHAKE => fuzzing::handshake(input),
        FRAMES => drop(fuzzing::peer_messages(input)),
        REDIS_ENTRY => drop(RedisEntry::decode(bytes)),
        ENTRIES => apply(bytes),
        _ => drop(decode_whole::<Sample>(bytes)),
    }
}

fn check_message(message: &PeerMessage) {
    let encoded = message.encoded();
    let again: PeerMessage =
        decode_whole(encoded.clone().into()).expect("a message can be passed on");
    assert_eq!((again.encoded(), again.data_len_bytes()), (encoded, message.data_len_bytes()));
}

fn apply(mut rest: Bytes) {
    let mut kv = Kv::open(Box::new(MemoryTables::new())).expect("the tables are empty");
    while let Some(len) = rest.first().map(|len| rest.len().min(1 + usize::from(*len))) {
        let Ok(envelope) = Envelope::decode(rest.split_to(len).slice(1..)) else { continue };
        let index: LogIndex = kv.applied().0.next();
        kv.apply(index, Term(1), Some(&envelope)).expect("memory does not fail");
    }
    quorate_kv::verify(&kv.commit().expect("memory does not fail").view)
        .expect("the store is intact");
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (folder, prefix, head) in [
        ("store/replication/consensus/fixtures", "message_", &[MESSAGE, 1][..]),
        ("store/replication/leaderless/fixtures", "message_", &[MESSAGE, 4]),
        ("store/data/redis-data/fixtures", "effects-", &[REDIS_ENTRY, 3, 1, 1, 1]),
    ] {
        seeds.extend(repository::files(folder, prefix).iter().map(|file| [head, file].concat()));
    }
    for (kind, inner) in (2..=10).flat_map(|kind| (0..8).map(move |inner| (kind, inner))) {
        seeds.push(vec![MESSAGE, kind, inner, 1, 1, 1, 1, 1, 1]);
    }
    for purpose in [b"QRPEER", b"QRINIT", b"QRFIND"] {
        seeds.push(
            [&[HANDSHAKE], &purpose[..], &fuzzing::PROTOCOL_VERSION.to_le_bytes(), &[0; 120]]
                .concat(),
        );
    }
    let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let entry = |command: Command| {
        let entry = Envelope::by_node(command).encode();
        [&[entry.len() as u8], &entry[..]].concat()
    };
    let start = [entry(Command::Put(put)), entry(Command::SessionOpen)].concat();
    // The last byte of a tick is the kind of the command.
    let tick = entry(Command::Tick);
    for (kind, len) in (0..24).flat_map(|kind| (0..6).map(move |len| (kind, len))) {
        let fields = vec![1; usize::from(len)];
        seeds.push(
            [&[ENTRIES], &start[..], &[tick[0] + len], &tick[1..tick.len() - 1], &[kind], &fields]
                .concat(),
        );
    }
    seeds.extend([vec![FRAMES; 16], [vec![u8::MAX], Sample::default().encoded()].concat()]);
    seeds
}

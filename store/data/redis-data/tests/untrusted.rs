//! No page that passes `Values::is_safe` panics, divides the replicas, or leaves rows that cannot
//! be loaded.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::transfer::{Pass, TransferResponse, Values};
use quorate_redis_data::value::{
    End, GroupChange, GroupPosition, Receipt, StreamChange, StreamCounters, StreamId,
    StringEncoding,
};
use quorate_redis_data::{
    Change, Command, Dataset, Effect, Expiry, LocalExport, UnixMs, parse_score,
};
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_testkit::seeds;
use quorate_types::Rng;

const NOW: UnixMs = UnixMs(1_800_000_000_000);
/// What clients do with the loaded keys afterward.
const COMMANDS: [&str; 14] = [
    "DUMP k",
    "PTTL k",
    "HPTTL k FIELDS 1 a",
    "HGETALL k",
    "ZRANGE k 0 -1",
    "LPOP k",
    "SPOP k",
    "XINFO STREAM k FULL",
    "XINFO CONSUMERS k a",
    "XINFO GROUPS k",
    "XPENDING k a - + 10",
    "XADD k * f v",
    "XREADGROUP GROUP a b STREAMS k >",
    "XAUTOCLAIM k a b 0 0",
];

fn pick<T: Clone>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize].clone()
}

fn name(rng: &mut Rng) -> Bytes {
    pick(rng, &["", "a", "a", "b", "7", &"long".repeat(80)]).to_owned().into()
}

fn several<T>(rng: &mut Rng, mut one: impl FnMut(&mut Rng) -> T) -> Vec<T> {
    (0..rng.below(4)).map(|_| one(rng)).collect()
}

fn time(rng: &mut Rng) -> i64 {
    pick(rng, &[i64::MIN, -(1 << 46), 0, NOW.0 - 1, NOW.0 + 1000, 1 << 47, i64::MAX])
}

fn count(rng: &mut Rng) -> u64 {
    pick(rng, &[0, 1, 9, i64::MAX.unsigned_abs(), 3 << 62])
}

fn id(rng: &mut Rng) -> StreamId {
    let small = StreamId { ms: rng.below(9), number: rng.below(2) };
    pick(rng, &[StreamId::MIN, small, small, small, small, StreamId::MAX])
}

fn stream_change(rng: &mut Rng) -> StreamChange {
    let position = GroupPosition { last: id(rng), read: Some(count(rng)) };
    match rng.below(6) {
        0 | 1 => StreamChange::Add { id: id(rng), pairs: vec![name(rng), name(rng)] },
        2 => StreamChange::SetCounters(StreamCounters {
            last: id(rng),
            last_deleted: id(rng),
            added: count(rng),
        }),
        3 => StreamChange::Group { group: name(rng), change: GroupChange::SetPosition(position) },
        4 => {
            let change = GroupChange::Deliver {
                consumer: name(rng),
                now_ms: time(rng),
                is_active: rng.chance(1, 2),
                position,
                entries: several(rng, |rng| (id(rng), time(rng), count(rng))),
            };
            StreamChange::Group { group: name(rng), change }
        }
        _ => {
            let receipt = Receipt { message: name(rng), id: id(rng), at_ms: time(rng) };
            StreamChange::Remember { producer: name(rng), receipt }
        }
    }
}

fn change(rng: &mut Rng) -> Change {
    let key = Bytes::from("k");
    let pair = |rng: &mut Rng| (name(rng), name(rng));
    let at = Expiry::At(time(rng));
    let expiry = pick(rng, &[Expiry::Kept, Expiry::Never, at, at]);
    match rng.below(30) {
        0 => Change::Delete { key },
        1 => Change::ExpireAt { key, at_ms: time(rng) },
        2 => Change::PutString { key, value: name(rng), encoding: StringEncoding::Auto, expiry },
        3 => Change::PutFields { key, pairs: several(rng, pair) },
        4 => Change::WriteFields { key, pairs: several(rng, pair), expiry },
        5 => Change::AddMembers { key, members: several(rng, name) },
        6 => Change::Push { key, end: End::Right, values: several(rng, name) },
        7 => {
            let score = |rng: &mut Rng| parse_score(pick(rng, &["0", "-1", "inf"]).as_bytes());
            Change::PutScores { key, scores: several(rng, |rng| (name(rng), score(rng).unwrap())) }
        }
        8 => Change::Overwrite { key, offset: usize::MAX / 2, bytes: name(rng) },
        9 => Change::Move { key, to_database: 999 },
        10 => Change::PutSet { key, members: Vec::new() },
        _ => Change::Stream { key, change: stream_change(rng) },
    }
}

fn run(dataset: &mut Dataset, line: &'static str) -> Vec<Effect> {
    let command = Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap();
    dataset.begin_entry();
    dataset.evaluate(NOW, 1, &command).effects
}

#[test]
fn a_safe_page_leaves_a_sound_shard() {
    for seed in seeds(1000) {
        let rng = &mut Rng::new(seed);
        let mut leader = Dataset::new(1);
        let mut follower = Dataset::new(1);
        let mut tables = MemoryTables::new();

        for _ in 0..30 {
            let effects = vec![Effect { database: 0, change: change(rng) }];
            let page = Values { effects, is_absolute: true, ..Values::default() };
            let mut applied = Vec::new();
            if rng.chance(1, 4) {
                applied = run(&mut leader, pick(rng, &COMMANDS));
            } else if page.is_safe() {
                leader.begin_entry();
                leader.load_values(NOW, &page, &mut applied);
            }
            follower.apply_all(NOW, &applied);

            let mut batch = Batch::new();
            follower.stage(&mut batch, u64::MAX);
            tables.commit(batch).unwrap();
            follower = Dataset::load(&tables, 1).unwrap();
            leader.check_invariants();
            assert_eq!(leader.state_hash(), follower.state_hash(), "seed {seed}: {page:?}");
        }
    }
}

#[test]
fn an_export_is_safe() {
    let mut source = Dataset::new(1);
    for line in [
        "SET string 1 PXAT 9223372036854775807",
        "HSET hash a 1 b 2",
        "HPEXPIREAT hash 70368744177663 FIELDS 1 a",
        "SADD set a",
        "RPUSH list a",
        "ZADD zset inf a",
        "XADD stream IDMP producer message * f v",
        "XADD stream * f v",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group consumer STREAMS stream >",
        "XGROUP CREATE empty group $ MKSTREAM",
    ] {
        assert!(!run(&mut source, line).is_empty(), "{line}");
    }

    let mut copy = Dataset::new(1);
    let mut export = LocalExport::begin(&mut source);
    for pass in [Pass::Copy, Pass::Compare] {
        while let Some(page) = export.read(&mut source, pass).unwrap() {
            assert!(page.is_safe(), "{page:?}");
            assert_eq!(copy.load_values(NOW, &page, &mut Vec::new()), TransferResponse::Loaded);
        }
    }
}

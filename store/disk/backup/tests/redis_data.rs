//! Whatever state commands can reach comes back equal, by each way that Redis data takes.
//!
//! The states are read with the commands of clients, not with the digests that the loader compares.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_backup::{DumpReader, DumpWriter, Mirror, ValueFile};
use quorate_crdt::MergedData;
use quorate_redis_data::rdb::Reader;
use quorate_redis_data::transfer::{Pass, Target, TransferResponse};
use quorate_redis_data::{Command, DATABASES_DEFAULT, Dataset, LocalExport, UnixMs, as_commands};
use quorate_redis_oracle::{Step, sequence};
use quorate_resp::Reply;
use quorate_table::MemoryTables;
use quorate_testkit::seeds;
use quorate_types::{Bytes, Dot, NodeId, ReplicaId, Rng};
use std::collections::BTreeMap;

const SEQUENCES: u64 = 400;
const NOW: UnixMs = UnixMs(1_700_000_000_000);
/// Commands that take counters, ids, scores and deadlines to their limits, and beyond.
const EXTREMES: [&str; 10] = [
    "XADD x 1-1 f v, XSETID x 1-1 ENTRIESADDED MAX, XADD x 2-1 f v",
    "XADD x 3-1 f v, XGROUP CREATE x g 0, XCLAIM x g ann 0 3-1 FORCE RETRYCOUNT MAX, XCLAIM x g bob 0 3-1",
    "XAUTOCLAIM x g ann 0 0, XREADGROUP GROUP g ann STREAMS x 0",
    "XADD y 1-1 f v, XADD y 2-1 f v, XGROUP CREATE y g 1-1 ENTRIESREAD MAX, XREADGROUP GROUP g ann STREAMS y >",
    "XADD w 18446744073709551615-18446744073709551615 f v, XDEL w 18446744073709551615-18446744073709551615",
    "XGROUP CREATE v g $ MKSTREAM",
    "XADD u 1-1 f v, XGROUP CREATE u g 0, XREADGROUP GROUP g ann STREAMS u >, XTRIM u MAXLEN 0, XSETID u 0-1",
    "ZADD z inf a -inf b 1.7976931348623157e308 c 2.2250738585072014e-308 d 0.1 e",
    "SET n MAX, PEXPIREAT n MAX, SADD s MAX -9223372036854775808",
    "HSET h a 1 b 2, HPEXPIREAT h 70368744177663 FIELDS 1 a",
];

fn words(line: &str) -> Vec<Bytes> {
    line.replace(" MAX ", " 9223372036854775807 ")
        .split_whitespace()
        .map(|word| word.to_owned().into())
        .collect()
}

/// The commands of a seed, in groups.
fn generated(seed: u64) -> Vec<Vec<Vec<Bytes>>> {
    let mut rng = Rng::new(seed);
    let mut groups = Vec::new();
    for step in sequence(seed) {
        groups.push(match step {
            Step::One(command) => vec![command],
            Step::Together(commands) => commands,
        });
        if rng.chance(1, 8) {
            let lines = EXTREMES[rng.below(EXTREMES.len() as u64) as usize].split(',');
            groups.push(lines.map(|line| words(&format!("{line} "))).collect());
        }
    }
    groups
}

fn run(dataset: &mut Dataset, commands: Vec<Vec<Bytes>>) {
    for command in commands.into_iter().filter_map(|command| Command::parse(command, 0).ok()) {
        dataset.begin_entry();
        dataset.evaluate(NOW, 1, &command);
    }
}

fn state(seed: u64) -> Dataset {
    let mut dataset = Dataset::new(DATABASES_DEFAULT);
    generated(seed).into_iter().for_each(|commands| run(&mut dataset, commands));
    dataset
}

fn read(dataset: &Dataset, database: u16, key: &[u8], line: &str, name: &[u8]) -> Reply {
    let word = |word: Bytes| match &word[..] {
        b"key" => Bytes::copy_from_slice(key),
        b"name" => Bytes::copy_from_slice(name),
        _ => word,
    };
    dataset.read(
        NOW,
        0,
        &Command::parse(words(line).into_iter().map(word).collect(), database).unwrap(),
    )
}

/// What clients can read of each key. The order of fields and members is left out.
fn contents(dataset: &Dataset) -> BTreeMap<(u16, Vec<u8>), Vec<String>> {
    const WHOLE: [&str; 7] = [
        "PEXPIRETIME key",
        "GET key",
        "LRANGE key 0 -1",
        "ZRANGE key 0 -1 WITHSCORES",
        "SORT_RO key ALPHA",
        "XRANGE key - +",
        "XINFO GROUPS key",
    ];
    let mut contents = BTreeMap::new();
    for (database, key) in (0..dataset.databases())
        .flat_map(|number| dataset.keys(number, NOW).map(move |key| (number, key)))
    {
        let shown = |line: &str, name: &[u8]| {
            // As in Redis, the sign of a zero depends on the size that a sorted set had when it got
            // the member.
            format!("{line} {name:?}: {:?}", read(dataset, database, key, line, name))
                .replace("Double(-0.0)", "Double(0.0)")
        };
        let mut lines: Vec<String> = WHOLE.map(|line| shown(line, b"")).into();
        lines.push(shown("XPENDING key g - + 99", b""));
        if let Reply::Array(fields) = read(dataset, database, key, "HKEYS key", b"") {
            for field in fields {
                let Reply::Bulk(name) = field else { panic!("a field is a string") };
                lines.extend(
                    ["HGET key name", "HPEXPIRETIME key FIELDS 1 name"]
                        .map(|line| shown(line, &name)),
                );
            }
        }
        lines.retain(|line| !line.contains("WRONGTYPE"));
        lines.sort();
        contents.insert((database, key.to_vec()), lines);
    }
    contents
}

fn stored(dataset: &Dataset, is_wanted: &dyn Fn(u16, &[u8]) -> bool) -> ValueFile {
    let mut file = ValueFile::new().unwrap();
    file.add(dataset.clone(), NOW, is_wanted).unwrap();
    file
}

fn read_dump(dump: &[u8], into: &mut DumpReader) -> Result<(), String> {
    let mut reader = Reader::new(dump).unwrap();
    std::iter::from_fn(|| reader.next().unwrap())
        .try_for_each(|item| into.add(item))
        .map_err(|error| error.to_string())
}

#[test]
fn a_backup_and_a_dump_file_bring_each_state_back() {
    for seed in seeds(SEQUENCES) {
        let source = state(seed);
        let backup = stored(&source, &|_, _| true);
        assert_eq!(
            contents(&backup.datasets().next().unwrap().unwrap()),
            contents(&source),
            "backup, seed {seed}"
        );

        let mut dump = DumpWriter::new(Vec::new(), NOW).unwrap();
        dump.add(&source, 0).unwrap();
        let mut reader = DumpReader::new(NOW, NOW, None).unwrap();
        assert_eq!(read_dump(&dump.finish().unwrap(), &mut reader), Ok(()), "seed {seed}");
        let mut mirror = Mirror::of(&reader.finish().unwrap()).unwrap();
        assert_eq!(contents(&mirror.dataset), contents(&source), "dump file, seed {seed}");
        assert_eq!(mirror.update(&backup).unwrap(), 0, "digests, seed {seed}");
    }
}

/// A copy and an import take this way.
#[test]
fn an_export_follows_each_change() {
    for seed in seeds(SEQUENCES) {
        let mut source = Dataset::new(DATABASES_DEFAULT);
        let mut destination = source.clone();
        let mut export = LocalExport::begin(&mut source);
        let mut pass = Pass::Copy;
        for commands in generated(seed) {
            run(&mut source, commands);
            while let Some(page) = export.read(&mut source, pass).transpose() {
                let Ok(page) = page else {
                    // After a change of a whole database, a job begins again.
                    destination = Dataset::new(DATABASES_DEFAULT);
                    export = LocalExport::begin(&mut source);
                    pass = Pass::Copy;
                    continue;
                };
                destination.begin_entry();
                assert_eq!(
                    destination.load_values(NOW, &page, &mut Vec::new()),
                    TransferResponse::Loaded
                );
            }
            pass = Pass::Follow;
        }
        assert_eq!(contents(&destination), contents(&source), "seed {seed}");
    }
}

#[test]
fn a_keyspace_without_a_leader_gets_all_that_it_can_hold() {
    let target = Target { has_leader: false, is_sharded: false };
    for seed in seeds(SEQUENCES) {
        let source = state(seed);
        let fits = |database, key: &[u8]| {
            source.obstacle(target, database, source.get(database, key).unwrap()).is_none()
        };
        let mut destination = MergedData::new(DATABASES_DEFAULT, "eventual");
        for (sequence, page) in (1..).zip(stored(&source, &fits).values()) {
            let commands = as_commands(&page.unwrap()).unwrap();
            destination
                .evaluate(
                    &MemoryTables::new(),
                    Dot { replica: ReplicaId { node: NodeId(1), incarnation: 1 }, sequence },
                    NOW.0,
                    0,
                    &commands,
                )
                .unwrap();
        }
        let mut expected = contents(&source);
        expected.retain(|(database, key), _| fits(*database, key));
        assert_eq!(contents(destination.dataset()), expected, "seed {seed}");
    }
}

#[test]
fn an_old_file_is_read_but_not_twice() {
    // Version 3 with a zipmap. Its value has two unused bytes.
    let dump = b"REDIS0003\xfe\x00\x09\x01h\x0a\x01\x01f\x02\x02ab..\xff\xff";
    let mut reader = DumpReader::new(NOW, NOW, None).unwrap();
    read_dump(dump, &mut reader).unwrap();
    assert!(read_dump(dump, &mut reader).unwrap_err().contains("occurs twice"));
    let mirror = Mirror::of(&reader.finish().unwrap()).unwrap();
    assert_eq!(read(&mirror.dataset, 0, b"h", "HGET key f", b""), Reply::text("ab"));
}

#[test]
fn a_key_is_not_read_twice_after_it_has_left_the_memory() {
    let mut source = Mirror::default();
    source.execute(0, vec!["SET".into(), "large".into(), vec![7; 9 << 20].into()], NOW).unwrap();
    let mut dump = DumpWriter::new(Vec::new(), NOW).unwrap();
    dump.add(&source.dataset, 0).unwrap();
    let dump = dump.finish().unwrap();

    let mut reader = DumpReader::new(NOW, NOW, None).unwrap();
    read_dump(&dump, &mut reader).and_then(|()| read_dump(&dump, &mut reader)).unwrap();
    let refusal = reader.finish().err().unwrap().to_string();
    assert!(refusal.contains("\"large\" in database 0 occurs twice"), "{refusal}");
}

#[test]
fn a_key_in_a_mirror_outlives_its_deadline_until_its_renewal_arrives() {
    let mut mirror = Mirror::default();
    for line in ["SET a 1 PXAT 5", "INCR a", "PEXPIREAT a 1700000000009", "SETEX b 7 x"] {
        mirror.execute(0, words(line), NOW).unwrap();
    }
    assert_eq!(read(&mirror.dataset, 0, b"a", "GET key", b""), Reply::text("2"));
    assert_eq!(read(&mirror.dataset, 0, b"b", "TTL key", b""), Reply::Integer(7));
}

//! Stored rows keep their meaning, and damaged rows are reported.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, UnixMs};
use quorate_table::{Batch, MemoryTables, TableError, TableId, Tables};
use quorate_types::StateHash;
use std::fmt::Write;
use std::path::PathBuf;

fn numbers(prefix: &str, count: usize) -> String {
    (0..count).fold(String::new(), |text, number| format!("{text} {prefix}{number}"))
}

/// A dataset with a value of each type and form, except sorted sets and streams.
fn every_kind() -> Dataset {
    let lines = [
        "SET whole 12".to_owned(),
        "INCRBYFLOAT printed 0.5".to_owned(),
        "APPEND edited abc".to_owned(),
        "APPEND edited de".to_owned(),
        "PEXPIREAT edited 4000000000000".to_owned(),
        "HSET packed b 1 a 2".to_owned(),
        format!("HSET small long {}", "v".repeat(65)),
        format!("HSET large{}", numbers("f", 136)),
        format!("HSET large long {}", "v".repeat(65)),
        "HDEL large f4".to_owned(),
        "HPEXPIREAT large 4000000000000 FIELDS 1 f2".to_owned(),
        "HSETEX expiring PXAT 4000000000000 FIELDS 1 a 1".to_owned(),
        format!("SADD loose {}", "m".repeat(65)),
        "SADD integers -7 300 5".to_owned(),
        "SADD members x 1".to_owned(),
        format!("SADD many{}", numbers("m", 129)),
        "RPUSH short a b a".to_owned(),
        format!("RPUSH long{}", numbers("e", 260)),
        "LPUSH long first".to_owned(),
        "COPY short short DB 2".to_owned(),
    ];
    dataset(&lines)
}

fn sorted_sets() -> Dataset {
    let scored = (0..130)
        .fold(String::new(), |text, number| format!("{text} {} m{number}", number * 37 % 50));
    dataset(&[
        "ZADD small 1 a -2.5 b inf c".to_owned(),
        format!("ZADD large{scored}"),
        "ZADD large -0 zero".to_owned(),
        "ZREM large m7".to_owned(),
        format!("ZADD long 3 {} 1 short", "m".repeat(65)),
    ])
}

/// A dataset with streams, which have a golden file of their own.
fn streams() -> Dataset {
    let mut lines: Vec<String> =
        (1..110).map(|number| format!("XADD long {number}-* name {number}")).collect();
    lines.extend(
        [
            "XADD long 200 name 1 other 2",
            "XDEL long 50",
            "XGROUP CREATE long readers 4",
            "XREADGROUP GROUP readers one COUNT 3 STREAMS long >",
            "XREADGROUP GROUP readers two COUNT 2 STREAMS long >",
            "XACK long readers 6",
            "XGROUP CREATE empty others $ MKSTREAM",
        ]
        .map(str::to_owned),
    );
    dataset(&lines)
}

fn dataset(lines: &[String]) -> Dataset {
    let mut dataset = Dataset::new(3);
    for line in lines {
        let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let command = Command::parse(args, 0).unwrap();
        assert!(!dataset.evaluate(UnixMs(0), 0, &command).effects.is_empty(), "{line}");
    }
    dataset
}

/// A table's number, a key and a value.
type Row = (u8, Vec<u8>, Vec<u8>);

fn rows(mut dataset: Dataset) -> Vec<Row> {
    let mut batch = Batch::new();
    dataset.stage(&mut batch, u64::MAX);
    let row = |change: quorate_table::Change| {
        (change.table.0, change.key.to_vec(), change.value.unwrap().to_vec())
    };
    let mut rows: Vec<Row> = batch.into_iter().map(row).collect();
    rows.sort();
    rows
}

fn load(rows: &[Row]) -> Result<Dataset, TableError> {
    let mut batch = Batch::new();
    for (table, key, value) in rows {
        batch.put(TableId(*table), key.clone().into(), value.clone().into());
    }
    let mut tables = MemoryTables::new();
    tables.commit(batch)?;
    Dataset::load(&tables, 1)
}

/// A change of these files needs a new format. `UPDATE=1` creates a missing file, and changes none.
#[test]
fn format_3_is_what_it_was() {
    // Replicas of different builds compare the hashes.
    let check = |name: &str, make: fn() -> Dataset, hash| {
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name);
        let actual = rows(make()).iter().fold(String::new(), |mut text, (table, key, value)| {
            writeln!(text, "{table} {} = {}", key.escape_ascii(), value.escape_ascii()).unwrap();
            text
        });
        if !path.exists() && std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &actual).unwrap();
        }
        let golden = std::fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("{}: {error}; UPDATE=1 makes it", path.display()));
        assert_eq!(actual, golden);
        let dataset = load(&rows(make())).unwrap();
        assert_eq!(dataset.state_hash(), make().state_hash());
        assert_eq!(dataset.state_hash(), StateHash(hash));
        assert_eq!(dataset.databases(), 3, "a dataset keeps the databases that it has");
        dataset.check_invariants();
    };
    check("rows-3.txt", every_kind, 0x61de_9933_b4dd_e179_84e5_2595_5c53_fd8e);
    check("rows-3-sorted-sets.txt", sorted_sets, 0xb2f7_2946_7a88_9d25_10b6_9929_ecb3_7e04);
    check("rows-3-streams.txt", streams, 0xc902_1ec8_e86f_9fb4_45fa_5ff4_055f_f5ab);
}

/// Each page is truncated, changed in one bit, or removed. The result is an error, or a dataset
/// that works.
#[test]
fn damage_is_an_error_and_no_panic() {
    let refused: usize =
        [every_kind(), sorted_sets(), streams()].map(|dataset| damage(&rows(dataset))).iter().sum();
    assert!(refused > 500, "{refused}");
}

/// How many of such changes are errors.
fn damage(rows: &[Row]) -> usize {
    let mut refused = 0;
    let mut check = |rows: &[Row]| match load(rows) {
        Ok(mut dataset) => {
            for line in [
                "HSET large a b",
                "SADD many a",
                "LINSERT long BEFORE e7 a",
                "LTRIM long 1 -2",
                "ZADD large 1 a",
                "XADD long * a b",
                "XDEL long 7",
                "XREADGROUP GROUP readers one STREAMS long >",
                "XCLAIM long readers three 0 8 9",
                "SCAN 0",
            ] {
                let args =
                    line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
                dataset.evaluate(UnixMs(0), 0, &Command::parse(args, 0).unwrap());
            }
            dataset.check_invariants();
        }
        Err(TableError::Corrupt { .. }) => refused += 1,
        Err(error) => panic!("{error}"),
    };
    for at in 0..rows.len() {
        let mut damaged = rows.to_vec();
        // A sample of similar cases is enough.
        for len in (0..rows[at].2.len()).filter(|len| *len < 40 || len % 3 == 0) {
            damaged[at].2 = rows[at].2[..len].to_vec();
            check(&damaged);
            damaged[at].2 = rows[at].2.clone();
            damaged[at].2[len] ^= 1 << (len % 8);
            check(&damaged);
        }
        damaged.remove(at);
        check(&damaged);
    }
    refused
}

#[test]
fn invalid_data_is_refused() {
    let check = |key: &[u8], value: &[u8]| {
        // Format, next incarnation, a database, and one page.
        let head = (20, b"board".to_vec(), vec![3, 9, 1, 0, 0, 0, 0, 1, 9, 0, 0]);
        let page = [&[1, 0, key.len() as u8], key, &[value.len() as u8], value].concat();
        let loaded = load(&[head, (24, vec![0; 8], page)]);
        assert!(matches!(loaded, Err(TableError::Corrupt { .. })), "{value:?}");
    };
    check(b"no value", &[]);
    check(b"expiry", &[2, 1, 0]);
    check(b"no kind", &[0]);
    check(b"unknown kind", &[0, 9, 0]);
    check(b"an expiring field in a plain hash", &[0, 10, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    check(b"empty hash", &[0, 10]);
    check(b"field twice", &[0, 10, 2, b'a', 0, 2, b'a', 0]);
    check(b"half a field", &[0, 11, 2, b'a']);
    check(b"integers that descend", &[0, 20, 1, 4, 2]);
    check(b"integers without a width", &[0, 20, 0, 4]);
    check(b"empty set", &[0, 21]);
    check(b"member twice", &[0, 21, 0, 0]);
    check(b"empty list", &[0, 30]);
    check(b"large set without members", &[0, 22, 5]);
    check(b"an incarnation that has not begun", &[0, 22, 9]);
    check(b"more than an incarnation", &[0, 22, 5, 5]);
    check(b"empty sorted set", &[0, 40]);
    check(b"scored twice", &[0, 40, 1, b'a', 0, 4, 1, b'a', 4, 4]);
    check(b"no number", &[0, 40, 0, 1, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 11]);
    check(b"large sorted set without members", &[0, 41, 5]);
    check(b"a value of the database's incarnation", &[0, 41, 0]);
}

//! A dataset that is rebuilt from its rows and the later log equals the original.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_redis_data::{
    Change, Command, Dataset, Effect, Pieces, SortPair, SortedRows, TABLES, Transaction,
    TransactionId, UnixMs, bucket,
};
use quorate_redis_oracle::{Step, sequence};
use quorate_table::{Batch, Direction, MemoryTables, Read, Tables};
use quorate_testkit::seeds;
use quorate_types::{Bytes, Rng, Term};
use std::collections::BTreeSet;
use std::ops::Bound;

/// Rows in all tables.
fn row_count(tables: &dyn Read) -> usize {
    let count = |table| {
        tables.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward).count()
    };
    TABLES.into_iter().map(count).sum()
}

fn run(dataset: &mut Dataset, args: &[&[u8]]) {
    let args = args.iter().map(|arg| arg.to_vec().into()).collect();
    dataset.evaluate(UnixMs(0), 0, &Command::parse(args, 0).unwrap());
}

fn stage(dataset: &mut Dataset) -> Batch {
    let mut batch = Batch::new();
    dataset.stage(&mut batch, u64::MAX);
    batch
}

/// Deleting the last key must delete the last row. Otherwise, rows leak.
fn check_nothing_is_left(mut dataset: Dataset, mut tables: MemoryTables) {
    run(&mut dataset, &[b"FLUSHALL"]);
    // Each round writes a page. After a few of them, the old pages are removed.
    for _ in 0..3_000 {
        run(&mut dataset, &[b"SET", b"last", b"key"]);
        run(&mut dataset, &[b"DEL", b"last"]);
        tables.commit(stage(&mut dataset)).unwrap();
    }
    assert!(row_count(&tables) < 2_500, "{}", row_count(&tables));
    assert_eq!(Dataset::load(&tables, 2).unwrap().state_hash(), Dataset::new(2).state_hash());
}

/// Replies that must be the same on every replica, byte for byte.
fn check_responses(one: &Dataset, other: &Dataset) {
    let mut queries = vec!["SCAN 0 COUNT 3".to_owned(), "SCAN 4503599627370496".to_owned()];
    for kind in ["s", "h", "l", "t", "z", "x"] {
        for key in [format!("{kind}1"), format!("{kind}2")] {
            queries.extend([
                format!("TYPE {key}"),
                format!("OBJECT ENCODING {key}"),
                format!("PEXPIRETIME {key}"),
            ]);
            queries.extend([
                format!("LRANGE {key} 0 -1"),
                format!("LINDEX {key} -40"),
                format!("GET {key}"),
            ]);
            queries.extend([format!("SSCAN {key} 0 COUNT 20"), format!("HSCAN {key} 0 COUNT 20")]);
            queries.extend([
                format!("ZSCAN {key} 0 COUNT 20"),
                format!("ZRANGE {key} 0 -1 WITHSCORES"),
            ]);
            queries.extend([format!("XRANGE {key} - +"), format!("XINFO STREAM {key} FULL")]);
        }
    }
    for query in queries {
        let args = query.split(' ').map(|arg| arg.to_owned().into()).collect();
        let command = Command::parse(args, 0).unwrap();
        let read = |dataset: &Dataset| dataset.read(UnixMs(0), 0, &command);
        assert_eq!(read(one), read(other), "{query}");
    }
}

/// A follower that is rebuilt from time to time.
struct Follower {
    dataset: Dataset,
    tables: MemoryTables,
    /// Effects since the rows were written.
    log: Vec<Effect>,
}

impl Follower {
    fn new() -> Follower {
        Follower { dataset: Dataset::new(2), tables: MemoryTables::new(), log: Vec::new() }
    }

    fn turn(&mut self, rng: &mut Rng) {
        match rng.below(12) {
            0..=2 => {
                self.tables.commit(stage(&mut self.dataset)).unwrap();
                self.log.clear();
            }
            3 => {
                self.dataset = Dataset::load(&self.tables, 2).unwrap();
                self.log.iter().for_each(|effect| assert!(self.dataset.apply(effect).changed));
                self.dataset.check_invariants();
            }
            _ => {}
        }
    }
}

#[test]
fn a_dataset_survives_a_restart() {
    for seed in seeds(25) {
        let mut leader = Dataset::new(2);
        let mut follower = Follower::new();
        let mut rng = Rng::new(seed);
        for moment in 0..200 {
            let command = crate::large::command(&mut rng);
            let chance = rng.next_u64();
            let effects = leader.evaluate(UnixMs(moment), chance, &command).effects;
            effects.iter().for_each(|effect| assert!(follower.dataset.apply(effect).changed));
            follower.log.extend(effects);
            follower.turn(&mut rng);
            assert_eq!(
                leader.state_hash(),
                follower.dataset.state_hash(),
                "seed {seed}: {command:?}"
            );
        }
        check_responses(&leader, &follower.dataset);
        check_pieces(&follower.tables, 1, &BTreeSet::new());
        check_nothing_is_left(follower.dataset, follower.tables);
    }
}

#[test]
fn small_values_keep_their_order() {
    for seed in seeds(100) {
        let mut dataset = Dataset::new(2);
        let mut tables = MemoryTables::new();
        let mut rng = Rng::new(seed);
        let args = |step| match step {
            Step::One(args) => vec![args],
            Step::Together(commands) => commands,
        };
        for args in sequence(seed).into_iter().flat_map(args) {
            // Large values have a different order after a load.
            if args.len() > 100 {
                continue;
            }
            let Ok(command) = Command::parse(args, 0) else { continue };
            if rng.chance(1, 6) {
                tables.commit(stage(&mut dataset)).unwrap();
                let loaded = Dataset::load(&tables, 2).unwrap();
                for key in ["a", "b", "c", "d", "e"] {
                    for query in
                        ["HGETALL", "SMEMBERS", "LRANGE", "HRANDFIELD", "GET", "PEXPIRETIME"]
                    {
                        let mut args = vec![query.into(), key.into()];
                        args.extend(
                            (query == "LRANGE")
                                .then(|| ["0".into(), "-1".into()])
                                .into_iter()
                                .flatten(),
                        );
                        let command = Command::parse(args, 0).unwrap();
                        let read = |dataset: &Dataset| dataset.read(UnixMs(0), seed, &command);
                        assert_eq!(read(&dataset), read(&loaded), "seed {seed}: {query} {key}");
                    }
                }
                dataset = loaded;
            }
            dataset.evaluate(UnixMs(0), rng.next_u64(), &command);
        }
    }
}

/// Collections with thousands of elements take several calls of `stage` to move into a new
/// generation, while they change.
#[test]
fn live_rows_are_carried_into_new_generations() {
    carry_while_all_changes(|_| u64::MAX);
}

/// The free space is often less than the data, and sometimes less than a collection.
#[test]
fn live_rows_survive_when_old_pages_are_freed_one_by_one() {
    carry_while_all_changes(|rng| rng.below(400_000) >> rng.below(4));
}

fn carry_while_all_changes(spare_bytes: fn(&mut Rng) -> u64) {
    let mut turned = 0;
    for seed in seeds(4) {
        let mut dataset = Dataset::new(2);
        let mut tables = MemoryTables::new();
        let mut rng = Rng::new(seed);
        for moment in 0..250 {
            for _ in 0..rng.below(100) {
                let one = rng.below(4000);
                let other = rng.below(4000);
                let line = match rng.below(40) {
                    0..12 => format!("ZADD z{} {other} m{one} {one} m{other}", other % 2),
                    12..20 => format!("HSET h{} f{one} {other} f{other} {one}", other % 2),
                    20..26 => format!("SADD t m{one} m{other}"),
                    26..30 => format!("RPUSH l {one} {other} {one} {other} {one} {other}"),
                    30 => format!("LREM l 0 {one}"),
                    31 => format!("ZREM z0 m{one}"),
                    32 => format!("HDEL h0 f{one}"),
                    33 => format!("SREM t m{one}"),
                    34..37 => format!("SET s{one} {other}"),
                    37 if one.is_multiple_of(20) => "RENAME z0 z1".to_owned(),
                    38 if one.is_multiple_of(20) => format!("DEL h{}", other % 2),
                    39 if one.is_multiple_of(50) => "COPY t t2 REPLACE".to_owned(),
                    39 if one % 50 < 25 => format!("SET long{} {one:01000}", other % 400),
                    _ => format!("DEL s{one}"),
                };
                run(&mut dataset, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            }
            clean(&mut dataset, &mut tables, spare_bytes(&mut rng));
            if moment % 10 == 0 {
                dataset.check_invariants();
                let loaded = Dataset::load(&tables, 2).unwrap();
                loaded.check_invariants();
                assert_eq!(
                    loaded.state_hash(),
                    dataset.state_hash(),
                    "seed {seed}, moment {moment}"
                );
                if moment % 50 == 0 {
                    check_pieces(&tables, 100_000, &BTreeSet::new());
                }
                if rng.chance(1, 3) {
                    dataset = loaded;
                }
            }
        }
        let pages = |table| {
            tables.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward).next()
        };
        let numbers = TABLES[1..]
            .iter()
            .filter_map(|table| pages(*table))
            .map(|page| page.unwrap().0.to_vec());
        turned += u64::from(numbers.min() > Some(vec![0; 8]));
        assert!(row_count(&tables) < 600, "{}", row_count(&tables));
    }
    assert_eq!(turned, seeds(4).count() as u64, "the first pages are gone");
}

/// A collection that is written all the time is never old itself, but its unchanged parts must
/// still be rewritten.
#[test]
#[ignore = "slow"]
fn a_generation_ends_though_a_large_collection_changes_all_the_time() {
    let mut dataset = Dataset::new(1);
    let mut tables = MemoryTables::new();
    for start in (0..50_000).step_by(1_000) {
        let mut args = vec![b"ZADD".to_vec(), b"z".to_vec()];
        args.extend(
            (start..start + 1_000)
                .flat_map(|member: u32| [b"1".to_vec(), member.to_string().into_bytes()]),
        );
        run(&mut dataset, &args.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    for score in 0..60_000 {
        run(&mut dataset, &[b"ZADD", b"z", score.to_string().as_bytes(), b"7"]);
        tables.commit(stage(&mut dataset)).unwrap();
    }
    // Each generation adds some rows. Keeping all old generations would add rows for every write.
    assert!(row_count(&tables) < 45_000, "{}", row_count(&tables));
    assert_eq!(Dataset::load(&tables, 1).unwrap().state_hash(), dataset.state_hash());
}

#[test]
fn a_key_longer_than_a_page_keeps_its_parts() {
    let mut dataset = Dataset::new(1);
    let mut tables = MemoryTables::new();
    let key = vec![b'k'; 70_000];
    for round in 0..40 {
        let value = vec![b'a' + round % 20; 2_000];
        run(&mut dataset, &[b"HSET", &key, &[round % 7], &value, b"x", &value]);
        tables.commit(stage(&mut dataset)).unwrap();
        assert_eq!(
            Dataset::load(&tables, 1).unwrap().state_hash(),
            dataset.state_hash(),
            "{round}"
        );
    }
}

/// The pieces of a backup must have each key of the loaded dataset once, with the same value.
fn check_pieces(tables: &MemoryTables, piece_len_bytes: u64, decided: &BTreeSet<TransactionId>) {
    let mut whole = Dataset::load(tables, 2).unwrap();
    whole.finish_all(&mut decided.clone());
    let keys = |dataset: &Dataset| -> BTreeSet<(u16, Bytes)> {
        let of = |database| {
            let keys = dataset.keys(database, UnixMs(i64::MIN));
            keys.map(move |key| (database, Bytes::copy_from_slice(key)))
        };
        (0..2).flat_map(of).collect()
    };

    let mut rows = SortedRows::new(&|| Box::new(Vec::<SortPair>::new()), true);
    for table in TABLES {
        for row in tables.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward) {
            let (key, value) = row.unwrap();
            rows.add(table, &key, value).unwrap();
        }
    }

    let mut missing = keys(&whole);
    let mut check = |piece: Dataset| {
        let own = keys(&piece);
        assert!(own.iter().all(|key| missing.remove(key)), "a key is surplus");
        let mut expected = whole.clone();
        for (database, key) in &keys(&whole) - &own {
            expected.apply(&Effect { database, change: Change::Delete { key } });
        }
        assert_eq!(piece.state_hash(), expected.state_hash());
        Ok(())
    };
    let mut pieces = Pieces::new(piece_len_bytes, &|| true, &mut check);
    rows.finish(&mut decided.clone(), &mut pieces).unwrap();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Its members have their own rows.
fn add_large_set(dataset: &mut Dataset, key: &[u8]) {
    let members: Vec<Vec<u8>> = (0..600).map(|member| format!("{member:0100}").into()).collect();
    let words = [b"SADD", key].into_iter().chain(members.iter().map(Vec::as_slice));
    run(dataset, &words.collect::<Vec<_>>());
}

#[test]
fn pieces_leave_out_the_old_names_of_collections() {
    assert!(bucket(b"b") < 128 && bucket(b"a") >= 128);
    let mut dataset = Dataset::new(2);
    let mut tables = MemoryTables::new();
    add_large_set(&mut dataset, b"a");
    tables.commit(stage(&mut dataset)).unwrap();

    // No row of this half says that the old name is gone.
    run(&mut dataset, &[b"RENAME", b"a", b"b"]);
    drop(dataset.split_off(128));
    let mut batch = Batch::new();
    dataset.stage(&mut batch, 0);
    tables.commit(batch).unwrap();
    check_pieces(&tables, 1, &BTreeSet::new());

    // Neither does a row after a flush.
    run(&mut dataset, &[b"MOVE", b"b", b"1"]);
    run(&mut dataset, &[b"FLUSHDB"]);
    tables.commit(stage(&mut dataset)).unwrap();
    check_pieces(&tables, 1, &BTreeSet::new());
}

#[test]
fn pieces_contain_the_prepared_transactions_that_are_decided() {
    let long = format!("SET long {}", "x".repeat(200_000));
    let transactions = [
        vec!["RENAME set renamed", "COPY text copy", "LPOP list"],
        vec!["COPY set set DB 1", "FLUSHDB", "SET new 1"],
        // This record has parts.
        vec![&long, "RENAME list moved"],
    ];
    for lines in transactions {
        let mut dataset = Dataset::new(2);
        add_large_set(&mut dataset, b"set");
        run(&mut dataset, &[b"MSET", b"text", b"1", b"other", b"2"]);
        run(&mut dataset, &[b"RPUSH", b"list", b"a", b"b"]);

        let parse = |line: &str| {
            Command::parse(line.split(' ').map(|word| word.to_owned().into()).collect(), 0).unwrap()
        };
        let commands = lines.into_iter().map(parse).collect();
        let id = TransactionId { coordinator: 1, term: Term(1), number: 1 };
        dataset.record();
        dataset.prepare(
            UnixMs(0),
            0,
            id,
            &Transaction { watched: Vec::new(), commands },
            usize::MAX,
        );
        dataset.stop_recording();
        assert!(dataset.has_prepared());

        let mut tables = MemoryTables::new();
        tables.commit(stage(&mut dataset)).unwrap();
        check_pieces(&tables, 1, &BTreeSet::new());
        check_pieces(&tables, 1, &[id].into());
    }
}

fn pages_len_bytes(tables: &MemoryTables) -> usize {
    let rows =
        |table| tables.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
    TABLES.into_iter().flat_map(rows).map(|row| row.unwrap().1.len()).sum()
}

/// Writes rows as a node does. Returns whether it would continue without changes.
fn clean(dataset: &mut Dataset, tables: &mut MemoryTables, spare_bytes: u64) -> bool {
    let mut batch = Batch::new();
    dataset.sweep(tables, spare_bytes).unwrap();
    let has_work = dataset.stage(&mut batch, spare_bytes);
    tables.commit(batch).unwrap();
    has_work
}

/// Cleans as an idle node does, until nothing is left to free. It must never need more than
/// `spare_bytes` for that.
fn settle(dataset: &mut Dataset, tables: &mut MemoryTables, spare_bytes: u64) {
    let mut has_work = clean(dataset, tables, spare_bytes);
    let limit = (pages_len_bytes(tables) as u64).saturating_add(spare_bytes);
    for calls in 0.. {
        assert!(calls < 200, "the cleanup ends");
        assert!(pages_len_bytes(tables) as u64 <= limit, "the disk is full");
        if !has_work {
            break;
        }
        has_work = clean(dataset, tables, spare_bytes);
    }
    assert_eq!(Dataset::load(tables, 2).unwrap().state_hash(), dataset.state_hash());
}

#[test]
fn deletes_free_their_pages_without_further_writes() {
    let deletes: [fn(&mut Dataset, &[u8]); 3] = [
        |dataset, key| run(dataset, &[b"DEL", key]),
        |dataset, key| run(dataset, &[b"SET", key, b"short"]),
        |dataset, key| run(dataset, &[b"PEXPIREAT", key, b"-1"]),
    ];
    // `kept` keys of 10 MB of data remain. A tight disk frees smaller amounts.
    for (delete, (spare_bytes, kept)) in
        deletes.into_iter().zip([(1_000_000, 8_000), (u64::MAX, 3_000)].repeat(2))
    {
        let mut dataset = Dataset::new(2);
        let mut tables = MemoryTables::new();
        let keys = || (0..10_000).map(|number: u32| number.to_string().into_bytes());
        keys().for_each(|key| run(&mut dataset, &[b"SET", &key, &[7; 1_000]]));
        settle(&mut dataset, &mut tables, u64::MAX);
        keys().skip(kept).for_each(|key| delete(&mut dataset, &key));
        settle(&mut dataset, &mut tables, spare_bytes);
        assert!(pages_len_bytes(&tables) < kept * 1_070, "{}", pages_len_bytes(&tables));
        run(&mut dataset, &[b"FLUSHALL"]);
        settle(&mut dataset, &mut tables, 0);
        assert!(pages_len_bytes(&tables) < 1_000, "{}", pages_len_bytes(&tables));
    }
}

#[test]
fn collections_free_their_pages_on_a_tight_disk_also_under_other_names() {
    let mut dataset = Dataset::new(2);
    let mut tables = MemoryTables::new();
    let name = |number: u32| number.to_string().into_bytes();
    for (key, field) in (0..40).flat_map(|key| (0..250).map(move |field| (key, field))) {
        run(&mut dataset, &[b"HSET", &name(key), &name(field), &[7; 1_000]]);
    }
    settle(&mut dataset, &mut tables, u64::MAX);
    for key in 0..40 {
        match key % 4 {
            0 => run(&mut dataset, &[b"DEL", &name(key)]),
            1 => run(&mut dataset, &[b"RENAME", &name(key), &name(key - 1)]),
            2 => run(&mut dataset, &[b"MOVE", &name(key), b"1"]),
            _ => {}
        }
    }
    settle(&mut dataset, &mut tables, 100_000);
    assert!(pages_len_bytes(&tables) > 9_000_000, "no collection fits");
    settle(&mut dataset, &mut tables, 1_000_000);
    assert!(pages_len_bytes(&tables) < 8_000_000, "{}", pages_len_bytes(&tables));
}

#[test]
fn service_keys_survive_a_flush_and_the_next_restart() {
    let keep = |dataset: &mut Dataset| {
        run(dataset, &[b"SET", b"quorate:position", b"7", b"PXAT", b"5000"]);
        for number in 0..2_000 {
            run(dataset, &[b"HSET", b"quorate:large", number.to_string().as_bytes(), b"value"]);
        }
    };
    let mut expect = Dataset::new(2);
    keep(&mut expect);
    let mut dataset = Dataset::new(2);
    let mut tables = MemoryTables::default();
    keep(&mut dataset);
    run(&mut dataset, &[b"SET", b"quorate", b"an ordinary key"]);
    tables.commit(stage(&mut dataset)).unwrap();

    dataset.record();
    let before = dataset.savepoint();
    let hash_before = dataset.state_hash();
    run(&mut dataset, &[b"FLUSHDB"]);
    dataset.retract(before);
    dataset.check_invariants();
    assert_eq!(dataset.state_hash(), hash_before);

    let mut dataset = Dataset::load(&tables, 2).unwrap();
    run(&mut dataset, &[b"FLUSHALL"]);
    dataset.check_invariants();
    tables.commit(stage(&mut dataset)).unwrap();
    let restarted = Dataset::load(&tables, 2).unwrap();
    restarted.check_invariants();
    assert_eq!(restarted.state_hash(), expect.state_hash());
}

//! The cost of a command follows its change, and what it adds counts for the quota.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_redis_data::{
    Command, Dataset, Eviction, EvictionPolicy, HashSeed, Outcome, UnixMs, value::Value,
};
use quorate_resp::Reply;
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_testkit::seeds;
use quorate_types::Rng;

fn run(dataset: &mut Dataset, line: &str) -> Reply {
    let command =
        Command::parse(line.split(' ').map(|word| word.to_owned().into()).collect(), 0).unwrap();
    let Outcome::Reply(reply) = dataset.evaluate(UnixMs(0), 0, &command).outcome else {
        panic!("it blocks")
    };
    reply
}

/// Writes rows until there is nothing to do. Returns their size.
fn settle(dataset: &mut Dataset) -> usize {
    let mut batch = Batch::new();
    while dataset.stage(&mut batch, u64::MAX) {}
    batch.into_iter().filter_map(|change| change.value).map(|value| value.len()).sum()
}

#[test]
fn no_command_passes_a_quota_and_deletes_always_work() {
    const QUOTA_BYTES: u64 = 8 << 20;
    let long = "x".repeat(200_000);
    for line in [
        "SET @ 1",
        "RENAME s# @",
        "XREADGROUP GROUP g @ STREAMS s# >",
        "SMOVE set @ #",
        "EVAL redis.call('rename',KEYS[1],ARGV[1]) 1 s# @",
    ] {
        let mut dataset = Dataset::new(1);
        dataset.set_eviction(Some(Eviction {
            policy: EvictionPolicy::NoEviction,
            max_memory_bytes: QUOTA_BYTES,
        }));
        for number in 0..100 {
            run(&mut dataset, &format!("XGROUP CREATE s{number} g 0 MKSTREAM"));
            run(&mut dataset, &format!("SADD set {number}"));
        }
        let mut refused = 0;
        for number in 0..100 {
            let before = dataset.state_hash();
            if let Reply::Error(text) = run(
                &mut dataset,
                &line.replace('@', "#@").replace('#', &number.to_string()).replace('@', &long),
            ) {
                assert!(text.starts_with(b"OOM") && dataset.state_hash() == before, "{line}");
                refused += 1;
            }
        }
        assert!(
            (50..90).contains(&refused) && dataset.memory_bytes() < QUOTA_BYTES / 15 * 16,
            "{line}: {refused}"
        );
        dataset.set_eviction(Some(Eviction {
            policy: EvictionPolicy::NoEviction,
            max_memory_bytes: 1,
        }));
        for line in ["EXPIRE set 100", "SREM set 99", "DEL set"] {
            assert_eq!(run(&mut dataset, line), Reply::Integer(1), "{line}");
        }
    }
}

#[test]
fn the_expiries_of_fields_count_for_a_quota() {
    const COUNT: usize = 1000;
    let mut dataset = Dataset::new(1);
    let fields: Vec<String> = (0..COUNT).map(|number| number.to_string()).collect();
    for key in 0..50 {
        run(&mut dataset, &format!("HSET {key} {} 1", fields.join(" 1 ")));
    }
    let max_memory_bytes = dataset.memory_bytes();
    dataset.set_eviction(Some(Eviction { policy: EvictionPolicy::NoEviction, max_memory_bytes }));

    let all = format!("FIELDS {COUNT} {}", fields.join(" "));
    for key in 0..50 {
        run(&mut dataset, &format!("HEXPIRE {key} 100 {all}"));
    }
    assert!(dataset.memory_bytes() <= max_memory_bytes + (max_memory_bytes / 16).max(256 << 10));

    assert!(run(&mut dataset, &format!("HEXPIRE 49 100 {all}")).is_error());
    for line in ["HEXPIRE 0 200", "HPERSIST 0", "HEXPIRE 49 0"] {
        assert!(!run(&mut dataset, &format!("{line} {all}")).is_error(), "{line} adds nothing");
    }
}

#[test]
fn a_bit_writes_one_segment() {
    let mut dataset = Dataset::new(1);
    run(&mut dataset, "SETBIT seen 8000000 1");
    settle(&mut dataset);
    run(&mut dataset, "SETBIT seen 4000000 1");
    assert!(settle(&mut dataset) < 17 << 10);
}

#[test]
fn long_strings_and_lists_survive_undos_and_restarts() {
    let numbers = (990..1400).map(|number: u32| number.to_string()).collect::<Vec<_>>().join(" ");
    for seed in seeds(20) {
        let mut rng = Rng::new(seed);
        let mut tables = MemoryTables::new();
        let mut dataset = Dataset::new(1);
        for _ in 0..60 {
            dataset.record();
            let committed = dataset.savepoint();
            let before = dataset.state_hash();
            let size = rng.below(300_000) as usize;
            let line = match rng.below(10) {
                0 => format!("SET a {}", "x".repeat(size)),
                1 => format!("APPEND a {}", "y".repeat(size / 4)),
                2 => "COPY a b REPLACE".to_owned(),
                3 => "RENAME b a".to_owned(),
                4 | 5 => format!("LPUSH list {numbers}"),
                6 => format!("LTRIM list {} -{}", size % 300, size / 1000),
                _ => format!("SETRANGE a {size} {size}"),
            };
            run(&mut dataset, &line);
            let mut batch = Batch::new();
            if rng.chance(1, 2) && dataset.can_stage_beyond(committed) {
                dataset.stage(&mut batch, u64::MAX);
            }
            if rng.chance(1, 3) {
                dataset.retract(committed);
                assert_eq!(dataset.state_hash(), before);
            }
            dataset.stop_recording();
            dataset.check_invariants();
            dataset.stage(&mut batch, u64::MAX);
            tables.commit(batch).unwrap();
            let loaded = Dataset::load(&tables, 1).unwrap();
            assert_eq!(loaded.state_hash(), dataset.state_hash(), "seed {seed}");
            if rng.chance(1, 5) {
                dataset = loaded;
            }
        }
    }
}

#[test]
fn the_values_that_are_left_after_deletes_move() {
    let mut dataset = Dataset::new(1);
    let addresses = |dataset: &Dataset| -> Vec<_> {
        let text =
            |number| match dataset.get(0, format!("{}", 10 * number).as_bytes()).unwrap().value {
                Value::String(text) => text.to_bytes(),
                _ => panic!("it is a string"),
            };
        (0..500).map(text).collect()
    };
    (0..5000)
        .for_each(|number| drop(run(&mut dataset, &format!("SET {number} {}", "x".repeat(2000)))));
    settle(&mut dataset);
    let before = addresses(&dataset);
    (0..5000)
        .filter(|number| number % 10 > 0)
        .for_each(|number| drop(run(&mut dataset, &format!("DEL {number}"))));
    settle(&mut dataset);
    assert_eq!(
        before
            .iter()
            .zip(addresses(&dataset))
            .filter(|(old, new)| old.as_ptr() == new.as_ptr())
            .count(),
        0
    );
}

#[test]
fn the_order_of_every_table_depends_on_the_seed_alone() {
    let pairs = (0..1200).map(|number: u32| number.to_string()).collect::<Vec<_>>().join(" ");
    let tagged = format!("{{t}}{}", pairs.replace(' ', " {t}"));
    for (write, elements, scan) in [
        ("MSET", &tagged, "SCAN 0"),
        ("SADD k", &pairs, "SSCAN k 0"),
        ("HSET k", &pairs, "HSCAN k 0"),
        ("ZADD k", &pairs, "ZSCAN k 0"),
    ] {
        let mut dataset = Dataset::with_seed(1, HashSeed(1));
        run(&mut dataset, &format!("{write} {elements}"));
        let mut batch = Batch::new();
        dataset.stage(&mut batch, u64::MAX);
        let mut tables = MemoryTables::new();
        tables.commit(batch).unwrap();
        assert_eq!(run(&mut Dataset::load(&tables, 1).unwrap(), scan), run(&mut dataset, scan));
        assert_ne!(
            run(&mut Dataset::load_with_seed(&tables, 1, HashSeed(2)).unwrap(), scan),
            run(&mut dataset, scan)
        );
    }
}

#[test]
fn one_key_with_an_expiry_does_not_lift_the_limit_of_a_cache() {
    let mut dataset = Dataset::new(1);
    dataset.set_eviction(Some(Eviction {
        policy: EvictionPolicy::VolatileLru,
        max_memory_bytes: 1 << 20,
    }));
    run(&mut dataset, "SET other 1 EX 999");
    (0..50).for_each(|number| drop(run(&mut dataset, &format!("SET {number} 1"))));
    (0..50).for_each(|number| {
        drop(run(&mut dataset, &format!("RENAME {number} {number}{}", "x".repeat(100_000))));
    });
    assert!((1 << 20..3 << 19).contains(&dataset.memory_bytes()), "{}", dataset.memory_bytes());
}

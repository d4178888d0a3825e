//! The merge state needs no memory once every replica has the data, and little while one is away.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

use quorate_crdt::{EMPTY_UPDATE, MergedData, Terms, rows_since};
use quorate_redis_data::{Command, Dataset, Eviction, EvictionPolicy, UnixMs};
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_testkit::sample;
use quorate_types::{Bytes, Dot, NodeId, ReplicaId, VersionVector};

const KEYS: u64 = 4_000;
const REPLICA: ReplicaId = ReplicaId { node: NodeId(1), incarnation: 1 };
/// What does not grow with the number of keys.
const SLACK_BYTES: i64 = 64 << 10;
/// `#` stands for the number of the key.
const SHAPES: [&str; 7] = [
    "set key:# value:#",
    "set key:# value:# px 1000000#",
    "incrby key:# #",
    "hset key:# a # b # c # d #",
    "sadd key:# a# b# c# d#",
    "zadd key:# 1 a# 2 b# 3 c# 4 d#",
    "zincrby key:# 1.5 a#",
];

fn command(shape: &str, number: u64) -> Command {
    let text = shape.replace('#', &number.to_string());
    Command::parse(text.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect(), 0)
        .unwrap()
}

/// The memory that dropping it frees.
fn freed_bytes<T>(value: T) -> i64 {
    -allocation_counter::measure(|| drop(value)).bytes_current
}

struct Replica {
    data: MergedData,
    tables: MemoryTables,
    sequence: u64,
}

impl Replica {
    fn new() -> Replica {
        Replica { data: MergedData::new(1, "causal"), tables: MemoryTables::new(), sequence: 0 }
    }

    fn write(mut self, shape: &str) -> Replica {
        for number in 1..=KEYS {
            self.sequence += 1;
            let dot = Dot { replica: REPLICA, sequence: self.sequence };
            assert!(
                self.data
                    .evaluate(&self.tables, dot, 0, 0, &[command(shape, number)])
                    .unwrap()
                    .update
                    .is_some()
            );
        }
        self.save()
    }

    fn save(mut self) -> Replica {
        let mut batch = Batch::new();
        self.data.stage(&mut batch);
        self.tables.commit(batch).unwrap();
        self.data.release();
        self
    }

    fn spill(mut self, unix_ms: i64) -> Replica {
        self.data.spill(unix_ms);
        self.save()
    }

    fn execute(&mut self, unix_ms: i64, line: &str) -> quorate_resp::Reply {
        let dot = Dot { replica: REPLICA, sequence: self.sequence + 1 };
        let mut evaluated =
            self.data.evaluate(&self.tables, dot, unix_ms, 0, &[command(line, 0)]).unwrap();
        self.sequence += u64::from(evaluated.update.is_some());
        evaluated.replies.remove(0)
    }

    fn reopened(&self) -> MergedData {
        MergedData::open(&self.tables, 1, "causal", quorate_redis_data::HashSeed(7)).unwrap()
    }

    /// Sweeps all rows once.
    fn sweep(mut self, unix_ms: i64) -> Replica {
        loop {
            let dot = Dot { replica: REPLICA, sequence: self.sequence + 1 };
            let update = self.data.sweep(&self.tables, dot, unix_ms, Some(unix_ms)).unwrap();
            self.sequence += u64::from(update.is_some());
            if !self.data.is_sweeping() {
                return self.save();
            }
        }
    }

    fn stabilize(mut self) -> Replica {
        self.data.forget(&VersionVector::from_iter([(REPLICA, self.sequence)]));
        self.save()
    }
}

#[test]
fn stable_data_needs_only_its_dataset() {
    for shape in sample(SHAPES) {
        let mut dataset = Dataset::new(1);
        (1..=KEYS).for_each(|number| drop(dataset.evaluate(UnixMs(0), 0, &command(shape, number))));
        let max_bytes = freed_bytes(dataset) + SLACK_BYTES;
        let Replica { data, tables, .. } = Replica::new().write(shape).stabilize();
        assert!(freed_bytes(data) <= max_bytes, "{shape}");
        assert!(
            freed_bytes(
                MergedData::open(&tables, 1, "causal", quorate_redis_data::HashSeed(7)).unwrap()
            ) <= max_bytes,
            "{shape}, restarted"
        );
    }
}

#[test]
#[ignore = "slow"]
fn deleted_data_leaves_nothing() {
    for (shape, removal) in
        [(SHAPES[1], "del key:#"), (SHAPES[3], "hdel key:# a b c d"), (SHAPES[5], "flushdb")]
    {
        let mut dataset = Dataset::new(1);
        for shape in [shape, removal] {
            (1..=KEYS)
                .for_each(|number| drop(dataset.evaluate(UnixMs(0), 0, &command(shape, number))));
        }
        let replica = Replica::new().write(shape).stabilize().write(removal).stabilize();
        let rows = rows_since(&replica.tables, &VersionVector::new(), None).unwrap().rows;
        assert_eq!(rows, EMPTY_UPDATE, "{removal}");
        let [merged, plain] = [freed_bytes(replica.data), freed_bytes(dataset)];
        assert!(merged <= plain + SLACK_BYTES, "{removal}: {merged} and {plain}");
    }
}

#[test]
fn what_waits_for_an_absent_replica_needs_no_memory() {
    const NOW_MS: i64 = 100;
    for shapes in sample([
        &["set key:# value:# px 10"][..],
        &["incr key:#", "pexpire key:# 10"],
        &["hset key:# a # b #", "pexpire key:# 10"],
        &["del key:#"],
        &["sadd key #", "srem key #"],
        &["sadd key:# a", "pexpire key:# 1000000", "srem key:# a"],
    ]) {
        let mut replica = Replica::new();
        replica.data.set_cache_limit(10_000);
        let replica = shapes.iter().fold(replica, |replica, shape| replica.write(shape));
        let hash = replica.data.state_hash();

        let replica = replica.spill(NOW_MS);
        replica.data.check_invariants(&replica.tables);
        assert_eq!((replica.data.state_hash(), replica.reopened().state_hash()), (hash, hash));
        let merge_state_bytes = replica.data.memory_bytes() - replica.data.dataset().memory_bytes();
        assert!(merge_state_bytes <= 10_000, "{shapes:?}: {merge_state_bytes}");
        assert_eq!(replica.data.dataset().keys(0, UnixMs(0)).count(), 0, "{shapes:?}");
        assert_eq!(replica.reopened().dataset().keys(0, UnixMs(0)).count(), 0, "{shapes:?}");

        // A time to live goes one round after the tombstones of its elements.
        let replica = replica.stabilize().sweep(NOW_MS).sweep(NOW_MS).stabilize();
        let rows = rows_since(&replica.tables, &VersionVector::new(), None).unwrap().rows;
        assert_eq!((rows, replica.data.tombstones()), (EMPTY_UPDATE, 0), "{shapes:?}");
    }
}

#[test]
fn a_start_does_not_cache_many_tombstones() {
    let replica = Replica::new().write("del a# b# c#");
    let data = replica.reopened();
    assert_eq!(data.tombstones() as u64, 3 * KEYS);
    assert!(freed_bytes(data) < SLACK_BYTES);
}

#[test]
fn a_spilled_value_returns_if_the_clock_is_set_back() {
    let mut replica = Replica::new();
    replica.execute(0, "set early 1 px 10");
    replica.execute(0, "set late 1 px 50");
    let mut replica = replica.save().spill(100);

    replica.data.load_unexpired(&replica.tables, 50).unwrap();
    assert_eq!(replica.execute(50, "exists early late"), quorate_resp::Reply::Integer(1));
    replica.data.check_invariants(&replica.tables);
}

/// The flush of another replica arrives late. It deletes some writes of each key.
pub fn flush_between_spilled_writes() {
    let dot = Dot { replica: ReplicaId { node: NodeId(2), incarnation: 1 }, sequence: 1 };
    let Replica { mut data, tables, .. } = Replica::new();
    let flush = data.evaluate(&tables, dot, 5, 0, &[command("flushdb", 0)]).unwrap();
    let flush = flush.update.unwrap();

    let [cached, spilled] = [false, true].map(|spills| {
        let mut replica = Replica::new();
        replica.data.set_cache_limit(0);
        for line in ["set old 1 px 50", "sadd both a", "pexpire both 50", "sadd renewed a"] {
            replica.execute(0, line);
        }
        for line in ["set new 1 px 50", "sadd both b", "pexpire renewed 50"] {
            replica.execute(10, line);
        }

        let mut replica = if spills { replica.save().spill(100) } else { replica };
        replica.data.merge(&replica.tables, dot, flush.time, &flush.body).unwrap();
        replica.data.check_invariants(&replica.tables);
        let members = replica.execute(100, "scard both");
        assert_eq!(members, quorate_resp::Reply::Integer(1), "its time to live is deleted");
        replica.save().reopened().state_hash()
    });
    assert_eq!(cached, spilled);
}

#[test]
fn a_flush_deletes_older_spilled_writes() {
    flush_between_spilled_writes();
}

#[test]
fn a_leaderboard_does_not_add_to_spilled_scores() {
    let mut replica = Replica::new();
    replica.execute(0, "lb.create board merge sum");
    replica.execute(0, "lb.add board 5 ann");
    let names = replica.data.dataset().keys(0, UnixMs(0));
    let names: Vec<String> = names.map(|name| String::from_utf8_lossy(name).into_owned()).collect();
    let scores = names.iter().find(|name| *name != "board").unwrap();
    replica.execute(0, &format!("pexpire {scores} 10"));

    let mut replica = replica.save().spill(100);
    replica.execute(100, "lb.add board 1 bob");
    assert_eq!(replica.execute(100, &format!("zcard {scores}")), quorate_resp::Reply::Integer(1));
}

#[test]
fn unstable_merge_state_is_counted_and_limited() {
    for shape in sample(SHAPES) {
        let data = Replica::new().write(shape).data;
        let counted_bytes = (data.memory_bytes() - data.dataset().memory_bytes()) as i64;
        let dataset_bytes = freed_bytes(Replica::new().write(shape).stabilize().data);
        let real_bytes = freed_bytes(data) - dataset_bytes;
        assert!(
            (counted_bytes - real_bytes).abs() < real_bytes / 5,
            "{shape}: {counted_bytes} of {real_bytes}"
        );
    }
    let mut replica = Replica::new();
    replica.data.set_cache_limit(100_000);
    let data = replica.write(SHAPES[0]).data;
    assert!(data.memory_bytes() - data.dataset().memory_bytes() < 150_000);
}

#[test]
#[ignore = "slow"]
fn only_tombstones_can_take_a_receiver_beyond_its_quota() {
    const QUOTA_BYTES: u64 = 1 << 19;
    // A new counter has a tombstone for the other types of its key.
    for (shape, has_tombstones) in [(SHAPES[0], false), (SHAPES[1], false), (SHAPES[2], true)] {
        let mut writer = Replica::new();
        let mut receiver = Replica::new();
        let limit = Eviction { policy: EvictionPolicy::NoEviction, max_memory_bytes: QUOTA_BYTES };
        receiver.data.set_limit(Some(limit));
        while writer.data.dataset().memory_bytes() < QUOTA_BYTES / 2 {
            writer.sequence += 1;
            let dot = Dot { replica: REPLICA, sequence: writer.sequence };
            let evaluated =
                writer.data.evaluate(&writer.tables, dot, 0, 0, &[command(shape, dot.sequence)]);
            let update = evaluated.unwrap().update.unwrap();
            receiver.data.merge(&receiver.tables, dot, update.time, &update.body).unwrap();
        }
        let mut data = receiver.save().data;
        if has_tombstones {
            assert!(data.must_forget());
            data.forget(&VersionVector::from_iter([(REPLICA, writer.sequence)]));
            data.stage(&mut Batch::new());
            assert!(!data.must_forget());
        }
        assert_eq!(data.state_hash(), writer.data.state_hash(), "{shape}");
        assert!(data.memory_bytes() <= QUOTA_BYTES, "{shape}: {}", data.memory_bytes());
    }
}

#[test]
fn deletes_of_missing_keys_cannot_exceed_a_quota_by_much() {
    let Replica { mut data, tables, .. } = Replica::new();
    data.set_limit(Some(Eviction {
        policy: EvictionPolicy::NoEviction,
        max_memory_bytes: 1 << 20,
    }));
    let delete = format!("del #{}", "x".repeat(50_000));
    let accepted = (1..2_000).take_while(|&sequence| {
        let commands = [command(&delete, sequence)];
        let dot = Dot { replica: REPLICA, sequence };
        data.transaction_refusal(0, 0, &commands).is_none()
            && data.evaluate(&tables, dot, 0, 0, &commands).is_ok()
    });
    assert!((50..400).contains(&accepted.count()));
    assert_eq!(data.transaction_refusal(0, 0, &[command("flushall", 0)]), None);
}

#[test]
fn only_deletes_that_free_nothing_are_refused_at_the_quota() {
    let Replica { mut data, tables, .. } = Replica::new();
    data.set_limit(Some(Eviction {
        policy: EvictionPolicy::NoEviction,
        max_memory_bytes: 1 << 20,
    }));
    let mut sequence = 0;
    let mut passes = |line: &str| {
        let dot = Dot { replica: REPLICA, sequence: sequence + 1 };
        let evaluated = data
            .evaluate_some(&tables, dot, 0, 0, &[command(line, dot.sequence)], 1 << 20)
            .unwrap();
        sequence += u64::from(evaluated.update.is_some());
        !evaluated.replies[0].is_error()
    };
    let name = "x".repeat(50_000);
    assert!(passes(&format!("set {name} 1")));
    let accepted = (0..400).take_while(|_| passes(&format!("del #{name}"))).count();
    assert!((5..27).contains(&accepted), "{accepted}");
    assert!(passes(&format!("del {name}")));
}

#[test]
#[ignore = "slow"]
fn one_existing_name_does_not_admit_the_tombstones_of_many_missing_ones() {
    for (shape, removal) in
        [("set # 1", "del"), ("sadd key #", "srem key"), ("hset key # 1", "hdel key")]
    {
        let Replica { mut data, tables, sequence } = Replica::new().write(shape).stabilize();
        data.set_limit(Some(Eviction {
            policy: EvictionPolicy::NoEviction,
            max_memory_bytes: 1 << 10,
        }));
        let mut remove_from = |first: u64| {
            let names: Vec<String> = (first..first + KEYS).map(|name| name.to_string()).collect();
            let commands = [command(&format!("{removal} {}", names.join(" ")), 0)];
            let dot = Dot { replica: REPLICA, sequence: sequence + 1 };
            data.evaluate_some(&tables, dot, 0, 0, &commands, 1 << 20).unwrap().replies.remove(0)
        };
        assert!(remove_from(KEYS).is_error(), "{removal}");
        assert_eq!(
            remove_from(1),
            quorate_resp::Reply::Integer(KEYS as i64),
            "{removal}: a full keyspace can be emptied"
        );
    }
}

#[test]
fn a_delete_that_returns_values_can_empty_a_full_keyspace() {
    let Replica { mut data, tables, sequence } = Replica::new().write("hset key # 1").stabilize();
    data.set_terms(Terms { has_local_conditions: true, ..data.terms() });
    data.set_limit(Some(Eviction {
        policy: EvictionPolicy::NoEviction,
        max_memory_bytes: 1 << 10,
    }));
    let fields: Vec<String> = (1..=KEYS).map(|field| field.to_string()).collect();
    let commands = [command(&format!("hgetdel key fields {KEYS} {}", fields.join(" ")), 0)];
    let dot = Dot { replica: REPLICA, sequence: sequence + 1 };
    let values =
        data.evaluate_some(&tables, dot, 0, 0, &commands, 1 << 20).unwrap().replies.remove(0);
    assert!(!values.is_error(), "{values:?}");
    assert_eq!(data.state_hash(), Replica::new().data.state_hash());
}

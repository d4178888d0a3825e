//! Tables on disk against tables in memory, and against crashes.

use proptest::prelude::*;
use quorate_storage::{DiskEngine, TableOptions};
use quorate_table::{
    Batch, Direction, Engine, MemoryEngine, Read, Row, ShardedTables, Snapshot, TableError,
    TableId, Tables,
};
use quorate_types::{Bytes, Rng};
use std::fs;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const SPACE: &str = "orders";
const TABLE_A: TableId = TableId(1);
const TABLE_B: TableId = TableId(200);

/// Memtables so small that rows soon reach the files.
fn options() -> TableOptions {
    TableOptions { memtable_bytes: 16 << 10, cache_bytes: 1 << 20, ..TableOptions::default() }
}

fn engine(dir: &Path) -> DiskEngine {
    DiskEngine::new(dir, options()).expect("a fresh directory")
}

fn rows(read: &(impl Read + ?Sized), table: TableId) -> Vec<Row> {
    let all = read.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
    all.collect::<Result<_, _>>().expect("rows are readable")
}

fn put(tables: &mut dyn Tables, table: TableId, key: &str, value: &str) {
    let mut batch = Batch::new();
    batch.put(
        table,
        Bytes::copy_from_slice(key.as_bytes()),
        Bytes::copy_from_slice(value.as_bytes()),
    );
    tables.commit(batch).expect("the disk works");
}

fn get(read: &(impl Read + ?Sized), key: &str) -> Option<Bytes> {
    read.get(TABLE_A, key.as_bytes()).expect("rows are readable")
}

#[derive(Clone, Debug)]
enum Op {
    Commit(Vec<(bool, Vec<u8>, Option<Vec<u8>>)>),
    Get(bool, Vec<u8>),
    Range(bool, Bound<Vec<u8>>, Bound<Vec<u8>>, bool),
    Snapshot,
    Reopen,
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(b'a'..b'd', 1..4)
}

fn bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    prop_oneof![
        Just(Bound::Unbounded),
        key().prop_map(Bound::Included),
        key().prop_map(Bound::Excluded)
    ]
}

fn op() -> impl Strategy<Value = Op> {
    let value = prop::option::weighted(0.7, prop::collection::vec(any::<u8>(), 0..200));
    prop_oneof![
        8 => prop::collection::vec((any::<bool>(), key(), value), 1..12).prop_map(Op::Commit),
        12 => (any::<bool>(), key()).prop_map(|(table, key)| Op::Get(table, key)),
        8 => (any::<bool>(), bound(), bound(), any::<bool>()).prop_map(|(t, from, to, d)| Op::Range(t, from, to, d)),
        2 => Just(Op::Snapshot),
        1 => Just(Op::Reopen),
    ]
}

fn table(second: bool) -> TableId {
    if second { TABLE_B } else { TABLE_A }
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

fn same_response(
    ours: &(impl Read + ?Sized),
    model: &(impl Read + ?Sized),
    op: &Op,
) -> Result<(), TestCaseError> {
    match op {
        Op::Get(second, key) => {
            let respond = |read: &dyn Fn() -> Result<Option<Bytes>, TableError>| {
                read().expect("rows are readable")
            };
            let found = respond(&|| ours.get(table(*second), key));
            prop_assert_eq!(found, respond(&|| model.get(table(*second), key)));
        }
        Op::Range(second, from, to, backward) => {
            let direction = if *backward { Direction::Backward } else { Direction::Forward };
            let found: Result<Vec<Row>, _> =
                ours.range(table(*second), (as_slice(from), as_slice(to)), direction).collect();
            let expect: Result<Vec<Row>, _> =
                model.range(table(*second), (as_slice(from), as_slice(to)), direction).collect();
            prop_assert_eq!(found.expect("rows are readable"), expect.expect("memory is readable"));
        }
        Op::Commit(_) | Op::Snapshot | Op::Reopen => {}
    }
    Ok(())
}

proptest! {
    #![proptest_config(quorate_testkit::cases(8))]

    #[test]
    fn equal_to_memory(ops in prop::collection::vec(op(), 1..80)) {
        let dir = TempDir::new().expect("a directory");
        let ours_engine = engine(dir.path());
        let model_engine = MemoryEngine::new();
        let mut ours = ours_engine.open(SPACE).expect("a new space");
        let mut model = model_engine.open(SPACE).expect("memory");
        let mut snapshots: Vec<(Arc<dyn Snapshot>, Arc<dyn Snapshot>)> = Vec::new();
        for op in &ops {
            match op {
                Op::Commit(changes) => {
                    let mut batch = Batch::new();
                    for (second, key, value) in changes {
                        let key = Bytes::copy_from_slice(key);
                        match value {
                            Some(value) => batch.put(table(*second), key, Bytes::copy_from_slice(value)),
                            None => batch.delete(table(*second), key),
                        }
                    }
                    ours.commit(batch.clone()).expect("the disk works");
                    model.commit(batch).expect("memory");
                }
                Op::Snapshot => snapshots.push((ours.snapshot(), model.snapshot())),
                Op::Reopen => {
                    snapshots.clear();
                    ours.persist_handle().persist().expect("the disk works");
                    drop(ours);
                    ours = ours_engine.open(SPACE).expect("it is there");
                }
                Op::Get(..) | Op::Range(..) => {}
            }
            same_response(ours.as_ref(), model.as_ref(), op)?;
            for (ours, model) in &snapshots {
                same_response(ours.as_ref(), model.as_ref(), op)?;
            }
        }
        prop_assert!(ours.len_bytes() > 0);
    }
}

#[test]
fn a_promoted_generation_replaces_the_old_one_and_its_readers_read_on() {
    let dir = TempDir::new().expect("a directory");
    let engine = engine(dir.path());
    let mut old = engine.open(SPACE).expect("a new space");
    put(old.as_mut(), TABLE_A, "k", "old");
    let snapshot = old.snapshot();
    let mut staged = engine.stage(SPACE).expect("the disk has space");
    put(staged.as_mut(), TABLE_A, "k", "thrown away");
    let mut staged = {
        drop(staged);
        engine.stage(SPACE).expect("again")
    };
    assert_eq!(rows(staged.as_ref(), TABLE_A), [], "a new stage is empty");
    put(staged.as_mut(), TABLE_A, "k", "new");
    assert_eq!(get(old.as_ref(), "k").as_deref(), Some(&b"old"[..]));
    let new = engine.promote(SPACE, staged).expect("the disk works");
    drop(old);
    assert_eq!(get(new.as_ref(), "k").as_deref(), Some(&b"new"[..]));
    assert_eq!(get(snapshot.as_ref(), "k").as_deref(), Some(&b"old"[..]), "as long as it is kept");
    assert_eq!(generations(dir.path()), ["1", "3"]);
    drop(snapshot);
    assert_eq!(generations(dir.path()), ["3"]);
    drop(new);
    assert_eq!(
        get(engine.open(SPACE).expect("it is there").as_ref(), "k").as_deref(),
        Some(&b"new"[..])
    );
}

fn generations(root: &Path) -> Vec<String> {
    let names = fs::read_dir(root.join(SPACE))
        .expect("the space")
        .map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<_> = names
        .filter_map(|name| name.into_string().ok())
        .filter(|name| name.parse::<u64>().is_ok())
        .collect();
    names.sort_unstable();
    names
}

#[test]
fn open_tables_cannot_be_opened_again() {
    let dir = TempDir::new().expect("a directory");
    let engine = engine(dir.path());
    let first = engine.open(SPACE).expect("a new space");
    let refused = engine.open(SPACE).err().expect("it is open").to_string();
    assert!(refused.contains("already open"), "{refused}");
    drop(first);
    assert!(engine.open(SPACE).is_ok());
}

/// Checks the state after a crash at each point of `open`, `stage` and `promote`.
#[test]
fn a_crash_while_generations_change_leaves_the_old_or_the_new_one() {
    let check = |what: &str, crash: &dyn Fn(&Path), expect: &str| {
        let dir = TempDir::new().expect("a directory");
        {
            let engine = engine(dir.path());
            let mut tables = engine.open(SPACE).expect("a new space");
            put(tables.as_mut(), TABLE_A, "k", "old");
            tables.persist_handle().persist().expect("the disk works");
        }
        crash(&dir.path().join(SPACE));
        let engine = engine(dir.path());
        let tables = engine.open(SPACE).unwrap_or_else(|error| panic!("{what}: {error}"));
        let found =
            get(tables.as_ref(), "k").map(|value| String::from_utf8_lossy(&value).into_owned());
        assert_eq!(found.unwrap_or_default(), expect, "{what}");
        assert_eq!(generations(dir.path()).len(), 1, "{what}: nothing is left over");
    };
    // A complete database of one row, as a staged generation would be.
    let staged = |space: &Path| {
        let beside = TempDir::new().expect("a directory");
        let engine = engine(beside.path());
        let mut tables = engine.open(SPACE).expect("a new space");
        put(tables.as_mut(), TABLE_A, "k", "new");
        tables.persist_handle().persist().expect("the disk works");
        drop(tables);
        fs::rename(beside.path().join(SPACE).join("1"), space.join("2"))
            .expect("the same file system");
    };
    let current = |space: &Path, name: &str, content: &str| {
        fs::write(space.join(name), content).expect("the disk has space");
    };
    check("nothing happened", &|_| {}, "old");
    check(
        "a staged directory was made",
        &|space| fs::create_dir(space.join("2")).expect("the disk has space"),
        "old",
    );
    check("it was filled", &staged, "old");
    check(
        "CURRENT was being written",
        &|space| {
            staged(space);
            current(space, "CURRENT.new", "2");
        },
        "old",
    );
    check(
        "CURRENT was written",
        &|space| {
            staged(space);
            current(space, "CURRENT", "2\n");
        },
        "new",
    );
    let half_made = |space: &Path| {
        fs::remove_file(space.join("CURRENT")).expect("it is there");
        fs::remove_dir_all(space.join("1")).expect("it is there");
        fs::create_dir(space.join("1")).expect("the disk has space");
        fs::write(space.join("1").join("list.new"), b"half").expect("the disk has space");
    };
    check("the first start was cut short", &half_made, "");
}

#[test]
fn a_damaged_current_file_is_refused() {
    for content in ["", "x\n", "0\n", "1", "7\n"] {
        let dir = TempDir::new().expect("a directory");
        let engine = engine(dir.path());
        drop(engine.open(SPACE).expect("a new space"));
        fs::write(dir.path().join(SPACE).join("CURRENT"), content).expect("the disk has space");
        let refused = engine.open(SPACE).err();
        assert!(matches!(refused, Some(TableError::Corrupt { .. })), "{content:?}: {refused:?}");
    }
}

/// A lost file or directory must not look like a table that was never written.
#[test]
fn lost_tables_are_refused_and_nothing_is_removed() {
    for lost in ["CURRENT", "1", "1/list", "1/1.sst", "1/2.sst"] {
        let dir = TempDir::new().expect("a directory");
        let engine = engine(dir.path());
        let mut tables = engine.open(SPACE).expect("a new space");
        put(tables.as_mut(), TABLE_A, "k", "first");
        tables.persist_handle().persist().expect("the disk works");
        // The second table gets its first rows later.
        put(tables.as_mut(), TABLE_B, "k", "second");
        tables.persist_handle().persist().expect("the disk works");
        drop(tables);
        let place = dir.path().join(SPACE).join(lost);
        let aside = dir.path().join("aside");
        fs::rename(&place, &aside).expect("it is there");
        for _ in 0..2 {
            let refused = engine.open(SPACE).err();
            assert!(matches!(refused, Some(TableError::Corrupt { .. })), "{lost}: {refused:?}");
        }
        if place.exists() {
            fs::remove_dir(&place).expect("an empty directory at most");
        }
        fs::rename(&aside, &place).expect("its old place is free");
        let tables = engine.open(SPACE).unwrap_or_else(|error| panic!("{lost}: {error}"));
        assert_eq!(get(tables.as_ref(), "k").as_deref(), Some(&b"first"[..]), "{lost}");
        assert_eq!(rows(tables.as_ref(), TABLE_B).len(), 1, "{lost}");
    }
}

/// One commit in both tables.
fn commit(tables: &mut dyn Tables, number: u32) {
    let mut batch = Batch::new();
    for table in [TABLE_A, TABLE_B] {
        batch.put(
            table,
            Bytes::from_static(b"last"),
            Bytes::copy_from_slice(&number.to_be_bytes()),
        );
        batch.put(table, Bytes::copy_from_slice(&number.to_be_bytes()), Bytes::from(vec![7; 50]));
    }
    tables.commit(batch).expect("the disk works");
}

/// Opens what a crash left, checks that each commit is there completely or not at all, and returns
/// the last one.
fn last_commit(engine: &DiskEngine) -> u32 {
    let tables = engine.open(SPACE).expect("it is there");
    let last = |table| {
        let value = tables.get(table, b"last").expect("rows are readable");
        value.map_or(0, |value| u32::from_be_bytes(value[..].try_into().expect("a number")))
    };
    assert_eq!(last(TABLE_A), last(TABLE_B), "a commit is whole");
    for table in [TABLE_A, TABLE_B] {
        let found = rows(tables.as_ref(), table).len();
        assert_eq!(
            found as u32,
            last(TABLE_A) + u32::from(last(TABLE_A) > 0),
            "all commits before it are there"
        );
    }
    last(TABLE_A)
}

#[test]
fn a_crash_leaves_the_state_after_a_commit_that_is_not_older_than_the_last_persisted_one() {
    let mut lost = 0;
    for (persisted, committed) in [(0, 3), (3, 3), (7, 40), (40, 41), (90, 150), (150, 300)] {
        let dir = TempDir::new().expect("a directory");
        let engine = engine(dir.path());
        let mut tables = engine.open(SPACE).expect("a new space");
        for number in 1..=committed {
            commit(tables.as_mut(), number);
            if number == persisted {
                tables.persist_handle().persist().expect("the disk works");
            }
        }
        // Nothing is written at the end, just as when the process is killed.
        drop(tables);
        let found = last_commit(&engine);
        assert!(
            (persisted..=committed).contains(&found),
            "{persisted} to {committed}, found {found}"
        );
        lost += committed - found;
    }
    assert!(lost > 0, "rows in memory are lost");
}

/// A crash after new files were written, and before the list that names them.
#[test]
fn a_crash_during_a_flush_leaves_the_state_before() {
    let dir = TempDir::new().expect("a directory");
    let engine = engine(dir.path());
    let mut tables = engine.open(SPACE).expect("a new space");
    commit(tables.as_mut(), 1);
    tables.persist_handle().persist().expect("the disk works");
    let list = dir.path().join(SPACE).join("1").join("list");
    let before = fs::read(&list).expect("it is there");
    let len_bytes = disk_len_bytes(dir.path());
    commit(tables.as_mut(), 2);
    tables.persist_handle().persist().expect("the disk works");
    drop(tables);
    fs::write(&list, &before).expect("the disk has space");
    assert_eq!(last_commit(&engine), 1);
    assert_eq!(disk_len_bytes(dir.path()), len_bytes, "the new files are removed");
    fs::write(&list, &before[..before.len() - 1]).expect("the disk has space");
    assert!(matches!(engine.open(SPACE).err(), Some(TableError::Corrupt { .. })));
}

/// The size of the files of the first generation.
fn disk_len_bytes(root: &Path) -> u64 {
    let entries = fs::read_dir(root.join(SPACE).join("1")).expect("it is there");
    entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum()
}

const VALUE_LEN_BYTES: u64 = 1_000;

/// Puts values that cannot be compressed, or deletes them.
fn change(tables: &mut dyn Tables, keys: impl Iterator<Item = u64>, mut values: Option<&mut Rng>) {
    for key in keys {
        let mut batch = Batch::new();
        let key = Bytes::copy_from_slice(&key.to_be_bytes());
        match &mut values {
            Some(rng) => {
                batch.put(
                    TABLE_A,
                    key,
                    (0..VALUE_LEN_BYTES).map(|_| rng.next_u64() as u8).collect(),
                );
            }
            None => batch.delete(TABLE_A, key),
        }
        tables.commit(batch).expect("the disk works");
    }
}

/// Waits until the files have at most `percent` of the size of this many rows, and one more buffer.
fn await_size(root: &Path, rows: u64, percent: u64) {
    let limit = rows * VALUE_LEN_BYTES * percent / 100 + 2 * options().memtable_bytes;
    let end = Instant::now() + Duration::from_secs(120);
    while disk_len_bytes(root) > limit {
        assert!(Instant::now() < end, "{} bytes for {rows} rows", disk_len_bytes(root));
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_files_follow_the_live_rows() {
    let dir = TempDir::new().expect("a directory");
    let mut rng = Rng::new(1);
    let engine = engine(dir.path());
    let mut tables = engine.open(SPACE).expect("a new space");
    for round in 0..10 {
        // As in a history: new rows at the end, and the oldest ones are deleted.
        change(tables.as_mut(), 100 * round + 100..100 * round + 200, Some(&mut rng));
        change(tables.as_mut(), 100 * round..100 * round + 100, None);
    }
    // The newest snapshot keeps nothing, and deletes reach the files without a request.
    let newest = tables.snapshot();
    await_size(dir.path(), 100, 200);
    assert_eq!(rows(newest.as_ref(), TABLE_A).len(), 100);
    (0..10).for_each(|_| change(tables.as_mut(), 1_000..1_100, Some(&mut rng)));
    tables.persist_handle().persist().expect("the disk works");
    await_size(dir.path(), 2 * 100, 200);
    assert_eq!(
        rows(newest.as_ref(), TABLE_A).len(),
        100,
        "an old snapshot keeps only its own files"
    );
}

#[test]
fn defragmenting_and_a_low_disk_free_a_small_share_of_garbage() {
    for reserve_bytes in [0, u64::MAX] {
        let dir = TempDir::new().expect("a directory");
        let mut rng = Rng::new(1);
        let options = TableOptions {
            reserve_bytes: Some(reserve_bytes),
            memtable_bytes: 128 << 10,
            ..options()
        };
        let engine = DiskEngine::new(dir.path(), options).expect("a fresh directory");
        let mut tables = engine.open(SPACE).expect("a new space");
        change(tables.as_mut(), 0..1_000, Some(&mut rng));
        change(tables.as_mut(), (0..1_000).step_by(5), None);
        if reserve_bytes == 0 {
            tables.persist_handle().defragment().expect("the disk works");
            assert!(disk_len_bytes(dir.path()) < 900 * VALUE_LEN_BYTES);
        }
        await_size(dir.path(), 800, 110);
        // The last deletes may still be in the write buffer.
        tables.persist_handle().persist().expect("the disk works");
        drop(tables);
        assert_eq!(rows(engine.open(SPACE).expect("it is there").as_ref(), TABLE_A).len(), 800);
    }
}

#[test]
fn the_snapshot_of_an_idle_shard_keeps_no_files() {
    let dir = TempDir::new().expect("a directory");
    let mut rng = Rng::new(1);
    let engine = engine(dir.path());
    let all =
        ShardedTables::open(engine.open(SPACE).expect("a new space"), &[]).expect("new tables");
    let mut idle = all.shard(1);
    let mut busy = all.shard(2);
    change(idle.as_mut(), 0..1, Some(&mut rng));
    change(busy.as_mut(), 0..500, Some(&mut rng));
    let snapshot = idle.snapshot();
    change(busy.as_mut(), 0..500, None);
    busy.persist_handle().defragment().expect("the disk works");
    await_size(dir.path(), 1, 200);
    change(idle.as_mut(), 0..1, None);
    assert_eq!(
        (rows(snapshot.as_ref(), TABLE_A).len(), rows(idle.as_ref(), TABLE_A).len()),
        (1, 0)
    );
}

#[test]
#[ignore = "slow"]
fn flushed_rows_leave_the_memory_of_idle_tables() {
    let dir = TempDir::new().expect("a directory");
    let mut tables = engine(dir.path()).open(SPACE).expect("a new space");
    let mut batch = Batch::new();
    let value = Bytes::from(vec![7; options().memtable_bytes as usize]);
    batch.put(TABLE_A, "key".into(), value.clone());
    tables.commit(batch).expect("the disk works");
    // An idle keyspace keeps one.
    let snapshot = tables.snapshot();
    let end = Instant::now() + Duration::from_secs(120);
    while !value.is_unique() {
        assert!(Instant::now() < end, "a buffer still has the value");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(get(snapshot.as_ref(), "key").as_ref(), Some(&value));
    assert_eq!(get(tables.as_ref(), "key"), Some(value));
}

#[test]
fn a_row_that_is_replaced_and_deleted_in_one_buffer_stays_deleted() {
    let dir = TempDir::new().expect("a directory");
    let mut rng = Rng::new(1);
    let engine = engine(dir.path());
    let mut tables = engine.open(SPACE).expect("a new space");
    change(tables.as_mut(), 0..2, Some(&mut rng));
    tables.persist_handle().persist().expect("the disk works");
    // Key 1 needs a tombstone, and key 2 does not.
    change(tables.as_mut(), 1..3, Some(&mut rng));
    change(tables.as_mut(), 1..3, None);
    tables.persist_handle().persist().expect("the disk works");
    drop(tables);
    assert_eq!(rows(engine.open(SPACE).expect("it is there").as_ref(), TABLE_A).len(), 1);
}

/// Snapshots stay as they are while their rows are replaced, written to files and merged.
#[test]
fn snapshots_survive_writing_and_merging() {
    let dir = TempDir::new().expect("a directory");
    let engine = engine(dir.path());
    let mut tables = engine.open(SPACE).expect("a new space");
    let mut snapshots = Vec::new();
    for number in 1..=400u32 {
        commit(tables.as_mut(), number);
        if number % 50 == 0 {
            snapshots.push((number, tables.snapshot()));
        }
    }
    for (number, snapshot) in snapshots {
        assert_eq!(snapshot.tables(), [TABLE_A, TABLE_B]);
        assert_eq!(get(snapshot.as_ref(), "last").as_deref(), Some(&number.to_be_bytes()[..]));
        assert_eq!(rows(snapshot.as_ref(), TABLE_B).len() as u32, number + 1);
    }
}

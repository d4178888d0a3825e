//! A dump of a shard needs a fixed amount of memory, apart from its largest value.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_backup::{SHARD_SORT_MEMORY_BYTES, Scratch, SortedShard};
use quorate_crdt::{MergedData, rows_since};
use quorate_redis_data::{Command, Dataset, PieceError, UnixMs};
use quorate_table::{Batch, MemoryTables, SnapshotCursor, Tables};
use quorate_types::{Bytes, Dot, NodeId, ReplicaId, VersionVector};
use std::collections::BTreeSet;
use std::sync::Arc;

const MIB: usize = 1 << 20;

/// `value_len_bytes` of data follow the words of `line`.
fn command(line: &str, value_len_bytes: usize) -> Command {
    let words = line.split(' ').map(|word| Bytes::from(word.to_owned()));
    Command::parse(words.chain([vec![b'v'; value_len_bytes].into()]).collect(), 0).unwrap()
}

/// The chunks of a shard that has executed these commands.
fn chunks(has_leader: bool, commands: impl Iterator<Item = Command>) -> Vec<Bytes> {
    let mut tables = MemoryTables::new();
    let mut batch = Batch::new();
    let mut chunks = Vec::new();
    if has_leader {
        let mut dataset = Dataset::new(1);
        for command in commands {
            dataset.begin_entry();
            dataset.evaluate(UnixMs(0), 0, &command);
        }
        dataset.stage(&mut batch, u64::MAX);
        tables.commit(batch).unwrap();

        let mut cursor = Some(SnapshotCursor::default());
        while let Some(at) = cursor {
            let (chunk, next) = tables.snapshot().chunk(&at, MIB).unwrap();
            chunks.push(chunk);
            cursor = next;
        }
        return chunks;
    }

    let mut data = MergedData::new(1, "causal");
    let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
    for (sequence, command) in (1..).zip(commands) {
        data.evaluate(&tables, Dot { replica, sequence }, 0, 0, &[command]).unwrap();
    }
    data.stage(&mut batch);
    tables.commit(batch).unwrap();

    let mut from = Some(None::<Bytes>);
    while let Some(at) = from {
        let chunk = rows_since(&tables, &VersionVector::new(), at.as_deref()).unwrap();
        chunks.push(chunk.rows);
        from = chunk.next.map(Some);
    }
    chunks
}

/// Returns the number of keys.
fn dump(
    has_leader: bool,
    chunks: &[Bytes],
    has_space: bool,
    has_memory: bool,
) -> Result<usize, PieceError> {
    let scratch = Scratch { dir: std::env::temp_dir(), has_space: Arc::new(move || has_space) };
    let mut shard = SortedShard::new(has_leader, true, &scratch);
    for chunk in chunks {
        // A node gets each chunk in a buffer of its own.
        shard.add(&Bytes::copy_from_slice(chunk))?;
    }

    let mut keys = 0;
    shard.finish(&mut BTreeSet::new(), &|| has_memory, &mut |piece| {
        keys += piece.keys(0, UnixMs(0)).count();
        Ok(())
    })?;
    Ok(keys)
}

#[test]
fn a_dump_needs_no_copy_of_its_shard() {
    for has_leader in [true, false] {
        let small = (0..20_000).map(|key| command(&format!("set small:{key}"), 10));
        let medium = (0..2_000).map(|key| command(&format!("set medium:{key}"), 10_000));
        let large = (0..40).map(|key| command(&format!("set large:{key}"), MIB / 2));
        let hashes = (0..2_000).map(|at| command(&format!("hset hash:{} {at}", at % 50), 10_000));
        let chunks = chunks(has_leader, small.chain(medium).chain(large).chain(hashes));
        let len_bytes: usize = chunks.iter().map(Bytes::len).sum();
        assert!(len_bytes as u64 > 3 * SHARD_SORT_MEMORY_BYTES);

        // Values of this size are saved even if the node is full.
        let used = allocation_counter::measure(|| {
            assert_eq!(dump(has_leader, &chunks, true, false).unwrap(), 22_090);
        });
        assert!(used.bytes_max <= SHARD_SORT_MEMORY_BYTES, "{used:?}, leader: {has_leader}");
    }
}

#[test]
fn a_dump_without_room_says_what_it_lacks() {
    for has_leader in [true, false] {
        let fields = (0..60).map(|field| command(&format!("hset huge {field}"), 100_000));
        let chunks = chunks(has_leader, fields.chain([command("set small", 1)]));
        assert_eq!(dump(has_leader, &chunks, true, true).unwrap(), 2);

        let error = dump(has_leader, &chunks, true, false).unwrap_err().to_string();
        assert!(error.starts_with("a copy of the key \"huge\" needs more than 4 MiB"), "{error}");
        let error = dump(has_leader, &chunks, false, true).unwrap_err().to_string();
        assert!(error.starts_with("it needs more than 4 MiB of temporary space"), "{error}");
    }
}

//! Reads keys from a backup of all shards, so that the history checks prove that a backup is a
//! consistent snapshot.

use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{Command, Dataset, UnixMs, bucket};
use quorate_resp::Reply;
use quorate_table::{MemoryTables, SnapshotWriter};
use quorate_types::{Bytes, ShardSet};
use std::collections::{BTreeMap, BTreeSet};

/// Restores the rows that a router reads.
pub(crate) struct BackupReader {
    /// Commands that read one key each.
    reads: Vec<Command>,
    /// The chunks of the current shard.
    chunks: Vec<Bytes>,
    shards: BTreeMap<usize, Dataset>,
    /// The transactions that the shards so far have decided.
    decided: BTreeSet<quorate_redis_data::TransactionId>,
}

impl BackupReader {
    pub fn new(reads: Vec<Command>) -> BackupReader {
        BackupReader {
            reads,
            chunks: Vec::new(),
            shards: BTreeMap::new(),
            decided: BTreeSet::new(),
        }
    }

    pub fn add(&mut self, shard: usize, rows: Bytes, is_first: bool, is_last: bool) {
        if is_first {
            self.chunks.clear();
        }
        self.chunks.push(rows);
        if is_last {
            let mut tables = SnapshotWriter::new(Box::new(MemoryTables::new()));
            self.chunks
                .iter()
                .for_each(|chunk| _ = tables.store(chunk).expect("the rows are intact"));
            let tables = tables.finish().expect("it was the last chunk");
            let mut dataset = Dataset::load(&*tables, DATABASES_MAX).expect("the rows are valid");
            dataset.finish_all(&mut self.decided);
            self.shards.insert(shard, dataset);
        }
    }

    /// The replies to the reads, as for a transaction.
    pub fn reply(&self) -> Reply {
        let shards: ShardSet = self.shards.keys().copied().collect();
        let read = |read: &Command| {
            self.shards[&shards.owner(bucket(&read.arguments()[1]))].read(UnixMs(i64::MIN), 0, read)
        };
        Reply::Array(self.reads.iter().map(read).collect())
    }
}

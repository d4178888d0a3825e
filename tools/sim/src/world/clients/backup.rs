//! Reads keys from a backup of all shards, so that the history checks prove that a backup is a
//! consistent snapshot.

use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{Command, Dataset, Pieces, SortPair, SortedRows, UnixMs, bucket};
use quorate_resp::Reply;
use quorate_table::ChunkReader;
use quorate_types::{Bytes, ShardSet};
use std::collections::{BTreeMap, BTreeSet};

/// So small that most shards have several pieces.
const PIECE_LEN_BYTES: u64 = 200;

/// Restores the rows that a router reads, as a node does for a dump file.
pub(crate) struct BackupReader {
    /// Commands that read one key each.
    reads: Vec<Command>,
    /// The chunks of the current shard.
    chunks: Vec<Bytes>,
    /// The pieces of each shard.
    shards: BTreeMap<usize, Vec<Dataset>>,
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
        if !is_last {
            return;
        }

        let mut chunks = ChunkReader::default();
        let mut rows = SortedRows::new(&|| Box::new(Vec::<SortPair>::new()), true);
        for row in self.chunks.iter().flat_map(|chunk| chunks.read(chunk).expect("it is intact")) {
            let value = row.value.expect("a chunk deletes no rows");
            rows.add(row.table, &row.key, value).expect("the rows are valid");
        }

        let pieces = self.shards.entry(shard).or_default();
        let mut keep = |piece| {
            pieces.push(piece);
            Ok(())
        };
        rows.finish(&mut self.decided, &mut Pieces::new(PIECE_LEN_BYTES, &|| true, &mut keep))
            .expect("the rows are valid");
    }

    /// The replies to the reads, as for a transaction.
    pub fn reply(&self) -> Reply {
        let shards: ShardSet = self.shards.keys().copied().collect();
        let empty = Dataset::new(DATABASES_MAX);
        let read = |read: &Command| {
            let key = &read.arguments()[1];
            let mut pieces = self.shards[&shards.owner(bucket(key))].iter();
            let piece = pieces.find(|piece| piece.get(read.database(), key).is_some());
            piece.unwrap_or(&empty).read(UnixMs(i64::MIN), 0, read)
        };
        Reply::Array(self.reads.iter().map(read).collect())
    }
}

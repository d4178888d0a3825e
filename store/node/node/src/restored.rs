//! Writes Redis data from a backup to the tables of a new cluster, before there is a log.
//!
//! The data arrives in parts with different keys. Each part is loaded, compared and written, and
//! then leaves the memory. A shard that other nodes hold is only compared.

use crate::declaration::{DATABASES_MAX, Keyspace};
use crate::machine::redis::restored_rows;
use crate::replica::{RESTORED_DOT, write_restored};
use quorate_crdt::MergedData;
use quorate_redis_data::transfer::{Counts, TransferResponse, Values};
use quorate_redis_data::{Dataset, HashSeed, UnixMs, as_commands};
use quorate_resp::Reply;
use quorate_router::ShardMap;
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, Dot, LogIndex, Term};

/// Rows are written after values of this size.
const UNWRITTEN_LEN_BYTES: usize = 1 << 20;

/// The data of a keyspace that no node has served yet.
pub struct RestoredRedis {
    map: ShardMap,
    shards: Vec<Shard>,
    /// The keys of the parts that have ended.
    counts: Counts,
}

struct Shard {
    /// `None` if this node does not hold it.
    tables: Option<Box<dyn Tables>>,
    /// The keys of the current part.
    data: Data,
    unwritten_len_bytes: usize,
}

enum Data {
    WithLeader(Dataset),
    /// With its last update.
    WithoutLeader(MergedData, Dot),
}

/// Why the data is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum RestoredRedisError {
    #[error("key \"{}\" differs from the source after it was loaded", .0.escape_ascii())]
    Different(Bytes),
    #[error("it has {found} keys instead of {expected} after it was loaded")]
    Miscounted { found: u64, expected: u64 },
    #[error("the keyspace has refused the data: {0}")]
    Refused(String),
    #[error(transparent)]
    Tables(#[from] TableError),
}

impl RestoredRedis {
    /// Begins with the empty tables of each shard that this node holds, and `None` for the others.
    /// The `seed` counts only until a node opens them.
    #[must_use]
    pub fn new(
        keyspace: &Keyspace,
        tables: Vec<Option<Box<dyn Tables>>>,
        seed: HashSeed,
    ) -> RestoredRedis {
        let shard = |tables: Option<Box<dyn Tables>>| {
            // Merge state needs tables, and a comparison needs no merge state.
            let data = if keyspace.level.has_leader() || tables.is_none() {
                Data::WithLeader(Dataset::for_new_tables(DATABASES_MAX, seed))
            } else {
                let data = MergedData::with_seed(DATABASES_MAX, keyspace.level.name(), seed);
                Data::WithoutLeader(data, RESTORED_DOT)
            };
            Shard { tables, data, unwritten_len_bytes: 0 }
        };
        let shards = tables.into_iter().map(shard).collect();
        let counts = Dataset::new(DATABASES_MAX).counts();
        RestoredRedis { map: keyspace.shard_map(), shards, counts }
    }

    /// Loads and compares a page with absolute times. Nodes that load the same pages get equal
    /// data. No key expires before a node serves it.
    ///
    /// # Errors
    /// [`RestoredRedisError`].
    pub fn load(&mut self, values: Values) -> Result<(), RestoredRedisError> {
        assert!(values.is_absolute, "there is no clock here");
        for (number, part) in self.map.distribute(values, true) {
            let position = self.map.numbers.iter().position(|shard| shard == number);
            self.shards[position.expect("it is one of the shards")].load(&part)?;
        }
        Ok(())
    }

    /// Writes the keys so far, and frees their memory. No later page may name one of them.
    ///
    /// # Errors
    /// [`RestoredRedisError::Tables`].
    pub fn end_part(&mut self) -> Result<(), RestoredRedisError> {
        for shard in &mut self.shards {
            self.counts.add(&shard.dataset().counts());
            if shard.unwritten_len_bytes > 0 {
                shard.write(LogIndex(0), Term(0))?;
            }
            shard.release_keys();
        }
        Ok(())
    }

    /// Makes the data durable, as the state after the entry with this index and term.
    ///
    /// # Errors
    /// [`RestoredRedisError`] if the data is incomplete.
    pub fn finish(
        mut self,
        expected: &Counts,
        index: LogIndex,
        term: Term,
    ) -> Result<(), RestoredRedisError> {
        self.end_part()?;
        if self.counts != *expected {
            return Err(RestoredRedisError::Miscounted {
                found: self.counts.total(),
                expected: expected.total(),
            });
        }
        for mut shard in self.shards {
            shard.write(index, term)?;
            shard.tables.iter().try_for_each(|tables| tables.persist_handle().persist())?;
        }
        Ok(())
    }
}

impl Shard {
    fn dataset(&self) -> &Dataset {
        match &self.data {
            Data::WithLeader(dataset) => dataset,
            Data::WithoutLeader(data, _) => data.dataset(),
        }
    }

    fn load(&mut self, values: &Values) -> Result<(), RestoredRedisError> {
        let response = match &mut self.data {
            Data::WithLeader(dataset) => {
                dataset.begin_entry();
                dataset.load_values(UnixMs(0), values, &mut Vec::new())
            }
            Data::WithoutLeader(data, dot) => {
                let tables = self.tables.as_deref().expect("merged data has tables");
                for command in as_commands(values).map_err(RestoredRedisError::Different)? {
                    dot.sequence += 1;
                    if let Some(Reply::Error(reason)) =
                        data.evaluate(tables, *dot, 0, 0, &[command])?.replies.pop()
                    {
                        return Err(RestoredRedisError::Refused(
                            String::from_utf8_lossy(&reason).into_owned(),
                        ));
                    }
                }
                data.dataset().compare(&values.checks, None)
            }
        };
        self.unwritten_len_bytes += values.len_bytes().max(1);
        match response {
            TransferResponse::Different(key) => Err(RestoredRedisError::Different(key)),
            TransferResponse::Refused(reason) => Err(RestoredRedisError::Refused(reason)),
            _ if self.unwritten_len_bytes >= UNWRITTEN_LEN_BYTES => {
                Ok(self.write(LogIndex(0), Term(0))?)
            }
            _ => Ok(()),
        }
    }

    fn write(&mut self, index: LogIndex, term: Term) -> Result<(), TableError> {
        self.unwritten_len_bytes = 0;
        let Some(tables) = &mut self.tables else { return Ok(()) };
        match &mut self.data {
            Data::WithLeader(dataset) => tables.commit(restored_rows(dataset, index, term)),
            Data::WithoutLeader(data, dot) => write_restored(&mut **tables, data, *dot),
        }
    }

    fn release_keys(&mut self) {
        match &mut self.data {
            Data::WithLeader(dataset) => dataset.release_keys(),
            Data::WithoutLeader(data, _) => *data = data.emptied(),
        }
    }
}

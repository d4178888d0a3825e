//! Writes Redis data from a backup to the tables of a new cluster, before there is a log.
//!
//! Each node gets all shards. It deletes those that it does not keep when the cluster has placed
//! them.

use crate::declaration::{DATABASES_MAX, Keyspace};
use crate::machine::redis::restored_rows;
use crate::replica::{RESTORED_DOT, write_restored};
use quorate_crdt::MergedData;
use quorate_redis_data::transfer::{Counts, TransferResponse, Values};
use quorate_redis_data::{Dataset, HashSeed, UnixMs, as_commands};
use quorate_resp::Reply;
use quorate_router::ShardMap;
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, Dot, LogIndex, RowHash, StateHash, Term};

/// Rows are written after values of this size.
const UNWRITTEN_LEN_BYTES: usize = 1 << 20;

/// The data of a keyspace that no node has served yet.
pub struct RestoredRedis {
    map: ShardMap,
    shards: Vec<Shard>,
}

struct Shard {
    tables: Box<dyn Tables>,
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
    /// Begins with the empty tables of each shard. The `seed` counts only until a node opens them.
    #[must_use]
    pub fn new(keyspace: &Keyspace, tables: Vec<Box<dyn Tables>>, seed: HashSeed) -> RestoredRedis {
        let data = || match keyspace.level.has_leader() {
            true => Data::WithLeader(Dataset::with_seed(DATABASES_MAX, seed)),
            false => Data::WithoutLeader(
                MergedData::with_seed(DATABASES_MAX, keyspace.level.name(), seed),
                RESTORED_DOT,
            ),
        };
        let shards =
            tables.into_iter().map(|tables| Shard { tables, data: data(), unwritten_len_bytes: 0 });
        RestoredRedis { map: keyspace.shard_map(), shards: shards.collect() }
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

    /// Makes the data durable, as the state after the entry with this index and term, and returns
    /// its hash.
    ///
    /// # Errors
    /// [`RestoredRedisError`] if the data is incomplete.
    pub fn finish(
        self,
        expected: &Counts,
        index: LogIndex,
        term: Term,
    ) -> Result<StateHash, RestoredRedisError> {
        let mut found = Counts::default();
        self.shards.iter().for_each(|shard| found.add(&shard.dataset().counts()));
        if found != *expected {
            return Err(RestoredRedisError::Miscounted {
                found: found.total(),
                expected: expected.total(),
            });
        }
        let mut hash = StateHash::default();
        for mut shard in self.shards {
            shard.write(index, term)?;
            shard.tables.persist_handle().persist()?;
            let own = match &shard.data {
                Data::WithLeader(dataset) => dataset.state_hash(),
                Data::WithoutLeader(data, _) => data.state_hash(),
            };
            hash.add(&RowHash::new().part(&own.0.to_le_bytes()));
        }
        Ok(hash)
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
                for command in as_commands(values).map_err(RestoredRedisError::Different)? {
                    dot.sequence += 1;
                    if let Some(Reply::Error(reason)) =
                        data.evaluate(&*self.tables, *dot, 0, 0, &[command])?.replies.pop()
                    {
                        return Err(RestoredRedisError::Refused(
                            String::from_utf8_lossy(&reason).into_owned(),
                        ));
                    }
                }
                data.dataset().compare(&values.checks, None)
            }
        };
        self.unwritten_len_bytes += values.len_bytes();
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
        match &mut self.data {
            Data::WithLeader(dataset) => self.tables.commit(restored_rows(dataset, index, term)),
            Data::WithoutLeader(data, dot) => write_restored(&mut *self.tables, data, *dot),
        }
    }
}

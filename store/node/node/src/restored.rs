//! Writes Redis data from a backup to the tables of a new cluster, before there is a log.
//!
//! Each node gets all shards. It deletes those that it does not keep when the cluster has placed them.

use crate::declaration::{DATABASES_MAX, Keyspace};
use crate::machine::redis::restored_rows;
use crate::replica::{RESTORED_DOT, write_restored};
use quorate_crdt::MergedData;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::Reply;
use quorate_router::ShardMap;
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, Dot, LogIndex, RowHash, StateHash, Term};

/// Rows are written after commands of this size.
const UNWRITTEN_LEN_BYTES: usize = 1 << 20;

/// The data of a keyspace that no node has served yet.
pub struct RestoredRedis {
    map: ShardMap,
    shards: Vec<Shard>,
    /// The first error. Nothing is executed after it.
    failure: Option<RestoredRedisError>,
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
    #[error("{command} was rejected: {reason}")]
    Rejected { command: String, reason: String },
    #[error(transparent)]
    Tables(#[from] TableError),
}

impl RestoredRedis {
    /// Begins with the empty tables of each shard.
    #[must_use]
    pub fn new(keyspace: &Keyspace, tables: Vec<Box<dyn Tables>>) -> RestoredRedis {
        let data = || match keyspace.level.has_leader() {
            true => Data::WithLeader(Dataset::new(DATABASES_MAX)),
            false => Data::WithoutLeader(MergedData::new(DATABASES_MAX, keyspace.level.name()), RESTORED_DOT),
        };
        let shards = tables.into_iter().map(|tables| Shard { tables, data: data(), unwritten_len_bytes: 0 });
        RestoredRedis { map: keyspace.shard_map(), shards: shards.collect(), failure: None }
    }

    /// Executes a command with at most one key, unless an earlier one has failed. Nodes that execute the same commands
    /// get equal data. No key expires before a node serves it.
    pub fn execute(&mut self, database: u64, args: Vec<Bytes>) {
        if self.failure.is_none() {
            self.failure = self.try_execute(database, args).err();
        }
    }

    fn try_execute(&mut self, database: u64, args: Vec<Bytes>) -> Result<(), RestoredRedisError> {
        let name = args.first().cloned().unwrap_or_default();
        let rejected = |reason: &[u8]| RestoredRedisError::Rejected {
            command: String::from_utf8_lossy(&name).into_owned(),
            reason: String::from_utf8_lossy(reason).into_owned(),
        };
        let check = |reply| if let Reply::Error(reason) = reply { Err(rejected(&reason)) } else { Ok(()) };
        let database = u16::try_from(database).ok().filter(|number| *number < DATABASES_MAX);
        let database = database.ok_or_else(|| rejected(b"its database number is too high"))?;
        let command = match Command::parse(args, database) {
            Ok(command) => command,
            Err(reply) => return check(reply),
        };
        // All shards have the functions.
        let shard = command.keys().next().map(|key| self.map.of(key));
        let shard = shard.and_then(|owner| self.map.numbers.iter().position(|shard| shard == owner));
        let shards = shard.map_or(0..self.shards.len(), |shard| shard..shard + 1);
        self.shards[shards].iter_mut().try_for_each(|shard| shard.execute(&command)?.map_or(Ok(()), check))
    }

    /// Makes the data durable, as the state after the entry with this index and term, and returns its hash.
    ///
    /// # Errors
    /// [`RestoredRedisError`] if the data is incomplete.
    pub fn finish(self, index: LogIndex, term: Term) -> Result<StateHash, RestoredRedisError> {
        self.failure.map_or(Ok(()), Err)?;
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
    fn execute(&mut self, command: &Command) -> Result<Option<Reply>, TableError> {
        let reply = match &mut self.data {
            Data::WithLeader(dataset) => match dataset.evaluate(UnixMs(0), 0, command).outcome {
                Outcome::Reply(reply) => Some(reply),
                _ => None,
            },
            Data::WithoutLeader(data, dot) => {
                dot.sequence += 1;
                data.evaluate(&*self.tables, *dot, 0, 0, std::slice::from_ref(command))?.replies.pop()
            }
        };
        self.unwritten_len_bytes += command.len_bytes();
        if self.unwritten_len_bytes >= UNWRITTEN_LEN_BYTES {
            self.write(LogIndex(0), Term(0))?;
        }
        Ok(reply)
    }

    fn write(&mut self, index: LogIndex, term: Term) -> Result<(), TableError> {
        self.unwritten_len_bytes = 0;
        match &mut self.data {
            Data::WithLeader(dataset) => self.tables.commit(restored_rows(dataset, index, term)),
            Data::WithoutLeader(data, dot) => write_restored(&mut *self.tables, data, *dot),
        }
    }
}

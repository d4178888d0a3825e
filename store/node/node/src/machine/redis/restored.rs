//! Writes Redis data from a backup to the tables of a new cluster, before there is a log.

use super::entry::EntrySequence;
use super::replicated_clock::Moment;
use super::rows::{Position, Rows};
use crate::declaration::DATABASES_MAX;
use quorate_consensus::raft::SnapshotMeta;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::Reply;
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, LogIndex, StateHash, Term, Time};

/// Rows are written after this many commands.
const COMMANDS_MAX: usize = 4_096;

/// The data of a keyspace that no node has served yet.
pub struct RestoredRedis {
    tables: Box<dyn Tables>,
    dataset: Dataset,
    /// Commands since rows were written last.
    commands: usize,
    /// The first error. Nothing is executed after it.
    failure: Option<RestoredRedisError>,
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
    /// Begins with empty tables.
    #[must_use]
    pub fn new(tables: Box<dyn Tables>) -> RestoredRedis {
        RestoredRedis { tables, dataset: Dataset::new(DATABASES_MAX), commands: 0, failure: None }
    }

    /// Executes a command, unless an earlier one has failed. Nodes that execute the same commands get equal data. No
    /// key expires before a node serves it.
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
        let database = u16::try_from(database).ok().filter(|number| *number < DATABASES_MAX);
        let database = database.ok_or_else(|| rejected(b"its database number is too high"))?;
        let command = Command::parse(args, database);
        let outcome = command.map(|command| self.dataset.evaluate(UnixMs(0), 0, &command).outcome);
        if let Ok(Outcome::Reply(Reply::Error(reason))) | Err(Reply::Error(reason)) = outcome {
            return Err(rejected(&reason));
        }
        self.commands += 1;
        if self.commands == COMMANDS_MAX { Ok(self.write(LogIndex(0), Term(0))?) } else { Ok(()) }
    }

    /// Makes the data durable, as the state after the entry `at`, and returns its hash.
    ///
    /// # Errors
    /// [`RestoredRedisError`] if the data is incomplete.
    pub fn finish(mut self, index: LogIndex, term: Term) -> Result<StateHash, RestoredRedisError> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        self.write(index, term)?;
        self.tables.persist_handle().persist()?;
        Ok(self.dataset.state_hash())
    }

    fn write(&mut self, index: LogIndex, term: Term) -> Result<(), TableError> {
        let at = SnapshotMeta { index, term, ..SnapshotMeta::default() };
        let (last, moment) = (EntrySequence::default(), Moment::NONE);
        let position = Position { at, last, moment, is_deleted: false };
        self.commands = 0;
        self.tables.commit(Rows::default().stage(Time(0), &mut self.dataset, &position, u64::MAX))
    }
}

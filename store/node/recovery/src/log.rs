//! The log of a node, on disk or in memory.

use quorate_consensus::raft::{LogWrite, Retention};
use quorate_storage::{Wal, WalError};
use quorate_types::{GroupId, LogIndex};

/// The destination of log writes.
pub enum Log {
    Durable {
        wal: Wal,
        /// Size of the commands that were appended since the start.
        appended_len_bytes: u64,
    },
    /// Writes are discarded, because the node keeps all data in memory.
    Memory,
}

impl Log {
    /// A log that continues in these files.
    #[must_use]
    pub fn durable(wal: Wal) -> Self {
        Log::Durable { wal, appended_len_bytes: 0 }
    }

    /// Appends a write, which is not durable yet.
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes.
    pub fn append(&mut self, group: GroupId, write: &LogWrite) -> Result<(), WalError> {
        match self {
            Log::Durable { wal, appended_len_bytes } => {
                *appended_len_bytes += write.commands_len_bytes() as u64;
                wal.append(group, write)
            }
            Log::Memory => Ok(()),
        }
    }

    /// Makes all appended writes durable.
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.wal().map_or(Ok(()), Wal::sync)
    }

    /// The size of the commands that were appended to files since the start.
    #[must_use]
    pub fn appended_len_bytes(&self) -> u64 {
        match self {
            Log::Durable { appended_len_bytes, .. } => *appended_len_bytes,
            Log::Memory => 0,
        }
    }

    /// Runs one step of maintenance. Call this between syncs. False if there is nothing left to do.
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes.
    pub fn maintain(&mut self) -> Result<bool, WalError> {
        match self {
            Log::Durable { wal, .. } => wal.maintain(),
            Log::Memory => Ok(false),
        }
    }

    /// Makes all appended writes durable and closes the log.
    ///
    /// # Errors
    /// [`WalError`]. It is unknown whether the writes since the last sync are durable.
    pub fn close(self) -> Result<(), WalError> {
        match self {
            Log::Durable { wal, .. } => wal.close(),
            Log::Memory => Ok(()),
        }
    }

    /// Runs [`Wal::record_commit`].
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes.
    pub fn record_commit(&mut self, group: GroupId, index: LogIndex) -> Result<(), WalError> {
        self.wal().map_or(Ok(()), |wal| wal.record_commit(group, index))
    }

    /// Nothing of `group` is needed any more.
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes.
    pub fn forget(&mut self, group: GroupId) -> Result<(), WalError> {
        self.wal().map_or(Ok(()), |wal| wal.forget(group))
    }

    /// The files of the log; `None` in memory.
    pub fn wal(&mut self) -> Option<&mut Wal> {
        match self {
            Log::Durable { wal, .. } => Some(wal),
            Log::Memory => None,
        }
    }

    /// This node no longer needs the entries of `group` up to and including `upto`. `retention`
    /// says which ones other members need.
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes.
    pub fn compact(
        &mut self,
        group: GroupId,
        upto: LogIndex,
        retention: Retention,
    ) -> Result<(), WalError> {
        let Some(wal) = self.wal() else { return Ok(()) };
        wal.retain(group, retention);
        wal.compact(group, upto)
    }
}

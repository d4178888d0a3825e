//! Converts the records of the protocol to entries of the shared log, and back.

use super::merging;
use super::rows::{self, Stored};
use crate::crash_loop::EntryGuard;
use quorate_consensus::raft::{Entry, Payload};
use quorate_crdt::MergedData;
use quorate_leaderless::Record;
use quorate_table::{Read, TableError};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{LogIndex, Term};

/// The term of entries without a leader.
const NO_TERM: Term = Term(1);

pub fn entry(index: LogIndex, record: &Record) -> Entry {
    Entry { term: NO_TERM, index, payload: Payload::Command(record.encoded().into()) }
}

/// Merges the entries that the rows lack, and returns their records.
pub fn replay(
    entries: Vec<Entry>,
    stored: &Stored,
    data: &mut MergedData,
    tables: &dyn Read,
    guard: &mut EntryGuard,
) -> Result<Vec<Record>, TableError> {
    let mut records = Vec::with_capacity(entries.len());
    for entry in entries.into_iter().filter(|entry| entry.index > stored.position) {
        let index = entry.index;
        let mut record = record(entry)?;
        if let Record::Update(update) = &mut record {
            let decoded =
                merging::decode(data, guard, update).map_err(|error| corrupt(index, error))?;
            merging::merge(data, tables, guard, update, Some(decoded))?;
        }
        rows::check_merged(&record, stored)?;
        records.push(record);
    }
    Ok(records)
}

pub fn record(entry: Entry) -> Result<Record, TableError> {
    let index = entry.index;
    let Payload::Command(bytes) = entry.payload else {
        return Err(corrupt(index, "it belongs to another protocol"));
    };
    decode_whole(bytes).map_err(|error| corrupt(index, error))
}

pub fn corrupt(index: LogIndex, what: impl std::fmt::Display) -> TableError {
    TableError::Corrupt { detail: format!("the log's entry {index} cannot be read: {what}").into() }
}

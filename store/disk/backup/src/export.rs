//! Writes a view to a file.
//!
//! Pairs from before the compacted revision are found by key, but must be written by revision. So they are sorted, on
//! disk if necessary. All later changes come from the history, in order.

use crate::auth;
use crate::bolt::{WriteError, Writer};
use crate::layout::{self, Lease};
use crate::sort::Sorter;
use prost::Message;
use quorate_kv::{Event, EventKind, History, HistoryError, ReadError, Record, View};
use quorate_table::TableError;
use quorate_types::Revision;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;

const BUFFER_LEN_BYTES: usize = 1 << 20;
/// How much of the history is read at once.
const EVENTS_LEN_BYTES: usize = 1 << 20;
const EVENTS_REVISIONS: usize = 1000;
/// How many records are written before checking whether the caller still wants the file.
const RECORDS_PER_CHECK: u64 = 1024;

/// Why a view could not be exported. The file is deleted.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Tables(#[from] TableError),
    #[error("cannot write the snapshot to a temporary file: {0}")]
    Scratch(#[from] io::Error),
    /// The view contains something that the format does not support.
    #[error(transparent)]
    File(WriteError),
    /// The caller does not want it anymore.
    #[error("the snapshot is not wanted any more")]
    Unwanted,
}

impl From<WriteError> for ExportError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Io(error) => ExportError::Scratch(error),
            other => ExportError::File(other),
        }
    }
}

impl From<HistoryError> for ExportError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Tables(error) => ExportError::Tables(error),
            HistoryError::Compacted { at } => unreachable!("the history is read from its start, {at}"),
        }
    }
}

/// An unnamed file with a complete backup. It is deleted when this is dropped.
#[derive(Debug)]
pub struct Exported {
    /// Positioned at its start.
    pub file: File,
    /// Its length, a multiple of 4096.
    pub len_bytes: u64,
}

impl Exported {
    /// Appends the checksum that a saved file in etcd's format ends with.
    ///
    /// # Errors
    /// [`ExportError::Scratch`].
    pub fn with_sum(mut self) -> Result<Exported, ExportError> {
        let mut sum = Sha256::new();
        io::copy(&mut self.file, &mut sum)?;
        self.file.write_all(&sum.finalize())?;
        let len_bytes = self.file.stream_position()?;
        self.file.rewind()?;
        Ok(Exported { len_bytes, ..self })
    }
}

/// Writes `view` to a file in the directory `scratch`. `keyspace` is the name of the keyspace, unless it is the default
/// one. Leases get their remaining time at `now_ns` of the group's clock. This takes time in proportion to the store,
/// so run it on a separate thread. It stops early if `is_wanted` returns false.
///
/// # Errors
/// [`ExportError`].
pub fn export(
    view: &View,
    keyspace: Option<&str>,
    now_ns: u64,
    scratch: &Path,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Exported, ExportError> {
    let file = tempfile::tempfile_in(scratch)?;
    let writer = Writer::new(BufWriter::with_capacity(BUFFER_LEN_BYTES, file))?;
    let mut export = Export { view, writer, last: (Revision(0), 0), written: 0, is_wanted };
    for name in layout::EMPTY_FIRST {
        export.writer.begin_bucket(name)?;
    }
    auth::put(view.auth(), &mut export.writer)?;
    export.writer.begin_bucket(layout::CLUSTER)?;
    export.writer.put(layout::CLUSTER_VERSION, layout::LAYOUT_VERSION)?;
    export.writer.begin_bucket(layout::KEY)?;
    export.put_old(scratch)?;
    export.put_history()?;
    export.writer.begin_bucket(layout::LEASE)?;
    export.put_leases(now_ns)?;
    for name in layout::EMPTY_LATER {
        export.writer.begin_bucket(name)?;
    }
    export.writer.begin_bucket(layout::META)?;
    export.put_meta(keyspace)?;
    let (out, len_bytes) = export.writer.finish()?;
    let mut file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(Exported { file, len_bytes })
}

struct Export<'a> {
    view: &'a View,
    writer: Writer<BufWriter<File>>,
    /// The newest revision so far, and the number of its changes.
    last: (Revision, u64),
    written: u64,
    is_wanted: &'a dyn Fn() -> bool,
}

impl Export<'_> {
    /// The change's number in its revision.
    fn next_sub(&mut self, revision: Revision) -> Result<u64, ExportError> {
        if self.written.is_multiple_of(RECORDS_PER_CHECK) && !(self.is_wanted)() {
            return Err(ExportError::Unwanted);
        }
        self.written += 1;
        if self.last.0 != revision {
            self.last = (revision, 0);
        }
        self.last.1 += 1;
        Ok(self.last.1 - 1)
    }

    /// The pairs from before the compacted revision, by the revisions that wrote them. The order within a revision is
    /// no longer known, so they are sorted by key.
    fn put_old(&mut self, scratch: &Path) -> Result<(), ExportError> {
        let compacted = self.view.compacted();
        if compacted.0 == 0 {
            return Ok(());
        }
        let pairs = self.view.pairs_at(compacted).map_err(|error| match error {
            ReadError::Tables(error) => ExportError::Tables(error),
            ReadError::Refused(refusal) => unreachable!("the compacted revision can be read: {refusal:?}"),
        })?;
        let mut sorter = Sorter::new(scratch.to_path_buf());
        for pair in pairs {
            let pair = pair?;
            if pair.mod_revision < compacted {
                let mut position = (pair.mod_revision.0 as u64).to_be_bytes().to_vec();
                position.extend_from_slice(&pair.key);
                sorter.push(position, layout::encode(&Record::Put(pair), 0).1)?;
            }
        }
        for pair in sorter.finish()? {
            let (position, value) = pair?;
            let main = u64::from_be_bytes(*position.first_chunk().expect("it begins with a revision"));
            let revision = Revision(main as i64);
            let sub = self.next_sub(revision)?;
            self.writer.put(&layout::revision_key(revision, sub), &value)?;
        }
        Ok(())
    }

    fn put_history(&mut self) -> Result<(), ExportError> {
        let mut from = self.view.compacted();
        let mut events = Vec::new();
        while from <= self.view.revision() {
            from = self.view.events(from, EVENTS_REVISIONS, EVENTS_LEN_BYTES, &mut events)?;
            for event in events.drain(..) {
                let record = record(event);
                let sub = self.next_sub(record.revision())?;
                let (key, value) = layout::encode(&record, sub);
                self.writer.put(&key, &value)?;
            }
        }
        Ok(())
    }

    fn put_leases(&mut self, now_ns: u64) -> Result<(), ExportError> {
        let mut ids = self.view.leases();
        ids.sort_unstable_by_key(|id| layout::lease_key(*id));
        for id in ids {
            let Some(lease) = self.view.lease(id, false, now_ns)? else { continue };
            // An expired lease that was not revoked yet will expire in the restored store.
            let remaining_ttl_s = lease.remaining_ttl_s.max(1);
            let lease = Lease { id: id.0, granted_ttl_s: lease.granted_ttl_s, remaining_ttl_s };
            self.writer.put(&layout::lease_key(id), &lease.encode_to_vec())?;
        }
        Ok(())
    }

    fn put_meta(&mut self, keyspace: Option<&str>) -> Result<(), ExportError> {
        let (index, term) = self.view.applied();
        self.writer.put(layout::CONSISTENT_INDEX, &index.0.to_be_bytes())?;
        if self.view.compacted().0 > 0 {
            let compacted = layout::revision_key(self.view.compacted(), 0);
            self.writer.put(layout::FINISHED_COMPACTION, &compacted)?;
        }
        if let Some(name) = keyspace {
            self.writer.put(layout::KEYSPACE, name.as_bytes())?;
        }
        if self.view.compacted().0 > 0 {
            let compacted = layout::revision_key(self.view.compacted(), 0);
            self.writer.put(layout::SCHEDULED_COMPACTION, &compacted)?;
        }
        Ok(self.writer.put(layout::TERM, &term.0.to_be_bytes())?)
    }
}

fn record(event: Event) -> Record {
    match event.kind {
        EventKind::Put => Record::Put(event.kv),
        EventKind::Delete => Record::Delete { key: event.kv.key, revision: event.kv.mod_revision },
    }
}

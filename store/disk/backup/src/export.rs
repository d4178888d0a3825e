//! Writes a view in etcd's format, from the start of the file to its end.
//!
//! **Problem:** the first pages of the file describe the last ones, and a node has no room for a
//! copy of its store.
//! **Idea:** a view never changes, so it is written twice. The first pass keeps only those pages
//! and the length.
//!
//! Pairs from before the compacted revision are found by key, but must be written by revision. So
//! their keys are sorted, on disk if necessary. All later changes come from the history, in order.

use crate::auth;
use crate::bolt::{WriteError, Writer};
use crate::layout::{self, Lease};
use crate::sort::Sorter;
use prost::Message;
use quorate_kv::{
    Event, EventKind, History, HistoryError, KeyRange, RangeRequest, ReadError, Record, View,
};
use quorate_table::TableError;
use quorate_types::Revision;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, SeekFrom, Write};
use std::path::Path;

const BUFFER_LEN_BYTES: usize = 1 << 20;
/// How much of the history is read at once.
const EVENTS_LEN_BYTES: usize = 1 << 20;
const EVENTS_REVISIONS: usize = 1000;
/// How many records are written before checking whether the caller still wants the file.
const RECORDS_PER_CHECK: u64 = 1024;

/// Why a view could not be exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Tables(#[from] TableError),
    #[error("cannot write the snapshot: {0}")]
    Io(#[from] io::Error),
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
            WriteError::Io(error) => ExportError::Io(error),
            other => ExportError::File(other),
        }
    }
}

impl From<HistoryError> for ExportError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Tables(error) => ExportError::Tables(error),
            HistoryError::Compacted { at } => {
                unreachable!("the history is read from its start, {at}")
            }
        }
    }
}

/// A view, and what its file needs besides. Its methods take time in proportion to the store, and
/// fail with an [`ExportError`].
pub struct Export<'a> {
    pub view: &'a View,
    /// The name of the keyspace, unless it is the default one.
    pub keyspace: Option<&'a str>,
    /// Leases get their remaining time at this time of the group's clock.
    pub now_ns: u64,
    /// The directory in which keys are sorted, if they are too many for the memory.
    pub scratch: &'a Path,
    /// It stops early if this returns false.
    pub is_wanted: &'a dyn Fn() -> bool,
    /// The file has only the keys that this accepts, and only their history.
    pub has_key: &'a dyn Fn(&[u8]) -> bool,
}

impl Export<'_> {
    /// Writes the file without its checksum. `open` gets its length, a multiple of 4096, and
    /// returns its sink.
    pub fn write<W: Write>(&self, open: impl FnOnce(u64) -> W) -> Result<W, ExportError> {
        let (head, len_bytes) = self.pass(&[], &mut io::sink())?;
        let mut out = open(len_bytes);
        let (same_head, _) = self.pass(&head, &mut out)?;
        assert!(head == same_head, "both passes write the same file");
        Ok(out)
    }

    /// Writes an empty file, and appends the checksum that a saved one ends with.
    pub fn save(&self, mut file: &File) -> Result<(), ExportError> {
        self.write(|_| BufWriter::with_capacity(BUFFER_LEN_BYTES, file))?;

        file.rewind()?;
        let mut sum = Sha256::new();
        let mut reader = BufReader::with_capacity(BUFFER_LEN_BYTES, file);
        while !reader.fill_buf()?.is_empty() {
            sum.update(reader.buffer());
            reader.consume(reader.buffer().len());
        }
        Ok(file.write_all(&sum.finalize())?)
    }

    /// Writes the file with `head` as its first bytes. Returns what these must be, and its length.
    fn pass(&self, head: &[u8], out: &mut dyn Write) -> Result<(Vec<u8>, u64), ExportError> {
        let Export { view, is_wanted, has_key, .. } = *self;
        let writer = Writer::new(Forward { out, head, rewritten: None })?;
        let mut pass =
            Pass { view, writer, last: (Revision(0), 0), written: 0, is_wanted, has_key };
        for name in layout::EMPTY_FIRST {
            pass.writer.begin_bucket(name)?;
        }
        auth::put(view.auth(), &mut pass.writer)?;
        pass.writer.begin_bucket(layout::CLUSTER)?;
        pass.writer.put(layout::CLUSTER_VERSION, layout::LAYOUT_VERSION)?;
        pass.writer.begin_bucket(layout::KEY)?;
        pass.put_old(self.scratch)?;
        pass.put_history()?;
        pass.writer.begin_bucket(layout::LEASE)?;
        pass.put_leases(self.now_ns)?;
        for name in layout::EMPTY_LATER {
            pass.writer.begin_bucket(name)?;
        }
        pass.writer.begin_bucket(layout::META)?;
        pass.put_meta(self.keyspace)?;
        let (forward, len_bytes) = pass.writer.finish()?;
        Ok((forward.rewritten.unwrap_or_default(), len_bytes))
    }
}

/// A sink that only moves forward, for a writer that returns to the start once.
struct Forward<'a> {
    out: &'a mut dyn Write,
    /// Replaces the next bytes.
    head: &'a [u8],
    /// What was written after the return.
    rewritten: Option<Vec<u8>>,
}

impl Write for Forward<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(rewritten) = &mut self.rewritten {
            return rewritten.write(bytes);
        }
        let (replacement, rest) = self.head.split_at(self.head.len().min(bytes.len()));
        self.head = rest;
        self.out.write_all(replacement)?;
        self.out.write_all(&bytes[replacement.len()..])?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Seek for Forward<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        assert_eq!(to, SeekFrom::Start(0), "only the first pages are written again");
        self.rewritten = Some(Vec::new());
        Ok(0)
    }
}

struct Pass<'a> {
    view: &'a View,
    writer: Writer<Forward<'a>>,
    /// The newest revision so far, and the number of its changes.
    last: (Revision, u64),
    written: u64,
    is_wanted: &'a dyn Fn() -> bool,
    has_key: &'a dyn Fn(&[u8]) -> bool,
}

impl Pass<'_> {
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

    /// The pairs from before the compacted revision, by the revisions that wrote them. The order
    /// within a revision is no longer known, so they are sorted by key.
    fn put_old(&mut self, scratch: &Path) -> Result<(), ExportError> {
        let compacted = self.view.compacted();
        if compacted.0 == 0 {
            return Ok(());
        }
        let unread = |error| match error {
            ReadError::Tables(error) => ExportError::Tables(error),
            ReadError::Refused(refusal) => {
                unreachable!("the compacted revision can be read: {refusal:?}")
            }
        };
        let mut sorter = Sorter::new(scratch.to_path_buf());
        for pair in self.view.pairs_at(compacted).map_err(unread)? {
            let pair = pair?;
            if pair.mod_revision < compacted && (self.has_key)(&pair.key) {
                let mut position = (pair.mod_revision.0 as u64).to_be_bytes().to_vec();
                position.extend_from_slice(&pair.key);
                sorter.push(position, Vec::new())?;
            }
        }
        for pair in sorter.finish()? {
            let (mut position, _) = pair?;
            let range = KeyRange::one(position.split_off(size_of::<u64>()));
            let request = RangeRequest { range, revision: compacted.0, ..RangeRequest::default() };
            let pair = self
                .view
                .range(&request)
                .map_err(unread)?
                .kvs
                .pop()
                .expect("the view has listed it");
            let sub = self.next_sub(pair.mod_revision)?;
            let (key, value) = layout::encode(&Record::Put(pair), sub);
            self.writer.put(&key, &value)?;
        }
        Ok(())
    }

    fn put_history(&mut self) -> Result<(), ExportError> {
        let mut from = self.view.compacted();
        let mut events = Vec::new();
        while from <= self.view.revision() {
            from = self.view.events(from, EVENTS_REVISIONS, EVENTS_LEN_BYTES, &mut events)?;
            events.retain(|event| (self.has_key)(&event.kv.key));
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
            // The leases of a running import have no end yet.
            let remaining_ttl_s = lease.remaining_ttl_s.min(lease.granted_ttl_s).max(1);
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

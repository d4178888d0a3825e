//! Writes Redis data as a Redis dump file, from its start to its end.
//!
//! It gets the data in pieces, such as those of a [`SortedShard`](crate::SortedShard).

use crate::export::ExportError;
use quorate_redis_data::rdb::{Flavor, Writer};
use quorate_redis_data::{Dataset, UnixMs};
use quorate_types::Bytes;
use std::collections::BTreeSet;
use std::io::{self, Write};

/// Its methods fail if the sink does.
pub struct DumpWriter<W> {
    writer: Writer<W>,
    now: UnixMs,
    /// The libraries that it has written. All shards have the same ones.
    libraries: Vec<Bytes>,
    /// The digests of the scripts that it has written.
    scripts: BTreeSet<Vec<u8>>,
}

impl<W: Write> DumpWriter<W> {
    /// Begins a file without the keys that have expired at `now`.
    pub fn new(out: W, now: UnixMs) -> Result<DumpWriter<W>, ExportError> {
        DumpWriter::with_flavor(out, now, Flavor::Redis)
    }

    /// The same for this server.
    pub fn with_flavor(out: W, now: UnixMs, flavor: Flavor) -> Result<DumpWriter<W>, ExportError> {
        Ok(DumpWriter {
            writer: Writer::new(out, flavor, "quorate-ver", env!("CARGO_PKG_VERSION"))?,
            now,
            libraries: Vec::new(),
            scripts: BTreeSet::new(),
        })
    }

    /// Notes that the file has only a part of the keyspace, which includes these buckets.
    pub fn note_part(&mut self, buckets: std::ops::Range<u16>) -> Result<(), ExportError> {
        Ok(self.writer.buckets(&buckets.map(|bucket| bucket as u8).collect::<Vec<_>>())?)
    }

    /// Writes a part. The wall clock is `ahead_ms` ahead of the time that its keys expire by.
    pub fn add(&mut self, part: &Dataset, ahead_ms: i64) -> io::Result<()> {
        self.add_functions(part)?;
        for (digest, text) in part.loaded_scripts() {
            if self.scripts.insert(digest.to_vec()) {
                self.writer.script(&text)?;
            }
        }
        let now = UnixMs(self.now.0 - ahead_ms);
        for database in 0..part.databases() {
            let entries = || part.entries(database, now);
            let keys = entries().count();
            if keys > 0 {
                let expiring = entries().filter(|entry| entry.expires_at_ms.is_some()).count();
                self.writer.database(database.into(), keys as u64, expiring as u64)?;
            }
            entries().try_for_each(|entry| entry.write(&mut self.writer, ahead_ms))?;
        }
        Ok(())
    }

    fn add_functions(&mut self, part: &Dataset) -> io::Result<()> {
        for code in part.library_codes() {
            // The first line has its name. A replica that is behind may have another version of it.
            let head =
                code.slice(..code.iter().position(|byte| *byte == b'\n').unwrap_or(code.len()));
            if !self.libraries.contains(&head) {
                self.writer.function(&code)?;
                self.libraries.push(head);
            }
        }
        Ok(())
    }

    /// Ends the file, and returns its sink, flushed.
    pub fn finish(self) -> Result<W, ExportError> {
        let (mut out, _) = self.writer.finish()?;
        out.flush()?;
        Ok(out)
    }
}

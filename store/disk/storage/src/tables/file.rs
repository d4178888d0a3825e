//! A file with sorted rows, in the format of the `lsm-tree` crate.

use super::findings::Findings;
use lsm_tree::config::BloomConstructionPolicy;
use lsm_tree::table::Writer;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{
    Cache, Checksum, CompressionType, DescriptorTable, InternalValue, SeqNo, Slice, Table,
    ValueType,
};
use quorate_table::{Bounds, Direction, Record, Records, SortedFile, TableError, is_empty};
use quorate_types::Bytes;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const BLOCK_BYTES: u32 = 4096;
/// The blocks of a file with longer rows, on average and compressed, are not cached. Such rows are
/// mostly the pages of Redis data, which a node reads once. They would fill the cache for good.
pub(super) const CACHED_ROW_MAX_BYTES: u64 = 8 << 10;
/// A machine reads missing keys as often as existing ones, so each file has a Bloom filter in
/// memory.
const FILTER_BITS_PER_KEY: f32 = 10.0;

/// The block cache and the open files of all spaces.
#[derive(Clone)]
pub(super) struct Caches {
    blocks: Arc<Cache>,
    /// A cache without capacity.
    no_blocks: Arc<Cache>,
    files: Arc<DescriptorTable>,
    /// Files of different directories have the same numbers, so each directory needs an id here.
    id: u64,
    next_id: Arc<AtomicU64>,
    pub(super) findings: Findings,
}

impl Caches {
    pub(super) fn new(cache_bytes: u64, max_open_files: usize) -> Self {
        let blocks = Arc::new(Cache::with_capacity_bytes(cache_bytes));
        Caches {
            blocks,
            no_blocks: Arc::new(Cache::with_capacity_bytes(0)),
            files: Arc::new(DescriptorTable::new(max_open_files)),
            id: 0,
            next_id: Arc::default(),
            findings: Findings::default(),
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.blocks.size()
    }

    /// The same caches, for the files of another directory.
    pub(super) fn for_directory(&self) -> Caches {
        Caches { id: self.next_id.fetch_add(1, Ordering::Relaxed), ..self.clone() }
    }
}

/// An open file.
#[derive(Clone)]
pub(super) struct TableFile {
    table: Table,
    no_blocks: Arc<Cache>,
    findings: Findings,
}

impl TableFile {
    /// Creates the file `path`, durably. `records` are sorted and not empty.
    pub(super) fn write(
        path: &Path,
        number: u64,
        records: &[Record],
        compression: CompressionType,
    ) -> Result<(), TableError> {
        let write = || {
            let mut writer = Writer::new(path.to_path_buf(), number, 0)?
                .use_data_block_size(BLOCK_BYTES)
                .use_data_block_compression(compression)
                .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY))
                .use_partitioned_index();
            for (key, value) in records {
                writer.write(match value {
                    Some(value) => InternalValue::from_components(
                        key.clone(),
                        value.clone(),
                        0,
                        ValueType::Value,
                    ),
                    None => InternalValue::new_tombstone(key.clone(), 0),
                })?;
            }
            writer.finish()
        };
        write().map(drop).map_err(|failure| error(path, failure))
    }

    pub(super) fn open(path: &Path, caches: &Caches) -> Result<TableFile, TableError> {
        let open = |blocks: &Arc<Cache>| {
            // Each block has a checksum. That of the whole file is not used.
            let checksum = Checksum::from_raw(0);
            let files = Some(caches.files.clone());
            Table::recover(
                PathBuf::from(path),
                checksum,
                0,
                caches.id,
                blocks.clone(),
                files,
                true,
                true,
            )
        };
        let table = open(&caches.blocks).and_then(|table| {
            let has_long_rows =
                table.metadata.file_size / table.metadata.item_count.max(1) > CACHED_ROW_MAX_BYTES;
            if has_long_rows { open(&caches.no_blocks) } else { Ok(table) }
        });
        Ok(TableFile {
            table: table.map_err(|failure| read_error(path, failure))?,
            no_blocks: caches.no_blocks.clone(),
            findings: caches.findings.clone(),
        })
    }

    /// Reads all blocks from the disk, and records the first damage.
    pub(super) fn verify(&self) -> Result<(), TableError> {
        let path = self.table.path.to_path_buf();
        let uncached = Table::recover(
            path,
            Checksum::from_raw(0),
            0,
            0,
            self.no_blocks.clone(),
            None,
            true,
            true,
        );
        let verified = uncached.and_then(|table| table.iter().try_for_each(|row| row.map(drop)));
        verified.map_err(|failure| self.failed(failure))
    }

    /// Every failed read passes here, so damage is known whoever has met it.
    fn failed(&self, failure: lsm_tree::Error) -> TableError {
        let error = read_error(&self.table.path, failure);
        self.findings.add(&self.table.path, &error);
        error
    }

    /// Removes the file when its last reader is done.
    pub(super) fn retire(&self) {
        self.table.is_deleted.store(true, Ordering::Release);
    }

    fn records(
        &self,
        rows: impl Iterator<Item = lsm_tree::Result<InternalValue>> + 'static,
    ) -> Records {
        let file = self.clone();
        Box::new(rows.map(move |row| row.map(record).map_err(|failure| file.failed(failure))))
    }
}

fn record(row: InternalValue) -> Record {
    let value = (!row.key.is_tombstone()).then(|| Bytes::from(row.value));
    (Bytes::from(row.key.user_key), value)
}

impl SortedFile for TableFile {
    fn number(&self) -> u64 {
        self.table.id()
    }

    fn keys(&self) -> (&[u8], &[u8]) {
        (self.table.metadata.key_range.min(), self.table.metadata.key_range.max())
    }

    fn len_bytes(&self) -> u64 {
        self.table.metadata.file_size
    }

    fn has_tombstones(&self) -> bool {
        self.table.metadata.tombstone_count > 0
    }

    fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, TableError> {
        let row = self.table.get(key, SeqNo::MAX, Filter::get_hash(key));
        Ok(row.map_err(|failure| self.failed(failure))?.map(|row| record(row).1))
    }

    fn range(&self, (from, to): Bounds<'_>, direction: Direction) -> Records {
        let rows = self.table.range((from.map(Slice::from), to.map(Slice::from)));
        match direction {
            Direction::Forward => self.records(rows),
            Direction::Backward => self.records(rows.rev()),
        }
    }

    fn scan(&self, from: Bound<&[u8]>) -> Records {
        let records = if is_empty((from, Bound::Included(self.keys().0))) {
            // Only a range can start in the middle, and it uses the cache that its file was opened
            // with.
            let path = self.table.path.to_path_buf();
            let blocks = self.no_blocks.clone();
            let uncached =
                Table::recover(path, Checksum::from_raw(0), 0, 0, blocks, None, false, true);
            uncached
                .map(|table| self.records(table.range((from.map(Slice::from), Bound::Unbounded))))
        } else {
            self.table.scan().map(|rows| self.records(rows))
        };
        records.unwrap_or_else(|failure| self.records(std::iter::once(Err(failure))))
    }
}

fn error(path: &Path, error: lsm_tree::Error) -> TableError {
    let lsm_tree::Error::Io(source) = error else {
        return TableError::Corrupt { detail: format!("{}: {error:?}", path.display()).into() };
    };
    let detail = format!("{}: {source}", path.display()).into();
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => TableError::Full,
        io::ErrorKind::NotFound | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            TableError::Corrupt { detail }
        }
        _ => TableError::Io { detail },
    }
}

/// A bad sector gives `EIO`, and a damaged offset or a short file gives an invalid seek.
fn read_error(path: &Path, failure: lsm_tree::Error) -> TableError {
    const EIO: i32 = 5;
    let is_damage = |source: &io::Error| {
        source.raw_os_error().is_none_or(|code| code == EIO)
            || source.kind() == io::ErrorKind::InvalidInput
    };
    match failure {
        lsm_tree::Error::Io(source) if is_damage(&source) => {
            TableError::Corrupt { detail: format!("{}: {source}", path.display()).into() }
        }
        other => error(path, other),
    }
}

#[cfg(test)]
mod tests {
    use super::{Bound, Caches, CompressionType, Record, SortedFile, TableFile};

    #[test]
    fn a_merge_caches_no_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let caches = Caches::new(1 << 20, 16);
        let path = dir.path().join("1.sst");
        let records: Vec<Record> = (1000..9000).map(|key| (key.to_string().into(), None)).collect();
        TableFile::write(&path, 1, &records, CompressionType::None).unwrap();
        let file = TableFile::open(&path, &caches).unwrap();
        for rest in [&records[..], &records[5000..]] {
            assert!(
                file.scan(Bound::Included(&rest[0].0)).map(Result::unwrap).eq(rest.iter().cloned())
            );
        }
        assert_eq!(caches.blocks.size(), 0);
        assert!(file.get(b"5000").unwrap().is_some() && caches.blocks.size() > 0);
    }
}

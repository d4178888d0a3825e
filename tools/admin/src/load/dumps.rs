//! Redis dump files, which some commands accept besides etcd's format.

use super::report::Report;
use quorate_backup::{DumpReader, ValueFile};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, progress_line};
use quorate_redis_data::rdb::{self, HEADER_LEN_BYTES, Item, Kind, Reader};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

const BUFFER_LEN_BYTES: usize = 1 << 20;

/// Whether the file is a Redis dump file, from Redis, Valkey or `quorate snapshot save`.
pub(crate) fn is_one(path: &Path) -> bool {
    let mut begin = [0; HEADER_LEN_BYTES];
    File::open(path).and_then(|mut file| file.read_exact(&mut begin)).is_ok()
        && rdb::is_file(&begin)
}

/// Opens a Redis dump file.
///
/// # Errors
/// If the file cannot be read or has another format.
pub(crate) fn open(path: &Path) -> Result<Reader<BufReader<File>>, Failure> {
    let file = File::open(path);
    let file =
        file.map_err(|error| Failure::new(format!("cannot read {}: {error}", path.display())))?;
    Reader::new(BufReader::with_capacity(BUFFER_LEN_BYTES, file))
        .map_err(|error| unreadable(path, &error))
}

/// See [`Reader::stream_database`].
pub(crate) fn stream_database(path: &Path) -> Result<u64, Failure> {
    let mut reader = open(path)?;
    reader.next().map_err(|error| unreadable(path, &error))?;
    Ok(reader.stream_database())
}

pub(crate) fn unreadable(path: &Path, error: &quorate_redis_data::rdb::ReadError) -> Failure {
    Failure::new(format!("{}: {error}", path.display()))
}

/// Adds the content of a file. `check_key` gets each of its keys first. Returns
/// [`Reader::into_buckets`].
pub(crate) fn read(
    path: &Path,
    into: &mut DumpReader,
    check_key: impl Fn(&[u8]) -> Result<(), Failure>,
) -> Result<Option<BTreeSet<u8>>, Failure> {
    let invalid = |error| Failure::new(format!("nothing was written: {error}"));
    let progress = progress_line("read {human_pos} keys");
    let mut reader = open(path)?;
    while let Some(item) = reader.next().map_err(|error| unreadable(path, &error))? {
        if let Item::Key(key) = &item {
            check_key(&key.name)?;
            progress.inc(1);
        }
        into.add(item).map_err(invalid)?;
    }
    into.end_key().map_err(invalid)?;
    Ok(reader.into_buckets())
}

/// The content of some files.
pub(crate) struct Dump {
    pub file: ValueFile,
    pub supported: KeyCounts,
    unsupported: KeyCounts,
}

impl Dump {
    /// # Errors
    /// If there are keys of types that Quorate does not have, unless they may be skipped.
    pub(crate) fn of(reader: DumpReader, skips_unsupported: bool) -> Result<Dump, Failure> {
        let (supported, unsupported) =
            reader.kinds.clone().into_iter().partition(|(kind, _)| kind.is_supported());
        let unsupported = KeyCounts(unsupported);
        if unsupported.keys() > 0 && !skips_unsupported {
            return Err(Failure::new(format!(
                "nothing was written: Quorate does not have the types of {}. `quorate import` leaves \
                 them out with --skip-unsupported",
                unsupported.text()
            )));
        }
        Ok(Dump {
            file: reader
                .finish()
                .map_err(|error| Failure::new(format!("nothing was written: {error}")))?,
            supported: KeyCounts(supported),
            unsupported,
        })
    }

    /// The report after it was loaded, and compared with `source`.
    pub(crate) fn report(&self, source: &str) -> Report {
        let mut report = Report::of(&self.file, source);
        report.left_behind.extend((self.unsupported.keys() > 0).then(|| self.unsupported.text()));
        report
    }
}

/// The number of keys of each kind.
#[derive(Default)]
pub(crate) struct KeyCounts(BTreeMap<Kind, u64>);

impl KeyCounts {
    /// Reads the whole file, which also verifies its checksum.
    pub(crate) fn of(path: &Path) -> Result<BTreeMap<u64, KeyCounts>, Failure> {
        let mut reader = open(path)?;
        let mut databases: BTreeMap<u64, KeyCounts> = BTreeMap::new();
        while let Some(item) = reader.next().map_err(|error| unreadable(path, &error))? {
            if let Item::Key(key) = item {
                databases.entry(key.database).or_default().add(key.kind);
            }
        }
        Ok(databases)
    }

    pub(crate) fn add(&mut self, kind: Kind) {
        *self.0.entry(kind).or_default() += 1;
    }

    pub(crate) fn keys(&self) -> u64 {
        self.0.values().sum()
    }

    /// The names of the kinds, with the number of keys of each.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = (String, u64)> {
        self.0.iter().map(|(kind, count)| (kind_name(*kind, 2), *count))
    }

    /// `3 keys: 2 strings, 1 hash`.
    pub(crate) fn text(&self) -> String {
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let kind = |(kind, keys): (&Kind, &u64)| format!("{keys} {}", kind_name(*kind, *keys));
        let kinds: Vec<String> = self.0.iter().map(kind).collect();
        let keys = counted(count(self.keys()), "key", "keys");
        if kinds.is_empty() { keys } else { format!("{keys}: {}", kinds.join(", ")) }
    }
}

/// What this number of values of a kind is called.
pub(crate) fn kind_name(kind: Kind, count: u64) -> String {
    let ending = if count == 1 { "" } else { "s" };
    match kind {
        Kind::String => format!("string{ending}"),
        Kind::List => format!("list{ending}"),
        Kind::Set => format!("set{ending}"),
        Kind::Hash => (if count == 1 { "hash" } else { "hashes" }).to_owned(),
        Kind::SortedSet => format!("sorted set{ending}"),
        Kind::Stream => format!("stream{ending}"),
        Kind::Array => format!("array{ending}"),
        Kind::Module(module) => match module.name() {
            "ReJSON-RL" => format!("JSON document{ending}"),
            "vectorset" => format!("vector set{ending}"),
            name => format!("module value{ending} ({name})"),
        },
    }
}

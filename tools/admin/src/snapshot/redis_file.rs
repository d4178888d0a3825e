//! Redis dump files, which some commands accept besides etcd's format.

use bytes::Bytes;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_node::RestoredRedis;
use quorate_redis_data::rdb::{self, Commands, HEADER_LEN_BYTES, Item, Kind, Reader};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

const BUFFER_LEN_BYTES: usize = 1 << 20;

/// Whether the file is a Redis dump file, from Redis, Valkey or `quorate snapshot save`.
pub(super) fn is_one(path: &Path) -> bool {
    let mut begin = [0; HEADER_LEN_BYTES];
    File::open(path).and_then(|mut file| file.read_exact(&mut begin)).is_ok() && rdb::is_file(&begin)
}

/// Opens a Redis dump file.
///
/// # Errors
/// If the file cannot be read or has another format.
pub(super) fn open(path: &Path) -> Result<Reader<BufReader<File>>, Failure> {
    let file = File::open(path);
    let file = file.map_err(|error| Failure::new(format!("cannot read {}: {error}", path.display())))?;
    Reader::new(BufReader::with_capacity(BUFFER_LEN_BYTES, file)).map_err(|error| unreadable(path, &error))
}

/// See [`Reader::stream_database`].
pub(crate) fn stream_database(path: &Path) -> Result<u64, Failure> {
    let mut reader = open(path)?;
    reader.next().map_err(|error| unreadable(path, &error))?;
    Ok(reader.stream_database())
}

pub(super) fn unreadable(path: &Path, error: &quorate_redis_data::rdb::ReadError) -> Failure {
    Failure::new(format!("{}: {error}", path.display()))
}

/// Adds the content of a file to the data of a new keyspace.
pub(super) fn restore(path: &Path, data: &mut RestoredRedis) -> Result<KeyCounts, Failure> {
    let mut commands = Commands::default();
    let mut database = 0;
    let mut supported = KeyCounts::default();
    let mut unsupported = KeyCounts::default();
    let mut put = |database: u64, args: &[&[u8]]| {
        data.execute(database, args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect());
    };
    let mut reader = open(path)?;
    while let Some(item) = reader.next().map_err(|error| unreadable(path, &error))? {
        if let Item::Key(key) = &item {
            commands.end_key(|args| put(database, args));
            database = key.database;
            if key.kind.is_supported() { &mut supported } else { &mut unsupported }.add(key.kind);
        }
        commands.add(item, |args| put(database, args));
    }
    commands.end_key(|args| put(database, args));
    if unsupported.keys() > 0 {
        return Err(Failure::new(format!(
            "{}: Quorate does not have the types of {}. To leave them out, use `quorate snapshot load --skip-unsupported`",
            path.display(),
            unsupported.text()
        )));
    }
    Ok(supported)
}

/// The number of keys of each kind.
#[derive(Default)]
pub(super) struct KeyCounts(BTreeMap<Kind, u64>);

impl KeyCounts {
    /// Reads the whole file, which also verifies its checksum.
    pub(super) fn of(path: &Path) -> Result<BTreeMap<u64, KeyCounts>, Failure> {
        let mut reader = open(path)?;
        let mut databases: BTreeMap<u64, KeyCounts> = BTreeMap::new();
        while let Some(item) = reader.next().map_err(|error| unreadable(path, &error))? {
            if let Item::Key(key) = item {
                databases.entry(key.database).or_default().add(key.kind);
            }
        }
        Ok(databases)
    }

    pub(super) fn add(&mut self, kind: Kind) {
        *self.0.entry(kind).or_default() += 1;
    }

    pub(super) fn keys(&self) -> u64 {
        self.0.values().sum()
    }

    /// The names of the kinds, with the number of keys of each.
    pub(super) fn kinds(&self) -> impl Iterator<Item = (String, u64)> {
        self.0.iter().map(|(kind, count)| (kind_name(*kind, 2), *count))
    }

    /// `3 keys: 2 strings, 1 hash`.
    pub(super) fn text(&self) -> String {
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

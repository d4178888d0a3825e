//! Redis dump files, which some commands accept besides etcd's format.

use bytes::Bytes;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_node::RestoredRedis;
use quorate_redis_data::rdb::{Commands, Item, Kind, Reader};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

/// The first bytes of such a file.
pub(super) const MAGIC: &[u8] = b"REDIS";
const BUFFER_LEN_BYTES: usize = 1 << 20;

/// Whether the file is a Redis dump file, from Redis or from `quorate snapshot save`.
pub(super) fn is_one(path: &Path) -> bool {
    let mut begin = [0; MAGIC.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut begin)).is_ok() && begin == MAGIC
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

pub(super) fn unreadable(path: &Path, error: &quorate_redis_data::rdb::ReadError) -> Failure {
    Failure::new(format!("{}: {error}", path.display()))
}

/// Whether Quorate has values of this kind.
pub(super) fn is_taken(kind: Kind) -> bool {
    kind != Kind::Module
}

/// Adds the content of a file to the data of a new keyspace.
pub(super) fn restore(path: &Path, data: &mut RestoredRedis) -> Result<KeyCounts, Failure> {
    let (mut commands, mut key_counts, mut database) = (Commands::default(), KeyCounts::default(), 0);
    let mut put = |database: u64, args: &[&[u8]]| {
        data.execute(database, args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect());
    };
    let mut reader = open(path)?;
    while let Some(item) = reader.next().map_err(|error| unreadable(path, &error))? {
        match item {
            Item::Key(key) => {
                commands.end_key(0, |args| put(database, args));
                database = key.database;
                if is_taken(key.kind) {
                    key_counts.add(key.kind);
                    commands.begin(key);
                }
            }
            Item::Part(part) => commands.add(part, |args| put(database, args)),
            Item::Command(args) => put(database, &args.iter().map(|arg| &arg[..]).collect::<Vec<_>>()),
        }
    }
    commands.end_key(0, |args| put(database, args));
    Ok(key_counts)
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
    pub(super) fn kinds(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(kind, count)| (names(*kind).1, *count))
    }

    /// `3 keys: 2 strings, 1 hash`.
    pub(super) fn text(&self) -> String {
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let kind = |(kind, keys): (&Kind, &u64)| counted(count(*keys), names(*kind).0, names(*kind).1);
        let kinds: Vec<String> = self.0.iter().map(kind).collect();
        let keys = counted(count(self.keys()), "key", "keys");
        if kinds.is_empty() { keys } else { format!("{keys}: {}", kinds.join(", ")) }
    }
}

/// Singular and plural.
fn names(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::String => ("string", "strings"),
        Kind::List => ("list", "lists"),
        Kind::Set => ("set", "sets"),
        Kind::Hash => ("hash", "hashes"),
        Kind::SortedSet => ("sorted set", "sorted sets"),
        Kind::Stream => ("stream", "streams"),
        Kind::Module => ("module value", "module values"),
    }
}

//! Turns the content of Redis dump files into a [`ValueFile`].
//!
//! **Invariant:** each key of the files is in the result, or is counted as left out.

use crate::mirror::Mirror;
use crate::sort::Sorter;
use crate::value_file::{ValueFile, ValueFileError};
use quorate_redis_data::rdb::{Commands, Item, Key, Kind};
use quorate_redis_data::{DATABASES_DEFAULT, UnixMs};
use quorate_types::Bytes;
use std::collections::BTreeMap;

/// The keys in memory are written when they have this size.
const PART_LEN_BYTES: u64 = 8 << 20;
const OCCURS_TWICE: &str = "occurs twice: name one file of each primary, all from the same backup";
/// How many bytes of a key a message shows.
const KEY_SHOWN_BYTES: usize = 100;

pub struct DumpReader {
    file: ValueFile,
    part: Mirror,
    commands: Commands,
    /// The key that the next items belong to, and whether it is read.
    key: Option<(Key, bool)>,
    /// All keys so far, each after the number of its database. Sorting finds duplicates.
    names: Sorter,
    now: UnixMs,
    cutoff: UnixMs,
    only_database: Option<u16>,
    /// The number of keys of each kind. Those of a kind that Quorate lacks are left out.
    pub kinds: BTreeMap<Kind, u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidData {
    #[error("key \"{key}\" in database {database} {problem}")]
    Key { database: u64, key: String, problem: String },
    #[error("a script or a library of functions cannot be loaded: {0}")]
    Functions(String),
    #[error(transparent)]
    File(#[from] ValueFileError),
}

fn invalid(key: &Key, problem: &str) -> InvalidData {
    invalid_name(key.database, &key.name, problem)
}

fn invalid_name(database: u64, name: &[u8], problem: &str) -> InvalidData {
    let shown = name[..name.len().min(KEY_SHOWN_BYTES)].escape_ascii().to_string();
    InvalidData::Key { database, key: shown, problem: problem.to_owned() }
}

/// All methods fail with [`InvalidData`]. Do not continue then.
impl DumpReader {
    /// `now` is the wall clock. Keys that have expired at `cutoff` are left out.
    pub fn new(
        now: UnixMs,
        cutoff: UnixMs,
        only_database: Option<u16>,
    ) -> Result<DumpReader, InvalidData> {
        Ok(DumpReader {
            file: ValueFile::new()?,
            part: Mirror::default(),
            commands: Commands::default(),
            key: None,
            names: Sorter::new(std::env::temp_dir()),
            now,
            cutoff,
            only_database,
            kinds: BTreeMap::new(),
        })
    }

    /// Adds the next item of a file.
    pub fn add(&mut self, item: Item) -> Result<(), InvalidData> {
        if let Item::Key(key) = &item {
            self.end_key()?;
            self.key = Some((key.clone(), self.admit(key)?));
        }
        if matches!(&item, Item::Command(arguments) if arguments[0] == "FUNCTION" || arguments[0] == "SCRIPT")
        {
            self.end_key()?;
        }
        if self.key.as_ref().is_some_and(|(_, is_read)| !is_read) {
            return Ok(());
        }
        let mut commands = Vec::new();
        self.commands.add(item, |arguments| commands.push(owned(arguments)));
        self.execute(commands)
    }

    /// Returns whether a key is read.
    fn admit(&mut self, key: &Key) -> Result<bool, InvalidData> {
        if self.only_database.is_some_and(|only| key.database != u64::from(only)) {
            self.file.unwanted += 1;
            return Ok(false);
        } else if key.database >= DATABASES_DEFAULT.into() {
            return Err(invalid(
                key,
                "has no place: Quorate has the databases 0 to 15. Move such keys first",
            ));
        } else if self.part.dataset.get(key.database as u16, &key.name).is_some() {
            return Err(invalid(key, OCCURS_TWICE));
        }
        let name = [&[key.database as u8], &key.name[..]].concat();
        self.names.push(name, Vec::new()).map_err(ValueFileError::Io)?;

        *self.kinds.entry(key.kind).or_default() += 1;
        self.file.unwanted += u64::from(!key.kind.is_supported());
        Ok(key.kind.is_supported())
    }

    fn execute(&mut self, commands: Vec<Vec<Bytes>>) -> Result<(), InvalidData> {
        for arguments in commands {
            match &self.key {
                Some((key, _)) => {
                    let executed = self.part.execute(key.database as u16, arguments, self.now);
                    executed
                        .map_err(|error| invalid(key, &format!("cannot be loaded: {error}")))?;
                }
                None => {
                    self.part.execute(0, arguments, self.now).map_err(InvalidData::Functions)?;
                }
            }
        }
        Ok(())
    }

    /// Completes the last key. Call it at the end of each file.
    pub fn end_key(&mut self) -> Result<(), InvalidData> {
        let mut commands = Vec::new();
        self.commands.end_key(|arguments| commands.push(owned(arguments)));
        self.execute(commands)?;
        if let Some((key, true)) = self.key.take() {
            // Old servers have saved empty collections, and deadlines before 1970.
            self.file.expired +=
                u64::from(self.part.dataset.get(key.database as u16, &key.name).is_none());
        }
        if self.part.dataset.memory_bytes() >= PART_LEN_BYTES { self.end_part() } else { Ok(()) }
    }

    fn end_part(&mut self) -> Result<(), InvalidData> {
        Ok(self.file.add(std::mem::take(&mut self.part).dataset, self.cutoff, &|_, _| true)?)
    }

    /// Also fails if two parts have the same key.
    pub fn finish(mut self) -> Result<ValueFile, InvalidData> {
        self.end_key()?;
        self.end_part()?;

        let mut previous = Vec::new();
        for pair in self.names.finish().map_err(ValueFileError::Io)? {
            let (name, _) = pair.map_err(ValueFileError::Io)?;
            if name == previous {
                return Err(invalid_name(name[0].into(), &name[1..], OCCURS_TWICE));
            }
            previous = name;
        }
        Ok(self.file)
    }
}

fn owned(arguments: &[&[u8]]) -> Vec<Bytes> {
    arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect()
}

//! Where a restore gets its objects from, and how that fails.

use crate::history::{History, Snapshot};
use crate::segment::{Part, Segment};
use quorate_node::declaration::Data;
use quorate_redis_data::HashSeed;
use quorate_table::{TableError, Tables};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, GroupId};
use std::ops::Range;

/// The surroundings of a [`Reader`](crate::Reader).
pub trait Source {
    /// The contents of these objects, in order. The caller can stop early.
    fn read(&self, names: Vec<String>)
    -> Box<dyn Iterator<Item = Result<Bytes, ObjectError>> + '_>;

    /// Empty temporary tables for this kind of data. Those for Redis data get few, large rows.
    ///
    /// # Errors
    /// [`TableError`] if they cannot be created.
    fn tables(&self, data: Data) -> Result<Box<dyn Tables>, TableError>;

    fn memory_limits(&self) -> MemoryLimits;

    /// A secret for the hash tables of restored Redis data. It changes no result.
    fn hash_seed(&self) -> HashSeed {
        HashSeed::default()
    }

    /// A restore continues with an older snapshot because of this error.
    fn on_fallback(&self, error: &ReadError);
}

/// How much Redis data a restore has in memory.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimits {
    /// A slice gets about this much of a snapshot and its log. It must be positive.
    pub slice_len_bytes: u64,
    /// The restore fails if a slice needs more, for example because of one large value.
    pub max_bytes: u64,
}

impl MemoryLimits {
    pub(crate) fn check(self, needed_bytes: u64) -> Result<(), ReadError> {
        if needed_bytes > self.max_bytes {
            return Err(ReadError::NoMemory { needed_bytes, max_bytes: self.max_bytes });
        }
        Ok(())
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("is missing")]
    Missing,
    #[error("is damaged: it was cut or altered")]
    Damaged,
    #[error("does not lead to the state hash that the cluster had")]
    WrongHash,
    /// This says nothing about the object.
    #[error("cannot be read: {0}")]
    Unreachable(String),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The object has this number in the history of the group.
    #[error("the object {name} {error}")]
    Object { name: String, group: GroupId, number: u64, error: ObjectError },
    #[error("the backup does not have this moment")]
    NotCovered,
    /// A job, or else a split, had done a part of its work. `before_ms` is the last moment that may
    /// have none of it.
    #[error("this moment is in the middle of a job")]
    Unfinished { job: Option<u64>, before_ms: i64 },
    /// The clocks of the leaders differed.
    #[error(
        "the shards have no common state so close to the start of the backup: choose a later moment"
    )]
    TooEarly,
    #[error(
        "it needs at least {} MiB of memory at once, but this command can use {} MiB: run it with more memory",
        needed_bytes.div_ceil(1 << 20),
        max_bytes >> 20
    )]
    NoMemory { needed_bytes: u64, max_bytes: u64 },
    #[error("{0}")]
    Catalog(String),
    #[error("cannot write temporary data (TMPDIR says where): {0}")]
    Tables(#[from] TableError),
}

impl ReadError {
    /// Whether an object is lost for good.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, ReadError::Object { error, .. } if !matches!(error, ObjectError::Unreachable(_)))
    }
}

/// Reads the objects of one shard.
#[derive(Clone, Copy)]
pub(crate) struct Objects<'a> {
    pub source: &'a dyn Source,
    pub history: &'a History,
}

impl<'a> Objects<'a> {
    fn read<T: Codec>(
        self,
        all: Vec<(u64, String)>,
    ) -> impl Iterator<Item = Result<T, ReadError>> + use<'a, T> {
        let contents = self.source.read(all.iter().map(|(_, name)| name.clone()).collect());
        contents.zip(all).map(move |(content, (number, name))| {
            let decoded =
                content.and_then(|content| decode_whole(content).map_err(|_| ObjectError::Damaged));
            decoded.map_err(|error| ReadError::Object {
                name,
                group: self.history.group,
                number,
                error,
            })
        })
    }

    pub fn segments(
        self,
        numbers: Range<u64>,
    ) -> impl Iterator<Item = Result<Segment, ReadError>> + use<'a> {
        self.read(numbers.map(|number| (number, self.history.segment_name(number))).collect())
    }

    pub fn segment(self, number: u64) -> Result<Segment, ReadError> {
        self.segments(number..number + 1).next().expect("each name has a result")
    }

    pub fn parts(self, of: &Snapshot) -> impl Iterator<Item = Result<Part, ReadError>> + use<'a> {
        self.read(
            (0..of.parts).map(|part| (of.number, of.part_name(self.history.group, part))).collect(),
        )
    }

    pub fn segment_error(self, number: u64, error: ObjectError) -> ReadError {
        ReadError::Object {
            name: self.history.segment_name(number),
            group: self.history.group,
            number,
            error,
        }
    }

    pub fn part_error(self, of: &Snapshot, part: u64, error: ObjectError) -> ReadError {
        let group = self.history.group;
        ReadError::Object { name: of.part_name(group, part), group, number: of.number, error }
    }
}

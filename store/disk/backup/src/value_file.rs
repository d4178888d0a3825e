//! Redis data on its way to the loader, in temporary files.
//!
//! **Problem:** a backup or a dump can be larger than the memory of the command. Its size must be
//! known before the first key is sent, and an attempt can begin again.
//!
//! **Idea:** each *part* of the source is read into a dataset, and exported as values with
//! their checks.
//!
//! **Invariant:** a destination that passes all checks, and has the keys of [`ValueFile::counts`],
//! equals the source.

use crate::hash_seed::random_hash_seed;
use crate::temporary_file::TemporaryFile;
use quorate_redis_data::transfer::{Counts, Obstacle, Pass, Target, TransferResponse, Values};
use quorate_redis_data::value::Value;
use quorate_redis_data::{
    Change, DATABASES_DEFAULT, Dataset, Effect, LocalExport, SlicesHash, UnixMs,
};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, decode_whole};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

/// At this time, no key has expired.
pub(crate) const BEFORE_ALL: UnixMs = UnixMs(i64::MIN);
/// Together, they refuse all that any keyspace refuses.
const STRICT_TARGETS: [Target; 2] = [
    Target { has_leader: false, is_sharded: false },
    Target { has_leader: true, is_sharded: true },
];

pub struct ValueFile {
    file: TemporaryFile,
    parts: Vec<Part>,
    pub counts: Counts,
    /// Equal sources have equal hashes.
    pub hash: SlicesHash,
    /// About how much memory each database needs.
    pub memory_bytes: [u64; DATABASES_DEFAULT as usize],
    /// The keys that were left out, because they have expired or are not wanted.
    pub expired: u64,
    pub unwanted: u64,
    /// The code of the libraries of functions, wanted or not.
    pub libraries: BTreeSet<Bytes>,
    /// By database, what some keyspaces cannot hold: the number of such keys, and the first one.
    pub incompatible_keys: BTreeMap<(u16, Obstacle), (u64, Bytes)>,
    /// The earliest deadline of a field in a hash.
    first_field_deadline_ms: i64,
}

/// Where the pages of a part are in the file.
struct Part {
    pages: Vec<Range<u64>>,
    counts: Counts,
}

#[derive(Debug, thiserror::Error)]
pub enum ValueFileError {
    #[error("cannot use a temporary file (TMPDIR says where): {0}")]
    Io(#[from] io::Error),
    #[error("key \"{}\" differs from the source after it was loaded", .0.escape_ascii())]
    Different(Bytes),
    #[error("the data cannot be loaded: {0}")]
    Refused(String),
}

/// A dataset for a command, which has no other clients to protect.
pub(crate) fn empty_dataset() -> Dataset {
    let mut dataset = Dataset::with_seed(DATABASES_DEFAULT, random_hash_seed());
    dataset.lift_limits();
    dataset
}

pub(crate) fn load(dataset: &mut Dataset, values: &Values) -> Result<(), ValueFileError> {
    dataset.begin_entry();
    match dataset.load_values(UnixMs(0), values, &mut Vec::new()) {
        TransferResponse::Different(key) => Err(ValueFileError::Different(key)),
        TransferResponse::Refused(reason) => Err(ValueFileError::Refused(reason)),
        _ => Ok(()),
    }
}

/// `i64::MAX` if the value has no field that expires.
fn first_field_deadline_ms(value: Value<'_>) -> i64 {
    let Value::Hash(hash) = value else { return i64::MAX };
    hash.first_expiry_ms().unwrap_or(i64::MAX)
}

/// All methods fail with a [`ValueFileError`].
impl ValueFile {
    pub fn new() -> Result<ValueFile, ValueFileError> {
        Ok(ValueFile {
            file: TemporaryFile::new()?,
            hash: SlicesHash::default(),
            parts: Vec::new(),
            counts: empty_dataset().counts(),
            memory_bytes: Default::default(),
            expired: 0,
            unwanted: 0,
            libraries: BTreeSet::new(),
            incompatible_keys: BTreeMap::new(),
            first_field_deadline_ms: i64::MAX,
        })
    }

    /// Adds the keys and code of a part that are wanted, unless they have expired at `cutoff` of
    /// its own clock. No other part may have one of these keys.
    pub fn add(
        &mut self,
        mut part: Dataset,
        cutoff: UnixMs,
        is_wanted: &dyn Fn(u16, &[u8]) -> bool,
    ) -> Result<(), ValueFileError> {
        self.libraries.extend(part.library_codes());
        self.prune(&mut part, cutoff, is_wanted);
        self.survey(&part);
        self.hash.add(&part);
        let pages = self.write(&mut part)?;
        self.counts.add(&part.counts());
        self.parts.push(Part { pages, counts: part.counts() });
        Ok(())
    }

    fn prune(
        &mut self,
        part: &mut Dataset,
        cutoff: UnixMs,
        is_wanted: &dyn Fn(u16, &[u8]) -> bool,
    ) {
        let loaded: BTreeSet<Vec<u8>> =
            part.loaded_scripts().map(|(digest, _)| digest.to_vec()).collect();
        for database in 0..=part.script_database() {
            let mut removed = Vec::new();
            for held in part.entries(database, BEFORE_ALL) {
                let is_of_eval = database == part.script_database() && !loaded.contains(held.key);
                if is_of_eval || !is_wanted(database, held.key) {
                    self.unwanted += u64::from(database < part.databases());
                } else if held.expires_at_ms.is_some_and(|at_ms| at_ms < cutoff.0) {
                    self.expired += 1;
                } else {
                    continue;
                }
                removed.push(Bytes::copy_from_slice(held.key));
            }
            for key in removed {
                part.apply(&Effect { database, change: Change::Delete { key } });
            }
        }
    }

    fn survey(&mut self, part: &Dataset) {
        let mut weights = vec![0; usize::from(part.library_database()) + 1];
        for (database, weight) in (0..).zip(&mut weights) {
            for held in part.entries(database, BEFORE_ALL) {
                *weight += (1 + held.key.len() + held.value.memory_bytes()) as u128;
                self.first_field_deadline_ms =
                    self.first_field_deadline_ms.min(first_field_deadline_ms(held.value));
                for obstacle in STRICT_TARGETS
                    .iter()
                    .filter_map(|target| part.obstacle(*target, database, held))
                {
                    self.incompatible_keys
                        .entry((database, obstacle))
                        .or_insert_with(|| (0, Bytes::copy_from_slice(held.key)))
                        .0 += 1;
                }
            }
        }
        let total = weights.iter().sum::<u128>().max(1);
        for (memory_bytes, weight) in self.memory_bytes.iter_mut().zip(weights) {
            *memory_bytes += (u128::from(part.memory_bytes()) * weight / total) as u64;
        }
    }

    fn write(&self, part: &mut Dataset) -> io::Result<Vec<Range<u64>>> {
        let mut export = LocalExport::begin(part);
        let mut pages = Vec::new();
        while let Some(values) =
            export.read(part, Pass::CopyChecked).expect("the part does not change")
        {
            let mut page = Vec::with_capacity(values.len_bytes());
            values.encode(&mut page);
            pages.push(self.file.append(page.into())?);
        }
        Ok(pages)
    }

    fn read(&self, page: &Range<u64>) -> Result<Values, ValueFileError> {
        let values = decode_whole(self.file.read(page)?).map_err(io::Error::other)?;
        Ok(Values { position: page.start, ..values })
    }

    /// The pages, with their checks. A page after one without checks must be loaded after it.
    pub fn values(&self) -> impl Iterator<Item = Result<Values, ValueFileError>> {
        self.parts().flatten()
    }

    /// Only the checks of the pages.
    pub fn checks(&self) -> impl Iterator<Item = Result<Values, ValueFileError>> {
        self.values().map(|page| Ok(Values { effects: Vec::new(), ..page? }))
    }

    /// The pages of each part.
    pub fn parts(
        &self,
    ) -> impl Iterator<Item = impl Iterator<Item = Result<Values, ValueFileError>>> {
        self.parts.iter().map(|part| self.pages_of(part))
    }

    fn pages_of(&self, part: &Part) -> impl Iterator<Item = Result<Values, ValueFileError>> {
        part.pages.iter().map(|page| self.read(page))
    }

    /// Loads each part as a shard does, and compares it.
    pub fn datasets(&self) -> impl Iterator<Item = Result<Dataset, ValueFileError>> {
        self.parts.iter().map(|part| self.load_part(part))
    }

    #[must_use]
    pub fn has_expiring_fields(&self) -> bool {
        self.first_field_deadline_ms < i64::MAX
    }

    /// The same data without the fields of hashes that expire before `cutoff`. If there are any,
    /// all parts are written again. A hash without another field counts as expired.
    pub fn without_expired_fields(self, cutoff: UnixMs) -> Result<ValueFile, ValueFileError> {
        if self.first_field_deadline_ms >= cutoff.0 {
            return Ok(self);
        }

        let mut file = ValueFile::new()?;
        for part in self.datasets() {
            let mut part = part?;
            for database in 0..part.databases() {
                let due: Vec<Bytes> = part
                    .entries(database, BEFORE_ALL)
                    .filter(|held| first_field_deadline_ms(held.value) < cutoff.0)
                    .map(|held| Bytes::copy_from_slice(held.key))
                    .collect();
                for key in due {
                    let change =
                        Change::ExpireFields { key, now_ms: cutoff.0, count_max: usize::MAX };
                    part.apply(&Effect { database, change });
                }
            }
            file.add(part, BEFORE_ALL, &|_, _| true)?;
        }

        file.expired = self.expired + (self.counts.total() - file.counts.total());
        file.unwanted = self.unwanted;
        Ok(file)
    }

    fn load_part(&self, part: &Part) -> Result<Dataset, ValueFileError> {
        let mut dataset = empty_dataset();
        for page in self.pages_of(part) {
            load(&mut dataset, &page?)?;
        }
        if dataset.counts() != part.counts {
            return Err(ValueFileError::Refused(
                "the number of its keys differs afterward".to_owned(),
            ));
        }
        Ok(dataset)
    }
}

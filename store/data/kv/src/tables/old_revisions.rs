//! Reads older revisions.
//!
//! The old value of a key is in its first later change; without such a change, it is the current
//! value. So an old state is the current one with the previous values of the changed keys. There
//! are two ways to find the changed keys, and the cheaper one is used. If there are few later
//! changes, they are read from the history. Otherwise, the index `versions` is read key by key,
//! together with the current pairs.
//!
//! The index does not contain creations. **Invariant:** between a revision and the next indexed
//! change of a key, there is at most one change of that key, a creation. So if the previous pair of
//! that change has a higher mod revision, the key did not exist at the old revision.

use crate::requests::request::{KeyRange, KeyValue};
use crate::tables::key_range::{REVISION_MAX, borrowed};
use crate::tables::row::{self, Change, Position};
use crate::tables::state::{Charge, Pairs, ReadRevision, StoreState};
use quorate_table::{Direction, Read, Rows, TableError};
use quorate_types::{Bytes, Revision};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Bound;

/// Maximum number of history rows that are read to find the changes. With more, the index is faster
/// and needs less memory.
const RECENT_CHANGES_MAX: u64 = 4096;
/// Maximum size of these rows.
const RECENT_LEN_MAX_BYTES: usize = 4 << 20;
/// This number of history rows can be read cheaply for any range.
const RECENT_CHANGES_MIN: u64 = 64;
/// Number of versions of a key that are skipped one by one, before the index is searched for the
/// next relevant one.
const VERSION_STEPS_MAX: u32 = 16;
/// The search in the index reports its position after this many keys.
const REACHED_KEYS_MAX: u32 = 64;

/// The changes of a key since the old revision.
struct Changed {
    /// The pair at the old revision.
    then: Option<KeyValue>,
    /// Whether the key exists now.
    exists: bool,
}

type Recent = BTreeMap<Bytes, Changed>;
/// Sorted by key.
type Changes<'a> = Box<dyn Iterator<Item = Result<(Bytes, OldState), TableError>> + 'a>;

/// What is known about a key at the old revision.
enum OldState {
    /// The key has changed since. This was its pair.
    Was(Option<KeyValue>),
    /// Only that no earlier key has a further change. So a page need not search the whole range for
    /// the next change.
    Reached,
}

impl<'a> StoreState<'a> {
    /// The pairs in `range`, sorted by key.
    pub(crate) fn pairs(
        &self,
        range: &KeyRange,
        at: ReadRevision,
    ) -> Result<Pairs<'a>, TableError> {
        self.first_pairs(range, at, u64::MAX)
    }

    /// Like [`StoreState::pairs`], for a caller that reads only about `wanted` pairs.
    pub(crate) fn first_pairs(
        &self,
        range: &KeyRange,
        at: ReadRevision,
        wanted: u64,
    ) -> Result<Pairs<'a>, TableError> {
        let ReadRevision::Past(revision) = at else { return self.current_pairs(range) };
        if range.is_empty() {
            return Ok(Box::new(std::iter::empty()));
        }
        if range.is_one_key() {
            let pair = pair_at(self.rows, &range.key, revision)?;
            self.charge
                .zip(pair.as_ref())
                .map_or(Ok(()), |(charge, pair)| charge(pair.value.len()))?;
            return Ok(Box::new(pair.map(Ok).into_iter()));
        }
        let changes: Changes<'a> = match recent(self, range, revision, wanted)? {
            Some(recent) => Box::new(
                recent.into_iter().map(|(key, changed)| Ok((key, OldState::Was(changed.then)))),
            ),
            None => Box::new(Indexed::new(self.rows, range, revision)),
        };
        merge_changes(self, range, revision, changes)
    }

    pub(crate) fn count(&self, range: &KeyRange, at: ReadRevision) -> Result<u64, TableError> {
        let ReadRevision::Past(revision) = at else { return self.current_count(range) };
        if let Some(cached) =
            self.count_cache.and_then(|count_cache| count_cache.before(revision, range))
            && !range.is_empty()
        {
            if cached.rest.key == range.key {
                return Ok(cached.keys);
            }
            let skipped = KeyRange { key: cached.rest.key, end: range.key.clone() };
            if self.current_count(&skipped)? <= self.current_count(range)? {
                return Ok(cached.keys - self.count_past(&skipped, revision)?);
            }
        }
        self.count_past(range, revision)
    }

    fn count_past(&self, range: &KeyRange, revision: Revision) -> Result<u64, TableError> {
        if !range.is_one_key()
            && let Some(recent) = recent(self, range, revision, u64::MAX)?
        {
            let appeared =
                recent.values().filter(|changed| changed.exists && changed.then.is_none()).count();
            let vanished =
                recent.values().filter(|changed| !changed.exists && changed.then.is_some()).count();
            return Ok(self.current_count(range)? + vanished as u64 - appeared as u64);
        }
        self.first_pairs(range, ReadRevision::Past(revision), 0)?
            .try_fold(0, |keys, pair| pair.map(|_| keys + 1))
    }
}

/// Like [`StoreState::pairs`], for an older revision of several keys, but always with the index.
pub(crate) fn scan<'a>(
    state: &StoreState<'a>,
    range: &KeyRange,
    revision: Revision,
) -> Result<Pairs<'a>, TableError> {
    merge_changes(state, range, revision, Box::new(Indexed::new(state.rows, range, revision)))
}

fn merge_changes<'a>(
    state: &StoreState<'a>,
    range: &KeyRange,
    revision: Revision,
    changes: Changes<'a>,
) -> Result<Pairs<'a>, TableError> {
    let now = state.current_pairs(range)?;
    Ok(Box::new(MergedPairs {
        now: now.peekable(),
        changes: changes.peekable(),
        revision,
        charge: state.charge,
    }))
}

/// The pair of `key` at `revision`, which must not be below the compacted one.
pub(crate) fn pair_at(
    rows: &dyn Read,
    key: &Bytes,
    revision: Revision,
) -> Result<Option<KeyValue>, TableError> {
    let now = rows.get(row::CURRENT, key)?.map(|row| row::pair(key.clone(), &row)).transpose()?;
    if now.as_ref().is_some_and(|pair| pair.mod_revision <= revision) {
        return Ok(now);
    }
    Ok(next_change(rows, key, revision)?.and_then(|change| replaced(change, revision)))
}

/// The pair at `revision`, if `change` is the first indexed change of the key after it.
fn replaced(change: Change, revision: Revision) -> Option<KeyValue> {
    change.previous.map(|stored| stored.pair).filter(|pair| pair.mod_revision <= revision)
}

/// The first change of `key` after `revision` that replaced or deleted a pair.
fn next_change(
    rows: &dyn Read,
    key: &[u8],
    revision: Revision,
) -> Result<Option<Change>, TableError> {
    let from = row::version_key(key, revision.next());
    let to = row::version_key(key, REVISION_MAX);
    let next = rows
        .range(row::VERSIONS, (Bound::Included(&from), Bound::Included(&to)), Direction::Forward)
        .next();
    let Some((version_key, version)) = next.transpose()? else { return Ok(None) };
    Ok(Some(change_at(rows, row::version(&version_key, &version)?.1)?))
}

/// The history row at `position`, which comes from the index.
fn change_at(rows: &dyn Read, position: Position) -> Result<Change, TableError> {
    let key = position.key();
    row::change(
        &rows.get(row::HISTORY, &key)?.ok_or_else(|| row::corrupt("missing history row", &key))?,
    )
}

/// The changes in `range` since `revision`, from the history. `None` if the index is faster for
/// `wanted` keys.
fn recent(
    state: &StoreState<'_>,
    range: &KeyRange,
    revision: Revision,
    wanted: u64,
) -> Result<Option<Recent>, TableError> {
    let keys_now = state.current_count(range)?;
    let limit = keys_now.min(wanted).clamp(RECENT_CHANGES_MIN, RECENT_CHANGES_MAX);
    if (state.revision.0 - revision.0) as u64 > limit {
        return Ok(None);
    }
    let from = Position::start_of(revision.next()).key();
    let mut recent = Recent::new();
    let rows = state.rows.range(
        row::HISTORY,
        (Bound::Included(&from), Bound::Unbounded),
        Direction::Forward,
    );
    let mut len_bytes = 0;
    for (item, position) in rows.zip(1..) {
        let (_, row) = item?;
        len_bytes += row.len();
        if position > limit || len_bytes > RECENT_LEN_MAX_BYTES {
            return Ok(None);
        }
        let change = row::change(&row)?;
        if range.contains(&change.key) {
            let exists = change.put.is_some();
            recent.entry(change.key).and_modify(|changed| changed.exists = exists).or_insert_with(
                || Changed { then: change.previous.map(|stored| stored.pair), exists },
            );
        }
    }
    Ok(Some(recent))
}

/// The keys of a range with an indexed change after a revision, each with its pair at that
/// revision. Reads the index `versions`.
struct Indexed<'a> {
    rows: &'a dyn Read,
    versions: Rows<'a>,
    to: Bound<Vec<u8>>,
    revision: Revision,
    /// The escaped key of the last row.
    key: Vec<u8>,
    /// Whether the change of this key was already returned.
    given: bool,
    steps: u32,
    /// The number of keys since the last [`OldState::Reached`].
    keys: u32,
}

impl<'a> Indexed<'a> {
    fn new(rows: &'a dyn Read, range: &KeyRange, revision: Revision) -> Self {
        let (from, to) = range.version_bounds();
        let versions =
            rows.range(row::VERSIONS, (borrowed(&from), borrowed(&to)), Direction::Forward);
        Indexed { rows, versions, to, revision, key: Vec::new(), given: false, steps: 0, keys: 0 }
    }

    /// Processes one row of the index.
    fn step(
        &mut self,
        version_key: &[u8],
        version: &[u8],
    ) -> Result<Option<(Bytes, OldState)>, TableError> {
        let (escaped, position) = row::version(version_key, version)?;
        if *escaped != *self.key {
            self.key.clear();
            self.key.extend_from_slice(escaped);
            self.given = false;
            self.steps = 0;
            self.keys += 1;
        }
        if !self.given && position.revision > self.revision {
            self.given = true;
            let change = change_at(self.rows, position)?;
            return Ok(Some((change.key.clone(), OldState::Was(replaced(change, self.revision)))));
        }
        self.steps += 1;
        if self.steps == VERSION_STEPS_MAX {
            let skip_to = if self.given { REVISION_MAX } else { self.revision };
            let mut from = self.key.clone();
            from.extend_from_slice(&(skip_to.0 as u64).to_be_bytes());
            self.versions = self.rows.range(
                row::VERSIONS,
                (Bound::Excluded(&from), borrowed(&self.to)),
                Direction::Forward,
            );
        }
        if self.keys < REACHED_KEYS_MAX || self.given {
            return Ok(None);
        }
        self.keys = 0;
        let key =
            row::unescaped(escaped).ok_or_else(|| row::corrupt("versions row", version_key))?;
        Ok(Some((Bytes::copy_from_slice(&key), OldState::Reached)))
    }
}

impl Iterator for Indexed<'_> {
    type Item = Result<(Bytes, OldState), TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let step = match self.versions.next()? {
                Ok((version_key, version)) => self.step(&version_key, &version),
                Err(error) => Err(error),
            };
            if let Some(item) = step.transpose() {
                return Some(item);
            }
        }
    }
}

/// Merges the current pairs with the old values of the changed keys; both are sorted by key. Skips
/// pairs that were created later and not changed again.
struct MergedPairs<'a> {
    now: Peekable<Pairs<'a>>,
    changes: Peekable<Changes<'a>>,
    charge: Option<Charge<'a>>,
    revision: Revision,
}

impl Iterator for MergedPairs<'_> {
    type Item = Result<KeyValue, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let order = match (self.now.peek(), self.changes.peek()) {
                (None, None) => return None,
                (Some(Err(_)), _) | (Some(_), None) => Ordering::Less,
                (_, Some(Err(_))) | (None, Some(_)) => Ordering::Greater,
                (Some(Ok(pair)), Some(Ok((key, _)))) => pair.key.cmp(key),
            };
            if order == Ordering::Less {
                match self.now.next()? {
                    Ok(pair) if pair.mod_revision > self.revision => continue,
                    pair => return Some(pair),
                }
            }
            match self.changes.next()? {
                Ok((key, OldState::Was(then))) => {
                    let len_bytes = key.len() + then.as_ref().map_or(0, |pair| pair.value.len());
                    if let Some(Err(refused)) = self.charge.map(|charge| charge(len_bytes)) {
                        return Some(Err(refused));
                    }
                    if order == Ordering::Equal {
                        self.now.next();
                    }
                    if let Some(then) = then {
                        return Some(Ok(then));
                    }
                }
                Ok((_, OldState::Reached)) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

//! Checks the consistency of a state, for tests and for a background check.
//!
//! All sums and indexes are computed again from the rows and compared.

use crate::auth::Auth;
use crate::requests::request::KeyValue;
use crate::tables::alarm_rows::{Alarms, is_alarm_row};
use crate::tables::count_tree::Page;
use crate::tables::members;
use crate::tables::old_revisions;
use crate::tables::row::{self, Position};
use crate::view::View;
use quorate_membership::ROW_PREFIX;
use quorate_table::{Direction, Row, TableError, TableId};
use quorate_types::{Bytes, LeaseId, StateHash};
use std::ops::Bound;

/// An inconsistency in a state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Damage {
    /// The stored state hash is wrong.
    StateHash,
    /// The stored size of all pairs is wrong.
    LiveLength,
    /// The key count of a page is wrong.
    KeyCount {
        /// The lower bound of the page.
        first: Bytes,
    },
    /// The lease of a key does not exist or does not contain the key, or a lease contains a key
    /// that is not attached to it.
    LeaseKeys { key: Bytes },
    /// The index of leases by expiry is wrong.
    LeaseExpiry,
    /// The versions of a pair are inconsistent with each other or with the revision of the store.
    Versions { key: Bytes },
    /// A history row is missing, is outside the readable revisions, has a missing or unexpected
    /// index row, or is inconsistent with the next change.
    History { key: Bytes },
    /// An index row refers to no history row of its key.
    Index,
    /// The alarms in memory differ from their rows.
    Alarms,
    /// The list of members differs from its rows.
    Members,
    /// The users and roles differ from their rows.
    Auth,
}

/// Why a state did not pass the check.
#[derive(Clone, Debug, thiserror::Error)]
pub enum VerifyError {
    /// The state is inconsistent.
    #[error("the state is inconsistent: {0:?}")]
    Damaged(Damage),
    /// The state cannot be read.
    #[error("{0}")]
    Tables(TableError),
}

impl From<TableError> for VerifyError {
    fn from(source: TableError) -> Self {
        VerifyError::Tables(source)
    }
}

fn ensure(holds: bool, damage: impl FnOnce() -> Damage) -> Result<(), VerifyError> {
    if holds { Ok(()) } else { Err(VerifyError::Damaged(damage())) }
}

/// Checks the whole state in `view`. Takes time proportional to the number of rows.
///
/// # Errors
/// [`VerifyError`]: the first inconsistency.
pub fn verify(view: &View) -> Result<(), VerifyError> {
    let mut hash = StateHash::default();
    verify_current(view, &mut hash)?;
    verify_leases(view, &mut hash)?;
    for table in [row::SESSIONS, row::AUTH] {
        for item in rows(view, table) {
            let (key, value) = item?;
            hash.add(&row::hash(table, &key, &value));
        }
    }
    ensure(Auth::open(&*view.rows)? == *view.auth(), || Damage::Auth)?;
    verify_alarms_and_members(view, &mut hash)?;
    ensure(hash == view.state_hash(), || Damage::StateHash)?;
    verify_lease_keys(view)?;
    verify_history(view)?;
    verify_index(view)
}

fn rows(view: &View, table: TableId) -> impl Iterator<Item = Result<Row, TableError>> + '_ {
    view.rows.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
}

fn verify_current(view: &View, hash: &mut StateHash) -> Result<(), VerifyError> {
    let mut pages: Vec<Page> = view.counts.pages();
    let kept = pages.clone();
    for page in &mut pages {
        page.keys = 0;
    }

    let mut page = 0;
    let mut len_bytes = 0;
    for item in rows(view, row::CURRENT) {
        let (key, value) = item?;
        let pair = row::pair(key, &value)?;
        hash.add(&row::hash(row::CURRENT, &pair.key, &value));
        len_bytes += (pair.key.len() + value.len()) as u64;

        while pages.get(page + 1).is_some_and(|next| next.first <= pair.key) {
            page += 1;
        }
        pages[page].keys += 1;

        // Each version of a key needs a revision of its own.
        let age = pair.mod_revision.0 - pair.create_revision.0;
        let fits =
            pair.mod_revision <= view.revision() && pair.version >= 1 && age >= pair.version - 1;
        ensure(fits, || Damage::Versions { key: pair.key.clone() })?;
        verify_written(view, &pair)?;
        if let Some(id) = pair.lease {
            let knows =
                view.rows.get(row::LEASE_KEYS, &row::lease_member_key(id, &pair.key))?.is_some();
            let exists = view.rows.get(row::LEASES, &row::lease_key(id))?.is_some();
            ensure(knows && exists, || Damage::LeaseKeys { key: pair.key.clone() })?;
        }
    }

    let wrong = pages.iter().zip(&kept).find(|(found, kept)| found != kept);
    ensure(wrong.is_none(), || Damage::KeyCount {
        first: wrong.map(|(page, _)| page.first.clone()).unwrap_or_default(),
    })?;

    let persisted: Vec<Page> = rows(view, row::COUNTS)
        .map(|item| {
            let (key, value) = item?;
            Ok(Page { first: key.slice(1..), keys: row::number(&value)? as u32 })
        })
        .collect::<Result<_, TableError>>()?;
    let is_fresh = persisted.is_empty() && view.key_count() == 0;
    ensure(is_fresh || persisted == kept, || Damage::KeyCount { first: Bytes::new() })?;
    ensure(len_bytes == view.live_len_bytes(), || Damage::LiveLength)
}

fn verify_leases(view: &View, hash: &mut StateHash) -> Result<(), VerifyError> {
    let mut leases: Vec<(u64, LeaseId, u64)> = Vec::new();
    for item in rows(view, row::LEASES) {
        let (key, value) = item?;
        hash.add(&row::hash(row::LEASES, &key, &value));
        let lease = row::lease(&value)?;
        leases.push((lease.expiry_ns, row::lease_id(&key)?, lease.renewal));
    }
    leases.sort_unstable();
    ensure(view.indexes.leases.iter().eq(leases), || Damage::LeaseExpiry)
}

fn verify_alarms_and_members(view: &View, hash: &mut StateHash) -> Result<(), VerifyError> {
    for item in rows(view, row::META) {
        let (key, value) = item?;
        if is_alarm_row(&key) || key.starts_with(ROW_PREFIX) {
            hash.add(&row::hash(row::META, &key, &value));
        }
    }
    ensure(Alarms::open(&*view.rows)?.iter().eq(view.indexes.alarms.iter()), || Damage::Alarms)?;
    ensure(members::open(&*view.rows)? == view.indexes.members, || Damage::Members)
}

fn verify_lease_keys(view: &View) -> Result<(), VerifyError> {
    for item in rows(view, row::LEASE_KEYS) {
        let (member, _) = item?;
        let (id, key) =
            member.split_at_checked(8).ok_or_else(|| row::corrupt("lease key", &member))?;
        let key = Bytes::copy_from_slice(key);
        let pair = view
            .rows
            .get(row::CURRENT, &key)?
            .map(|value| row::pair(key.clone(), &value))
            .transpose()?;
        let holds = pair.and_then(|pair| pair.lease) == Some(row::lease_id(id)?);
        ensure(holds, || Damage::LeaseKeys { key })?;
    }
    Ok(())
}

/// The result of each change must match the pair that the next change of the key replaced, or the
/// current one.
fn verify_history(view: &View) -> Result<(), VerifyError> {
    for item in rows(view, row::HISTORY) {
        let (history_key, value) = item?;
        let position = Position::of(&history_key)?;
        let change = row::change(&value)?;
        let damage = || Damage::History { key: change.key.clone() };
        ensure(
            position.revision >= view.meta().purged && position.revision <= view.revision(),
            damage,
        )?;
        let version_key = row::version_key(&change.key, position.revision);
        let sub =
            view.rows.get(row::VERSIONS, &version_key)?.map(|row| row::number(&row)).transpose()?;
        let indexed = change.previous.is_some().then_some(u64::from(position.sub));
        ensure(sub == indexed, damage)?;
        let after = old_revisions::pair_at(&*view.rows, &change.key, position.revision)?;
        let fits = match (&change.put, &after) {
            (None, None) => true,
            (Some(put), Some(pair)) => {
                pair.mod_revision == position.revision
                    && (pair.create_revision, pair.version, pair.lease)
                        == (put.create_revision, put.version, put.lease)
            }
            _ => false,
        };
        ensure(fits, damage)?;
        if let Some(previous) = &change.previous {
            verify_written(view, &previous.pair)?;
        }
    }
    Ok(())
}

/// Checks that the history row of the write of `pair` exists, unless it may already be deleted. The
/// index cannot show this, because it does not contain creations.
fn verify_written(view: &View, pair: &KeyValue) -> Result<(), VerifyError> {
    let written = pair.mod_revision;
    if written <= view.meta().purged && written != view.compacted() {
        return Ok(());
    }
    let from = Position::start_of(written).key();
    let to = Position::start_of(written.next()).key();
    let changes = view.rows.range(
        row::HISTORY,
        (Bound::Included(&from), Bound::Excluded(&to)),
        Direction::Forward,
    );
    for item in changes {
        let change = row::change(&item?.1)?;
        if change.put.is_some() && change.key == pair.key {
            return Ok(());
        }
    }
    Err(VerifyError::Damaged(Damage::History { key: pair.key.clone() }))
}

fn verify_index(view: &View) -> Result<(), VerifyError> {
    for item in rows(view, row::VERSIONS) {
        let (version_key, value) = item?;
        let (escaped, position) = row::version(&version_key, &value)?;
        let change = view
            .rows
            .get(row::HISTORY, &position.key())?
            .map(|row| row::change(&row))
            .transpose()?;
        let key =
            row::unescaped(escaped).ok_or_else(|| row::corrupt("versions key", &version_key))?;
        ensure(change.is_some_and(|change| *change.key == *key), || Damage::Index)?;
    }
    Ok(())
}

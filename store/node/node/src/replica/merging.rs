//! Decodes and merges updates, while the [guard](EntryGuard) watches or skips them.

use crate::crash_loop::EntryGuard;
use crate::crash_loop::entry_id::EntryId;
use crate::crash_loop::summary::EntrySummary;
use quorate_crdt::{DecodedUpdate, EMPTY_UPDATE, MergedData};
use quorate_leaderless::Update;
use quorate_table::{Read, TableError};
use quorate_types::codec::DecodeError;

/// Decodes an update from the log or from another replica. A skipped update becomes empty. It keeps
/// its number, because later updates depend on it.
///
/// # Errors
/// [`DecodeError`] if it is damaged, or from a newer version.
pub fn decode(
    data: &MergedData,
    guard: &EntryGuard,
    update: &mut Update,
) -> Result<DecodedUpdate, DecodeError> {
    let id = EntryId::Update { group: guard.group(), dot: update.dot };
    if guard.is_skipped(id) {
        update.body = EMPTY_UPDATE;
    }
    if !guard.is_watching() {
        return data.decode(update.dot, update.time, &update.body);
    }
    guard.enter(id, &update.body, &|| EntrySummary::of_update(update));
    let decoded = data.decode(update.dot, update.time, &update.body);
    guard.leave(id, false);
    decoded
}

/// Merges an update that has passed [`decode`].
///
/// # Errors
/// [`TableError`] if a row cannot be read. Then the data must not be used any more.
pub fn merge(
    data: &mut MergedData,
    tables: &dyn Read,
    guard: &mut EntryGuard,
    update: &Update,
    decoded: Option<DecodedUpdate>,
) -> Result<(), TableError> {
    let watched =
        guard.count().then_some(EntryId::Update { group: guard.group(), dot: update.dot });
    if let Some(id) = watched {
        guard.enter(id, &update.body, &|| EntrySummary::of_update(update));
    }

    let decoded = decoded.map_or_else(|| data.decode(update.dot, update.time, &update.body), Ok);
    let merged =
        data.merge_decoded(tables, decoded.expect("invalid updates were dropped before this"));

    if let Some(id) = watched {
        guard.leave(id, true);
    }
    merged
}

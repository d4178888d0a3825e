//! The complete merge state in tables: for released registers, for restarts, and for replicas that
//! are far behind.
//!
//! Each delta has a row. If a replica lacks updates that nobody has in memory anymore, another
//! replica sends the rows that are newer instead. They are merged like updates.
//!
//! ```text
//! table    key                                            value
//! STATE    tag u8 | database | key name | type | part     the delta, see `codec.rs`
//! SPILLED  "expired before"                               ms since 1970, i64 big-endian
//! ```
//!
//! If the row key would be too long, its end is replaced by a hash.

use crate::codec::{self, Encoder};
use crate::delta::{Delta, DeltaId, Key, Part, RegisterId};
use crate::register::Register;
use crate::stamp::Stamp;
use crate::value::Value;
use quorate_table::{Batch, Direction, Read, TableError, TableId};
use quorate_types::codec::DecodeError;
use quorate_types::{Bytes, StateHash, VersionVector};
use std::collections::BTreeMap;
use std::ops::Bound;

pub const STATE: TableId = TableId(28);
/// Has one row: the time before which expired values need not be read into memory at a start.
const SPILLED: TableId = TableId(31);
const EXPIRED_BEFORE_KEY: &[u8] = b"expired before";
/// All tables of this crate.
pub const TABLES: [TableId; 2] = [STATE, SPILLED];

/// Table engines do not accept much longer keys.
const KEY_LEN_MAX_BYTES: usize = 1024;
/// The most that a row key has before and after the name of its key, besides an element's name.
const KEY_OVERHEAD_BYTES: usize = 16;
/// Maximum number of rows scanned for one chunk, needed or not, because clients wait during the
/// scan.
const CHUNK_ROWS: usize = 10_000;
/// A chunk that has reached this size is complete.
pub const CHUNK_LEN_BYTES: usize = 1 << 20;
/// About how much disk space a row needs besides its names and its value.
const ROW_OVERHEAD_BYTES: usize = 48;

/// About how much disk space the tombstone of a key needs. Names are in both parts of a row.
pub fn key_len_bytes(key: &Key) -> usize {
    ROW_OVERHEAD_BYTES + 2 * key.name.len()
}

/// The same for a register that shows `value`. The dataset has all that this needs.
pub fn register_len_bytes(id: &RegisterId, value: &Value) -> usize {
    let name_len_bytes = if let Part::Element(name) = &id.part { name.len() } else { 0 };
    key_len_bytes(&id.key) + 2 * name_len_bytes + value.text().len()
}

/// The same for a delta that can be spilled.
pub fn len_bytes(delta: &Delta) -> usize {
    match delta {
        Delta::Flushed { .. } => unreachable!("the tombstone of a database is never spilled"),
        Delta::Deleted { key, .. } => key_len_bytes(key),
        Delta::Register { id, register } => register_len_bytes(id, &register.visible()),
    }
}

/// The delta in the row with this name.
pub fn get(tables: &dyn Read, id: &DeltaId) -> Result<Option<Delta>, TableError> {
    let row = tables.get(STATE, &row_key(id, &mut Vec::new()))?;
    Ok(row.map(|row| delta(&row)).transpose()?.filter(|found| found.id() == *id))
}

/// The register in the row with this name, which must exist.
pub fn read(tables: &dyn Read, id: &RegisterId) -> Result<Register, TableError> {
    match get(tables, &DeltaId::Register(id.clone()))? {
        Some(Delta::Register { register, .. }) => Ok(register),
        _ => Err(TableError::Corrupt { detail: "a row of merged data is missing".into() }),
    }
}

/// Whether the rows of each type of this key follow each other, and that of the expiry is first.
pub fn are_adjacent(key: &Key) -> bool {
    key.name.len() + KEY_OVERHEAD_BYTES <= KEY_LEN_MAX_BYTES
}

/// The time that [`put_expired_before`] has stored, or the earliest one.
pub fn expired_before(tables: &dyn Read) -> Result<i64, TableError> {
    let Some(row) = tables.get(SPILLED, EXPIRED_BEFORE_KEY)? else { return Ok(i64::MIN) };
    let bytes = row[..].try_into().map_err(|_| corrupt(DecodeError::Invalid { field: "time" }))?;
    Ok(i64::from_be_bytes(bytes))
}

pub fn put_expired_before(batch: &mut Batch, unix_ms: i64) {
    let row = Bytes::copy_from_slice(&unix_ms.to_be_bytes());
    batch.put(SPILLED, Bytes::from_static(EXPIRED_BEFORE_KEY), row);
}

/// The registers whose names start with `prefix`. If it is very long, others can be among them.
pub fn scan(
    tables: &dyn Read,
    mut prefix: Vec<u8>,
) -> impl Iterator<Item = Result<(RegisterId, Register), TableError>> {
    prefix.truncate(KEY_LEN_MAX_BYTES);
    // Without an end, the scan would pass over all deleted rows that follow.
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX).expect("a prefix starts with a tag");
    let end = [&prefix[..last], &[prefix[last] + 1]].concat();
    let rows =
        tables.range(STATE, (Bound::Included(&prefix), Bound::Excluded(&end)), Direction::Forward);
    rows.filter_map(|row| row.and_then(|(_, row)| register(&row)).transpose())
}

/// The content of a row.
pub fn delta(row: &Bytes) -> Result<Delta, TableError> {
    delta_within(row, u16::MAX)
}

/// The same, if it is for one of this many databases.
pub fn delta_within(row: &Bytes, databases: u16) -> Result<Delta, TableError> {
    let deltas = codec::decode(row, Stamp::NEVER, databases).map_err(corrupt)?;
    let [delta] = deltas.try_into().map_err(|_| corrupt(DecodeError::Invalid { field: "row" }))?;
    Ok(delta)
}

/// `None` if the row is a tombstone of a key or database.
fn register(row: &Bytes) -> Result<Option<(RegisterId, Register)>, TableError> {
    Ok(match delta(row)? {
        Delta::Register { id, register } => Some((id, register)),
        _ => None,
    })
}

/// Rows for a replica that is far behind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// For [`crate::MergedData::merge_rows`].
    pub rows: Bytes,
    /// Where the next chunk starts; `None` if this is the last one.
    pub next: Option<Bytes>,
}

/// Rows that a replica needs if it has only the updates in `seen`, from `from` on. Start with
/// `None`.
///
/// The replica must merge all chunks in this order, and must not serve clients in between. Then it
/// has all updates that the tables contain.
///
/// # Errors
/// [`TableError`] if the rows cannot be read, or are damaged.
pub fn rows_since(
    tables: &dyn Read,
    seen: &VersionVector,
    from: Option<&[u8]>,
) -> Result<Chunk, TableError> {
    let mut chunk = Encoder::new(Stamp::NEVER);
    let from = from.map_or(Bound::Unbounded, Bound::Included);
    for (scanned, row) in
        tables.range(STATE, (from, Bound::Unbounded), Direction::Forward).enumerate()
    {
        let (key, row) = row?;
        if chunk.len_bytes() >= CHUNK_LEN_BYTES || scanned == CHUNK_ROWS {
            return Ok(Chunk { rows: chunk.finish(), next: Some(key) });
        }
        let deltas = codec::decode(&row, Stamp::NEVER, u16::MAX).map_err(corrupt)?;
        let is_new = |delta: &&Delta| delta.stamps().any(|stamp| !seen.contains(stamp.dot()));
        deltas.iter().filter(is_new).for_each(|delta| chunk.put(delta));
    }
    Ok(Chunk { rows: chunk.finish(), next: None })
}

/// Divides the rows of a [`Chunk`] among `count` slices. `slice_of` gets the name of a key. Returns
/// the rows of each slice that has any, in their order.
///
/// # Errors
/// [`TableError`] if the rows are damaged.
pub fn divide_chunk(
    rows: &Bytes,
    count: u16,
    slice_of: &dyn Fn(&[u8]) -> u16,
) -> Result<Vec<(u16, Bytes)>, TableError> {
    let mut slices = BTreeMap::new();
    for delta in codec::decode(rows, Stamp::NEVER, u16::MAX).map_err(corrupt)? {
        // The tombstone of a database concerns all slices.
        let receivers =
            delta.key().map(|key| slice_of(&key.name)).map_or(0..count, |at| at..at + 1);
        for slice in receivers {
            slices.entry(slice).or_insert_with(|| Encoder::new(Stamp::NEVER)).put(&delta);
        }
    }
    Ok(slices.into_iter().map(|(slice, mut rows)| (slice, rows.finish())).collect())
}

/// `key` is a reusable buffer.
pub fn row_key(id: &DeltaId, key: &mut Vec<u8>) -> Bytes {
    key.clear();
    codec::put_name(key, id);
    if key.len() > KEY_LEN_MAX_BYTES {
        let mut hash = StateHash::default();
        hash.add_item(key);
        key.truncate(KEY_LEN_MAX_BYTES);
        key.extend(hash.0.to_be_bytes());
    }
    // It stays in memory until the tables are written to the disk. The copy has no unused capacity.
    Bytes::copy_from_slice(key)
}

pub fn corrupt(error: DecodeError) -> TableError {
    TableError::Corrupt { detail: format!("a row of merged data: {error}").into() }
}

#[cfg(test)]
mod tests {
    use super::{CHUNK_LEN_BYTES, KEY_LEN_MAX_BYTES, rows_since};
    use crate::data::MergedData;
    use quorate_redis_data::{Command, UnixMs};
    use quorate_table::{Batch, MemoryTables, Tables};
    use quorate_types::{Bytes, Dot, NodeId, ReplicaId, VersionVector};

    fn write(
        data: &mut MergedData,
        tables: &MemoryTables,
        replica: ReplicaId,
        sequence: u64,
        args: &str,
    ) {
        let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let command = Command::parse(args, 0).unwrap();
        assert!(
            data.evaluate(tables, Dot { replica, sequence }, 0, 0, &[command])
                .unwrap()
                .update
                .is_some()
        );
    }

    fn save(data: &mut MergedData, tables: &mut MemoryTables) {
        let mut batch = Batch::new();
        data.stage(&mut batch);
        tables.commit(batch).unwrap();
        data.release();
    }

    /// An old copy has a key that was deleted since, and new writes.
    #[test]
    fn replaced_data_keeps_only_unknown_writes() {
        let [one, two] = [1, 2].map(|node| ReplicaId { node: NodeId(node), incarnation: 1 });
        let [(mut data, mut tables), (mut current, mut current_tables)] = [(); 2].map(|()| {
            let mut data = MergedData::new(1, "causal");
            let tables = MemoryTables::new();
            data.set_cache_limit(0);
            write(&mut data, &tables, one, 1, "mset deleted 1 kept 1");
            write(&mut data, &tables, one, 2, "incr count");
            (data, tables)
        });
        write(&mut current, &current_tables, two, 1, "del deleted");
        let version = [(one, 2), (two, 1)].into_iter().collect();
        current.forget(&version);
        save(&mut current, &mut current_tables);
        let again = ReplicaId { incarnation: 2, ..one };
        write(&mut data, &tables, again, 1, "incr count");
        save(&mut data, &mut tables);
        write(&mut data, &tables, again, 2, "sadd unsaved 1");

        let mut chunks =
            vec![rows_since(&current_tables, &VersionVector::new(), None).unwrap().rows];
        let mut keep = |chunk| {
            chunks.push(chunk);
            Ok(())
        };
        data.rows_without(&tables, &version, &mut keep).unwrap();
        let mut data = data.emptied();
        let mut tables = MemoryTables::new();
        for chunk in &chunks {
            data.merge_rows(&tables, chunk).unwrap();
        }
        data.check_invariants(&tables);
        write(&mut current, &current_tables, again, 1, "incr count");
        write(&mut current, &current_tables, again, 2, "sadd unsaved 1");
        assert_eq!(data.state_hash(), current.state_hash());
        save(&mut data, &mut tables);
        assert_eq!(
            MergedData::open(&tables, 1, "causal", quorate_redis_data::HashSeed(7))
                .unwrap()
                .state_hash(),
            data.state_hash()
        );
    }

    /// The hashes have more rows than one chunk.
    #[test]
    fn restored_rows_keep_no_expired_values_in_memory() {
        let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
        let mut data = MergedData::new(1, "causal");
        let mut tables = MemoryTables::new();
        write(&mut data, &tables, replica, 1, "set lasting 1");
        write(&mut data, &tables, replica, 2, "set later 1 px 5000");
        for number in 1..=3_000 {
            write(
                &mut data,
                &tables,
                replica,
                2 * number + 1,
                &format!("hset {number} a 1 b 2 c 3"),
            );
            write(&mut data, &tables, replica, 2 * number + 2, &format!("pexpire {number} 5"));
        }
        save(&mut data, &mut tables);

        let mut restored = MergedData::new(1, "causal");
        let first = rows_since(&tables, &VersionVector::new(), None).unwrap();
        let second = rows_since(&tables, &VersionVector::new(), first.next.as_deref()).unwrap();
        assert!(first.next.is_some() && second.next.is_none());
        for chunk in [first, second] {
            restored.restore_rows(&chunk.rows, 100).unwrap();
            let held = restored.dataset().keys(0, UnixMs(i64::MIN)).count();
            assert!(held <= 3, "only the last value may have expired, but there are {held}");
        }
        assert_eq!(restored.dataset().keys(0, UnixMs(100)).count(), 2);
    }

    #[test]
    fn a_missing_row_is_an_error() {
        let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
        let mut data = MergedData::new(1, "causal");
        let mut tables = MemoryTables::new();
        data.set_cache_limit(0);
        write(&mut data, &tables, replica, 1, "incr count");
        save(&mut data, &mut tables);
        let command = Command::parse(vec!["incr".into(), "count".into()], 0).unwrap();
        assert!(
            data.evaluate(&MemoryTables::new(), Dot { replica, sequence: 2 }, 0, 0, &[command])
                .is_err()
        );
    }

    #[test]
    fn large_data_is_sent_in_chunks() {
        let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
        let mut data = MergedData::new(1, "causal");
        let mut tables = MemoryTables::new();
        for sequence in 1..=10 {
            // These names differ only in the suffix that the row key replaces with a hash.
            let name = [&[b'k'; 2 * KEY_LEN_MAX_BYTES], sequence.to_string().as_bytes()].concat();
            let args =
                vec!["set".into(), name.into(), Bytes::from(vec![b'v'; CHUNK_LEN_BYTES / 4])];
            let command = Command::parse(args, 0).unwrap();
            assert!(
                data.evaluate(&tables, Dot { replica, sequence }, 0, 0, &[command])
                    .unwrap()
                    .update
                    .is_some()
            );
        }
        let mut batch = Batch::new();
        data.stage(&mut batch);
        tables.commit(batch).unwrap();
        assert_eq!(
            MergedData::open(&tables, 1, "causal", quorate_redis_data::HashSeed(7))
                .unwrap()
                .state_hash(),
            data.state_hash()
        );

        let mut other = MergedData::new(1, "causal");
        let mut from = None::<Bytes>;
        let mut chunks = 0;
        loop {
            let chunk = rows_since(&tables, &VersionVector::new(), from.as_deref()).unwrap();
            other.merge_rows(&MemoryTables::new(), &chunk.rows).unwrap();
            chunks += 1;
            from = chunk.next;
            if from.is_none() {
                break;
            }
        }
        assert_eq!((other.state_hash(), chunks), (data.state_hash(), 3));
        let seen = [(replica, 10)].into_iter().collect();
        assert_eq!(rows_since(&tables, &seen, None).unwrap().rows.len(), 1, "nothing is new");
    }
}

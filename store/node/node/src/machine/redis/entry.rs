//! How the log carries the effects of Redis commands.
//!
//! ```text
//! ┌──────┬──────────────────────────────────────┬───────────────┬──────────────────────────────┬───────┬─────────┐
//! │ kind │ varint: ms since 1970, never earlier │ varint: epoch │ varint: number in this epoch │ stamp │ effects │
//! └──────┴──────────────────────────────────────┴───────────────┴──────────────────────────────┴───────┴─────────┘
//! ```
//!
//! Effects were computed on data that contained the effects of all earlier entries. So an entry is
//! valid only if it follows the last valid one: it has the next number of the same epoch, or it is
//! the first one of a later epoch. When a leader learns that one of its entries was not appended to
//! the log, it begins a new epoch. Entries that it had proposed after the lost one may be in the
//! log, and are void on every replica.

use super::causes::Causes;
use quorate_redis_data::{Effect, EncodedEffects, UnixMs, decode_effects};
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::{Bytes, bug, layout};

/// The first byte of [`EntryKind::Plain`]. Lower ones belong to commands of etcd clients.
const PLAIN: u8 = 3;
/// The approximate size without effects.
const HEAD_LEN_BYTES: usize = 32;
/// The approximate size of an effect. A wrong guess costs an allocation.
const EFFECT_LEN_BYTES: usize = 48;

/// The meaning of an entry besides its effects. All kinds except the first wait for the disks of a
/// quorum, even with durability in memory.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum EntryKind {
    #[default]
    Plain,
    /// It contains a step of a cross-shard transaction, which other shards rely on.
    Synced,
    /// Each replica keeps its rows as they are after this entry, for the backup with this number.
    Barrier(u64),
    /// Each replica drops the rows of this backup.
    EndBarrier(u64),
    /// The buckets from this one on become a new shard.
    Split(u8),
    /// From here on, only nodes with this version of the catalog or a later one serve the shard.
    Fence(u64),
}

layout! {
    enum EntryKind: "entry's kind" {
        3 = Plain,
        4 = Synced,
        5 = Barrier(backup),
        6 = EndBarrier(backup),
        7 = Split(at),
        8 = Fence(version),
    }
}

/// The position of an entry among all entries with Redis effects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct EntrySequence {
    /// Grows with each leadership, and sometimes within one.
    pub epoch: u64,
    /// Counts from 1 in each epoch.
    pub number: u64,
}

impl EntrySequence {
    /// Whether this entry is valid after `last`.
    #[must_use]
    pub fn follows(self, last: EntrySequence) -> bool {
        let is_next = self.epoch == last.epoch && self.number == last.number + 1;
        bug!(ENTRY_AFTER_GAP_APPLIED, return true);
        is_next || (self.epoch > last.epoch && self.number == 1)
    }
}

/// What restores and followers need to know about an entry, without decoding its effects.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct EntryStamp {
    /// How far the common time of the members was ahead of [`RedisEntry::at`].
    pub ahead_ms: i64,
    /// Those that no earlier entry may have.
    pub causes: Causes,
    /// About how much work it is to apply the entry. `u64::MAX` if that is not known.
    pub steps: u64,
}

layout! { struct EntryStamp { ahead_ms, causes, steps } }

#[derive(Clone, PartialEq, Debug)]
pub struct RedisEntry {
    /// When the commands were executed.
    pub at: UnixMs,
    pub sequence: EntrySequence,
    pub stamp: EntryStamp,
    pub effects: Vec<Effect>,
}

pub(crate) fn encode(
    kind: EntryKind,
    at: UnixMs,
    sequence: EntrySequence,
    stamp: &EntryStamp,
    first: &EncodedEffects,
    effects: &[Effect],
) -> Bytes {
    let mut out =
        Vec::with_capacity(HEAD_LEN_BYTES + first.len_bytes() + EFFECT_LEN_BYTES * effects.len());
    kind.encode(&mut out);
    out.put_signed(at.0);
    out.put_varint(sequence.epoch);
    out.put_varint(sequence.number);
    stamp.encode(&mut out);
    first.encode_with(effects, &mut out);
    Bytes::from(out)
}

/// Decodes everything before the effects.
fn head(reader: &mut Reader) -> Result<(EntryKind, RedisEntry), DecodeError> {
    let kind = reader.read()?;
    let at = UnixMs(reader.signed()?);
    let sequence = EntrySequence { epoch: reader.varint()?, number: reader.varint()? };
    Ok((kind, RedisEntry { at, sequence, stamp: reader.read()?, effects: Vec::new() }))
}

/// An entry and its kind, without decoding its effects.
///
/// # Errors
/// [`DecodeError`] if [`encode`] did not write it.
pub(crate) fn peek(bytes: &Bytes) -> Result<(EntryKind, RedisEntry), DecodeError> {
    head(&mut Reader::new(bytes.clone()))
}

/// The same entry without its effects. `None` if it is not a valid entry.
pub(crate) fn without_effects(bytes: &Bytes) -> Option<Bytes> {
    let (kind, entry) = peek(bytes).ok()?;
    Some(encode(kind, entry.at, entry.sequence, &entry.stamp, &EncodedEffects::default(), &[]))
}

impl RedisEntry {
    /// Whether the command of a log entry contains Redis effects.
    #[must_use]
    pub fn is_one(command: &[u8]) -> bool {
        command.first().is_some_and(|kind| *kind >= PLAIN)
    }

    /// Whether a command must be on disk before it is acknowledged, whatever the keyspace declares.
    pub(crate) fn needs_disk(command: &[u8]) -> bool {
        bug!(
            SPLIT_IN_MEMORY,
            if command.first() == EntryKind::Split(0).encoded().first() {
                return false;
            }
        );
        command.first().is_some_and(|kind| *kind > PLAIN)
    }

    /// # Errors
    /// [`DecodeError`] for anything else.
    pub fn decode(command: Bytes) -> Result<RedisEntry, DecodeError> {
        let mut reader = Reader::new(command);
        let (_, entry) = head(&mut reader)?;
        let effects = decode_effects(&mut reader)?;
        reader.finish()?;
        Ok(RedisEntry { effects, ..entry })
    }

    /// The first bucket of the new shard, if the entry is a split. Unless it is void, each replica
    /// then calls [`Dataset::split_off`](quorate_redis_data::Dataset::split_off).
    #[must_use]
    pub fn split_at(command: &Bytes) -> Option<u8> {
        if let Ok((EntryKind::Split(at), _)) = peek(command) { Some(at) } else { None }
    }

    /// Everything but the effects. `None` if it is not a valid entry.
    #[must_use]
    pub fn peek(command: &Bytes) -> Option<RedisEntry> {
        peek(command).ok().map(|(_, entry)| entry)
    }
}

#[cfg(test)]
mod tests {
    use super::{Causes, EntryKind, EntrySequence, EntryStamp, RedisEntry, encode, peek};
    use quorate_redis_data::{Change, Effect, EncodedEffects, UnixMs};
    use quorate_types::{Bytes, LogIndex};

    #[test]
    fn entries_can_be_decoded() {
        let effects =
            vec![Effect { database: 2, change: Change::Delete { key: Bytes::from_static(b"k") } }];
        let at = EntrySequence { epoch: 300, number: 7 };
        let stamp =
            EntryStamp { ahead_ms: -3, steps: 7, causes: Causes([(2, LogIndex(900))].into()) };
        let entry = RedisEntry { at: UnixMs(1_700_000_000_000), sequence: at, stamp, effects };
        let kinds = [
            EntryKind::Plain,
            EntryKind::Synced,
            EntryKind::Barrier(300),
            EntryKind::EndBarrier(300),
        ];
        for (kind, first) in kinds.into_iter().zip(3..) {
            let bytes = encode(
                kind,
                entry.at,
                at,
                &entry.stamp,
                &EncodedEffects::default(),
                &entry.effects,
            );
            assert!(bytes[0] == first && RedisEntry::is_one(&bytes));
            assert_eq!(RedisEntry::needs_disk(&bytes), kind != EntryKind::Plain);
            assert_eq!(
                peek(&bytes),
                Ok((kind, RedisEntry { effects: Vec::new(), ..entry.clone() }))
            );
            for len in 0..bytes.len() {
                assert!(RedisEntry::decode(bytes.slice(..len)).is_err(), "truncated at {len}");
            }
            assert_eq!(RedisEntry::decode(bytes).as_ref(), Ok(&entry));
        }
    }

    #[test]
    fn entries_after_a_gap_are_void_until_a_new_epoch_begins() {
        let check = |last: (u64, u64), next: (u64, u64), expect: bool| {
            let sequence = |(epoch, number)| EntrySequence { epoch, number };
            assert_eq!(sequence(next).follows(sequence(last)), expect, "{next:?} after {last:?}");
        };
        check((0, 0), (1, 1), true);
        check((4, 7), (4, 8), true);
        check((4, 7), (4, 9), false);
        check((4, 7), (4, 7), false);
        check((4, 7), (5, 1), true);
        check((4, 7), (5, 2), false);
        check((4, 7), (3, 1), false);
    }
}

//! Effects: the content of the log. They are the results of commands, not the commands themselves.
//!
//! A command can depend on the time, on random numbers and on all previous commands. Its effects
//! depend only on the state. So replicas need no clock and no random numbers, and an older or newer
//! version changes its state in the same way. Where possible, an effect sets its target to a given
//! content, so that applying it twice has no further effect. The exceptions shift a list: `Push`,
//! `Pop`, `Insert`, `RemoveAt` and `Keep`.

pub use crate::value::Expiry;
use crate::value::{End, GroupChange, StreamChange, StringEncoding};
use bytes::Bytes;
use quorate_ranking::Score;

/// A change of one key, or of a whole database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Effect {
    pub database: u16,
    pub change: Change,
}

/// What changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Deletes the key.
    Delete { key: Bytes },
    /// Deletes the key because it has expired. Watchers that saw it as expired see no change.
    Expire { key: Bytes },
    /// Sets the key's expiry.
    ExpireAt {
        key: Bytes,
        /// Milliseconds since 1970.
        at_ms: i64,
    },
    /// Removes the key's expiry.
    Persist { key: Bytes },
    /// Moves the value and its expiry to another key in the same database, and replaces that.
    Rename { key: Bytes, to: Bytes },
    /// Copies the value and its expiry to another key, and replaces that.
    Copy {
        key: Bytes,
        /// The database of the other key.
        to_database: u16,
        to: Bytes,
    },
    /// Moves the key to another database, and replaces the key there.
    Move { key: Bytes, to_database: u16 },
    /// Deletes all keys of the database.
    Flush,
    /// Sets the key to this string.
    PutString {
        key: Bytes,
        value: Bytes,
        /// How the string was created.
        encoding: StringEncoding,
        expiry: Expiry,
    },
    /// Writes these bytes at `offset`. Zeros fill a gap.
    Overwrite { key: Bytes, offset: usize, bytes: Bytes },
    /// Sets these fields of a hash, and removes their expiries.
    PutFields { key: Bytes, pairs: Vec<(Bytes, Bytes)> },
    /// Sets these fields of a hash, and sets or keeps their expiries.
    WriteFields { key: Bytes, pairs: Vec<(Bytes, Bytes)>, expiry: Expiry },
    /// Sets or removes the expiry of these fields, as far as they exist.
    SetFieldExpiry {
        key: Bytes,
        fields: Vec<Bytes>,
        /// Milliseconds since 1970.
        at_ms: Option<i64>,
    },
    /// Removes up to `count_max` fields that have expired.
    ExpireFields {
        key: Bytes,
        /// The time of the leader, in milliseconds since 1970.
        now_ms: i64,
        count_max: usize,
    },
    /// Removes these fields from a hash.
    RemoveFields { key: Bytes, fields: Vec<Bytes> },
    /// Adds these members to a set.
    AddMembers { key: Bytes, members: Vec<Bytes> },
    /// Removes these members from a set.
    RemoveMembers { key: Bytes, members: Vec<Bytes> },
    /// Sets the key to a set with exactly these members and without an expiry.
    PutSet {
        key: Bytes,
        /// At least one.
        members: Vec<Bytes>,
    },
    /// Pushes these values to one end of a list, one after the other.
    Push { key: Bytes, end: End, values: Vec<Bytes> },
    /// Removes `count` elements from one end of a list.
    Pop { key: Bytes, end: End, count: usize },
    /// Replaces the element at `index`.
    SetAt { key: Bytes, index: usize, value: Bytes },
    /// Inserts this value before the element at `index`.
    Insert { key: Bytes, index: usize, value: Bytes },
    /// Removes the elements at these positions, which are in ascending order.
    RemoveAt { key: Bytes, indices: Vec<usize> },
    /// Keeps only `len` elements from `start` on.
    Keep { key: Bytes, start: usize, len: usize },
    /// Sets a member's score in a sorted set.
    PutScore { key: Bytes, member: Bytes, score: Score },
    /// Sets the scores of members in a sorted set.
    PutScores {
        key: Bytes,
        /// No member occurs twice.
        scores: Vec<(Bytes, Score)>,
    },
    /// Removes these members from a sorted set.
    RemoveScores { key: Bytes, members: Vec<Bytes> },
    /// Removes these two members of a sorted set and all members between them.
    RemoveBetween {
        key: Bytes,
        /// The first and the last member, with their scores.
        ends: Box<[(Bytes, Score); 2]>,
    },
    /// Sets the key to a sorted set with exactly these members and without an expiry.
    PutSortedSet {
        key: Bytes,
        /// Sorted; at least one.
        scores: Vec<(Bytes, Score)>,
    },
    /// Changes a stream.
    Stream { key: Bytes, change: StreamChange },
}

impl Change {
    /// The key that changes. `None` if all keys do.
    #[must_use]
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Change::Flush => None,
            Change::Delete { key }
            | Change::Expire { key }
            | Change::ExpireAt { key, .. }
            | Change::Persist { key }
            | Change::Rename { key, .. }
            | Change::Copy { key, .. }
            | Change::Move { key, .. }
            | Change::PutString { key, .. }
            | Change::Overwrite { key, .. }
            | Change::PutFields { key, .. }
            | Change::WriteFields { key, .. }
            | Change::SetFieldExpiry { key, .. }
            | Change::ExpireFields { key, .. }
            | Change::RemoveFields { key, .. }
            | Change::AddMembers { key, .. }
            | Change::RemoveMembers { key, .. }
            | Change::PutSet { key, .. }
            | Change::Push { key, .. }
            | Change::Pop { key, .. }
            | Change::SetAt { key, .. }
            | Change::Insert { key, .. }
            | Change::RemoveAt { key, .. }
            | Change::Keep { key, .. }
            | Change::PutScore { key, .. }
            | Change::PutScores { key, .. }
            | Change::RemoveScores { key, .. }
            | Change::RemoveBetween { key, .. }
            | Change::PutSortedSet { key, .. }
            | Change::Stream { key, .. } => Some(key),
        }
    }
}

impl Change {
    /// All keys that change. `None` stands for all of the database.
    pub fn keys(&self) -> impl Iterator<Item = Option<&Bytes>> {
        let to = if let Change::Rename { to, .. } | Change::Copy { to, .. } = self {
            Some(Some(to))
        } else {
            None
        };
        std::iter::once(self.key()).chain(to)
    }

    /// The size of the names and values in it, and the number of its elements.
    pub(crate) fn size(&self) -> (usize, usize) {
        let sum = |all: &[Bytes]| (all.iter().map(Bytes::len).sum(), all.len());
        let (content_len_bytes, count) = match self {
            Change::PutString { value, .. }
            | Change::SetAt { value, .. }
            | Change::Insert { value, .. }
            | Change::Overwrite { bytes: value, .. }
            | Change::PutScore { member: value, .. }
            | Change::Rename { to: value, .. }
            | Change::Copy { to: value, .. } => (value.len(), 0),
            Change::PutFields { pairs, .. } | Change::WriteFields { pairs, .. } => {
                (pairs.iter().map(|(field, value)| field.len() + value.len()).sum(), pairs.len())
            }
            Change::Push { values: all, .. }
            | Change::SetFieldExpiry { fields: all, .. }
            | Change::RemoveFields { fields: all, .. }
            | Change::AddMembers { members: all, .. }
            | Change::RemoveMembers { members: all, .. }
            | Change::PutSet { members: all, .. }
            | Change::RemoveScores { members: all, .. }
            | Change::Stream { change: StreamChange::Add { pairs: all, .. }, .. } => sum(all),
            Change::PutScores { scores, .. } | Change::PutSortedSet { scores, .. } => {
                (scores.iter().map(|(member, _)| member.len()).sum(), scores.len())
            }
            Change::RemoveBetween { ends, .. } => (ends[0].0.len() + ends[1].0.len(), 0),
            Change::Stream { change: StreamChange::Remember { producer, receipt }, .. } => {
                (producer.len() + receipt.message.len(), 1)
            }
            Change::Stream { change: StreamChange::Group { group, change }, .. } => match change {
                GroupChange::Deliver { consumer, entries, .. } => {
                    (group.len() + consumer.len(), entries.len())
                }
                GroupChange::RemoveConsumer { consumer } => (group.len() + consumer.len(), 0),
                GroupChange::Acknowledge { ids } => (group.len(), ids.len()),
                _ => (group.len(), 0),
            },
            _ => (0, 0),
        };
        (self.key().map_or(0, Bytes::len) + content_len_bytes, count)
    }
}

impl Effect {
    /// The database and key that may have elements for blocked clients now, or errors.
    #[must_use]
    pub fn grown(&self) -> Option<(u16, &Bytes)> {
        match &self.change {
            Change::Push { key, .. }
            | Change::PutScore { key, .. }
            | Change::PutScores { key, .. }
            | Change::PutSortedSet { key, .. }
            | Change::Stream { key, change: StreamChange::Add { .. } } => {
                Some((self.database, key))
            }
            Change::Stream {
                key,
                change:
                    StreamChange::Group {
                        change: GroupChange::SetPosition(_) | GroupChange::Remove,
                        ..
                    },
            } => Some((self.database, key)),
            Change::Rename { to, .. } => Some((self.database, to)),
            Change::Copy { to_database, to, .. } => Some((*to_database, to)),
            Change::Move { key, to_database } => Some((*to_database, key)),
            _ => None,
        }
    }

    /// The database whose key may have lost its value; without a key, all keys of the database.
    pub(crate) fn ended(&self) -> Option<(u16, Option<&Bytes>)> {
        match &self.change {
            Change::Delete { key }
            | Change::Expire { key }
            | Change::Move { key, .. }
            | Change::Rename { key, .. }
            | Change::PutString { key, .. }
            | Change::PutSet { key, .. }
            | Change::PutSortedSet { key, .. } => Some((self.database, Some(key))),
            Change::Flush => Some((self.database, None)),
            _ => None,
        }
    }
}

/// The result of applying an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Applied {
    /// Whether anything changed; if not, the effect is not logged.
    pub changed: bool,
    /// How many fields, members or keys were added or removed.
    pub count: usize,
}

impl Applied {
    pub(crate) const NOTHING: Applied = Applied { changed: false, count: 0 };
    pub(crate) const CHANGED: Applied = Applied { changed: true, count: 1 };

    pub(crate) fn count(count: usize) -> Applied {
        Applied { changed: count > 0, count }
    }

    pub(crate) fn flag(changed: bool) -> Applied {
        Applied::count(usize::from(changed))
    }
}

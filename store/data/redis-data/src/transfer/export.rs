//! The state of an export: how far it is, and what has changed since it was read. Only one replica
//! knows it.

use super::{Check, Cursor, Page, Read, Target};
use crate::databases::effect::{Change, Effect};
use crate::databases::state::Position;
use crate::value::Value;
use bytes::Bytes;
use quorate_types::codec::Codec;
use quorate_types::{GroupId, bug};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An export ends if the names of changed keys and elements need more memory than this.
const CHANGED_MAX_BYTES: usize = 256 << 20;
/// What a name needs beside its bytes.
const NAME_BYTES: usize = 96;
/// A value with fewer elements is always sent whole, so that its digest is compared.
pub(crate) const PARTIAL_LEN_MIN: usize = if cfg!(test) { 4 } else { 128 };
/// Above this size of all changes, a value with further edits is sent whole. That needs no memory
/// until then.
const EDITS_MAX_BYTES: usize = CHANGED_MAX_BYTES / 2;
/// One edit of a string costs about as much as sending this many of its bytes.
const STRING_EDIT_BYTES: usize = if cfg!(test) { 1 } else { 32 };

pub(crate) type Key = (u16, Bytes);

/// How a key has changed since it was last sent.
#[derive(Clone, Debug)]
pub(crate) enum Changed {
    Whole,
    /// Only these elements of a value of this kind, and perhaps its expiry.
    Elements {
        kind: Option<&'static str>,
        names: BTreeSet<Bytes>,
        has_new_expiry: bool,
    },
    /// These encoded changes, in order, and perhaps its expiry. They are for a list, a stream or a
    /// string, whose elements have no names.
    Edits {
        edits: Vec<Bytes>,
        len_bytes: usize,
    },
}

impl Changed {
    fn memory_bytes(&self, key: &Key) -> usize {
        let of_names = match self {
            Changed::Whole => 0,
            Changed::Elements { names, .. } => {
                names.iter().map(|name| NAME_BYTES + name.len()).sum()
            }
            Changed::Edits { edits, len_bytes } => edits.len() * NAME_BYTES + len_bytes,
        };
        NAME_BYTES + key.1.len() + of_names
    }
}

/// How far the current pass is.
#[derive(Clone, Debug)]
pub(crate) enum Progress {
    Scan(Cursor),
    /// This many changed keys are left, in order from this one on.
    Sweep {
        from: Key,
        left: usize,
    },
    Ended,
}

#[derive(Clone, Debug)]
pub(crate) struct Export {
    pub to: GroupId,
    pub target: Target,
    pub token: u64,
    /// The databases before this one are left out.
    pub first_database: u16,
    pub progress: Progress,
    /// What was read, but is in no page yet. A large value has many pages.
    pub effects: VecDeque<Effect>,
    pub checks: Vec<Check>,
    pub next: Page,
    /// The work for `next` so far, in bytes.
    pub spent_bytes: usize,
    /// The number of the last page, and that page.
    pub last: Option<(u64, Page)>,
    /// The state that it was read from, if that can still be undone.
    pub read_at: Option<Position>,
    pub changed: BTreeMap<Key, Changed>,
    changed_bytes: usize,
    /// The state after the last edit of each key with [`Changed::Edits`].
    edited_at: BTreeMap<Key, Position>,
    /// The keys that are left out, and whether they have an expiry.
    pub incompatible_keys: BTreeMap<Key, bool>,
    pub is_sealed: bool,
}

impl Export {
    pub(crate) fn new(read: &Read, token: u64) -> Export {
        Export {
            to: read.to,
            target: read.target,
            token,
            first_database: read.first_database,
            progress: Progress::Ended,
            effects: VecDeque::new(),
            checks: Vec::new(),
            next: Page::default(),
            spent_bytes: 0,
            last: None,
            read_at: None,
            changed: BTreeMap::new(),
            changed_bytes: 0,
            edited_at: BTreeMap::new(),
            incompatible_keys: BTreeMap::new(),
            is_sealed: false,
        }
    }

    /// Notes the elements that an effect is about to remove from `value`, if it does not name them.
    pub(crate) fn note_removed(&mut self, effect: &Effect, value: Value<'_>) {
        match (&effect.change, value) {
            (Change::RemoveBetween { key, ends }, Value::SortedSet(set)) => {
                let members = set.range(set.ranks_between(ends)).map(|(member, _)| member);
                self.note_elements(effect.database, key, Some("zset"), members);
            }
            (Change::ExpireFields { key, now_ms, count_max }, Value::Hash(hash)) => {
                self.note_elements(
                    effect.database,
                    key,
                    Some("hash"),
                    hash.expired_names(*now_ms, *count_max),
                );
            }
            _ => {}
        }
    }

    /// Notes an effect that has changed something, and has led to this value of its key and to this
    /// state, if that can be undone. Returns whether the export can continue.
    pub(crate) fn note(
        &mut self,
        effect: &Effect,
        value: Option<Value<'_>>,
        state: Option<Position>,
    ) -> bool {
        let database = effect.database;
        match &effect.change {
            Change::Flush => {
                bug!(EXPORT_IGNORES_FLUSH, return true);
                return false;
            }
            Change::Rename { key, to } => {
                self.note_whole(database, key);
                self.note_whole(database, to);
            }
            Change::Copy { to_database, to, .. } => self.note_whole(*to_database, to),
            Change::Move { key, to_database } => {
                self.note_whole(database, key);
                self.note_whole(*to_database, key);
            }

            Change::ExpireAt { key, .. } | Change::Persist { key } => {
                self.note_elements(database, key, None, None::<Bytes>);
            }
            Change::PutFields { key, pairs } | Change::WriteFields { key, pairs, .. } => {
                self.note_elements(database, key, Some("hash"), pairs.iter().map(|(name, _)| name));
            }
            Change::RemoveFields { key, fields } | Change::SetFieldExpiry { key, fields, .. } => {
                self.note_elements(database, key, Some("hash"), fields);
            }
            Change::AddMembers { key, members } | Change::RemoveMembers { key, members } => {
                self.note_elements(database, key, Some("set"), members);
            }
            Change::PutScore { key, member, .. } => {
                self.note_elements(database, key, Some("zset"), [member]);
            }
            Change::PutScores { key, scores } => {
                self.note_elements(
                    database,
                    key,
                    Some("zset"),
                    scores.iter().map(|(member, _)| member),
                );
            }
            Change::RemoveScores { key, members } => {
                self.note_elements(database, key, Some("zset"), members);
            }
            // `note_removed` has seen their elements.
            Change::RemoveBetween { .. } | Change::ExpireFields { .. } => {}

            Change::Overwrite { key, .. }
            | Change::Push { key, .. }
            | Change::Pop { key, .. }
            | Change::SetAt { key, .. }
            | Change::Insert { key, .. }
            | Change::RemoveAt { key, .. }
            | Change::Keep { key, .. }
            | Change::Stream { key, .. } => self.note_edit(effect, key, value, state),
            Change::Delete { key }
            | Change::Expire { key }
            | Change::PutString { key, .. }
            | Change::PutSet { key, .. }
            | Change::PutSortedSet { key, .. } => self.note_whole(database, key),
        }

        self.changed_bytes <= CHANGED_MAX_BYTES
    }

    pub(crate) fn note_whole(&mut self, database: u16, name: &[u8]) {
        // A copy, because the name may keep a whole request in memory.
        self.set_changed((database, Bytes::copy_from_slice(name)), Changed::Whole);
    }

    /// Keeps an edit, as long as repeating the edits of its key costs less than sending the value.
    fn note_edit(
        &mut self,
        effect: &Effect,
        name: &[u8],
        value: Option<Value<'_>>,
        state: Option<Position>,
    ) {
        let key = (effect.database, Bytes::copy_from_slice(name));
        let len = match value {
            Some(Value::String(text)) => text.bytes().len() / STRING_EDIT_BYTES,
            Some(Value::List(list)) => list.len(),
            Some(Value::Stream(stream)) => stream.len(),
            Some(Value::Hash(_) | Value::Set(_) | Value::SortedSet(_)) | None => 0,
        };
        let has_few_edits = match self.changed.get(&key) {
            None | Some(Changed::Elements { kind: None, .. }) => true,
            Some(Changed::Edits { edits, len_bytes }) => {
                edits.len() < len && *len_bytes < value.map_or(0, Value::memory_bytes)
            }
            Some(Changed::Whole | Changed::Elements { .. }) => false,
        };
        // A keyspace without a leader has none of these changes.
        let is_kept = has_few_edits && len >= PARTIAL_LEN_MIN && self.target.has_leader;
        if !is_kept || self.changed_bytes > EDITS_MAX_BYTES {
            return self.note_whole(effect.database, name);
        }
        let edit = Bytes::from(effect.change.encoded());
        if let Some(Changed::Edits { edits, len_bytes }) = self.changed.get_mut(&key) {
            *len_bytes += edit.len();
            self.changed_bytes += NAME_BYTES + edit.len();
            edits.push(edit);
        } else {
            self.set_changed(
                key.clone(),
                Changed::Edits { len_bytes: edit.len(), edits: vec![edit] },
            );
        }
        self.edited_at.extend(state.map(|state| (key, state)));
    }

    fn set_changed(&mut self, key: Key, changed: Changed) {
        self.take_changed(&key);
        self.changed_bytes += changed.memory_bytes(&key);
        self.changed.insert(key, changed);
    }

    /// Without a kind, the expiry of the key has changed.
    fn note_elements(
        &mut self,
        database: u16,
        name: &[u8],
        new_kind: Option<&'static str>,
        more: impl IntoIterator<Item: AsRef<[u8]>>,
    ) {
        let changed =
            self.changed.entry((database, Bytes::copy_from_slice(name))).or_insert_with(|| {
                self.changed_bytes += NAME_BYTES + name.len();
                Changed::Elements { kind: None, names: BTreeSet::new(), has_new_expiry: false }
            });
        assert!(
            new_kind.is_none() || !matches!(changed, Changed::Edits { .. }),
            "a value is sent whole once it was deleted or emptied"
        );
        let Changed::Elements { kind, names, has_new_expiry } = changed else { return };
        let Some(new_kind) = new_kind else { return *has_new_expiry = true };
        if *kind.get_or_insert(new_kind) != new_kind {
            return self.note_whole(database, name);
        }
        for element in more {
            let element = element.as_ref();
            if names.insert(Bytes::copy_from_slice(element)) {
                self.changed_bytes += NAME_BYTES + element.len();
            }
        }
    }

    pub(crate) fn take_changed(&mut self, key: &Key) -> Option<Changed> {
        let changed = self.changed.remove(key)?;
        self.edited_at.remove(key);
        self.changed_bytes -= changed.memory_bytes(key);
        Some(changed)
    }

    /// The effects after this state are undone. Returns whether the export can continue: no page
    /// has shown them.
    pub(crate) fn on_retracted(&mut self, state: Position) -> bool {
        let undone = self.edited_at.iter().filter(|(_, edited_at)| state < **edited_at);
        for key in undone.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.set_changed(key, Changed::Whole);
        }
        self.read_at.is_none_or(|read_at| read_at <= state)
    }
}

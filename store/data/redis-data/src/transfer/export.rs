//! The state of an export: how far it is, and what has changed since it was read. Only one replica knows it.

use super::{Check, Cursor, Page, Read, Target};
use crate::effect::{Change, Effect};
use crate::state::Position;
use bytes::Bytes;
use quorate_types::{GroupId, bug};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An export ends if the names of changed keys and elements need more memory than this.
const CHANGED_MAX_BYTES: usize = 256 << 20;
/// What a name needs beside its bytes.
const NAME_BYTES: usize = 96;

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
}

impl Changed {
    fn memory_bytes(&self, key: &Key) -> usize {
        let of_names = match self {
            Changed::Whole => 0,
            Changed::Elements { names, .. } => names.iter().map(|name| NAME_BYTES + name.len()).sum(),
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
    /// The keys that are left out, and whether they have an expiry.
    pub misfits: BTreeMap<Key, bool>,
    pub is_sealed: bool,
}

impl Export {
    pub(crate) fn new(read: &Read, token: u64) -> Export {
        Export {
            to: read.to,
            target: read.target,
            token,
            progress: Progress::Ended,
            effects: VecDeque::new(),
            checks: Vec::new(),
            next: Page::default(),
            spent_bytes: 0,
            last: None,
            read_at: None,
            changed: BTreeMap::new(),
            changed_bytes: 0,
            misfits: BTreeMap::new(),
            is_sealed: false,
        }
    }

    /// Notes an effect that has changed something. Returns whether the export can continue.
    pub(crate) fn note(&mut self, effect: &Effect) -> bool {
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
                self.note_elements(database, key, None, []);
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
            Change::PutScore { key, member, .. } => self.note_elements(database, key, Some("zset"), [member]),
            Change::PutScores { key, scores } => {
                self.note_elements(database, key, Some("zset"), scores.iter().map(|(member, _)| member));
            }
            Change::RemoveScores { key, members } => self.note_elements(database, key, Some("zset"), members),
            other => self.note_whole(database, other.key().expect("only a flush has no key")),
        }
        self.changed_bytes <= CHANGED_MAX_BYTES
    }

    fn note_whole(&mut self, database: u16, name: &[u8]) {
        // A copy, because the name may keep a whole request in memory.
        let key = (database, Bytes::copy_from_slice(name));
        self.take_changed(&key);
        self.changed_bytes += Changed::Whole.memory_bytes(&key);
        self.changed.insert(key, Changed::Whole);
    }

    /// Without a kind, the expiry of the key has changed.
    fn note_elements<'a>(
        &mut self,
        database: u16,
        name: &[u8],
        new_kind: Option<&'static str>,
        more: impl IntoIterator<Item = &'a Bytes>,
    ) {
        let changed = self.changed.entry((database, Bytes::copy_from_slice(name))).or_insert_with(|| {
            self.changed_bytes += NAME_BYTES + name.len();
            Changed::Elements { kind: None, names: BTreeSet::new(), has_new_expiry: false }
        });
        let Changed::Elements { kind, names, has_new_expiry } = changed else { return };
        let Some(new_kind) = new_kind else { return *has_new_expiry = true };
        if *kind.get_or_insert(new_kind) != new_kind {
            return self.note_whole(database, name);
        }
        for element in more {
            if names.insert(Bytes::copy_from_slice(element)) {
                self.changed_bytes += NAME_BYTES + element.len();
            }
        }
    }

    pub(crate) fn take_changed(&mut self, key: &Key) -> Option<Changed> {
        let changed = self.changed.remove(key)?;
        self.changed_bytes -= changed.memory_bytes(key);
        Some(changed)
    }

    /// Whether a page has shown effects that a retraction to this state undoes.
    pub(crate) fn has_read_after(&self, state: Position) -> bool {
        self.read_at.is_some_and(|read_at| state < read_at)
    }
}

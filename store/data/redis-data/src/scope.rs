//! The keys that a dataset is responsible for, if it is a shard of a keyspace.

use crate::call::RemoteCall;
use crate::databases::slot::{SLOTS, has_tag, slot};
use crate::key_span::{KeySpan, SpanningScript};
use crate::refusal::Refusal;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

/// The keys that scripts can use. The default is all keys.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeyScope {
    slots: Option<RangeInclusive<u16>>,
    /// The keys of a dry run. They can belong to other shards, so they replace the slots.
    dry_run: Option<Box<DryRunKeys>>,
    /// The first thing that a script has lacked.
    missing: Option<Refusal>,
    unshardable: Cell<Option<Unshardable>>,
    spanning_script: Option<SpanningScript>,
}

/// A command that has worked only because its keyspace has no shards. The newer one is the greater
/// one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Unshardable {
    /// Milliseconds since 1970.
    pub at_ms: i64,
    /// In lowercase.
    pub command: &'static str,
}

/// A database and a key.
pub(crate) type Key = (u16, Bytes);

/// A run is stopped after this many guesses. The next one continues with their true replies.
const GUESSES_MAX: usize = 8_192;

/// What a dry run knows about keys, and what it has lacked so far.
#[derive(Clone, Default, Debug)]
pub(crate) struct DryRunKeys {
    /// The dataset has their true values.
    pub copied: BTreeSet<Key>,
    pub large: BTreeMap<Key, Calls>,
    /// Keys that a command has used although they are not copied.
    pub lacking: RefCell<BTreeSet<Key>>,
    /// The number of commands on large keys without a rehearsed reply.
    pub guesses: usize,
    /// Whether such a command is being evaluated.
    pub is_in_call: bool,
}

/// The commands on a large key.
#[derive(Clone, Default, Debug)]
pub(crate) struct Calls {
    /// The rehearsed ones that may follow. It is emptied when another command comes.
    pub expected: VecDeque<RemoteCall>,
    pub made: Vec<RemoteCall>,
}

impl KeyScope {
    pub(crate) fn set_slots(&mut self, slots: Option<RangeInclusive<u16>>) {
        self.slots = slots;
    }

    pub(crate) fn slots(&self) -> Option<&RangeInclusive<u16>> {
        self.slots.as_ref()
    }

    pub(crate) fn dry_run(&mut self) -> &mut Option<Box<DryRunKeys>> {
        &mut self.dry_run
    }

    /// A command reads or changes the value of this key.
    #[inline]
    pub(crate) fn note_use(&self, database: u16, key: &[u8]) {
        if let Some(keys) = &self.dry_run {
            keys.note_use(database, key);
        }
    }

    pub(crate) fn is_large(&self, key: &Key) -> bool {
        self.dry_run
            .as_ref()
            .is_some_and(|keys| keys.large.contains_key(key) && !keys.copied.contains(key))
    }

    /// Whether this is a dry run whose result cannot count.
    pub(crate) fn is_guessing(&self) -> bool {
        self.guesses() > 0
    }

    pub(crate) fn has_guessed_enough(&self) -> bool {
        self.guesses() >= GUESSES_MAX
    }

    fn guesses(&self) -> usize {
        self.dry_run.as_ref().map_or(0, |keys| keys.guesses + keys.lacking.borrow().len())
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run.is_some()
    }

    /// Notes what a script lacks. Later scripts of its transaction do not count, because they miss
    /// its changes.
    pub(crate) fn note_missing(&mut self, missing: Refusal) {
        self.missing.get_or_insert(missing);
    }

    pub(crate) fn note_unshardable(&self, at_ms: i64, command: &'static str) {
        self.unshardable.set(Some(Unshardable { at_ms, command }));
    }

    pub(crate) fn unshardable(&self) -> Option<Unshardable> {
        self.unshardable.get()
    }

    /// A script has ended.
    pub(crate) fn note_script(&mut self, at_ms: i64, span: &KeySpan) {
        if let Some(script) = span.judge(self.is_dry_run(), at_ms) {
            let command = script.command.or(self.spanning_script.and_then(|last| last.command));
            self.spanning_script.insert(script).command = command;
        }
    }

    pub(crate) fn spanning_script(&self) -> Option<SpanningScript> {
        self.spanning_script
    }

    pub(crate) fn take_missing(&mut self) -> Option<Refusal> {
        self.missing.take()
    }

    /// Whether keys that begin with this one can be in other shards of the keyspace.
    pub(crate) fn may_scatter(&self, key: &[u8]) -> bool {
        self.slots.is_some() && !has_tag(key)
    }

    /// Whether some keys are elsewhere.
    pub(crate) fn is_limited(&self) -> bool {
        self.slots.is_some() || self.dry_run.is_some()
    }

    /// Whether a key is in the slots of this shard.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.slots().is_none_or(|slots| slots.contains(&slot(key)))
    }

    /// Whether other shards exist.
    pub(crate) fn is_partial(&self) -> bool {
        self.slots().is_some_and(|slots| *slots != (0..=SLOTS - 1))
    }
}

impl DryRunKeys {
    #[cold]
    fn note_use(&self, database: u16, key: &[u8]) {
        let key = (database, Bytes::copy_from_slice(key));
        if !self.is_in_call && !self.copied.contains(&key) {
            self.lacking.borrow_mut().insert(key);
        }
    }
}

//! Sorted blocks, each with its own row.
//!
//! A block is named by an id that is not higher than any in it, and higher than all in the block
//! before it.

use super::StreamId;
use crate::value::PutRow;
use bytes::Bytes;
use quorate_types::codec::{DecodeError, Reader};
use std::collections::VecDeque;

/// The content of a block.
pub(super) trait Block: Sized {
    /// The number of short rows that its row counts as.
    fn weight(&self) -> usize;
    fn put(&self, out: &mut Vec<u8>);
    /// Reads what [`Block::put`] wrote, up to the end of `input`.
    fn read(first: StreamId, input: &mut Reader) -> Result<Self, DecodeError>;
}

/// The state of a row.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowState {
    /// Whether it must be written.
    is_changed: bool,
    /// Whether it may exist.
    is_stored: bool,
    /// Whether it is in the generation before the newest.
    is_left: bool,
}

impl RowState {
    /// There is no row yet.
    pub const NEW: RowState = RowState { is_changed: true, is_stored: false, is_left: false };

    pub fn is_changed(self) -> bool {
        self.is_changed
    }

    pub fn is_stored(self) -> bool {
        self.is_stored
    }

    pub fn is_left(self) -> bool {
        self.is_left
    }

    /// The row must be written.
    pub fn touch(&mut self) {
        self.is_changed = true;
        self.is_left = false;
    }

    /// This is a copy without a row.
    pub fn renew(&mut self) {
        *self = RowState::NEW;
    }

    /// A generation starts.
    pub fn turn(&mut self) {
        self.is_left = self.is_stored && !self.is_changed;
    }

    /// The row was written.
    pub fn save(&mut self) {
        self.load(false);
    }

    /// The row was read, perhaps from the generation before the newest.
    pub fn load(&mut self, is_left: bool) {
        *self = RowState { is_changed: false, is_stored: true, is_left };
    }
}

#[derive(Clone, Debug)]
pub(super) struct NameTable<B> {
    pub first: StreamId,
    pub block: B,
    row: RowState,
}

impl<B> NameTable<B> {
    pub fn new(first: StreamId, block: B) -> NameTable<B> {
        NameTable { first, block, row: RowState::NEW }
    }
}

/// Blocks in the order of their first ids.
#[derive(Clone, Debug)]
pub(super) struct Blocks<B> {
    all: VecDeque<NameTable<B>>,
    /// Removed blocks that may have rows.
    gone: Vec<StreamId>,
}

impl<B> Default for Blocks<B> {
    fn default() -> Blocks<B> {
        Blocks { all: VecDeque::new(), gone: Vec::new() }
    }
}

impl<B: Block> Blocks<B> {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &B> + ExactSizeIterator {
        self.all.iter().map(|named| &named.block)
    }

    /// The blocks from this position on.
    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = &B> {
        self.all.range(at..).map(|named| &named.block)
    }

    /// The blocks before this position, the last one first.
    pub fn iter_back_from(&self, end: usize) -> impl Iterator<Item = &B> {
        self.all.range(..end).rev().map(|named| &named.block)
    }

    /// How many blocks start at `id` or before it. Only the last one of them can contain it.
    pub fn count_up_to(&self, id: StreamId) -> usize {
        // Most changes concern the end.
        if self.all.back().is_some_and(|last| last.first <= id) {
            return self.all.len();
        }
        self.all.partition_point(|named| named.first <= id)
    }

    /// The block at this position.
    pub fn at(&self, at: usize) -> &B {
        &self.all[at].block
    }

    /// The block at this position, to change it.
    pub fn at_mut(&mut self, at: usize) -> &mut B {
        self.all[at].row.touch();
        &mut self.all[at].block
    }

    pub fn insert(&mut self, at: usize, mut named: NameTable<B>) {
        if self.all.capacity() == 0 {
            // Most streams have one block.
            self.all.reserve_exact(1);
        }
        named.row.touch();
        self.all.insert(at, named);
    }

    pub fn remove(&mut self, at: usize) -> NameTable<B> {
        let named = self.all.remove(at).expect("there is a block at this position");
        self.gone.extend(named.row.is_stored.then_some(named.first));
        named
    }

    /// This is a copy without rows.
    pub fn renew(&mut self) {
        self.gone.clear();
        self.all.iter_mut().for_each(|named| named.row.renew());
    }

    /// A generation starts.
    pub fn turn(&mut self) {
        self.all.iter_mut().for_each(|named| named.row.turn());
    }

    pub fn left(&self) -> usize {
        self.all.iter().filter(|named| named.row.is_left).count()
    }

    /// As `Parts::carry`, for the rows of these blocks.
    pub fn carry(&mut self, capacity: &mut usize) {
        for named in self.all.iter_mut().filter(|named| named.row.is_left) {
            if *capacity == 0 {
                return;
            }
            *capacity = capacity.saturating_sub(named.block.weight().max(1));
            named.row.touch();
        }
    }

    /// Writes the rows of all changed blocks. Their names start with `prefix`.
    pub fn save(&mut self, prefix: &[u8], row: &mut PutRow<'_>) {
        let name = |id: StreamId| [prefix, &id.to_bytes()].concat();
        self.gone.drain(..).for_each(|id| row(&name(id), None));
        let mut out = Vec::new();
        for named in self.all.iter_mut().filter(|named| named.row.is_changed) {
            out.clear();
            named.block.put(&mut out);
            row(&name(named.first), Some(&out));
            named.row.save();
        }
    }

    /// Whether there is a block with this name.
    pub fn has(&self, first: StreamId) -> bool {
        self.all.binary_search_by_key(&first, |named| named.first).is_ok()
    }

    /// Adds a block from its row, unless there is one with this name.
    pub fn load(&mut self, first: StreamId, row: &Bytes) -> Result<(), DecodeError> {
        if let Err(at) = self.all.binary_search_by_key(&first, |named| named.first) {
            let mut input = Reader::new(row.clone());
            let block = B::read(first, &mut input)?;
            input.finish()?;
            self.insert(at, NameTable::new(first, block));
        }
        Ok(())
    }

    /// All rows were read.
    pub fn end_load(&mut self, are_old: bool) {
        self.all.iter_mut().for_each(|named| named.row.load(are_old));
    }
}

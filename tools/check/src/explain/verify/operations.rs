//! Parses a history again as operations on objects.

use super::Flaw;
use crate::history::{History, OpId};
use crate::model::{Calls, ErasedModel, Item};

/// A history with parsed operations.
pub struct Operations<'h> {
    pub history: &'h History,
    pub model: Box<dyn ErasedModel>,
    /// The operations that happened or may have happened, by call.
    pub items: Vec<Item>,
    /// For each operation, its position in `items`.
    positions: Vec<Option<u32>>,
    /// Whether an operation uses more than one object. Then the whole history is a single object.
    is_whole: bool,
}

impl<'h> Operations<'h> {
    /// `calls` must be the calls of `history`.
    pub fn new(calls: Calls, history: &'h History) -> Self {
        let Calls { model, items } = calls;
        let mut positions = vec![None; history.ops.len()];
        items.iter().enumerate().for_each(|(at, item)| positions[item.id.at()] = Some(at as u32));
        let is_whole = items.iter().any(|item| model.object(item.call).is_none());
        Operations { history, model, items, positions, is_whole }
    }

    /// Whether the operation happened or may have happened.
    pub fn may_have_happened(&self, id: OpId) -> bool {
        self.positions[id.at()].is_some()
    }

    pub fn item(&self, id: OpId) -> Result<&Item, Flaw> {
        self.known(id)?;
        let position = self.positions[id.at()].ok_or(Flaw::Failed(id))?;
        Ok(&self.items[position as usize])
    }

    /// The object of an operation. 0 if the whole history is a single object.
    pub fn object(&self, item: &Item) -> u32 {
        self.model.object(item.call).filter(|_| !self.is_whole).unwrap_or(0)
    }

    /// Checks that the history has this operation.
    pub fn known(&self, id: OpId) -> Result<(), Flaw> {
        if id.at() < self.history.ops.len() { Ok(()) } else { Err(Flaw::NoSuchOp(id)) }
    }
}

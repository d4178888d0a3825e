//! The input of the checkers in this directory: numbered operations with their session and position
//! in it.

use crate::history::{History, OpId};
use crate::limits::Budget;
use crate::model::{Calls, ErasedModel, Item};
use crate::verdict::{Cause, Unknown, Verdict};

/// The history to check. Operations are numbered as in `items`.
pub(super) struct Case<'a> {
    pub model: &'a dyn ErasedModel,
    pub items: &'a [Item],
    pub history: &'a History,
    pub budget: &'a Budget<'a>,
    pub sessions: Sessions,
}

pub(super) struct Sessions {
    /// The operations of each session in order. Sessions without operations are omitted; the others
    /// are sorted by first operation.
    pub ops: Vec<Vec<u32>>,
    /// By operation: its session's index in `ops`.
    pub of: Vec<u32>,
    /// By operation: its position in its session.
    pub position: Vec<u32>,
}

impl<'a> Case<'a> {
    /// Groups the operations by session.
    pub fn new(calls: &'a Calls, history: &'a History, budget: &'a Budget<'a>) -> Self {
        let Calls { model, items } = calls;
        let mut dense: Vec<Option<u32>> = vec![None; history.sessions.len()];
        let mut sessions = Sessions { ops: Vec::new(), of: Vec::new(), position: Vec::new() };
        for (at, item) in items.iter().enumerate() {
            let session = *dense[item.session.0 as usize].get_or_insert_with(|| {
                sessions.ops.push(Vec::new());
                sessions.ops.len() as u32 - 1
            });
            let ops = &mut sessions.ops[session as usize];
            sessions.of.push(session);
            sessions.position.push(ops.len() as u32);
            ops.push(at as u32);
        }
        Case { model: &**model, items, history, budget, sessions }
    }

    /// Number of operations.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn id(&self, op: u32) -> OpId {
        self.items[op as usize].id
    }

    /// Describes an operation for messages.
    pub fn describe(&self, op: u32) -> String {
        self.history.describe(self.id(op))
    }

    pub fn ids(&self, ops: impl IntoIterator<Item = u32>) -> Vec<OpId> {
        ops.into_iter().map(|op| self.id(op)).collect()
    }
}

pub(super) fn unknown(cause: Cause, progress: impl Into<String>) -> Verdict {
    Verdict::Unknown(Unknown { cause, progress: progress.into() })
}

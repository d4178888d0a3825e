//! The transactions to consider, and what session order and real time say about them.
//!
//! **Idea.** A transaction is included if it committed, or if its outcome is unknown but one of its
//! writes was read. The others can be ignored: removing a transaction whose writes were not read
//! from a valid execution leaves it valid. No level requires the presence of a transaction, so no
//! condition is added. Conditions that depended on it (`a` before it before `b`) still hold,
//! because version orders, commit orders, sessions and real time are transitive.
//!
//! Real time orders a quadratic number of pairs. A chain of moments represents them: a transaction
//! has an edge to the first moment after its return, and each moment has edges to the next one and
//! to the calls that follow it.

use super::super::{Txns, Versions};
use crate::history::Outcome;
use crate::limits::{Budget, Exhausted, Held};

/// No transaction or moment.
pub const NONE: u32 = u32::MAX;

/// The writer of the initial version of each key.
pub const INITIAL: u32 = u32::MAX;

/// The included transactions.
pub struct Included<'a> {
    /// All transactions.
    pub txns: &'a Txns,
    /// By key.
    pub versions: &'a [Versions],
    present: Vec<bool>,
    /// The previous included transaction of the same session.
    before: Vec<u32>,
    /// Number of earlier included transactions of the same session.
    number: Vec<u32>,
}

impl<'a> Included<'a> {
    /// Determines the included transactions.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        txns: &'a Txns,
        versions: &'a [Versions],
        held: &mut Held<'_, '_>,
    ) -> Result<Self, Exhausted> {
        let count = txns.txns.len();
        held.grow(9 * count as u64 + 4 * u64::from(txns.session_count))?;
        let mut present: Vec<bool> =
            txns.txns.iter().map(|txn| txn.outcome == Outcome::Ok).collect();
        for writer in versions.iter().flat_map(|key| key.chain.iter().chain(&key.loose)) {
            let txn = &txns.txns[writer.0 as usize];
            present[writer.0 as usize] |= txn.outcome == Outcome::Info;
        }
        let mut before = vec![NONE; count];
        let mut number = vec![0; count];
        let mut last = vec![NONE; txns.session_count as usize];
        for txn in 0..count as u32 {
            if present[txn as usize] {
                let last = &mut last[txns.txns[txn as usize].session.0 as usize];
                before[txn as usize] = *last;
                number[txn as usize] = if *last == NONE { 0 } else { number[*last as usize] + 1 };
                *last = txn;
            }
        }
        Ok(Included { txns, versions, present, before, number })
    }

    /// Whether a transaction is included.
    pub fn has(&self, txn: u32) -> bool {
        self.present[txn as usize]
    }

    /// All included transactions, in the order of the history.
    pub fn members(&self) -> impl Iterator<Item = u32> + '_ {
        (0..self.present.len() as u32).filter(|txn| self.has(*txn))
    }

    /// Number of transactions, including ignored ones.
    pub fn len(&self) -> usize {
        self.present.len()
    }

    /// The previous included transaction of the same session.
    pub fn before(&self, txn: u32) -> Option<u32> {
        let before = self.before[txn as usize];
        (before != NONE).then_some(before)
    }

    /// Number of earlier included transactions of the same session.
    pub fn number(&self, txn: u32) -> u32 {
        self.number[txn as usize]
    }
}

/// Points between returns and the calls after them.
pub struct Moments {
    /// By transaction: the first moment after its return.
    after: Vec<u32>,
    /// By transaction: the last moment before its call.
    until: Vec<u32>,
    pub count: u32,
}

impl Moments {
    /// Creates the moments. `span` returns the call and return time of a transaction.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        included: &Included<'_>,
        span: &dyn Fn(u32) -> (u32, u32),
        held: &mut Held<'_, '_>,
        budget: &Budget<'_>,
    ) -> Result<Self, Exhausted> {
        const CALL: u8 = 0;
        const RETURN: u8 = 1;
        held.grow(8 * included.len() as u64)?;
        let _held = budget.hold(24 * included.len() as u64)?;
        let mut events: Vec<(u32, u8, u32)> = Vec::with_capacity(2 * included.len());
        for txn in included.members() {
            let (from, until) = span(txn);
            events.push((from, CALL, txn));
            events.push((until, RETURN, txn));
        }
        events.sort_unstable();
        budget.step(events.len() as u64)?;
        let mut moments = Moments {
            after: vec![NONE; included.len()],
            until: vec![NONE; included.len()],
            count: 0,
        };
        let mut returned = false;
        for (_, kind, txn) in events {
            if kind == RETURN {
                moments.after[txn as usize] = moments.count;
                returned = true;
            } else {
                moments.count += u32::from(returned);
                returned = false;
                moments.until[txn as usize] = moments.count.checked_sub(1).unwrap_or(NONE);
            }
        }
        // No moment follows the return of transactions that return after the last call.
        let count = moments.count;
        moments.after.iter_mut().filter(|after| **after >= count).for_each(|after| *after = NONE);
        Ok(moments)
    }

    /// The first moment after the transaction's return, if a call follows.
    pub fn after(&self, txn: u32) -> Option<u32> {
        let moment = self.after[txn as usize];
        (moment != NONE).then_some(moment)
    }

    /// The last moment before the transaction's call, if a return precedes it.
    pub fn until(&self, txn: u32) -> Option<u32> {
        let moment = self.until[txn as usize];
        (moment != NONE).then_some(moment)
    }
}

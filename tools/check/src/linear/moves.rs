//! The possible next operations, the best ones first.
//!
//! Five rules reduce the choice without losing a solution. In each, an *order* is a legal order of
//! all operations that must still be placed.
//!
//! **Place reads immediately.** Let `r` be an open operation that certainly happened, is legal now,
//! and leaves *every* state unchanged. If an order contains `r` later, moving `r` to the start
//! keeps the order legal: `r` changes nothing, so the other operations are not affected, and `r`
//! itself is legal now. So `r` is placed immediately. (It is not enough that `r` leaves the
//! *current* state unchanged: a write of the current value may be needed later.)
//!
//! **Earliest of a class.** Let `a` and `b` be open operations that behave the same in every state,
//! where `a` returns no later than `b`. If an order places `b` now, exchange `a` and `b`, or
//! replace `b` by `a` if the order does not contain `a`. The result is legal and respects real
//! time: `a` is open now, and `b` returns no earlier than `a`. So only `a` is tried. Operations of
//! unknown outcome never return.
//!
//! **No useless uncertain operations.** An operation of unknown outcome that leaves the current
//! state unchanged need not be placed now: the same order without it is legal.
//!
//! **Free overwrites.** Let `w` and `z` be legal in every state and always lead to the same state,
//! like writes of a register. If `w` was open and not placed when `z` was placed, `w` can be
//! inserted immediately before `z` at any later time, because no operation observes it there. So
//! `w` is *free*: it can be placed for its effect, or pass its return without any effect. All
//! overwrites that were open when the last overwrite was placed are free, so a single number
//! describes them. A configuration in which `w` is free can do everything that is possible if `w`
//! is placed, and everything that is possible if it is not.
//!
//! **No useless overwrites.** Let `w` be an overwrite other than the operation at the front, and
//! let no open operation except overwrites be legal immediately after it. If an order places `w`
//! now, there are two cases. Either an overwrite follows, which hides `w`, so `w` can stay free
//! instead. Or the operation at the front is free and passes, which it can also do before `w`. So
//! `w` is not tried.

use super::machine::Machine;
use super::spent::{Spent, SpentId};
use super::timeline::{Kind, Timeline};
use super::window::Window;
use crate::limits::{Budget, Exhausted};

/// The data that all searches of one object share.
pub struct Space<'a> {
    pub timeline: &'a Timeline<'a>,
    pub machine: Machine<'a>,
    pub spent: Spent<'a>,
    pub budget: &'a Budget<'a>,
}

/// A possible next operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Move {
    priority: Priority,
    /// By return, or by class if it never returns.
    rank: u32,
    op: u32,
}

/// Operations that make the one at the front legal come first, and certain operations before
/// uncertain ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Priority {
    Serves,
    MayServe,
    Happened,
    MayHappen,
}

/// Finds moves and reuses its buffers.
#[derive(Default)]
pub struct Moves {
    list: Vec<Move>,
    /// Open operations by return.
    open: Vec<(u32, u32)>,
    /// Operations of unknown outcome: the first one of each group that is not spent.
    doubtful: Vec<(u32, u32)>,
    /// For each class, the last round in which it occurred.
    seen: Vec<u32>,
    round: u32,
}

impl Moves {
    /// Finds all moves other than the operation at the front. `is_legal` says whether that
    /// operation is legal now.
    pub fn find(
        &mut self,
        space: &mut Space<'_>,
        window: &Window<'_>,
        state: u32,
        spent: SpentId,
        done: &[u64],
        is_legal: bool,
    ) -> Result<(), Exhausted> {
        self.list.clear();
        self.gather(space, window, spent, done);
        space.budget.step((self.open.len() + self.doubtful.len()) as u64)?;

        let timeline = space.timeline;
        let machine = &mut space.machine;
        let front = window.front_op();
        for at in 0..self.open.len() {
            let (rank, op) = self.open[at];
            // Of operations that behave the same, only the one that returns first is tried.
            let seen = &mut self.seen[timeline.class(op) as usize];
            let is_later_twin = std::mem::replace(seen, self.round) == self.round;
            if is_later_twin || op == front || !machine.peek(state, op)?.is_legal {
                continue;
            }
            if !is_legal && machine.opens(state, op, front)? {
                self.list.push(Move { priority: Priority::Serves, rank, op });
            } else if !self.is_idle(timeline, machine, state, op)? {
                self.list.push(Move { priority: Priority::Happened, rank, op });
            }
        }

        for at in 0..self.doubtful.len() {
            let (group, op) = self.doubtful[at];
            // An operation of unknown outcome that changes nothing need not be placed.
            if machine.peek(state, op)?.stays {
                continue;
            }
            if !is_legal && machine.opens(state, op, front)? {
                self.list.push(Move { priority: Priority::MayServe, rank: group, op });
            } else if !self.is_idle(timeline, machine, state, op)? {
                self.list.push(Move { priority: Priority::MayHappen, rank: group, op });
            }
        }

        self.list.sort_unstable();
        Ok(())
    }

    pub fn ops(&self) -> impl ExactSizeIterator<Item = u32> + '_ {
        self.list.iter().map(|found| found.op)
    }

    /// Fills `open` and `doubtful`, and starts a round.
    fn gather(&mut self, space: &Space<'_>, window: &Window<'_>, spent: SpentId, done: &[u64]) {
        let timeline = space.timeline;
        self.open.clear();
        self.open.extend(window.candidates(done).map(|op| (timeline.rank[op as usize], op)));
        self.open.sort_unstable();
        self.doubtful.clear();
        for (group, called) in window.maybe() {
            let count = space.spent.count(spent, group);
            if count < called {
                self.doubtful.push((group, timeline.maybe[group as usize][count as usize]));
            }
        }
        self.seen.resize(timeline.kinds.len(), 0);
        if self.round == u32::MAX {
            self.seen.fill(0);
            self.round = 0;
        }
        self.round += 1;
    }

    /// Whether an operation is an overwrite after which no open operation except overwrites is
    /// legal.
    fn is_idle(
        &self,
        timeline: &Timeline<'_>,
        machine: &mut Machine<'_>,
        state: u32,
        op: u32,
    ) -> Result<bool, Exhausted> {
        if timeline.kind(op) != Kind::Overwrite {
            return Ok(false);
        }
        let after = machine.step(state, op)?.expect("an overwrite is legal in every state");
        for (_, other) in &self.open {
            if timeline.kind(*other) != Kind::Overwrite && machine.peek(after, *other)?.is_legal {
                return Ok(false);
            }
        }
        for (_, other) in &self.doubtful {
            if timeline.kind(*other) != Kind::Overwrite && !machine.peek(after, *other)?.stays {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

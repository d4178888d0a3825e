//! Checks causal levels and session guarantees for small histories of any model, by complete
//! enumeration.
//!
//! **Problem.** If the values do not identify the sources of reads (counters, queues, repeated
//! values), all possible causes must be tried. No polynomial algorithm is known.
//!
//! **Idea.** With at most [`MOST`] operations, a set of operations fits into the bits of an
//! integer. For causal levels, operations are placed one after the other, each with a set of
//! earlier ones as its causes. For session guarantees, every order of all effects is tried, with
//! every visible set for each operation.
//!
//! **Invariant:** the code follows the definitions of the parent module literally. It skips only
//! what it has already tried.

use super::case::Case;
use crate::level::Level;
use crate::limits::Exhausted;
use crate::model::States;
use rustc_hash::{FxHashMap, FxHashSet};

/// Maximum number of operations.
pub(super) const MOST: usize = 8;

/// A set of operations.
type Set = u32;

/// The state number of each object.
type World = Vec<u32>;

/// Whether the history satisfies the level.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn holds(case: &Case<'_>, level: Level) -> Result<bool, Exhausted> {
    let mut small = Small::new(case)?;
    match level {
        Level::Causal | Level::CausalMemory | Level::CausalConvergence => {
            let mut tried = FxHashSet::default();
            small.place(level, &mut Placed::default(), &mut tried)
        }
        Level::WritesFollowReads => small.follows(&mut Vec::new()),
        _ => {
            let no_causes = vec![0; case.len()];
            small.all_sessions(level, &no_causes, &no_causes)
        }
    }
}

struct Small<'a> {
    case: &'a Case<'a>,
    /// By operation: its object.
    slots: Vec<usize>,
    objects: usize,
    /// By operation: the earlier operations of its session.
    earlier: Vec<Set>,
    states: Box<dyn States + 'a>,
}

/// The placed operations with their causes.
#[derive(Default)]
struct Placed {
    order: Vec<u32>,
    set: Set,
    causes: [Set; MOST],
}

fn members(set: Set) -> impl Iterator<Item = u32> {
    (0..MOST as u32).filter(move |op| set >> op & 1 == 1)
}

fn subsets(set: Set) -> impl Iterator<Item = Set> {
    let mut next = Some(0);
    std::iter::from_fn(move || {
        let subset: Set = next?;
        next = (subset != set).then(|| (subset | !set).wrapping_add(1) & set);
        Some(subset)
    })
}

impl<'a> Small<'a> {
    fn new(case: &'a Case<'a>) -> Result<Self, Exhausted> {
        let mut known: FxHashMap<Option<u32>, usize> = FxHashMap::default();
        let mut slots = Vec::new();
        for item in case.items {
            let next = known.len();
            slots.push(*known.entry(case.model.object(item.call)).or_insert(next));
        }
        let mut earlier = vec![0; case.len()];
        for ops in &case.sessions.ops {
            for pair in ops.windows(2) {
                earlier[pair[1] as usize] = earlier[pair[0] as usize] | 1 << pair[0];
            }
        }
        Ok(Small {
            case,
            slots,
            objects: known.len(),
            earlier,
            states: case.model.states(case.budget)?,
        })
    }

    fn initial(&self) -> World {
        vec![0; self.objects]
    }

    fn step(&mut self, world: &World, op: u32, seen: bool) -> Result<Option<World>, Exhausted> {
        let item = &self.case.items[op as usize];
        let slot = self.slots[op as usize];
        let state = self.states.step(world[slot], item.call, seen && item.certain)?;
        Ok(state.map(|state| {
            let mut world = world.clone();
            world[slot] = state;
            world
        }))
    }

    /// The world after the effect of an operation, whatever its result.
    fn effect(&mut self, world: &World, op: u32) -> Result<World, Exhausted> {
        Ok(self.step(world, op, false)?.expect("an effect is always legal"))
    }

    fn is_legal(&self, world: &World, op: u32) -> bool {
        let item = &self.case.items[op as usize];
        self.states.peek(world[self.slots[op as usize]], item.call, item.certain).is_legal
    }

    /// Tries to place one more operation and then all others.
    fn place(
        &mut self,
        level: Level,
        placed: &mut Placed,
        tried: &mut FxHashSet<(Vec<u32>, [Set; MOST], Set)>,
    ) -> Result<bool, Exhausted> {
        if placed.order.len() == self.case.len() {
            return Ok(true);
        }
        let order =
            if level == Level::CausalConvergence { placed.order.clone() } else { Vec::new() };
        if !tried.insert((order, placed.causes, placed.set)) {
            return Ok(false);
        }
        for op in 0..self.case.len() as u32 {
            let earlier = self.earlier[op as usize];
            if placed.set >> op & 1 == 1 || earlier & !placed.set != 0 {
                continue;
            }
            for more in subsets(placed.set & !earlier) {
                self.case.budget.step(1)?;
                let past = earlier | more;
                let is_closed =
                    members(past).all(|cause| placed.causes[cause as usize] & !past == 0);
                if !is_closed || !self.explains(level, placed, op, past)? {
                    continue;
                }
                placed.order.push(op);
                placed.set |= 1 << op;
                placed.causes[op as usize] = past;
                if self.place(level, placed, tried)? {
                    return Ok(true);
                }
                placed.causes[op as usize] = 0;
                placed.set &= !(1 << op);
                placed.order.pop();
            }
        }
        Ok(false)
    }

    /// Whether the result of an operation is possible after its causes.
    fn explains(
        &mut self,
        level: Level,
        placed: &Placed,
        op: u32,
        past: Set,
    ) -> Result<bool, Exhausted> {
        if level == Level::CausalConvergence {
            let mut world = self.initial();
            for cause in placed.order.iter().filter(|cause| past >> **cause & 1 == 1) {
                self.case.budget.step(1)?;
                world = self.effect(&world, *cause)?;
            }
            return Ok(self.is_legal(&world, op));
        }
        let seen = if level == Level::CausalMemory { self.earlier[op as usize] } else { 0 };
        let ends = self.ends(past, seen, &placed.causes)?;
        Ok(ends.iter().any(|world| self.is_legal(world, op)))
    }

    /// All possible worlds after the operations in `set`, in any order that extends the causal
    /// order. Results of operations in `seen` count.
    fn ends(&mut self, set: Set, seen: Set, causes: &[Set]) -> Result<FxHashSet<World>, Exhausted> {
        let mut ends: FxHashMap<Set, FxHashSet<World>> = FxHashMap::default();
        ends.entry(0).or_default().insert(self.initial());
        // Subsets are visited in ascending order, so all smaller ones have been processed.
        for done in subsets(set) {
            let Some(worlds) = ends.get(&done).cloned() else { continue };
            for op in members(set & !done).filter(|op| causes[*op as usize] & set & !done == 0) {
                for world in &worlds {
                    self.case.budget.step(1)?;
                    let next = self.step(world, op, seen >> op & 1 == 1)?;
                    ends.entry(done | 1 << op).or_default().extend(next);
                }
            }
        }
        Ok(ends.remove(&set).unwrap_or_default())
    }

    /// For writes-follow-reads: chooses a minimal set of sources that explains each operation.
    fn follows(&mut self, sources: &mut Vec<Set>) -> Result<bool, Exhausted> {
        let op = sources.len();
        if op == self.case.len() {
            let causes: Vec<Set> = (0..op)
                .map(|write| {
                    let reads = self.earlier[write] | 1 << write;
                    members(reads).fold(0, |all, read| all | sources[read as usize])
                })
                .collect();
            return self.all_sessions(Level::WritesFollowReads, sources, &causes);
        }
        let mut least: Vec<Set> = Vec::new();
        for set in subsets(self.seeable(op as u32)) {
            if least.iter().any(|smaller| smaller & !set == 0) {
                continue;
            }
            let ends = self.ends(set, 0, &[0; MOST])?;
            if ends.iter().any(|world| self.is_legal(world, op as u32)) {
                least.push(set);
            }
        }
        for set in least {
            sources.push(set);
            if self.follows(sources)? {
                return Ok(true);
            }
            sources.pop();
        }
        Ok(false)
    }

    /// All operations except `op` itself and later ones of its session.
    fn seeable(&self, op: u32) -> Set {
        let all: Set = (1 << self.case.len()) - 1;
        let session = self.case.sessions.of[op as usize] as usize;
        let own = self.case.sessions.ops[session].iter().fold(0, |set, op| set | 1 << op);
        all & !own | self.earlier[op as usize]
    }

    /// Whether each session has an order of effects that explains it.
    fn all_sessions(
        &mut self,
        level: Level,
        sources: &[Set],
        causes: &[Set],
    ) -> Result<bool, Exhausted> {
        let mut before = causes.to_vec();
        for session in 0..self.case.sessions.ops.len() {
            for (op, before) in before.iter_mut().enumerate() {
                let is_own = self.case.sessions.of[op] as usize == session;
                match level {
                    Level::MonotonicWrites => *before = self.earlier[op],
                    Level::ReadYourWrites => *before = if is_own { self.earlier[op] } else { 0 },
                    _ => {}
                }
            }
            if !self.some_order(level, session, sources, &before, &mut Vec::new())? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Tries all orders of the remaining effects.
    fn some_order(
        &mut self,
        level: Level,
        session: usize,
        sources: &[Set],
        before: &[Set],
        order: &mut Vec<u32>,
    ) -> Result<bool, Exhausted> {
        if order.len() == self.case.len() {
            return self.explains_session(level, session, sources, before, order);
        }
        let set = order.iter().fold(0, |set, op| set | 1 << op);
        let all: Set = (1 << self.case.len()) - 1;
        for op in members(all & !set).filter(|op| before[*op as usize] & !set == 0) {
            self.case.budget.step(1)?;
            order.push(op);
            if self.some_order(level, session, sources, before, order)? {
                return Ok(true);
            }
            order.pop();
        }
        Ok(false)
    }

    /// Whether this order of effects, with a permitted visible set for each operation, explains the
    /// session.
    fn explains_session(
        &mut self,
        level: Level,
        session: usize,
        sources: &[Set],
        before: &[Set],
        order: &[u32],
    ) -> Result<bool, Exhausted> {
        let all: Set = (1 << self.case.len()) - 1;
        self.case.budget.step(u64::from(all))?;

        // By set: the world after its effects, computed from the set without its last effect.
        let mut worlds: Vec<World> = vec![self.initial(); all as usize + 1];
        for (at, op) in order.iter().enumerate() {
            let sooner = order[..at].iter().fold(0, |set, op| set | 1 << op);
            for set in subsets(sooner) {
                worlds[(set | 1 << op) as usize] = self.effect(&worlds[set as usize], *op)?;
            }
        }

        // For each operation in turn: the visible sets that the level allows and that give its
        // result.
        let is_closed = |set: Set| members(set).all(|op| before[op as usize] & !set == 0);
        let mut seen: Vec<Set> = vec![0];
        for op in &self.case.sessions.ops[session] {
            let demanded = match level {
                Level::ReadYourWrites => self.earlier[*op as usize],
                _ => sources[*op as usize],
            };
            let mut next = Vec::new();
            for set in subsets(self.seeable(*op)) {
                let is_allowed = demanded & !set == 0
                    && (matches!(level, Level::ReadYourWrites | Level::MonotonicReads)
                        || is_closed(set))
                    && (level != Level::MonotonicReads || seen.iter().any(|less| less & !set == 0));
                if is_allowed && self.is_legal(&worlds[set as usize], *op) {
                    next.push(set);
                }
            }

            if next.is_empty() {
                return Ok(false);
            }
            seen = next;
        }
        Ok(true)
    }
}

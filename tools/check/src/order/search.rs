//! Searches for one legal order of all operations that extends the session order. For sequential
//! consistency all results count, for a session's PRAM view only its own.
//!
//! **Idea.** Depth-first search over configurations: the position in each session, and the state of
//! each object. Configurations without a solution are remembered. If a read is legal now and never
//! changes a state, it can always come next, so the search tries nothing else. Sessions are tried
//! in real-time order, so the search is immediately successful for linearizable histories.
//!
//! **Invariant:** a returned order is legal. Without one, every reachable configuration was tried.
//!
//! Source: Gibbons & Korach, *Testing shared memories*, SIAM J. Comput. 1997 (the frontier graph);
//! Lowe 2017 (remembering configurations).

use super::case::Case;
use super::clocks::Clocks;
use super::rw_sets::{INITIAL, ReadWriteSets};
use crate::limits::{Exhausted, Held};
use crate::model::States;
use crate::sort::sort_by_key;
use crate::verdict::Stuck;
use rustc_hash::{FxHashMap, FxHashSet};

/// Options of a search.
#[derive(Clone, Copy)]
pub(super) struct Hints<'a> {
    /// The session whose results count; all sessions if `None`.
    pub own: Option<usize>,
    /// Operations that are known to precede each operation.
    pub clocks: Option<&'a Clocks>,
    /// The sources of all reads. Only valid if all results count.
    pub rw_sets: Option<&'a ReadWriteSets>,
    /// Maximum number of steps, in addition to the budget.
    pub steps: u64,
}

pub(super) enum Outcome {
    /// A legal order of all operations.
    Order(Vec<u32>),
    /// There is none. Contains the longest legal prefix.
    Stuck(Stuck),
    /// The search reached its step limit, after placing this number of operations.
    GaveUp(usize),
}

/// Runs a search.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn search(case: &Case<'_>, hints: Hints<'_>) -> Result<Outcome, Exhausted> {
    Search::new(case, hints)?.run()
}

struct Search<'a> {
    case: &'a Case<'a>,
    hints: Hints<'a>,
    /// By operation: its object's index in `states`.
    objects: Vec<u32>,
    /// By operation: whether it never changes a state.
    is_pure: Vec<bool>,
    table: Box<dyn States + 'a>,
    /// By object: the number of its state.
    states: Vec<u32>,
    /// By session: the number of placed operations.
    frontier: Vec<u32>,
    placed: Vec<u32>,
    frames: Vec<Frame>,
    /// Sessions to try, those of the deepest frame last.
    choices: Vec<u32>,
    dead: FxHashSet<Box<[u32]>>,
    pending: Option<PendingReaders>,
    longest: Vec<u32>,
    held: Held<'a, 'a>,
}

struct Frame {
    /// Index of its first choice.
    choices: usize,
    /// The next choice.
    next: usize,
    /// The object's state before the last placed operation.
    before: u32,
    /// The length of `PendingReaders::log` before that operation.
    log: usize,
}

/// Tracks the readers of each current value. No write may replace the value before all of them are
/// placed.
struct PendingReaders {
    /// By object: the writer of the current value.
    writer: Vec<u32>,
    /// By operation: its readers that are not placed yet.
    readers: Vec<u32>,
    /// By object: readers of the initial value that are not placed yet.
    initial: Vec<u32>,
    /// Previous writers, with their object.
    log: Vec<(u32, u32)>,
}

impl PendingReaders {
    fn new(rw_sets: &ReadWriteSets) -> Self {
        let objects = rw_sets.writers.len();
        let mut readers = vec![0; rw_sets.reads.len()];
        let mut initial = vec![0; objects];
        for read in rw_sets.reads.iter().flatten() {
            match read.source {
                INITIAL => initial[read.object as usize] += 1,
                source => readers[source as usize] += 1,
            }
        }
        PendingReaders { writer: vec![INITIAL; objects], readers, initial, log: Vec::new() }
    }

    fn count(&mut self, rw_sets: &ReadWriteSets, op: u32, change: i32) {
        for read in &rw_sets.reads[op as usize] {
            let count = match read.source {
                INITIAL => &mut self.initial[read.object as usize],
                source => &mut self.readers[source as usize],
            };
            *count = count.wrapping_add_signed(change);
        }
    }

    /// Places an operation, unless it would overwrite a value that must still be read.
    fn place(&mut self, rw_sets: &ReadWriteSets, op: u32) -> bool {
        self.count(rw_sets, op, -1);
        let is_wanted = |object: &u32| {
            let object = *object as usize;
            match self.writer[object] {
                INITIAL => self.initial[object] > 0,
                // If an operation wrote several objects, its remaining readers may need only
                // another object.
                writer => {
                    self.readers[writer as usize] > 0 && rw_sets.writes[writer as usize].len() == 1
                }
            }
        };
        if rw_sets.writes[op as usize].iter().any(is_wanted) {
            self.count(rw_sets, op, 1);
            return false;
        }
        for object in &rw_sets.writes[op as usize] {
            let before = std::mem::replace(&mut self.writer[*object as usize], op);
            self.log.push((*object, before));
        }
        true
    }

    fn take_back(&mut self, rw_sets: &ReadWriteSets, op: u32, log: usize) {
        while self.log.len() > log {
            let (object, writer) = self.log.pop().expect("the log is longer");
            self.writer[object as usize] = writer;
        }
        self.count(rw_sets, op, 1);
    }
}

impl<'a> Search<'a> {
    fn new(case: &'a Case<'a>, hints: Hints<'a>) -> Result<Self, Exhausted> {
        let mut slots: FxHashMap<Option<u32>, u32> = FxHashMap::default();
        let mut objects = Vec::with_capacity(case.len());
        let mut is_pure = Vec::with_capacity(case.len());
        for (item, session) in case.items.iter().zip(&case.sessions.of) {
            let next = slots.len() as u32;
            objects.push(*slots.entry(case.model.object(item.call)).or_insert(next));
            // A dequeue that found the queue empty may remove an element if its result does not
            // count.
            let seen =
                item.certain && hints.own.is_none_or(|observer| *session as usize == observer);
            is_pure.push(case.model.reads_only(item.call, seen));
        }
        Ok(Search {
            case,
            hints,
            objects,
            is_pure,
            table: case.model.states(case.budget)?,
            states: vec![0; slots.len()],
            frontier: vec![0; case.sessions.ops.len()],
            placed: Vec::new(),
            frames: Vec::new(),
            choices: Vec::new(),
            dead: FxHashSet::default(),
            pending: hints.rw_sets.map(PendingReaders::new),
            longest: Vec::new(),
            held: case.budget.hold((case.len() * 48) as u64)?,
        })
    }

    fn run(mut self) -> Result<Outcome, Exhausted> {
        let mut steps = 0;
        self.descend();
        while let Some(frame) = self.frames.last() {
            if self.is_done() {
                return Ok(Outcome::Order(self.complete()));
            }
            self.case.budget.step(1)?;
            steps += 1;
            if steps > self.hints.steps {
                return Ok(Outcome::GaveUp(self.placed.len().max(self.longest.len())));
            }
            if frame.next == self.choices.len() {
                self.retreat()?;
                continue;
            }
            let session = self.choices[frame.next];
            self.frames.last_mut().expect("it was there").next += 1;
            if self.advance(session)? {
                if !self.dead.is_empty() && self.dead.contains(&self.key()) {
                    self.undo();
                } else {
                    self.descend();
                }
            }
        }
        self.stuck().map(Outcome::Stuck)
    }

    fn seen(&self, op: u32) -> bool {
        let is_own = self
            .hints
            .own
            .is_none_or(|observer| self.case.sessions.of[op as usize] as usize == observer);
        is_own && self.case.items[op as usize].certain
    }

    fn is_done(&self) -> bool {
        match self.hints.own {
            None => self.placed.len() == self.case.len(),
            Some(own) => self.frontier[own] as usize == self.case.sessions.ops[own].len(),
        }
    }

    /// The remaining operations of other sessions can follow in any order, because their results do
    /// not count.
    fn complete(mut self) -> Vec<u32> {
        for (ops, count) in self.case.sessions.ops.iter().zip(&self.frontier) {
            self.placed.extend(&ops[*count as usize..]);
        }
        self.placed
    }

    fn next(&self, session: u32) -> Option<u32> {
        self.case.sessions.ops[session as usize]
            .get(self.frontier[session as usize] as usize)
            .copied()
    }

    fn is_free(&self, op: u32) -> bool {
        let Some(clocks) = self.hints.clocks else { return true };
        clocks.past(op).iter().zip(&self.frontier).all(|(wanted, placed)| wanted <= placed)
    }

    fn step(&mut self, op: u32) -> Result<Option<u32>, Exhausted> {
        self.table.step(self.state(op), self.case.items[op as usize].call, self.seen(op))
    }

    fn is_legal(&self, op: u32) -> bool {
        self.table.peek(self.state(op), self.case.items[op as usize].call, self.seen(op)).is_legal
    }

    /// The state of the operation's object.
    fn state(&self, op: u32) -> u32 {
        self.states[self.objects[op as usize] as usize]
    }

    /// Adds a frame for the current configuration.
    fn descend(&mut self) {
        let choices = self.choices.len();
        let sessions = 0..self.frontier.len() as u32;
        let open: Vec<(u32, u32)> =
            sessions.filter_map(|session| self.next(session).map(|op| (session, op))).collect();
        let greedy = open
            .iter()
            .find(|(_, op)| self.is_pure[*op as usize] && self.is_free(*op) && self.is_legal(*op));
        match greedy {
            Some((session, _)) => self.choices.push(*session),
            None => {
                let free: Vec<(u32, u32)> =
                    open.into_iter().filter(|(_, op)| self.is_free(*op)).collect();
                self.choices.extend(free.iter().map(|(session, _)| session));
                let case = self.case;
                let frontier = &self.frontier;
                sort_by_key(&mut self.choices[choices..], &|session| {
                    let ops = &case.sessions.ops[session as usize];
                    case.items[ops[frontier[session as usize] as usize] as usize].until.0.into()
                });
            }
        }
        self.frames.push(Frame { choices, next: choices, before: 0, log: 0 });
    }

    /// Places the next operation of a session, if this is legal.
    fn advance(&mut self, session: u32) -> Result<bool, Exhausted> {
        let op = self.next(session).expect("a choice has a next operation");
        let Some(state) = self.step(op)? else { return Ok(false) };
        let frame = self.frames.last_mut().expect("a choice belongs to a frame");
        if let (Some(pending), Some(rw_sets)) = (&mut self.pending, self.hints.rw_sets) {
            frame.log = pending.log.len();
            if !pending.place(rw_sets, op) {
                return Ok(false);
            }
        }
        frame.before =
            std::mem::replace(&mut self.states[self.objects[op as usize] as usize], state);
        self.frontier[session as usize] += 1;
        self.placed.push(op);
        Ok(true)
    }

    /// Removes the last operation.
    fn undo(&mut self) {
        let Some(op) = self.placed.pop() else { return };
        let frame = self.frames.last().expect("a placed operation belongs to a frame");
        self.states[self.objects[op as usize] as usize] = frame.before;
        self.frontier[self.case.sessions.of[op as usize] as usize] -= 1;
        if let (Some(pending), Some(rw_sets)) = (&mut self.pending, self.hints.rw_sets) {
            pending.take_back(rw_sets, op, frame.log);
        }
    }

    /// Leaves a configuration that has no solution.
    fn retreat(&mut self) -> Result<(), Exhausted> {
        if self.placed.len() > self.longest.len() || self.longest.is_empty() {
            self.longest.clone_from(&self.placed);
        }
        let frame = self.frames.pop().expect("there is a frame to leave");
        self.choices.truncate(frame.choices);
        let key = self.key();
        self.held.grow(4 * key.len() as u64 + 32)?;
        self.dead.insert(key);
        if !self.frames.is_empty() {
            self.undo();
        }
        Ok(())
    }

    fn key(&self) -> Box<[u32]> {
        self.frontier.iter().chain(&self.states).copied().collect()
    }

    /// Describes the configuration after the longest legal prefix.
    fn stuck(mut self) -> Result<Stuck, Exhausted> {
        let order = std::mem::take(&mut self.longest);
        self.frontier.fill(0);
        self.states.fill(0);
        for op in &order {
            let state = self.step(*op)?.expect("it was legal");
            self.states[self.objects[*op as usize] as usize] = state;
            self.frontier[self.case.sessions.of[*op as usize] as usize] += 1;
        }

        let open = (0..self.frontier.len() as u32).filter_map(|session| self.next(session));
        let blocked = open.map(|op| {
            let why = if self.is_legal(op) {
                "after it, the rest has no valid order".to_owned()
            } else {
                let state = self.table.show(self.state(op));
                format!("its object is {state} then, which does not give its result")
            };
            (self.case.id(op), why)
        });
        let blocked = blocked.collect();

        let mut shown = Vec::new();
        for (at, item) in self.case.items.iter().enumerate() {
            let slot = self.objects[at] as usize;
            // Objects are numbered by their first use, so each is shown once.
            if slot == shown.len() {
                let state = self.table.show(self.states[slot]);
                let name = self
                    .case
                    .model
                    .object(item.call)
                    .map(|object| self.case.model.object_name(object));
                shown.push(match name.filter(|name| !name.is_empty()) {
                    Some(name) => format!("{name}: {state}"),
                    None => state,
                });
            }
        }

        Ok(Stuck {
            scope: String::new(),
            order: self.case.ids(order),
            state: shown.join(", "),
            blocked,
        })
    }
}

//! A graph of the certain order of transactions, plus the pairs of runs whose order is open.
//!
//! **Idea.** A transaction takes its snapshot at one point and commits at another. In a
//! serializable execution, both are the same point. `b` depends on `a` if `a` commits before `b`'s
//! snapshot, and `a` misses `b` if `a`'s snapshot precedes `b`'s commit. A history satisfies
//! snapshot isolation if and only if all these points can be ordered (Adya 1999; equivalent to an
//! acyclic `(ww ∪ wr);rw?`, Cerone & Gotsman, J. ACM 2018). It is serializable if and only if this
//! is possible with one point per transaction. So one graph works for all six levels: [`Shape`]
//! determines the nodes of a transaction, and sessions and real time add edges.
//!
//! **Invariant:** an order of the nodes is a valid execution if and only if it satisfies all edges
//! and no two neighbouring runs of a key conflict in it ([`Polygraph::clash`]).

use super::cycle::Why;
use super::included::{INITIAL, Included, Moments, NONE};
use super::rows::Rows;
use super::segments::Segments;
use crate::limits::{Budget, Exhausted, Held};
use crate::sort::sort_by_key;

/// The nodes of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// One node: snapshot and commit are the same point.
    Serial,
    /// Two nodes: snapshot and commit.
    Snapshot,
}

impl Shape {
    /// The node at which a transaction reads.
    pub fn begin(self, txn: u32) -> u32 {
        match self {
            Shape::Serial => txn,
            Shape::Snapshot => 2 * txn,
        }
    }

    /// The node at which its writes become visible.
    pub fn commit(self, txn: u32) -> u32 {
        match self {
            Shape::Serial => txn,
            Shape::Snapshot => 2 * txn + 1,
        }
    }

    fn width(self) -> u32 {
        match self {
            Shape::Serial => 1,
            Shape::Snapshot => 2,
        }
    }
}

pub struct Polygraph<'a> {
    /// The nodes of a transaction.
    pub shape: Shape,
    pub included: &'a Included<'a>,
    pub segments: &'a Segments,
    sessions: bool,
    moments: Option<&'a Moments>,
    /// By key: the node between the readers of the first run's last version and the heads of all
    /// other runs, if both exist.
    gates: Vec<u32>,
    count: u32,
}

impl<'a> Polygraph<'a> {
    /// The graph for a level, with or without sessions and real time.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        shape: Shape,
        included: &'a Included<'a>,
        segments: &'a Segments,
        sessions: bool,
        moments: Option<&'a Moments>,
        held: &mut Held<'_, '_>,
    ) -> Result<Self, Exhausted> {
        held.grow(4 * u64::from(segments.key_count()))?;
        let mut count =
            included.len() as u32 * shape.width() + moments.map_or(0, |moments| moments.count);
        let mut gates = vec![NONE; segments.key_count() as usize];
        for key in 0..segments.key_count() {
            let tail = segments.tail(segments.first(key));
            if !segments.others(key).is_empty() && !segments.readers(tail).is_empty() {
                gates[key as usize] = count;
                count += 1;
            }
        }
        Ok(Polygraph { shape, included, segments, sessions, moments, gates, count })
    }

    /// The transaction of a node. Auxiliary nodes have none.
    pub fn txn(&self, node: u32) -> Option<u32> {
        let txn = node / self.shape.width();
        ((txn as usize) < self.included.len()).then_some(txn)
    }

    /// All edges as an adjacency list.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn rows(
        &self,
        held: &mut Held<'_, '_>,
        budget: &Budget<'_>,
    ) -> Result<Rows<u32>, Exhausted> {
        budget.step(u64::from(self.count))?;
        Rows::build(self.count as usize, held, |emit| self.each(&mut |from, to, _| emit(from, to)))
    }

    /// Enumerates all edges, always in the same order.
    pub fn each(&self, emit: &mut dyn FnMut(u32, u32, Why)) {
        for txn in self.included.members() {
            if self.shape == Shape::Snapshot {
                emit(self.shape.begin(txn), self.shape.commit(txn), Why::Inside);
            }
            if let Some(before) = self.included.before(txn).filter(|_| self.sessions) {
                self.depends(before, txn, Why::Session, emit);
            }
        }
        if let Some(moments) = self.moments {
            self.each_in_time(moments, emit);
        }
        for key in 0..self.segments.key_count() {
            self.each_of_run(key, self.segments.first(key), emit);
            for run in self.segments.others(key) {
                self.each_of_run(key, run, emit);
            }
            self.each_after_first(key, emit);
        }
        for (earlier, later) in self.segments.ordered.iter().copied() {
            self.each_of_pair(earlier, later, emit);
        }
    }

    fn depends(&self, earlier: u32, later: u32, why: Why, emit: &mut dyn FnMut(u32, u32, Why)) {
        if earlier != INITIAL && earlier != later {
            emit(self.shape.commit(earlier), self.shape.begin(later), why);
        }
    }

    fn misses(&self, reader: u32, writer: u32, why: Why, emit: &mut dyn FnMut(u32, u32, Why)) {
        if reader != writer {
            emit(self.shape.begin(reader), self.shape.commit(writer), why);
        }
    }

    fn each_in_time(&self, moments: &Moments, emit: &mut dyn FnMut(u32, u32, Why)) {
        let base = self.included.len() as u32 * self.shape.width();
        for moment in 1..moments.count {
            emit(base + moment - 1, base + moment, Why::Time);
        }
        for txn in self.included.members() {
            if let Some(after) = moments.after(txn) {
                emit(self.shape.commit(txn), base + after, Why::Time);
            }
            if let Some(until) = moments.until(txn) {
                emit(base + until, self.shape.begin(txn), Why::Time);
            }
        }
    }

    /// The edges between the versions of a run, and to their readers.
    fn each_of_run(&self, key: u32, run: u32, emit: &mut dyn FnMut(u32, u32, Why)) {
        let indexes = self.segments.indexes(run);
        for index in indexes.clone() {
            let writer = self.segments.writer(index);
            for reader in self.segments.readers(index) {
                self.depends(writer, *reader, Why::WriteRead { key }, emit);
            }
            if index + 1 < indexes.end {
                self.each_of_neighbours(key, index, self.segments.writer(index + 1), emit);
            }
        }
    }

    /// The edges if `next` wrote the version directly after the one at `index`.
    fn each_of_neighbours(
        &self,
        key: u32,
        index: u32,
        next: u32,
        emit: &mut dyn FnMut(u32, u32, Why),
    ) {
        let source = self.segments.writer(index);
        self.depends(source, next, Why::WriteWrite { key }, emit);
        for reader in self.segments.readers(index) {
            self.misses(*reader, next, Why::ReadWrite { key, source }, emit);
        }
    }

    /// The edges from a key's first run to all others.
    fn each_after_first(&self, key: u32, emit: &mut dyn FnMut(u32, u32, Why)) {
        let index = self.segments.tail(self.segments.first(key));
        let source = self.segments.writer(index);
        let gate = self.gates[key as usize];
        let why = Why::ReadWrite { key, source };
        for run in self.segments.others(key) {
            let head = self.segments.head(run);
            self.depends(source, head, Why::WriteWrite { key }, emit);
            if gate != NONE {
                emit(gate, self.shape.commit(head), why);
            }
        }
        if gate != NONE {
            for reader in self.segments.readers(index) {
                emit(self.shape.begin(*reader), gate, why);
            }
        }
    }

    /// The edges if the version at `earlier` is older than the one at `later`.
    fn each_of_pair(&self, earlier: u32, later: u32, emit: &mut dyn FnMut(u32, u32, Why)) {
        let runs = [earlier, later].map(|index| self.segments.run_of(index));
        let key = self.segments.key_of(runs[0]);
        let writers = [earlier, later].map(|index| self.segments.writer(index));
        self.depends(writers[0], writers[1], Why::WriteWrite { key }, emit);
        if runs[0] != runs[1] && runs[0] != self.segments.first(key) {
            self.each_of_choice(runs[0], runs[1], emit);
        }
    }

    /// The edges if one run of a key precedes another, directly or not.
    pub fn each_of_choice(&self, earlier: u32, later: u32, emit: &mut dyn FnMut(u32, u32, Why)) {
        let key = self.segments.key_of(earlier);
        self.each_of_neighbours(key, self.segments.tail(earlier), self.segments.head(later), emit);
    }

    /// Whether an order of the nodes contradicts `earlier` being directly before `later`.
    pub fn clash(&self, earlier: u32, later: u32, position: &[u32]) -> bool {
        let at = |node: u32| position[node as usize];
        let tail = self.segments.tail(earlier);
        let head = self.segments.head(later);
        let follows =
            at(self.shape.commit(self.segments.writer(tail))) < at(self.shape.begin(head));
        let missed = at(self.shape.commit(head));
        let mut readers = self.segments.readers(tail).iter();
        !follows || readers.any(|reader| at(self.shape.begin(*reader)) > missed)
    }

    /// Whether the order of some runs is open.
    pub fn is_open(&self) -> bool {
        (0..self.segments.key_count()).any(|key| self.segments.others(key).len() > 1)
    }

    /// Sorts the runs of each key by their first commit in this order, and returns the neighbours
    /// that conflict.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn clashes(
        &self,
        position: &[u32],
        budget: &Budget<'_>,
    ) -> Result<Vec<(u32, u32)>, Exhausted> {
        let mut found = Vec::new();
        let mut runs: Vec<u32> = Vec::new();
        for key in 0..self.segments.key_count() {
            if self.segments.others(key).len() < 2 {
                continue;
            }
            runs.clear();
            runs.extend(self.segments.others(key));
            budget.step(runs.len() as u64)?;
            sort_by_key(&mut runs, &|run| {
                position[self.shape.commit(self.segments.head(run)) as usize].into()
            });
            let pairs = runs.windows(2).map(|pair| (pair[0], pair[1]));
            found.extend(pairs.filter(|(earlier, later)| self.clash(*earlier, *later, position)));
        }
        Ok(found)
    }
}

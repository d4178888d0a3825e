//! A register with unique values.
//!
//! **Problem.** Each read identifies its write. In which order did the register have these values?
//!
//! **Idea.** A write and its reads form a *cluster*, and no other operation comes between them. A
//! compare-and-set that replaced one value by another connects its cluster to the end of the other
//! one. So clusters form chains. The operations of a chain have a fixed order, and whole chains
//! follow one another. For a chain `A`, let `f(A)` be the earliest return and `s(A)` the latest
//! call in it. `A` must come before `B` if `f(A) < s(B)`. If `f(A) < s(A)`, the register certainly
//! had the values of `A` during the whole time in between (a forward zone). Otherwise, there is a
//! time at which all of `A` can happen (a backward zone).
//!
//! **Why this is sufficient.** There is an order exactly if no chain contradicts real time on its
//! own, and the relation between chains has no cycle. Then executing one chain after another is a
//! valid order. Every cycle of chains contains two chains that must come before each other: if `A`
//! is before `B` and `C` before `D`, then `A` is before `D` or `C` is before `B`, depending on
//! which of `f(A)` and `f(C)` is smaller. So a cycle of four or more contains a shorter one, and a
//! cycle of three without one of two would imply `f(A) < s(B) ≤ f(C) < s(A) ≤ f(B) < s(C) ≤ f(A)`.
//! Two chains contradict each other if both have forward zones that overlap, or if one has a
//! forward zone that contains the backward zone of the other. If the zones are sorted by their left
//! ends, each chain must be compared only with the last forward one. Without a contradiction, this
//! order is the proof: in each of the four cases, `f(A) < s(B)` implies that the left end of `A`
//! comes first.
//!
//! The initial value is a cluster whose write returned before everything else. A write of unknown
//! outcome that was read has happened and never returned. If it was not read, it is omitted.
//!
//! Source: Gibbons & Korach, "Testing shared memories", SIAM J. Comput. 1997, §4 (with a known read
//! mapping). Deviations: chains for compare-and-set, and a single pass over left ends.

mod blame;

use super::Decided;
use super::blame::{edge, violation};
use super::gather::{Action, Event, INITIAL};
use super::numbers::{NOTHING, Numbers};
use crate::history::OpId;
use crate::limits::{Budget, Exhausted};
use crate::verdict::{Refutation, Relation, Violation};

/// Instead of a cluster: several writes have this value.
const SEVERAL: u32 = u32::MAX - 1;

/// Instead of an event: there is none.
const NONE: u32 = u32::MAX;

/// The cluster of the initial value.
const FIRST: u32 = 0;

/// A write and its reads. Events are identified by their positions.
#[derive(Clone, Copy, Debug)]
struct Cluster {
    /// The write; [`NONE`] for the initial value.
    writer: u32,
    /// The read that returned first.
    first_read: u32,
    /// The read that was called last.
    last_read: u32,
    reads: u32,
    /// The cluster whose write replaced this value.
    next: u32,
}

/// A sequence of clusters and its zone.
#[derive(Clone, Copy, Debug)]
struct Chain {
    head: u32,
    /// The operation with the earliest return; [`NONE`] for the initial write.
    first: u32,
    /// The operation with the latest call.
    last: u32,
    f: u32,
    s: u32,
}

impl Chain {
    fn left(&self) -> u32 {
        self.f.min(self.s)
    }

    fn is_forward(&self) -> bool {
        self.f < self.s
    }
}

struct Register<'e> {
    events: &'e [Event],
    clusters: Vec<Cluster>,
    /// For each event, the cluster of the value that it read.
    read_from: Vec<u32>,
}

/// `None` if several writes have the same value and it was read.
pub(super) fn decide(events: &[Event], budget: &Budget<'_>) -> Option<Decided> {
    let mut register =
        Register { events, clusters: Vec::new(), read_from: vec![NONE; events.len()] };
    let bytes = (events.len()
        * (size_of::<Event>() + size_of::<Cluster>() + size_of::<Chain>() + 24))
        as u64;
    let held = match budget.hold(bytes) {
        Ok(held) => held,
        Err(exhausted) => return Some(Err(exhausted)),
    };
    let numbers = register.write();
    let decided = match register.read(&numbers) {
        Reading::Ambiguous => return None,
        Reading::Wrong(violation) => Ok(Err(violation)),
        Reading::Done => {
            drop(numbers);
            register.order(budget)
        }
    };
    drop(held);
    Some(decided)
}

enum Reading {
    Done,
    Ambiguous,
    Wrong(Box<Violation>),
}

impl Register<'_> {
    fn at(&self, event: u32) -> &Event {
        &self.events[event as usize]
    }

    /// Creates a cluster for each write and one for the initial value.
    fn write(&mut self) -> Numbers {
        let written = |event: &Event| match event.action {
            Action::Write(value) | Action::Swap { new: value, .. } => Some(value),
            _ => None,
        };
        let mut numbers = Numbers::of(self.events.iter().filter_map(written));
        let cluster =
            |writer| Cluster { writer, first_read: NONE, last_read: NONE, reads: 0, next: NOTHING };
        self.clusters.push(cluster(NONE));
        for (at, event) in self.events.iter().enumerate() {
            if let Some(value) = written(event) {
                let number = self.clusters.len() as u32;
                if numbers.put(value, number) != NOTHING {
                    numbers.put(value, SEVERAL);
                }
                self.clusters.push(cluster(at as u32));
            }
        }
        numbers
    }

    /// Assigns each read to its cluster.
    fn read(&mut self, numbers: &Numbers) -> Reading {
        let mut own = FIRST;
        for (at, event) in self.events.iter().enumerate() {
            own += u32::from(!matches!(event.action, Action::Read(_)));
            let (Action::Read(value) | Action::Swap { old: value, .. }) = event.action else {
                continue;
            };
            let number = if value == INITIAL { FIRST } else { numbers.get(value) };
            if number == SEVERAL {
                return Reading::Ambiguous;
            }
            let Some(cluster) = self.clusters.get_mut(number as usize) else {
                let reason = "It read a value that no operation wrote.";
                let anomaly = "read of a value that was never written";
                return Reading::Wrong(violation(anomaly, [event], reason, Refutation::Direct));
            };
            self.read_from[at] = number;
            if let Action::Swap { .. } = event.action {
                let next = cluster.next;
                if next != NOTHING {
                    let rival = self.clusters[next as usize].writer;
                    return Reading::Wrong(self.lost_update(number, rival, at as u32));
                }
                cluster.next = own;
                continue;
            }
            let [first, last] =
                [cluster.first_read, cluster.last_read].map(|read| self.events.get(read as usize));
            if first.is_none_or(|first| event.until < first.until) {
                cluster.first_read = at as u32;
            }
            if last.is_none_or(|last| event.from > last.from) {
                cluster.last_read = at as u32;
            }
            cluster.reads += 1;
        }
        Reading::Done
    }

    /// Two compare-and-sets replaced the same value.
    fn lost_update(&self, number: u32, a: u32, b: u32) -> Box<Violation> {
        let a = self.at(a);
        let b = self.at(b);
        let writer = self.events.get(self.clusters[number as usize].writer as usize);
        let overwrites = |from, to| {
            edge(from, to, Relation::ReadWrite, "it saw the value that the other replaced")
        };
        let reason = "Two compare-and-sets replaced the same value, which was written once.";
        let cycle = Refutation::Cycle(vec![overwrites(a, b), overwrites(b, a)]);
        violation("lost update", [a, b].into_iter().chain(writer), reason, cycle)
    }

    fn order(&self, budget: &Budget<'_>) -> Decided {
        let mut chains = match self.chains(budget)? {
            Ok(chains) => chains,
            Err(violation) => return Ok(Err(violation)),
        };
        chains.sort_unstable_by_key(Chain::left);
        let mut forward: Option<&Chain> = None;
        for chain in &chains {
            if let Some(before) = forward
                && before.f < chain.s
                && chain.f < before.s
            {
                return Ok(Err(self.conflict(before, chain)));
            }
            if chain.is_forward() {
                forward = Some(chain);
            }
        }
        budget.step(self.events.len() as u64)?;
        Ok(Ok(self.witness(&chains)))
    }

    /// Follows each chain from its head, and searches for an operation that returned before an
    /// earlier one of the chain was called.
    fn chains(&self, budget: &Budget<'_>) -> Result<Result<Vec<Chain>, Box<Violation>>, Exhausted> {
        let mut chains = Vec::with_capacity(self.clusters.len());
        let mut followed = 0;
        for head in 0..self.clusters.len() as u32 {
            if self.is_tail(head) {
                continue;
            }
            let mut chain = Chain { head, first: NONE, last: NONE, f: u32::MAX, s: 0 };
            let mut number = head;
            while let Some(cluster) = self.clusters.get(number as usize) {
                budget.step(1)?;
                followed += 1;
                for (first, last) in
                    [(cluster.writer, cluster.writer), (cluster.first_read, cluster.last_read)]
                {
                    if first == NONE {
                        continue;
                    }
                    if self.at(first).until < chain.s {
                        return Ok(Err(self.backward(chain.last, first)));
                    }
                    self.extend(&mut chain, first, last);
                }
                number = cluster.next;
            }
            if head == FIRST {
                chain.f = 0;
                chain.first = NONE;
            }
            if !self.is_unseen(head) {
                chains.push(chain);
            }
        }
        if followed < self.clusters.len() {
            return Ok(Err(self.cycle()));
        }
        Ok(Ok(chains))
    }

    fn extend(&self, chain: &mut Chain, first: u32, last: u32) {
        if self.at(first).until <= chain.f {
            chain.f = self.at(first).until;
            chain.first = first;
        }
        if self.at(last).from > chain.s {
            chain.s = self.at(last).from;
            chain.last = last;
        }
    }

    /// Whether the write of this cluster replaced a value that it had read.
    fn is_tail(&self, number: u32) -> bool {
        let writer = self.clusters[number as usize].writer;
        writer != NONE && self.read_from[writer as usize] != NONE
    }

    /// Whether this is a write of unknown outcome that no operation observed.
    fn is_unseen(&self, number: u32) -> bool {
        let cluster = &self.clusters[number as usize];
        let is_certain = cluster.writer == NONE || self.at(cluster.writer).certain;
        !is_certain && cluster.reads == 0 && cluster.next == NOTHING
    }

    /// All operations, one chain after another.
    fn witness(&self, chains: &[Chain]) -> Vec<OpId> {
        let mut ends = Vec::with_capacity(self.clusters.len());
        let mut total = 0;
        for cluster in &self.clusters {
            ends.push(total);
            total += cluster.reads;
        }
        let mut reads = vec![OpId(0); total as usize];
        for (event, from) in self.events.iter().zip(&self.read_from) {
            if let Action::Read(_) = event.action {
                let end = &mut ends[*from as usize];
                reads[*end as usize] = event.id;
                *end += 1;
            }
        }
        let mut order = Vec::with_capacity(self.events.len());
        for chain in chains {
            let mut number = chain.head;
            while let Some(cluster) = self.clusters.get(number as usize) {
                order.extend(self.events.get(cluster.writer as usize).map(|writer| writer.id));
                let end = ends[number as usize];
                order.extend_from_slice(&reads[(end - cluster.reads) as usize..end as usize]);
                number = cluster.next;
            }
        }
        order
    }
}

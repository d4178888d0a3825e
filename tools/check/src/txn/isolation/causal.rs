//! Decides transactional causal consistency.
//!
//! **Idea.** The rule is the one of read atomic ([`super::weak`]), but it applies to all
//! transactions that the reader could know, `(so ∪ wr)+`, instead of only those that it read from.
//! A vector clock per transaction contains the number of known transactions of each session. Of the
//! known writers of a key in a session, only the last one matters, because the others precede it.
//! This takes O(n·k) for `k` sessions (AWDIT, PLDI 2025). Clocks are only kept while other
//! transactions need them.
//!
//! Source: Biswas & Enea 2019, Fig. 2 (causal consistency).

use super::cycle::Why;
use super::descriptions::Step;
use super::graph::{self, Sorted};
use super::included::{INITIAL, Included, NONE};
use super::reads::Reads;
use super::rows::Rows;
use super::weak::{Forced, Rule, conclude, count};
use crate::history::History;
use crate::limits::{Budget, Exhausted, Held};
use crate::verdict::Verdict;

/// Decides the level.
///
/// # Errors
/// If the budget is exhausted.
pub fn decide(
    included: &Included<'_>,
    history: &History,
    budget: &Budget<'_>,
) -> Result<Verdict, Exhausted> {
    let mut held = budget.hold(0)?;
    let reads = Reads::new(included, &mut held, budget)?;
    let causes = Rows::build(included.len(), &mut held, |emit| {
        for txn in included.members() {
            if let Some(before) = included.before(txn) {
                emit(before, txn);
            }
            let sources = reads.sources.row(txn).iter().filter(|source| source.writer != INITIAL);
            sources.for_each(|source| emit(source.writer, txn));
        }
    })?;
    let forced = match graph::sort(&causes, None, budget)? {
        Sorted::Order(order) => {
            let mut past = CausalPast::new(included, &causes, budget)?;
            past.forced(&order, &reads, budget)?
        }
        // `conclude` will find the cycle again, because all commit orders contain its edges.
        Sorted::Stuck(_) => Vec::new(),
    };
    let path = |forced: &Forced| way(included, &reads, forced.earlier, forced.reader);
    let rule = Rule { anomaly: "causality violation", sessions: true, forced, path: &path };
    conclude(included, history, &rule, budget)
}

/// A writer of a key.
#[derive(Clone, Copy, Default)]
struct Writer {
    session: u32,
    /// Its number in its session, starting at 1.
    number: u32,
    txn: u32,
    index: u32,
}

/// The transactions that each transaction knows.
struct CausalPast<'c, 'b, 'a> {
    included: &'c Included<'c>,
    /// By key, then session, then number.
    writers: Rows<Writer>,
    /// By transaction: index of its clock, while other transactions need it.
    clock: Vec<u32>,
    /// By transaction: how many others still need its clock.
    missing_causes: Vec<u32>,
    /// Clocks with one number per session: how many of its transactions are known.
    clocks: Vec<u32>,
    free: Vec<u32>,
    width: usize,
    held: Held<'b, 'a>,
}

impl<'c, 'b, 'a> CausalPast<'c, 'b, 'a> {
    fn new(
        included: &'c Included<'c>,
        causes: &Rows<u32>,
        budget: &'b Budget<'a>,
    ) -> Result<Self, Exhausted> {
        let mut held = budget.hold(8 * included.len() as u64)?;
        let mut all: Vec<(u32, Writer)> = Vec::new();
        for (key, known) in included.versions.iter().enumerate() {
            let chain = known.chain.iter().enumerate().map(|(at, writer)| (*writer, at as u32 + 1));
            let loose = known.loose.iter().map(|writer| (*writer, NONE));
            for (writer, index) in chain.chain(loose).filter(|writer| included.has(writer.0.0)) {
                let txn = writer.0;
                let session = included.txns.txns[txn as usize].session.0;
                all.push((
                    key as u32,
                    Writer { session, number: included.number(txn) + 1, txn, index },
                ));
            }
        }
        let bytes = 24 * all.len() as u64;
        held.grow(bytes)?;
        all.sort_unstable_by_key(|(key, writer)| (*key, writer.session, writer.number));
        let writers = Rows::build(included.versions.len(), &mut held, |emit| {
            all.iter().for_each(|(key, writer)| emit(*key, *writer));
        })?;
        held.shrink(bytes);
        Ok(CausalPast {
            included,
            writers,
            clock: vec![NONE; included.len()],
            missing_causes: (0..included.len() as u32)
                .map(|txn| causes.row(txn).len() as u32)
                .collect(),
            clocks: Vec::new(),
            free: Vec::new(),
            width: included.txns.session_count as usize,
            held,
        })
    }

    /// Processes all transactions, causes first, and applies the rule to each read.
    fn forced(
        &mut self,
        order: &[u32],
        reads: &Reads,
        budget: &Budget<'_>,
    ) -> Result<Vec<Forced>, Exhausted> {
        let mut forced = Vec::new();
        let mut known = vec![0; self.width];
        for reader in order.iter().copied().filter(|txn| self.included.has(*txn)) {
            let sources = reads.sources.row(reader);
            known.fill(0);
            let before = self.included.before(reader);
            let writers =
                sources.iter().map(|source| source.writer).filter(|writer| *writer != INITIAL);
            for cause in before.into_iter().chain(writers.clone()) {
                budget.step(1 + self.width as u64 / 8)?;
                self.learn(cause, &mut known);
            }

            for (at, source) in sources.iter().enumerate() {
                let is_repeated =
                    sources[..at].iter().rev().take_while(|other| other.key == source.key);
                if !is_repeated.into_iter().any(|other| other == source) {
                    budget.step(1 + self.writers.row(source.key).len() as u64 / 8)?;
                    let before_rule = forced.len();
                    self.use_rule(
                        reader,
                        source.key,
                        source.writer,
                        source.index,
                        &known,
                        &mut forced,
                    );
                    count(&mut self.held, before_rule, &forced)?;
                }
            }

            for cause in before.into_iter().chain(writers) {
                self.release(cause);
            }
            self.keep(reader, &known)?;
        }
        Ok(forced)
    }

    fn clock_of(&self, txn: u32) -> &[u32] {
        let start = self.clock[txn as usize] as usize * self.width;
        &self.clocks[start..start + self.width]
    }

    fn learn(&self, cause: u32, known: &mut [u32]) {
        for (known, more) in known.iter_mut().zip(self.clock_of(cause)) {
            *known = (*known).max(*more);
        }
        let known = &mut known[self.included.txns.txns[cause as usize].session.0 as usize];
        *known = (*known).max(self.included.number(cause) + 1);
    }

    /// For each session, the last writer of the key that the reader knows must precede the writer
    /// that it read from.
    fn use_rule(
        &self,
        reader: u32,
        key: u32,
        later: u32,
        index: u32,
        known: &[u32],
        forced: &mut Vec<Forced>,
    ) {
        let mut writers = self.writers.row(key);
        let source_knows = (later != INITIAL).then(|| self.clock_of(later));
        while let Some(first) = writers.first().copied() {
            let session = first.session as usize;
            let (of_session, rest) =
                writers.split_at(writers.partition_point(|writer| writer.session == first.session));
            writers = rest;
            let count = of_session.partition_point(|writer| writer.number <= known[session]);
            let Some(last) = count.checked_sub(1).map(|at| of_session[at]) else { continue };
            let is_known = source_knows.is_some_and(|knows| last.number <= knows[session]);
            let is_in_chain = last.index != NONE && index != NONE && last.index < index;
            if last.txn != later && !is_known && !is_in_chain {
                forced.push(Forced { earlier: last.txn, later, reader, key });
            }
        }
    }

    fn release(&mut self, cause: u32) {
        let missing_causes = &mut self.missing_causes[cause as usize];
        *missing_causes -= 1;
        if *missing_causes == 0 {
            self.free.push(self.clock[cause as usize]);
        }
    }

    fn keep(&mut self, txn: u32, known: &[u32]) -> Result<(), Exhausted> {
        if self.missing_causes[txn as usize] == 0 {
            return Ok(());
        }
        let clock = match self.free.pop() {
            Some(clock) => clock,
            None => {
                self.held.grow(4 * self.width as u64)?;
                self.clocks.resize(self.clocks.len() + self.width, 0);
                (self.clocks.len() / self.width) as u32 - 1
            }
        };
        let start = clock as usize * self.width;
        self.clocks[start..start + self.width].copy_from_slice(known);
        self.clock[txn as usize] = clock;
        Ok(())
    }
}

/// A shortest path from a cause to its effect.
fn way(included: &Included<'_>, reads: &Reads, from: u32, to: u32) -> Vec<Step> {
    let mut reached_by: Vec<Option<Step>> = vec![None; included.len()];
    let mut queue = vec![to];
    let mut next = 0;
    while let Some(node) = queue.get(next).copied() {
        next += 1;
        if node == from {
            break;
        }
        let sources = reads.sources.row(node).iter().filter(|source| source.writer != INITIAL);
        let sources = sources.map(|source| (source.writer, Why::WriteRead { key: source.key }));
        for (cause, why) in
            sources.chain(included.before(node).map(|before| (before, Why::Session)))
        {
            if cause != to && reached_by[cause as usize].is_none() {
                reached_by[cause as usize] =
                    Some(Step { from: cause, to: node, why, derived: None });
                queue.push(cause);
            }
        }
    }
    let mut steps = Vec::new();
    let mut at = from;
    while let Some(step) = reached_by[at as usize].take() {
        at = step.to;
        steps.push(step);
    }
    steps
}

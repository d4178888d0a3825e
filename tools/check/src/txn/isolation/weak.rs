//! Decides read committed and read atomic.
//!
//! **Idea.** Both levels have this rule: if `reader` read key `x` from `later`, and read something
//! from `earlier`, which also wrote `x`, then `earlier` precedes `later` in the commit order. For
//! read committed, this applies only if the read from `earlier` came first (Biswas & Enea 2019,
//! Fig. 2). Each application of the rule adds an edge. The level holds if and only if these edges
//! and those revealed by reads and lists form no cycle. For each pair of a reader and a transaction
//! that it read from, the algorithm visits the shorter of two lists: the reader's reads or the
//! other's writes. This takes O(n^1.5) in total, which is optimal (AWDIT, PLDI 2025).
//!
//! **Invariant:** every commit order of the level contains every edge. Edges implied by others are
//! omitted.

use super::cycle::{self, Why};
use super::descriptions::{Describer, Step, anomaly};
use super::graph::{self, Sorted};
use super::included::{INITIAL, Included, NONE};
use super::reads::{Reads, Writers};
use super::rows::Rows;
use crate::history::History;
use crate::limits::{Budget, Exhausted, Held};
use crate::verdict::{Sequence, Verdict, Violation, Witness};

/// An application of a level's rule: `earlier` must precede `later`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Forced {
    pub earlier: u32,
    /// [`INITIAL`] if this is impossible.
    pub later: u32,
    /// The transaction that saw `earlier` and read the key from `later`.
    pub reader: u32,
    /// The key that both wrote.
    pub key: u32,
}

/// The rule of a weak level, and how to describe its violations.
pub struct Rule<'a> {
    pub anomaly: &'static str,
    /// Whether commit orders must respect sessions.
    pub sessions: bool,
    pub forced: Vec<Forced>,
    /// Why the reader saw `earlier`: the steps from `earlier` to the reader.
    pub path: &'a dyn Fn(&Forced) -> Vec<Step>,
}

/// Decides read atomic.
///
/// # Errors
/// If the budget is exhausted.
pub fn read_atomic(
    included: &Included<'_>,
    history: &History,
    budget: &Budget<'_>,
) -> Result<Verdict, Exhausted> {
    let mut held = budget.hold(12 * included.versions.len() as u64)?;
    let reads = Reads::new(included, &mut held, budget)?;
    let mut spans = Spans::new(included.versions.len());
    let mut forced = Vec::new();
    let mut seen: Vec<u32> = Vec::new();
    for reader in included.members() {
        let before = forced.len();
        let sources = reads.sources.row(reader);
        spans.set(reader, sources.iter().map(|source| source.key));
        seen.clear();
        seen.extend(sources.iter().map(|source| source.writer).filter(|writer| *writer != INITIAL));
        seen.sort_unstable();
        seen.dedup();
        for earlier in seen.iter().copied() {
            spans.each_written(reader, earlier, &reads, budget, |key, start, end| {
                let mut later: Vec<u32> =
                    sources[start..end].iter().map(|source| source.writer).collect();
                later.dedup();
                // Two versions of one key already contradict the level, and the edges between them
                // are enough to show it.
                let later = later.into_iter().filter(|later| *later != earlier).take(2);
                forced.extend(later.map(|later| Forced { earlier, later, reader, key }));
            })?;
        }
        count(&mut held, before, &forced)?;
    }
    let path = |forced: &Forced| vec![read_step(&reads, forced)];
    let rule = Rule { anomaly: "fractured read", sessions: false, forced, path: &path };
    conclude(included, history, &rule, budget)
}

/// Decides read committed.
///
/// # Errors
/// If the budget is exhausted.
pub fn read_committed(
    included: &Included<'_>,
    history: &History,
    budget: &Budget<'_>,
) -> Result<Verdict, Exhausted> {
    let mut held = budget.hold(12 * included.versions.len() as u64)?;
    let reads = Reads::new(included, &mut held, budget)?;
    let writers = Writers::new(included, &mut held, budget)?;
    let mut spans = Spans::new(included.versions.len());
    let mut forced = Vec::new();
    let mut in_order: Vec<(u32, u32)> = Vec::new();

    for reader in included.members() {
        let before = forced.len();
        writers.reads(included, reader, &mut in_order);
        // Values with several writers do not identify a version. Only reads with known sources
        // count.
        let known = reads.sources.row(reader);
        in_order.retain(|read| known.iter().any(|source| (source.key, source.writer) == *read));

        // Key, position among the reads, and writer, sorted in this order.
        let mut sources: Vec<(u32, u32, u32)> = in_order
            .iter()
            .enumerate()
            .map(|(at, (key, writer))| (*key, at as u32, *writer))
            .collect();
        sources.sort_unstable();
        spans.set(reader, sources.iter().map(|source| source.0));
        for pair in sources.windows(2) {
            let (key, _, earlier) = pair[0];
            let (next_key, _, later) = pair[1];
            if key == next_key && earlier != later && earlier != INITIAL {
                forced.push(Forced { earlier, later, reader, key });
            }
        }

        let mut seen: Vec<(u32, u32)> =
            in_order.iter().enumerate().map(|(at, (_, writer))| (*writer, at as u32)).collect();
        seen.sort_unstable();
        seen.dedup_by_key(|seen| seen.0);
        for (earlier, first) in seen.into_iter().filter(|seen| seen.0 != INITIAL) {
            spans.each_written(reader, earlier, &reads, budget, |key, start, end| {
                // Only the next read of the key matters, because each later one follows from the
                // one before it.
                let span = &sources[start..end];
                let next = span.get(span.partition_point(|source| source.1 <= first));
                let next = next.map(|source| source.2).filter(|later| *later != earlier);
                if let Some(later) = next {
                    forced.push(Forced { earlier, later, reader, key });
                }
            })?;
        }
        count(&mut held, before, &forced)?;
    }

    let path = |forced: &Forced| vec![read_step(&reads, forced)];
    let rule = Rule { anomaly: "non-monotonic read", sessions: false, forced, path: &path };
    conclude(included, history, &rule, budget)
}

/// Reserves memory for the edges added since there were `before`.
///
/// # Errors
/// If the memory limit is reached.
pub fn count(held: &mut Held<'_, '_>, before: usize, forced: &[Forced]) -> Result<(), Exhausted> {
    if forced.len() == before { Ok(()) } else { held.grow(size_of_val(&forced[before..]) as u64) }
}

/// The range of each key in the current reader's reads.
struct Spans {
    reader: Vec<u32>,
    span: Vec<(u32, u32)>,
    keys: Vec<u32>,
}

impl Spans {
    fn new(keys: usize) -> Self {
        Spans { reader: vec![NONE; keys], span: vec![(0, 0); keys], keys: Vec::new() }
    }

    fn set(&mut self, reader: u32, keys: impl Iterator<Item = u32>) {
        self.keys.clear();
        for (at, key) in keys.enumerate() {
            if self.reader[key as usize] != reader {
                self.reader[key as usize] = reader;
                self.span[key as usize].0 = at as u32;
                self.keys.push(key);
            }
            self.span[key as usize].1 = at as u32 + 1;
        }
    }

    /// Visits the keys that `reader` read and `writer` wrote.
    fn each_written(
        &self,
        reader: u32,
        writer: u32,
        reads: &Reads,
        budget: &Budget<'_>,
        mut emit: impl FnMut(u32, usize, usize),
    ) -> Result<(), Exhausted> {
        let written = reads.writes.row(writer);
        budget.step(1 + written.len().min(self.keys.len()) as u64)?;
        let mut emit = |key: u32| {
            let (start, end) = self.span[key as usize];
            emit(key, start as usize, end as usize);
        };
        if written.len() <= self.keys.len() {
            let written =
                written.iter().copied().filter(|key| self.reader[*key as usize] == reader);
            written.for_each(&mut emit);
        } else {
            let read = self.keys.iter().copied().filter(|key| reads.has_written(writer, *key));
            read.for_each(&mut emit);
        }
        Ok(())
    }
}

fn read_step(reads: &Reads, forced: &Forced) -> Step {
    let sources = reads.sources.row(forced.reader).iter();
    let from = sources.filter(|source| source.writer == forced.earlier);
    // Prefer another key than that of the rule, because this shows the anomaly more clearly.
    let from = from.max_by_key(|source| source.key != forced.key).expect("the reader read from it");
    let why = Why::WriteRead { key: from.key };
    Step { from: forced.earlier, to: forced.reader, why, derived: None }
}

/// Edges that every commit order has: reads, lists and, if the level respects them, sessions.
fn each_known(included: &Included<'_>, sessions: bool, emit: &mut dyn FnMut(u32, u32, Why)) {
    let mut emit = |from: u32, to: u32, why: Why| {
        if from != to && included.has(from) && included.has(to) {
            emit(from, to, why);
        }
    };
    if sessions {
        for txn in included.members() {
            if let Some(before) = included.before(txn) {
                emit(before, txn, Why::Session);
            }
        }
    }
    for (key, known) in included.versions.iter().enumerate() {
        let key = key as u32;
        for (reader, writer) in &known.reads {
            if let Some(writer) = writer {
                emit(writer.0, reader.0, Why::WriteRead { key });
            }
        }
        let pairs = known.chain.windows(2).map(|pair| (pair[0], pair[1]));
        for (earlier, later) in pairs.chain(known.known.iter().copied()) {
            emit(earlier.0, later.0, Why::WriteWrite { key });
        }
        if let Some(last) = known.chain.last().filter(|_| known.loose_after_chain) {
            known.loose.iter().for_each(|loose| emit(last.0, loose.0, Why::WriteWrite { key }));
        }
    }
}

/// Sorts all known and forced edges. The resulting order or cycle is the proof.
///
/// # Errors
/// If the budget is exhausted.
pub fn conclude(
    included: &Included<'_>,
    history: &History,
    rule: &Rule<'_>,
    budget: &Budget<'_>,
) -> Result<Verdict, Exhausted> {
    let describer = Describer { included, history };
    if let Some(forced) = rule.forced.iter().find(|forced| forced.later == INITIAL) {
        return Ok(Verdict::Violated(Box::new(missed_start(&describer, rule, forced))));
    }
    let mut held = budget.hold(0)?;
    let each = |emit: &mut dyn FnMut(u32, u32, Why)| {
        each_known(included, rule.sessions, emit);
        for (number, forced) in rule.forced.iter().enumerate() {
            emit(forced.earlier, forced.later, Why::Forced { number: number as u32 });
        }
    };
    let graph =
        Rows::build(included.len(), &mut held, |emit| each(&mut |from, to, _| emit(from, to)))?;
    match graph::sort(&graph, None, budget)? {
        Sorted::Order(order) => {
            let members = order.into_iter().filter(|txn| included.has(*txn));
            let ops = members.map(|txn| describer.op(txn)).collect();
            let sequence = Sequence { scope: "commit order".to_owned(), ops };
            Ok(Verdict::Holds(Witness::Orders(vec![sequence])))
        }
        Sorted::Stuck(stuck) => {
            let links = cycle::plainest(&graph, &stuck, &each, budget)?;
            Ok(Verdict::Violated(Box::new(round(&describer, rule, &links))))
        }
    }
}

/// The reader saw a transaction that wrote the key, but read the key's initial version.
fn missed_start(describer: &Describer<'_>, rule: &Rule<'_>, forced: &Forced) -> Violation {
    let mut steps = (rule.path)(forced);
    let why = Why::ReadWrite { key: forced.key, source: INITIAL };
    steps.push(Step { from: forced.reader, to: forced.earlier, why, derived: None });
    describer.cycle(rule.anomaly, &steps, &[])
}

fn round(describer: &Describer<'_>, rule: &Rule<'_>, links: &[(u32, u32, Why)]) -> Violation {
    let mut evidence: Vec<u32> = Vec::new();
    let steps = links.iter().map(|(from, to, why)| {
        let derived = match why {
            Why::Forced { number } => {
                let forced = &rule.forced[*number as usize];
                let path = (rule.path)(forced);
                evidence.extend(path.iter().map(|step| step.to));
                evidence.extend(path.iter().map(|step| step.from));
                let path: Vec<String> = path.iter().map(|step| describer.why(step)).collect();
                let [earlier, later, reader] =
                    [forced.earlier, forced.later, forced.reader].map(|txn| describer.name(txn));
                let key = describer.key(forced.key);
                Some(format!(
                    "{}, and {reader} read {key} from {later}, although {earlier} wrote {key} too: so {earlier} committed \
                     before {later}",
                    path.join(", ")
                ))
            }
            _ => None,
        };
        Step { from: *from, to: *to, why: *why, derived }
    });
    let steps: Vec<Step> = steps.collect();
    let is_forced = steps.iter().any(|step| step.derived.is_some());
    let name = if is_forced { rule.anomaly } else { anomaly(&steps) };
    describer.cycle(name, &steps, &evidence)
}

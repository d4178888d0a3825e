//! Finds anomalies that are cycles.
//!
//! **Idea.** Components are computed with fewer and fewer labels: a component of dependencies is
//! part of one with all plain edges, which is part of one with session order and real time. Each
//! component is then searched, starting with the most severe kind of cycle. A kind is skipped if a
//! cycle found in the same component already rules out the same levels.
//!
//! **Invariant:** if no cycle is found in a component, either it has none, or a search was cut
//! short and counted.
//!
//! Source: Elle (VLDB 2020) §6.1.

use super::components::{Components, NONE};
use super::cycles::{Found, Policy, Query, Searcher, Step};
use super::descriptions::Describer;
use super::graph::{Graph, Label};
use super::names::{self, Variant};
use super::tally::Tally;
use crate::level::Level;
use crate::limits::{Budget, Exhausted};
use crate::verdict::Refutation;
use rustc_hash::FxHashSet;

const WW: u8 = Label::Ww as u8;
const DEPENDENCIES: u8 = 1 << WW | 1 << Label::Wr as u8;
const PLAIN: u8 = DEPENDENCIES | 1 << Label::Rw as u8;

/// Statistics of the search for cycles.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// Number of components with all edges.
    pub components: usize,
    /// Number of searches that were cut short, per kind and component.
    pub cut_short: usize,
}

/// Finds cycles of each kind.
///
/// # Errors
/// If the budget is exhausted.
pub fn find(
    graph: &Graph,
    describer: &Describer<'_>,
    tally: &mut Tally,
    budget: &Budget<'_>,
) -> Result<Summary, Exhausted> {
    let node_bytes = graph.len() as u64;
    let _held = budget.hold(8 * node_bytes)?;
    let all = Components::new(graph, u8::MAX, budget)?;
    let mut summary = Summary { components: all.len(), cut_short: 0 };
    if all.len() == 0 {
        return Ok(summary);
    }
    let _held = budget.hold(Searcher::bytes(graph) + 25 * node_bytes)?;
    let mut search = Cyclic {
        graph,
        describer,
        tally,
        budget,
        searcher: Searcher::new(graph),
        ruled_out: vec![0; graph.txn_count as usize],
        cut_short: 0,
    };
    let sessions = PLAIN | Label::So.mask();
    let by_sessions = all.within(graph, sessions, budget)?;
    let plain = by_sessions.within(graph, PLAIN, budget)?;
    search.layer(&plain, 0, None)?;
    search.pairs(&all, Variant::Process)?;
    search.layer(&by_sessions, Label::So.mask(), Some(Label::So))?;
    search.pairs(&all, Variant::RealTime)?;
    search.layer(&all, Label::So.mask() | Label::Rt.mask(), Some(Label::Rt))?;
    summary.cut_short = search.cut_short;
    Ok(summary)
}

struct Cyclic<'a, 'g, 'b> {
    graph: &'g Graph,
    describer: &'a Describer<'a>,
    tally: &'a mut Tally,
    budget: &'a Budget<'b>,
    searcher: Searcher<'g>,
    /// By transaction: bit set of the levels that cycles through it rule out.
    ruled_out: Vec<u32>,
    cut_short: usize,
}

impl Cyclic<'_, '_, '_> {
    /// Searches the components with all labels of a layer: the plain ones, and those of sessions or
    /// real time.
    fn layer(
        &mut self,
        components: &Components,
        order: u8,
        required: Option<Label>,
    ) -> Result<(), Exhausted> {
        let graph = self.graph;
        let budget = self.budget;
        let dependencies = components.within(graph, DEPENDENCIES | order, budget)?;
        let writes = dependencies.within(graph, 1 << WW | order, budget)?;
        let query = |labels, policy| Query { labels: labels | order, policy, required };
        let variant = match required {
            None => Variant::Plain,
            Some(Label::So) => Variant::Process,
            Some(_) => Variant::RealTime,
        };
        let level = |kind| names::rules_out(kind, variant);
        self.each(&writes, &query(1 << WW, Policy::Never), level(names::Kind::G0))?;
        self.each(&dependencies, &query(DEPENDENCIES, Policy::Never), level(names::Kind::G1c))?;
        self.each(components, &query(PLAIN, Policy::Once), level(names::Kind::Single))?;
        self.each(components, &query(PLAIN, Policy::Apart), level(names::Kind::Nonadjacent))?;
        self.each(components, &query(PLAIN, Policy::Any), level(names::Kind::G2))
    }

    fn each(
        &mut self,
        components: &Components,
        query: &Query,
        level: Level,
    ) -> Result<(), Exhausted> {
        for component in 0..components.len() {
            let nodes = components.nodes(component);
            let txns = nodes.iter().filter(|node| self.graph.is_txn(**node));
            let known = txns.fold(0, |known, txn| known | self.ruled_out[*txn as usize]);
            self.budget.step(nodes.len() as u64)?;
            if implies(known, level) {
                continue;
            }
            match self.searcher.find(components, component, query, self.budget)? {
                Found::Cycle(cycle) => self.report(&simplest(cycle)),
                Found::Nothing => {}
                Found::CutShort => self.cut_short += 1,
            }
        }
        Ok(())
    }

    /// Finds cycles of two transactions: an edge against session order or real time.
    fn pairs(&mut self, all: &Components, variant: Variant) -> Result<(), Exhausted> {
        let mut seen = FxHashSet::default();
        for from in 0..self.graph.txn_count {
            self.budget.step(1)?;
            for arc in self.graph.arcs(from) {
                let is_plain = PLAIN & arc.label().mask() != 0;
                if !is_plain || !self.graph.is_txn(arc.to) || all.of(from) == NONE {
                    continue;
                }
                let Some(back) = self.order(arc.to, from, variant) else { continue };
                let step = Step { from, to: arc.to, label: arc.label(), key: arc.key() };
                let cycle = [step, Step { from: arc.to, to: from, label: back, key: 0 }];
                let (kind, _) = names::classify(&cycle);
                let known = self.ruled_out[from as usize] & self.ruled_out[arc.to as usize];
                if !implies(known, names::rules_out(kind, variant)) && seen.insert((from, arc.to)) {
                    self.report(&cycle);
                }
            }
        }
        Ok(())
    }

    /// Whether `first` precedes `second` in session order or in real time, depending on `variant`.
    fn order(&self, first: u32, second: u32, variant: Variant) -> Option<Label> {
        let [first, second] = [first, second].map(|txn| &self.describer.txns.txns[txn as usize]);
        let precedes = first.until < second.from;
        let is_session = first.session == second.session;
        match variant {
            Variant::Process if precedes && is_session => Some(Label::So),
            Variant::RealTime if precedes && !is_session && self.describer.has_real_time() => {
                Some(Label::Rt)
            }
            _ => None,
        }
    }

    fn report(&mut self, cycle: &[Step]) {
        let (kind, variant) = names::classify(cycle);
        let level = names::rules_out(kind, variant);
        for step in cycle {
            self.ruled_out[step.from as usize] |= 1 << level as u32;
        }
        // Two transactions that read and overwrote the same version are already reported as a lost
        // update.
        let is_lost_update = matches!(cycle, [one, other]
            if one.label == Label::Rw && other.label == Label::Rw && one.key == other.key);
        let name = names::name(cycle);
        if is_lost_update || !self.tally.count(name) {
            return;
        }
        let ops = cycle.iter().map(|step| self.describer.op(step.from)).collect();
        let edges: Vec<_> = cycle.iter().map(|step| self.describer.edge(step)).collect();
        let whys: Vec<&str> = edges.iter().map(|edge| edge.why.as_str()).collect();
        let reason = format!("each must come before the next, in a cycle: {}", whys.join("; "));
        self.tally.report(name, level, ops, reason, Refutation::Cycle(edges));
    }
}

/// Whether one of the levels in this bit set is at most as strong as `level`.
fn implies(ruled_out: u32, level: Level) -> bool {
    crate::level::TXN_LEVELS
        .iter()
        .any(|known| ruled_out & 1 << *known as u32 != 0 && level.is_at_least(*known))
}

/// If a closed walk visits a transaction twice, reduces it to a part that rules out the same
/// levels, if possible.
fn simplest(mut walk: Vec<Step>) -> Vec<Step> {
    let level = |walk: &[Step]| {
        let (kind, variant) = names::classify(walk);
        names::rules_out(kind, variant)
    };
    'again: loop {
        for end in 1..walk.len() {
            for start in 0..end {
                if walk[start].from != walk[end].from {
                    continue;
                }
                let inner = walk[start..end].to_vec();
                let outer = [&walk[..start], &walk[end..]].concat();
                let parts = [inner, outer];
                let simpler = parts.into_iter().find(|part| level(&walk).is_at_least(level(part)));
                if let Some(part) = simpler {
                    walk = part;
                    continue 'again;
                }
            }
        }
        return walk;
    }
}

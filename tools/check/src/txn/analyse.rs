//! Finds all anomalies in a history of transactions.
//!
//! **Idea.** The analysis infers the source of each read and the order of versions. It checks each
//! transaction and each key by itself, then searches the graph of all edges for cycles. One pass
//! over the graph is enough if there are none.
//!
//! **Invariant:** each finding exists in every execution that results in this history, so the
//! levels that it rules out are violated. The absence of findings proves nothing:
//! [`super::isolation`] decides levels.
//!
//! Source: Adya 1999; Elle (VLDB 2020).

use super::assume::{Assumptions, find_cycle};
use super::descriptions::Describer;
use super::graph::Graph;
use super::infer::{Inference, infer};
use super::tally::{MAX_FINDINGS_PER_NAME, Tally};
use super::{Kind, Txns, Versions, cyclic, direct};
use crate::history::{History, Order, Outcome};
use crate::level::Level;
use crate::limits::{Budget, Exhausted, Runner};
use crate::verdict::Finding;

/// The result of an analysis.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Analysis {
    /// Anomalies: first those of single transactions and keys, then cycles, the most severe kind
    /// first.
    pub findings: Vec<Finding>,
    /// By key, for deciding levels.
    pub versions: Vec<Versions>,
    /// Set if values do not identify their writers. A level without a violation is then unknown.
    pub ambiguous: Option<String>,
    /// Statistics by name.
    pub statistics: Vec<(String, String)>,
}

/// Finds all anomalies.
///
/// # Errors
/// If the budget is exhausted.
pub fn analyse(
    txns: &Txns,
    history: &History,
    budget: &Budget<'_>,
    runner: &dyn Runner,
) -> Result<Analysis, Exhausted> {
    analyse_with(Assumptions::default(), txns, history, budget, runner)
}

/// Finds all anomalies, including those that follow from the assumptions.
///
/// # Errors
/// If the budget is exhausted.
pub fn analyse_with(
    assumptions: Assumptions,
    txns: &Txns,
    history: &History,
    budget: &Budget<'_>,
    runner: &dyn Runner,
) -> Result<Analysis, Exhausted> {
    let mut held = budget.hold(0)?;
    let mut inference = infer(txns, &mut held, budget, runner)?;
    let mut tally = Tally::default();
    if txns.kind == Kind::RwRegister {
        let linearizable_keys = assumptions.linearizable_keys && history.order == Order::RealTime;
        let assumptions = Assumptions { linearizable_keys, ..assumptions };
        order_versions(assumptions, txns, history, &mut inference, &mut tally, budget)?;
    }

    let describer = Describer { txns, inference: &inference, history };
    direct::find(&describer, &mut tally, budget)?;
    let graph = Graph::new(txns, &inference, history, &mut held, budget)?;
    let summary = cyclic::find(&graph, &describer, &mut tally, budget)?;
    let ambiguous = ambiguous(&describer);
    let (findings, counts) = tally.finish();

    let mut statistics = figures(txns, &inference);
    let mut statistic = |name: &str, value: String| statistics.push((name.to_owned(), value));
    statistic("edges", graph.arc_count().to_string());
    statistic("cyclic components", summary.components.to_string());
    if summary.cut_short > 0 {
        statistic("searches for cycles cut short", summary.cut_short.to_string());
    }

    for (name, count) in counts {
        let shown = count.min(MAX_FINDINGS_PER_NAME);
        statistic(
            name,
            if shown < count {
                format!("{count}, {shown} of them shown")
            } else {
                count.to_string()
            },
        );
    }
    Ok(Analysis { findings, versions: inference.versions, ambiguous, statistics })
}

/// Adds the version order that follows from the assumptions, except for keys where it contradicts
/// known facts.
fn order_versions(
    assumptions: Assumptions,
    txns: &Txns,
    history: &History,
    inference: &mut Inference,
    tally: &mut Tally,
    budget: &Budget<'_>,
) -> Result<(), Exhausted> {
    for key in 0..txns.keys.len() as u32 {
        budget.step(1 + inference.by_key.reads(key).len() as u64)?;

        let mut level = Level::ReadCommitted;
        let mut cycle = find_cycle(&inference.versions[key as usize]);
        if cycle.is_none() && assumptions.apply_to(txns.kind) {
            let assumed = assumptions.pairs(txns, inference, key);
            let versions = &mut inference.versions[key as usize];
            let count = versions.known.len();
            versions.known.extend(assumed);
            cycle = find_cycle(versions);
            if cycle.is_some() {
                versions.known.truncate(count);
            }
            // An assumption about sessions contradicts causality; one about real time contradicts
            // only the strongest levels.
            level = if assumptions.linearizable_keys {
                Level::StrongSnapshotIsolation
            } else {
                Level::TransactionalCausal
            };
        }

        if let Some(cycle) = cycle
            && tally.count("cyclic versions")
        {
            let describer = Describer { txns, inference, history };
            let names: Vec<String> = cycle.iter().map(|txn| describer.name(txn.0)).collect();
            let reason = format!(
                "the writes to {} follow each other in a cycle: {}",
                describer.key(key),
                names.join(", ")
            );
            let ops = cycle.iter().map(|txn| describer.op(txn.0)).collect();
            tally.direct_violation("cyclic versions", level, ops, reason);
        }
    }
    Ok(())
}

fn figures(txns: &Txns, inference: &Inference) -> Vec<(String, String)> {
    let count = |outcome| txns.txns.iter().filter(|txn| txn.outcome == outcome).count();
    let seen = (0..txns.txns.len())
        .filter(|at| txns.txns[*at].outcome == Outcome::Info && inference.is_live[*at])
        .count();
    let unread: usize = inference
        .versions
        .iter()
        .zip(0..)
        .map(|(versions, key)| unread(inference, versions, key))
        .sum();
    let figures = [
        ("committed", count(Outcome::Ok)),
        ("aborted", count(Outcome::Fail)),
        ("unknown", count(Outcome::Info)),
        ("unknown but seen", seen),
        ("keys", txns.keys.len()),
        ("unread writes", unread),
    ];
    figures.map(|(name, figure)| (name.to_owned(), figure.to_string())).into()
}

/// Number of transactions that wrote the key without a known reader.
fn unread(inference: &Inference, versions: &Versions, key: u32) -> usize {
    let order = &inference.orders[key as usize];
    let sources = order.sources.iter().flatten().filter_map(|source| source.txn());
    let mut read: Vec<u32> = sources.collect();
    read.sort_unstable();
    versions.loose.iter().filter(|writer| read.binary_search(&writer.0).is_err()).count()
}

fn ambiguous(describer: &Describer<'_>) -> Option<String> {
    let by_key = describer.inference.orders.iter().zip(0..);
    let mut all =
        by_key.flat_map(|(order, key)| order.ambiguous.iter().map(move |value| (key, *value)));
    let (key, value) = all.next()?;
    let writes = describer.inference.by_key.writes_of(key, value);
    let mut writers: Vec<u32> = writes.iter().map(|write| write.txn).collect();
    writers.dedup();
    let more = match all.count() {
        0 => String::new(),
        more => format!(", and {more} more values were written twice"),
    };
    Some(format!(
        "{} of {} was written by {} and by {}, so its readers may have read from either{more}",
        describer.value(value),
        describer.key(key),
        describer.name(writers[0]),
        describer.name(writers[1]),
    ))
}

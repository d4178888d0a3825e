//! Decides snapshot isolation and serializability, each without further orders, with session order,
//! and with real time.
//!
//! **Idea.** Sort the graph of known edges ([`super::polygraph`]). A cycle refutes the level. If no
//! order of runs is open, or no runs conflict in the sorted order, this order is the proof.
//! Otherwise the search ([`super::choices`]) starts with it.
//!
//! Most histories that satisfy a level also satisfy a stronger one. So the search first assumes
//! session order and real time as hints, which leaves few choices. The complete search runs only if
//! no hint leads to an execution.
//!
//! For serializability, lists never need a search: appends that were never read follow the chain in
//! any order. Snapshot isolation may need one, because two writers of the same key must not
//! overlap.

use super::choices::{Choices, Outcome};
use super::cycle::{self, Why};
use super::descriptions::{Describer, Step, anomaly};
use super::graph::{self, Sorted};
use super::included::{Included, Moments};
use super::live::Link;
use super::polygraph::{Polygraph, Shape};
use super::segments::Segments;
use super::{Halted, halted};
use crate::history::{History, Order, Point};
use crate::limits::Budget;
use crate::sort::sort_by_key;
use crate::verdict::{Sequence, Verdict, Violation, Witness};
use rustc_hash::FxHashMap;

/// The orders that an execution must respect, besides version order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequiredOrder {
    Nothing,
    Sessions,
    /// Session order and real time.
    RealTime,
}

/// Number of steps per transaction before a search continues with another hint.
const STEPS_PER_TXN: u64 = 1000;

/// One of the six levels, for one history.
struct Problem<'q> {
    shape: Shape,
    respects: RequiredOrder,
    included: &'q Included<'q>,
    segments: &'q Segments,
    history: &'q History,
}

/// The assumptions and the step limit of a search.
#[derive(Clone, Copy)]
struct Attempt<'m> {
    sessions: bool,
    moments: Option<&'m Moments>,
    effort: u64,
}

/// Decides one of the six levels.
///
/// # Errors
/// If the budget is exhausted.
pub fn decide(
    shape: Shape,
    respects: RequiredOrder,
    included: &Included<'_>,
    history: &History,
    budget: &Budget<'_>,
) -> Result<Verdict, Halted> {
    let mut held = budget.hold(0)?;
    let segments = match Segments::new(included, &mut held, budget)? {
        Ok(segments) => segments,
        Err(found) => {
            let violation = Describer { included, history }.contradiction(found);
            return Ok(Verdict::Violated(Box::new(violation)));
        }
    };
    let problem = Problem { shape, respects, included, segments: &segments, history };
    let sessions = respects != RequiredOrder::Nothing;
    let step_limit = STEPS_PER_TXN * included.len() as u64;
    let mut attempt = Attempt { sessions, moments: None, effort: step_limit / 10 };
    if respects == RequiredOrder::RealTime {
        let moments = Moments::new(included, &|txn| problem.span(txn, 0), &mut held, budget)?;
        attempt = Attempt { moments: Some(&moments), effort: u64::MAX, ..attempt };
        return Ok(problem
            .solve(attempt, budget)?
            .expect("a search without a step limit always decides"));
    }
    if let Some(verdict) = problem.solve(attempt, budget)? {
        return Ok(verdict);
    }
    if let Some(verdict) = problem.with_hints(budget)? {
        return Ok(verdict);
    }
    attempt.effort = u64::MAX;
    Ok(problem.solve(attempt, budget)?.expect("a search without a step limit always decides"))
}

impl Problem<'_> {
    /// Assumes more order than the level requires: session order, and real time, exactly or with a
    /// tolerance. An execution found this way satisfies the level. If there is none, nothing
    /// follows.
    fn with_hints(&self, budget: &Budget<'_>) -> Result<Option<Verdict>, Halted> {
        let holds = |verdict: &Verdict| matches!(verdict, Verdict::Holds(_));
        let effort = STEPS_PER_TXN * self.included.len() as u64;
        let hinted = Attempt { sessions: true, moments: None, effort };
        if self.respects == RequiredOrder::Nothing
            && let Some(verdict) = self.solve(hinted, budget)?.filter(holds)
        {
            return Ok(Some(verdict));
        }
        let concurrent = self.included.txns.session_count.saturating_mul(2);
        for factor in [0, 4, 16, 64] {
            let mut held = budget.hold(0)?;
            let tolerance = concurrent.saturating_mul(factor);
            let moments =
                Moments::new(self.included, &|txn| self.span(txn, tolerance), &mut held, budget)?;
            let sessions = self.respects != RequiredOrder::Nothing;
            let hinted = Attempt { sessions, moments: Some(&moments), effort };
            if let Some(verdict) = self.solve(hinted, budget)?.filter(holds) {
                return Ok(Some(verdict));
            }
        }
        Ok(None)
    }

    /// The call and return time of a transaction, with `tolerance` added to its return. If the
    /// history has no real-time order, all sessions are assumed to progress at the same rate.
    fn span(&self, txn: u32, tolerance: u32) -> (u32, u32) {
        let span = &self.included.txns.txns[txn as usize];
        let (from, until) = match self.history.order {
            Order::RealTime => (span.from.0, span.until.0),
            Order::Sessions => {
                let round =
                    self.included.number(txn).saturating_mul(self.included.txns.session_count);
                (2 * round, 2 * round + 1)
            }
        };
        (from, until.saturating_add(tolerance))
    }

    /// Searches with the given assumptions. `None` if the step limit was reached.
    fn solve(&self, attempt: Attempt<'_>, budget: &Budget<'_>) -> Result<Option<Verdict>, Halted> {
        let mut held = budget.hold(0)?;
        let included = self.included;
        let history = self.history;
        let describer = Describer { included, history };
        let Attempt { sessions, moments, .. } = attempt;
        let polygraph =
            Polygraph::new(self.shape, included, self.segments, sessions, moments, &mut held)?;
        let graph = polygraph.rows(&mut held, budget)?;
        let priority = |node| self.rank(node, &polygraph);
        let priority = polygraph.is_open().then_some(&priority as &dyn Fn(u32) -> u64);
        let order = match graph::sort(&graph, priority, budget)? {
            Sorted::Order(order) => order,
            Sorted::Stuck(stuck) => {
                let links = cycle::plainest(&graph, &stuck, &|emit| polygraph.each(emit), budget)?;
                let links: Vec<_> =
                    links.into_iter().map(|(from, to, why)| (from, to, why, None)).collect();
                let steps = join(&polygraph, &links);
                let evidence = evidence(self.segments, &steps);
                let violation = describer.cycle(name(included, &steps), &steps, &evidence);
                return Ok(Some(Verdict::Violated(Box::new(violation))));
            }
        };
        if priority.is_none() {
            let mut position = vec![0; order.len()];
            order.iter().enumerate().for_each(|(at, node)| position[*node as usize] = at as u32);
            return Ok(Some(holds(&polygraph, &position)));
        }
        let mut choices = Choices::new(&polygraph, &graph, &order, budget)?;
        match choices.run(attempt.effort) {
            Ok(Outcome::Found(position)) => Ok(Some(holds(&polygraph, &position))),
            Ok(Outcome::Refuted(cycle)) => {
                let violation = refuted(&polygraph, &choices, &cycle, &describer);
                Ok(Some(Verdict::Violated(Box::new(violation))))
            }
            Ok(Outcome::GivenUp) => Ok(None),
            Err(why) => Err(halted(why, choices.progress())),
        }
    }

    /// The probable time of a node. The better the initial order, the fewer conflicts it contains.
    fn rank(&self, node: u32, polygraph: &Polygraph<'_>) -> u64 {
        let Some(txn) = polygraph.txn(node) else { return 0 };
        // After its snapshot, a transaction commits as early as possible, so that few transactions
        // overlap.
        if node != self.shape.begin(txn) {
            return 0;
        }
        let (from, until) = self.span(txn, 0);
        let until = if until == Point::NEVER.0 { from } else { until };
        u64::from(from) + u64::from(until)
    }
}

fn holds(polygraph: &Polygraph<'_>, position: &[u32]) -> Verdict {
    let mut members: Vec<u32> = polygraph.included.members().collect();
    sort_by_key(&mut members, &|txn| position[polygraph.shape.commit(txn) as usize].into());
    let ops = members.iter().map(|txn| polygraph.included.txns.txns[*txn as usize].op).collect();
    let scope = match polygraph.shape {
        Shape::Serial => String::new(),
        Shape::Snapshot => "commit order".to_owned(),
    };
    Verdict::Holds(Witness::Orders(vec![Sequence { scope, ops }]))
}

/// Converts a cycle of nodes to a cycle of transactions. A path through auxiliary nodes becomes one
/// step.
fn join(polygraph: &Polygraph<'_>, links: &[(u32, u32, Why, Option<String>)]) -> Vec<Step> {
    let starts = |(from, _, why, _): &(u32, u32, Why, Option<String>)| {
        polygraph.txn(*from).is_some() && *why != Why::Inside
    };
    let first = links.iter().position(starts).expect("a cycle leads over transactions");
    let mut steps: Vec<Step> = Vec::new();
    let mut open: Option<(u32, Why, Option<String>)> = None;
    for (from, to, why, derived) in links[first..].iter().chain(&links[..first]) {
        if *why == Why::Inside {
            continue;
        }
        if let Some(from) = polygraph.txn(*from) {
            open = Some((from, *why, derived.clone()));
        }
        if let Some(to) = polygraph.txn(*to)
            && let Some((from, why, derived)) = open.take()
        {
            steps.push(Step { from, to, why, derived });
        }
    }
    steps
}

/// Two transactions that read and overwrote the same version have a special name.
fn name(included: &Included<'_>, steps: &[Step]) -> &'static str {
    let is_lost_update = |key: u32| {
        let known = &included.versions[key as usize];
        let source = |txn: u32| known.reads.iter().find(|read| read.0.0 == txn).map(|read| read.1);
        let writes =
            |txn: u32| known.chain.iter().chain(&known.loose).any(|writer| writer.0 == txn);
        let [one, other] = [&steps[0], &steps[1]].map(|step| step.from);
        writes(one) && writes(other) && source(one).is_some() && source(one) == source(other)
    };
    let missed = steps.iter().find_map(|step| match step.why {
        Why::ReadWrite { key, .. } => Some(key),
        _ => None,
    });
    match missed {
        Some(key) if steps.len() == 2 && is_lost_update(key) => "lost update",
        _ => anomaly(steps),
    }
}

/// Readers that prove the order of versions.
fn evidence(segments: &Segments, steps: &[Step]) -> Vec<u32> {
    let shows = |key: u32, writer: u32| {
        let indexes = segments.indexes(segments.first(key));
        let mut later = indexes.skip_while(move |index| segments.writer(*index) != writer);
        later.find_map(|index| segments.readers(index).first().copied())
    };
    let needed = steps.iter().filter_map(|step| match step.why {
        Why::WriteWrite { key } | Why::ReadWrite { key, .. } => shows(key, step.to),
        _ => None,
    });
    needed.collect()
}

/// The violation that the search found.
fn refuted(
    polygraph: &Polygraph<'_>,
    choices: &Choices<'_, '_, '_, '_>,
    cycle: &[Link],
    describer: &Describer<'_>,
) -> Violation {
    // The cycle has no reasons for its certain edges, so they are looked up.
    let mut certain: FxHashMap<(u32, u32), Why> = cycle
        .iter()
        .filter(|link| link.2.is_none())
        .map(|link| ((link.0, link.1), Why::Inside))
        .collect();
    polygraph.each(&mut |from, to, why| {
        if let Some(label) = certain.get_mut(&(from, to)) {
            *label = why;
        }
    });

    let links = cycle.iter().map(|(from, to, choice)| match choice {
        None => (*from, *to, certain[&(*from, *to)], None),
        Some(literal) => {
            let (earlier, later) = choices.meaning(*literal);
            let mut why = Why::Inside;
            polygraph.each_of_choice(earlier, later, &mut |a, b, reason| {
                if (a, b) == (*from, *to) {
                    why = reason;
                }
            });
            let proof = choices.proof_of(*literal).filter(|proof| proof.clauses.is_empty());
            let contrary = proof.map(|proof| round(polygraph, &proof.cycle, describer));
            (
                *from,
                *to,
                why,
                Some(forced(polygraph, earlier, later, contrary.as_deref(), describer)),
            )
        }
    });
    let steps = join(polygraph, &links.collect::<Vec<_>>());

    let all = choices.cycles_of(cycle);
    let nodes = all.iter().flat_map(|(from, to, _)| [*from, *to]);
    let participants: Vec<u32> = nodes.filter_map(|node| polygraph.txn(node)).collect();
    describer.cycle(name(polygraph.included, &steps), &steps, &participants)
}

/// Explains why a run precedes another although no read shows it.
fn forced(
    polygraph: &Polygraph<'_>,
    earlier: u32,
    later: u32,
    contrary: Option<&str>,
    describer: &Describer<'_>,
) -> String {
    let segments = polygraph.segments;
    let key = describer.key(segments.key_of(earlier));
    let earlier = describer.name(segments.writer(segments.tail(earlier)));
    let later = describer.name(segments.head(later));
    match contrary {
        Some(round) => format!(
            "the write of {earlier} at {key} comes before that of {later}, because the opposite order leads to a cycle: {round}"
        ),
        None => format!(
            "the write of {earlier} at {key} comes before that of {later}, because the opposite order is impossible"
        ),
    }
}

/// The transactions of a cycle, in order.
fn round(polygraph: &Polygraph<'_>, cycle: &[Link], describer: &Describer<'_>) -> String {
    let mut txns: Vec<u32> = cycle.iter().filter_map(|(from, ..)| polygraph.txn(*from)).collect();
    txns.dedup();
    let names: Vec<String> = txns.iter().map(|txn| describer.name(*txn)).collect();
    names.join(" → ")
}

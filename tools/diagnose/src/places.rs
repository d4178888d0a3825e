//! Measures the time that each place uses by itself, and finds the places where it has risen.
//!
//! **Problem.** The duration of a span includes everything that it calls. And one name often stands
//! for requests that differ a lot, such as all pages of a site. **Idea.** Compare the *own time* of
//! spans: the part that no call covers. A bad span adds evidence to its place, and a good one takes
//! some away. The run of spans with the highest sum is the time of the trouble (Page's CUSUM). It
//! counts spans and not seconds, so it works for any traffic.

use crate::span::{Name, ServiceOperation, Span};
use std::collections::BTreeMap;
use std::ops::Range;

/// A span is slow if it exceeds the 95th percentile from before the incident by this factor.
const SLOW_FACTOR: u64 = 2;
/// A percentile of few spans is often too low. So the factor grows by this number, divided by their
/// number.
const FEW_SPANS: u64 = 20;
/// A slow span must also be at least this much longer.
const SLOW_MIN_NS: u64 = 2_000_000;
/// The evidence of a failure, and the most for a slow span. A good span counts -1, so a tenth of
/// failures adds up.
const EVIDENCE_MAX: f64 = 10.0;
/// A failure weighs as much as this delay.
const FAILURE_NS: u64 = 1_000_000_000;
/// Good spans that are assumed for each place, so that one outlier of a rare operation does not
/// look like its mean.
const ASSUMED_SPANS: u64 = 2;

/// A place: an operation, and the service that it calls if it is the client's side of a call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct OperationAndCallee {
    pub(crate) operation: ServiceOperation,
    pub(crate) callee: Option<Name>,
}

/// What a span says about its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// It is bad if it is slow.
    Timed,
    /// It is bad because it failed.
    Failure,
    /// It has one of the usual errors. Its time says nothing either: such an error can be a
    /// timeout.
    Ignored,
}

/// What the times of successful spans were like before the incident.
pub(crate) struct Baseline {
    pub(crate) median_ns: u64,
    /// Longer ones are slow.
    pub(crate) slow_ns: u64,
}

impl Baseline {
    /// `None` if there are no times.
    pub(crate) fn of(mut times_ns: Vec<u64>) -> Option<Baseline> {
        let count = times_ns.len();
        if count == 0 {
            return None;
        }
        let median_ns = *times_ns.select_nth_unstable(count / 2).1;
        let high_ns = *times_ns.select_nth_unstable(count * 95 / 100).1;
        let margin_ns = high_ns.saturating_mul(FEW_SPANS) / count as u64;
        let slow_ns = high_ns.saturating_mul(SLOW_FACTOR).saturating_add(margin_ns);
        Some(Baseline { median_ns, slow_ns: slow_ns.max(high_ns.saturating_add(SLOW_MIN_NS)) })
    }
}

/// The worst run of spans of a place.
pub(crate) struct Trouble {
    pub(crate) place: OperationAndCallee,
    /// From the start of its first bad span to just after the start of the last one.
    pub(crate) time: Range<u64>,
    /// The positions of its bad spans, in the order of their start. Never empty.
    pub(crate) bad: Vec<usize>,
    /// How sure it is that this is no coincidence.
    pub(crate) evidence: f64,
    /// How much the bad spans add to the mean own time of the place.
    pub(crate) rise_ns: u64,
    /// The median own time before the incident; 0 if there were no spans.
    pub(crate) usual_ns: u64,
}

/// All spans by their place.
pub(crate) struct Places<'a> {
    spans: &'a [Span],
    own_ns: Vec<u64>,
    /// In the order of their start.
    positions: BTreeMap<OperationAndCallee, Vec<usize>>,
}

impl<'a> Places<'a> {
    /// The spans are sorted by trace and start.
    pub(crate) fn new(spans: &'a [Span], parents: &[Option<u32>]) -> Places<'a> {
        let mut positions: BTreeMap<OperationAndCallee, Vec<usize>> = BTreeMap::new();
        for (at, callee) in callees(spans, parents).into_iter().enumerate() {
            positions
                .entry(OperationAndCallee { operation: spans[at].place, callee })
                .or_default()
                .push(at);
        }
        for all in positions.values_mut() {
            all.sort_unstable_by_key(|at| spans[*at].start_ns);
        }
        Places { spans, own_ns: own_ns(spans, parents), positions }
    }

    pub(crate) fn own_ns(&self, at: usize) -> u64 {
        self.own_ns[at]
    }

    /// The spans of a place that start in this time.
    pub(crate) fn during(&self, place: OperationAndCallee, time: &Range<u64>) -> &[usize] {
        let all = &self.positions[&place];
        let before = |ns: u64| all.partition_point(|at| self.spans[*at].start_ns < ns);
        &all[before(time.start)..before(time.end.max(time.start))]
    }

    /// The trouble of each place that has a bad span in `time`, compared with the spans that end
    /// before `healthy_end`. `roles` has an entry for each span.
    pub(crate) fn troubles(
        &self,
        healthy_end: u64,
        time: &Range<u64>,
        roles: &[Role],
    ) -> Vec<Trouble> {
        self.positions
            .keys()
            .filter_map(|place| self.trouble(*place, healthy_end, time, roles))
            .collect()
    }

    fn trouble(
        &self,
        place: OperationAndCallee,
        healthy_end: u64,
        time: &Range<u64>,
        roles: &[Role],
    ) -> Option<Trouble> {
        let is_healthy =
            |at: &&usize| self.spans[**at].end_ns() < healthy_end && !self.spans[**at].is_error;
        let healthy = self.during(place, &(0..healthy_end)).iter().filter(is_healthy);
        let baseline = Baseline::of(healthy.map(|at| self.own_ns[*at]).collect());
        let evidence = |at: &usize| match &baseline {
            _ if roles[*at] == Role::Failure => EVIDENCE_MAX,
            _ if roles[*at] == Role::Ignored => 0.0,
            // Each doubling adds one, so a few very slow spans are enough.
            Some(usual) if self.own_ns[*at] > usual.slow_ns => {
                (1.0 + (self.own_ns[*at] as f64 / usual.slow_ns as f64).log2()).min(EVIDENCE_MAX)
            }
            _ => -1.0,
        };
        let all = self.during(place, time);
        let (run, sum) = best_run(all.iter().map(evidence))?;
        let run = &all[run];
        let is_bad = |at: &usize| evidence(at) > 0.0;
        // A lone outlier shortly before the trouble is part of the run, but not its beginning.
        let first = run.windows(2).position(|two| two.iter().all(is_bad)).unwrap_or(0);
        let bad: Vec<usize> = run[first..].iter().copied().filter(is_bad).collect();
        let usual_ns = baseline.as_ref().map_or(0, |usual| usual.median_ns);
        let added_ns = |at: &usize| {
            let delay_ns = self.own_ns[*at].saturating_sub(usual_ns);
            if roles[*at] == Role::Failure { delay_ns.max(FAILURE_NS) } else { delay_ns }
        };
        let rise_ns = bad.iter().map(added_ns).fold(0, u64::saturating_add)
            / (all.len() as u64 + ASSUMED_SPANS);
        let time =
            self.spans[*bad.first()?].start_ns..self.spans[*bad.last()?].start_ns.saturating_add(1);
        Some(Trouble { place, time, bad, evidence: sum, rise_ns, usual_ns })
    }
}

/// The consecutive values with the highest sum, and this sum (Kadane's algorithm). `None` if no
/// value is positive.
pub(crate) fn best_run(values: impl Iterator<Item = f64>) -> Option<(Range<usize>, f64)> {
    let mut best: Option<(Range<usize>, f64)> = None;
    let mut first = 0;
    let mut sum = 0.0;
    for (at, value) in values.enumerate() {
        sum += value;
        if sum <= 0.0 {
            first = at + 1;
            sum = 0.0;
        } else if best.as_ref().is_none_or(|(_, highest)| sum > *highest) {
            best = Some((first..at + 1, sum));
        }
    }
    best
}

/// For each span, the part of its duration that no span below it covers.
fn own_ns(spans: &[Span], parents: &[Option<u32>]) -> Vec<u64> {
    let mut own_ns: Vec<u64> = spans.iter().map(|span| span.duration_ns).collect();
    let mut covered_until: Vec<u64> = spans.iter().map(|span| span.start_ns).collect();
    let mut cover = |outer: usize, inner: &Span| {
        let from = inner.start_ns.max(covered_until[outer]);
        let to = inner.end_ns().min(spans[outer].end_ns());
        own_ns[outer] -= to.saturating_sub(from);
        covered_until[outer] = covered_until[outer].max(to);
    };
    // For each span, the child so far that ends last.
    let mut last_children: Vec<Option<u32>> = vec![None; spans.len()];
    for (at, span) in spans.iter().enumerate() {
        let Some(parent) = parents[at].map(|parent| parent as usize) else { continue };
        cover(parent, span);
        let sibling = last_children[parent].map(|sibling| sibling as usize);
        // Asynchronous code often records a call beside the span that waits for it, and not below
        // it.
        if let Some(sibling) =
            sibling.filter(|sibling| spans[*sibling].place.service == span.place.service)
        {
            cover(sibling, span);
        }
        if sibling.is_none_or(|sibling| spans[sibling].end_ns() < span.end_ns()) {
            last_children[parent] = Some(at as u32);
        }
    }
    own_ns
}

/// For each span that is the client's side of a call, the service that it calls. Not all traces
/// have the kind of a span, so the shape decides: its parent is in the same service, and its only
/// child is in another one.
fn callees(spans: &[Span], parents: &[Option<u32>]) -> Vec<Option<Name>> {
    let service = |at: u32| spans[at as usize].place.service;
    let mut callees = vec![None; spans.len()];
    let mut has_child = vec![false; spans.len()];
    for (span, parent) in spans.iter().zip(parents) {
        let Some(caller) = *parent else { continue };
        let is_first = !std::mem::replace(&mut has_child[caller as usize], true);
        let is_inner =
            parents[caller as usize].is_some_and(|outer| service(outer) == service(caller));
        let is_call = is_first && is_inner && span.place.service != service(caller);
        callees[caller as usize] = is_call.then_some(span.place.service);
    }
    callees
}

//! Finds where an incident began, and what keeps it alive.
//!
//! **Problem.** In a cascade, every service reports errors, and the loudest one is rarely the
//! cause. **Idea.** A span that only waits for a slow call, or fails because of a bad one, is a
//! consequence. What remains are the places where trouble begins ([`crate::places`]), and
//! [`crate::origins`] ranks them. **Invariant.** Without a healthy time before, or with few
//! requests, there is no answer, but the reason why.

use crate::clocks;
use crate::errors;
use crate::incident::{self, REQUESTS_MIN};
use crate::metrics::Metrics;
use crate::origins::{self, Origin};
use crate::places::{Baseline, Places, Role};
use crate::saturation::{self, Saturation, Times};
use crate::span::{ServiceOperation, Span, Spans};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

/// Calls count as amplified if their number per request reaches this percentage of the usual one.
const AMPLIFIED_PERCENT: u64 = 150;

/// Calls that are repeated, and so add to an overload.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Amplification {
    pub caller: String,
    pub callee: String,
    /// Calls for each request of the caller, before the incident and during it.
    pub usual: f64,
    pub now: f64,
}

/// A kind of request that users noticed.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Affected {
    pub place: String,
    pub requests: u64,
    pub bad: u64,
}

/// What happened.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Diagnosis {
    /// Since the first span, in seconds.
    pub from_s: f64,
    pub to_s: f64,
    /// The most affected ones first.
    pub affected: Vec<Affected>,
    /// The first one is the most likely cause. Empty only if there is a `bottleneck`.
    pub origins: Vec<Origin>,
    /// The saturated resource that explains the first origin.
    pub bottleneck: Option<Saturation>,
    /// All resources that became saturated, the earliest first.
    pub saturated: Vec<Saturation>,
    /// How many resources have metrics from before the incident and from during it.
    pub compared_resources: usize,
    /// The strongest one first.
    pub amplifications: Vec<Amplification>,
    /// The services in the order in which they should return: callees before callers.
    pub order: Vec<String>,
}

/// Why there is no diagnosis.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unknown {
    #[error("there are no spans")]
    NoSpans,
    #[error("nothing unusual: no time with more failed or slow requests than the rest")]
    Healthy,
    #[error(
        "the traces begin during the incident ({0} requests before it), so there is nothing to compare with: add earlier ones"
    )]
    NoBaseline(usize),
    #[error("there are only {0} requests during the incident: add more traces")]
    TooFew(usize),
    #[error(
        "no service was unusually slow or failed in this time: the cause is outside of the traces"
    )]
    Outside,
}

/// Finds the cause of the incident in these spans and metrics. `window` is its time since the first
/// span, in seconds; otherwise, the diagnosis finds it.
///
/// # Errors
/// Why it does not know.
pub fn diagnose(
    spans: &mut Spans,
    metrics: &Metrics,
    window: Option<&Range<f64>>,
) -> Result<Diagnosis, Unknown> {
    sort_and_correct(&mut spans.all);
    let spans = &*spans;
    let start = spans.all.iter().map(|span| span.start_ns).min().ok_or(Unknown::NoSpans)?;
    let parents = parents(&spans.all);

    // The parent of a span can be missing. If none has begun a trace, all parents are outside of
    // the data.
    let has_beginnings = spans.all.iter().any(|span| span.parent == 0);
    let is_root =
        |at: usize| if has_beginnings { spans.all[at].parent == 0 } else { parents[at].is_none() };
    let roots: Vec<&Span> =
        (0..spans.all.len()).filter(|at| is_root(*at)).map(|at| &spans.all[at]).collect();
    let places = Places::new(&spans.all, &parents);

    let window = match window {
        Some(Range { start: from, end: to }) => {
            start + (from * 1e9) as u64..start + (to * 1e9) as u64
        }
        None => {
            let is_unusual = errors::unusual(&spans.all, &(0..u64::MAX), None);
            // A failure that no user notices is no incident.
            let roles = roles(&spans.all, &is_unusual, is_root);
            incident::find(&places, &roots, &roles).ok_or_else(|| why_no_incident(&roots))?
        }
    };

    let before = roots.iter().filter(|root| root.start_ns < window.start).count();
    if before < REQUESTS_MIN {
        return Err(Unknown::NoBaseline(before));
    }
    let during = roots.iter().filter(|root| window.contains(&root.start_ns)).count();
    if during < REQUESTS_MIN {
        return Err(Unknown::TooFew(during));
    }

    // A slow span can have begun before the first request that was noticed.
    let searched = window.start.saturating_sub((window.end - window.start) / 10)..window.end;
    let is_unusual = errors::unusual(&spans.all, &searched, Some(window.start));
    let is_bad = bad_spans(&spans.all, &is_unusual, window.start);
    let has_bad_child = has_bad_child(&parents, &is_bad);
    // A span that fails because of a bad call is a consequence.
    let roles = roles(&spans.all, &is_unusual, |at| !has_bad_child[at]);
    let troubles = places.troubles(window.start, &searched, &roles);

    let origins = origins::rank(spans, &places, troubles, start);
    let order = order(spans, &parents);
    let first = origins.first();

    let ms = |ns: u64| ns / 1_000_000;
    let trouble = first.map_or(window.start, |first| start + (first.since_s * 1e9) as u64);
    let times = Times {
        first_span: ms(start),
        incident: ms(window.start)..ms(window.end),
        trouble: ms(trouble),
    };
    let (saturated, compared_resources) = saturation::find(metrics, &times, &order);
    let bottleneck =
        saturation::bottleneck(&saturated, first.map(|first| &*first.service)).cloned();
    if origins.is_empty() && bottleneck.is_none() {
        return Err(Unknown::Outside);
    }

    let seconds = |at: u64| at.saturating_sub(start) as f64 / 1e9;
    Ok(Diagnosis {
        from_s: seconds(window.start),
        to_s: seconds(window.end),
        affected: affected(spans, is_root, &window, &is_bad),
        origins,
        bottleneck,
        saturated,
        compared_resources,
        amplifications: amplifications(spans, &parents, &window),
        order,
    })
}

/// Sorts the spans by trace and time, with corrected clocks.
fn sort_and_correct(spans: &mut [Span]) {
    let sort =
        |all: &mut [Span]| all.sort_unstable_by_key(|span| (span.trace, span.start_ns, span.id));
    sort(spans);

    let callers = parents(spans);
    if clocks::correct(spans, &callers) {
        sort(spans);
    }
}

/// The position of each span's parent. The spans are sorted by trace.
fn parents(spans: &[Span]) -> Vec<Option<u32>> {
    let mut parents = Vec::with_capacity(spans.len());
    let mut places: HashMap<u64, u32> = HashMap::new();
    let mut first = 0;
    for trace in spans.chunk_by(|left, right| left.trace == right.trace) {
        places.clear();
        places.extend(trace.iter().enumerate().map(|(at, span)| (span.id, (first + at) as u32)));
        let known =
            |span: &Span| places.get(&span.parent).copied().filter(|_| span.parent != span.id);
        parents.extend(trace.iter().map(known));
        first += trace.len();
    }
    parents
}

/// The whole durations of each operation before `end`.
fn usual(spans: &[Span], end: u64) -> HashMap<ServiceOperation, Baseline> {
    let mut durations: HashMap<ServiceOperation, Vec<u64>> = HashMap::new();
    for span in spans.iter().filter(|span| span.end_ns() < end && !span.is_error) {
        durations.entry(span.place).or_default().push(span.duration_ns);
    }
    durations.into_iter().filter_map(|(place, all)| Some((place, Baseline::of(all)?))).collect()
}

/// For each span, whether it has an unusual error, or succeeded more slowly than those before
/// `healthy_end`.
fn bad_spans(spans: &[Span], is_unusual: &[bool], healthy_end: u64) -> Vec<bool> {
    let usual = usual(spans, healthy_end);
    let is_slow =
        |span: &Span| usual.get(&span.place).is_some_and(|usual| span.duration_ns > usual.slow_ns);
    let is_bad = |(span, is_unusual): (&Span, &bool)| {
        if span.is_error { *is_unusual } else { is_slow(span) }
    };
    spans.iter().zip(is_unusual).map(is_bad).collect()
}

fn has_bad_child(parents: &[Option<u32>], is_bad: &[bool]) -> Vec<bool> {
    let mut has_bad_child = vec![false; parents.len()];
    for (parent, is_bad) in parents.iter().zip(is_bad) {
        if let Some(parent) = parent {
            has_bad_child[*parent as usize] |= is_bad;
        }
    }
    has_bad_child
}

/// The role of each span. An unusual error is a failure if `is_to_blame` accepts its position.
fn roles(spans: &[Span], is_unusual: &[bool], is_to_blame: impl Fn(usize) -> bool) -> Vec<Role> {
    let role = |at: usize| match (spans[at].is_error, is_unusual[at]) {
        (true, false) => Role::Ignored,
        (true, true) if is_to_blame(at) => Role::Failure,
        _ => Role::Timed,
    };
    (0..spans.len()).map(role).collect()
}

/// If nothing changes but most requests fail, the traces lie entirely within the incident.
fn why_no_incident(roots: &[&Span]) -> Unknown {
    let failed = roots.iter().filter(|root| root.is_error).count();
    if failed * 2 > roots.len() { Unknown::NoBaseline(0) } else { Unknown::Healthy }
}

fn affected(
    spans: &Spans,
    is_root: impl Fn(usize) -> bool,
    window: &Range<u64>,
    is_bad: &[bool],
) -> Vec<Affected> {
    let mut counts: BTreeMap<ServiceOperation, (u64, u64)> = BTreeMap::new();
    for (at, span) in spans.all.iter().enumerate() {
        if is_root(at) && window.contains(&span.start_ns) {
            let (requests, bad) = counts.entry(span.place).or_default();
            *requests += 1;
            *bad += u64::from(is_bad[at]);
        }
    }

    let mut affected: Vec<Affected> = counts
        .into_iter()
        .filter(|(_, (_, bad))| *bad > 0)
        .map(|(place, (requests, bad))| Affected { place: spans.name(place), requests, bad })
        .collect();
    affected.sort_by_key(|affected| std::cmp::Reverse(affected.bad * 1_000 / affected.requests));
    affected
}

/// Calls of the same place by the same span are attempts of one request.
fn amplifications(
    spans: &Spans,
    parents: &[Option<u32>],
    window: &Range<u64>,
) -> Vec<Amplification> {
    // For each caller and callee: the calls and the requests, before and during the incident.
    let mut edges: BTreeMap<(ServiceOperation, ServiceOperation), [(u64, u64); 2]> =
        BTreeMap::new();
    let mut seen: HashSet<(u32, ServiceOperation)> = HashSet::new();
    for (span, parent) in spans.all.iter().zip(parents) {
        let Some(parent) = parent else { continue };
        let caller = &spans.all[*parent as usize];
        let phase = match caller.start_ns {
            at if at < window.start => 0,
            at if at < window.end => 1,
            _ => continue,
        };

        let (calls, requests) = &mut edges.entry((caller.place, span.place)).or_default()[phase];
        *calls += 1;
        *requests += u64::from(seen.insert((*parent, span.place)));
    }

    let mut found = Vec::new();
    // The ratios are in percent.
    for ((caller, callee), [(usual_calls, usual_requests), (calls, requests)]) in edges {
        if usual_requests == 0 || requests < REQUESTS_MIN as u64 {
            continue;
        }
        let usual = usual_calls * 100 / usual_requests;
        let now = calls * 100 / requests;
        if now * 100 >= usual * AMPLIFIED_PERCENT {
            let caller = spans.name(caller);
            let callee = spans.name(callee);
            found.push(Amplification {
                caller,
                callee,
                usual: usual as f64 / 100.0,
                now: now as f64 / 100.0,
            });
        }
    }

    found.sort_by(|left, right| right.now.total_cmp(&left.now));
    found
}

/// The services, each one after those that it calls. In a cycle, the order is arbitrary.
fn order(spans: &Spans, parents: &[Option<u32>]) -> Vec<String> {
    let mut callees: BTreeMap<u32, HashSet<u32>> = BTreeMap::new();
    for (span, parent) in spans.all.iter().zip(parents) {
        callees.entry(span.place.service).or_default();
        let caller = parent.map(|parent| spans.all[parent as usize].place.service);
        if let Some(caller) = caller.filter(|caller| *caller != span.place.service) {
            callees.entry(caller).or_default().insert(span.place.service);
        }
    }
    let mut order: Vec<u32> = Vec::new();
    while order.len() < callees.len() {
        let is_left = |service: &u32| !order.contains(service);
        let is_ready = |service: &&u32| callees[*service].iter().all(|callee| !is_left(callee));
        let left: Vec<&u32> = callees.keys().filter(|service| is_left(service)).collect();
        let ready: Vec<u32> = left.iter().copied().filter(is_ready).copied().collect();
        match ready.as_slice() {
            [] => order.push(*left[0]),
            ready => order.extend(ready),
        }
    }
    order.into_iter().map(|service| spans.names.name(service).to_owned()).collect()
}

#[cfg(test)]
mod tests;

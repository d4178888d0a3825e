//! Decides which of the places in trouble is the cause.
//!
//! **Idea.** The service whose own time rose most is the cause, unless another place was clearly in
//! trouble before it: in a cascade, those that wait for the cause can suffer more than the cause
//! itself.

use crate::places::{Places, Trouble};
use crate::span::{Name, Spans};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The evidence that an origin needs.
const EVIDENCE_MIN: f64 = 12.0;
/// A slow call counts fully for the callee, and with this percentage for the caller. So the caller
/// is the cause only if it has more trouble than this call.
const CALLER_PERCENT: u64 = 75;
/// A place followed another one if this many pairs of its bad spans would have fit between their
/// beginnings.
const FOLLOWED_PAIRS: f64 = 5.0;
/// A place does not explain a rise that is this many times larger than its own.
const FOLLOWED_RISE_FACTOR: u64 = 50;
/// Number of bad spans from which the latency is computed.
const FIRST: usize = 50;
/// Origins and traces in the result.
const SHOWN_MAX: usize = 5;

/// Where trouble began.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Origin {
    /// `service: operation`. For the time between a call and its callee,
    /// `service: operation → callee`.
    pub place: String,
    /// The service to look at. For a call, it is the caller or the callee.
    pub service: String,
    /// Since the first span, in seconds.
    pub since_s: f64,
    /// Spans here that failed or were slow by themselves.
    pub bad_spans: u64,
    /// How many of them failed.
    pub errors: u64,
    /// The median own time before the incident and of the first bad spans, in milliseconds.
    pub usual_ms: f64,
    pub bad_ms: f64,
    /// The first traces with such a span.
    pub traces: Vec<String>,
}

/// The origins, the most likely cause first. `start` is the time of the first span.
pub(crate) fn rank(
    spans: &Spans,
    places: &Places<'_>,
    mut troubles: Vec<Trouble>,
    start: u64,
) -> Vec<Origin> {
    // Weak evidence counts here, too: a starved service is a little slow in many places.
    let rises_ns = rises_ns(&troubles);
    let suspect = |trouble: &Trouble| {
        let caller = trouble.place.operation.service;
        trouble
            .place
            .callee
            .filter(|callee| rises_ns[callee] >= rises_ns[&caller])
            .unwrap_or(caller)
    };
    troubles.retain(|trouble| trouble.evidence >= EVIDENCE_MIN);
    troubles.sort_by_key(|trouble| Reverse((rises_ns[&suspect(trouble)], trouble.rise_ns)));
    let Some(worst) = troubles.first() else { return Vec::new() };
    let earlier = (0..troubles.len()).filter(|at| has_followed(places, worst, &troubles[*at]));
    if let Some(first) = earlier.min_by_key(|at| troubles[*at].time.start) {
        troubles[..=first].rotate_right(1);
    }
    let shown = troubles.iter().take(SHOWN_MAX);
    shown.map(|trouble| describe(spans, places, trouble, suspect(trouble), start)).collect()
}

/// Whether `later` was clearly still well when `earlier` began, and can be its consequence.
fn has_followed(places: &Places<'_>, later: &Trouble, earlier: &Trouble) -> bool {
    // Trouble begins with two bad spans in a row. If few spans are bad, this takes a while by mere
    // chance.
    let bad_share = later.bad.len() as f64 / places.during(later.place, &later.time).len() as f64;
    let between = places.during(later.place, &(earlier.time.start..later.time.start));
    between.len() as f64 * bad_share * bad_share >= FOLLOWED_PAIRS
        && earlier.time.end > later.time.start
        && earlier.rise_ns >= later.rise_ns / FOLLOWED_RISE_FACTOR
}

/// How much the own time of each service rose.
fn rises_ns(troubles: &[Trouble]) -> BTreeMap<Name, u64> {
    let mut rises_ns: BTreeMap<Name, u64> = BTreeMap::new();
    let mut add = |service: Name, rise_ns: u64| {
        let sum = rises_ns.entry(service).or_default();
        *sum = sum.saturating_add(rise_ns);
    };
    for Trouble { place, rise_ns, .. } in troubles {
        add(place.callee.unwrap_or(place.operation.service), *rise_ns);
        if place.callee.is_some() {
            add(place.operation.service, rise_ns / 100 * CALLER_PERCENT);
        }
    }
    rises_ns
}

fn describe(
    spans: &Spans,
    places: &Places<'_>,
    trouble: &Trouble,
    service: Name,
    start: u64,
) -> Origin {
    // Later ones can be very short, because an overloaded service refuses them.
    let mut own_ns: Vec<u64> =
        trouble.bad.iter().take(FIRST).map(|at| places.own_ns(*at)).collect();
    own_ns.sort_unstable();
    let bad = trouble.bad.iter().map(|at| &spans.all[*at]);
    let mut traces: Vec<u128> = bad.clone().map(|span| span.trace).collect();
    traces.dedup();
    let operation = spans.name(trouble.place.operation);
    Origin {
        place: match trouble.place.callee {
            Some(callee) => format!("{operation} → {}", spans.names.name(callee)),
            None => operation,
        },
        service: spans.names.name(service).to_owned(),
        since_s: trouble.time.start.saturating_sub(start) as f64 / 1e9,
        bad_spans: trouble.bad.len() as u64,
        errors: bad.filter(|span| span.is_error).count() as u64,
        usual_ms: trouble.usual_ns as f64 / 1e6,
        bad_ms: own_ns[own_ns.len() / 2] as f64 / 1e6,
        traces: traces.iter().take(SHOWN_MAX).map(|trace| format!("{trace:032x}")).collect(),
    }
}

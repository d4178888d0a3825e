//! Corrects the clocks of services.
//!
//! **Problem.** Each service measures time with its own clock. If one is wrong by seconds, a
//! consequence can look older than its cause. **Idea.** No call begins before its caller. A span
//! that does was measured with a clock that is behind, by at least this time. If nearly all calls
//! of a service begin after their callers have ended, its clock is ahead. Messages that wait in a
//! queue look alike, but the shortest of their delays is short.

use crate::span::{Name, Span};
use std::collections::HashMap;

/// Percentage of calls that must begin after their callers have ended, for a clock to count as
/// ahead.
const LATE_PERCENT: usize = 95;
/// Fewer calls say nothing about a clock.
const CALLS_MIN: usize = 20;
const UNKNOWN: i64 = i64::MIN;

/// A caller and a service that it calls.
type Pair = (Name, Name);

/// Moves spans to the time at which they began by the clock of the first service in their trace.
/// Returns whether any was moved.
pub(crate) fn correct(spans: &mut [Span], parents: &[Option<u32>]) -> bool {
    let ahead_ns = ahead_ns(spans, parents);
    let mut shifts_ns = vec![UNKNOWN; spans.len()];
    let mut path = Vec::new();
    for at in 0..spans.len() {
        let mut top = at;
        while shifts_ns[top] == UNKNOWN {
            // Marks the span, in case that its callers form a cycle.
            shifts_ns[top] = 0;
            let Some(parent) = parents[top] else { break };
            path.push(top);
            top = parent as usize;
        }
        while let Some(at) = path.pop() {
            let parent = parents[at].expect("spans without a caller end the path") as usize;
            shifts_ns[at] = shift_ns(&spans[at], &spans[parent], shifts_ns[parent], &ahead_ns);
        }
    }
    for (span, shift_ns) in spans.iter_mut().zip(&shifts_ns) {
        span.start_ns = span.start_ns.saturating_add_signed(*shift_ns);
    }
    shifts_ns.iter().any(|shift_ns| *shift_ns != 0)
}

fn shift_ns(
    span: &Span,
    caller: &Span,
    caller_shift_ns: i64,
    ahead_ns: &HashMap<Pair, i64>,
) -> i64 {
    if span.place.service == caller.place.service {
        return caller_shift_ns;
    }
    let ahead_ns =
        ahead_ns.get(&(caller.place.service, span.place.service)).copied().unwrap_or_default();
    let caller_start = caller.start_ns.saturating_add_signed(caller_shift_ns);
    let lag_ns = lag_ns(span.start_ns.saturating_add_signed(-ahead_ns), caller_start);
    (-lag_ns).max(0) - ahead_ns
}

/// How far `later` is behind `earlier`.
fn lag_ns(later: u64, earlier: u64) -> i64 {
    later.wrapping_sub(earlier).cast_signed()
}

/// How far the clocks of services are ahead of those of their callers.
fn ahead_ns(spans: &[Span], parents: &[Option<u32>]) -> HashMap<Pair, i64> {
    let mut calls: HashMap<Pair, (usize, Vec<i64>)> = HashMap::new();
    for (span, parent) in spans.iter().zip(parents) {
        let Some(caller) = parent.map(|parent| &spans[parent as usize]) else { continue };
        if caller.place.service != span.place.service {
            let (late, lags_ns) =
                calls.entry((caller.place.service, span.place.service)).or_default();
            *late += usize::from(span.start_ns > caller.start_ns + caller.duration_ns);
            lags_ns.push(lag_ns(span.start_ns, caller.start_ns));
        }
    }
    let is_ahead = |late: usize, all: usize| all >= CALLS_MIN && late * 100 >= all * LATE_PERCENT;
    let calls = calls.into_iter().filter(|(_, (late, lags_ns))| is_ahead(*late, lags_ns.len()));
    let shortest = |mut lags_ns: Vec<i64>| {
        let rank = lags_ns.len() * (100 - LATE_PERCENT) / 100;
        *lags_ns.select_nth_unstable(rank).1
    };
    calls.map(|(pair, (_, lags_ns))| (pair, shortest(lags_ns).max(0))).collect()
}

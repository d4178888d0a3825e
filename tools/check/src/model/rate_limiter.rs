//! A rate limiter, or many of them by key.

use super::{Interner, Model, UnsupportedOp};
use crate::history::{Op, Outcome, Value};

/// Admits a limited total cost per time window. Times and costs are integers in any unit.
///
/// | operation | input | output |
/// |---|---|---|
/// | `allow` (`acquire`, `try-acquire`, `request`, `take`) | the request: see below | `true` or `false` |
///
/// A request is a map with `now`, `limit`, `window`, and optionally `cost` (default 1), `key` and
/// `algorithm`; or `[now limit window]`. If the model has default limits ([`RateLimiter::new`]),
/// the request can also be `now` or `[key now]`. All requests with the same key have the same
/// limits. Only the time in the request counts, not the clock of the history. Time never goes back:
/// a request with an earlier time than the last admitted one counts as if it had the time of that
/// one.
///
/// A request is admitted exactly if its cost fits at its time. The algorithms are:
/// - `sliding-window` (default): the total cost admitted after `now - window`, including this
///   request, is at most `limit`.
/// - `fixed-window`: windows start at multiples of `window`. The total cost admitted in the current
///   window, including this request, is at most `limit`.
/// - `token-bucket`: the bucket holds up to `limit` tokens and is initially full. It gains `limit`
///   tokens per `window`, evenly distributed. The request removes as many tokens as its cost, if
///   there are enough.
#[derive(Clone, Debug, Default)]
pub struct RateLimiter {
    objects: Interner,
    /// The limits of requests without limits of their own.
    default: Option<Rule>,
    rules: Vec<Rule>,
}

/// How to decide requests.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Algorithm {
    /// Counts what was admitted within the last `window`.
    SlidingWindow,
    /// Counts what was admitted since the last multiple of `window`.
    FixedWindow,
    /// Removes tokens from a bucket that is refilled evenly.
    TokenBucket,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Rule {
    algorithm: Algorithm,
    limit: i64,
    window: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimiterCall {
    object: u32,
    now: i64,
    cost: i64,
    admitted: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Usage {
    /// The time of the last admitted request.
    last: Option<i64>,
    /// Sliding window: time and cost of the requests that may still count, oldest first.
    admitted: Box<[(i64, i64)]>,
    /// Fixed window: the cost admitted in the window of `last`. Token bucket: the number of missing
    /// tokens at time `last`, multiplied by the window.
    used: i128,
}

impl Usage {
    /// The state after a request with this cost, if it is admitted.
    fn admit(&self, rule: Rule, now: i64, cost: i64) -> Option<Usage> {
        let now = self.last.map_or(now, |last| now.max(last));
        let limit = i128::from(rule.limit);
        let window = i128::from(rule.window);
        let cost_wide = i128::from(cost);
        let last = Some(now);
        match rule.algorithm {
            Algorithm::SlidingWindow => {
                let counts = |(at, _): &(i64, i64)| i128::from(*at) > i128::from(now) - window;
                let still = self.admitted.iter().copied().filter(counts);
                let used: i128 = still.clone().map(|(_, cost)| i128::from(cost)).sum();
                let admitted = still.chain([(now, cost)]).collect();
                (used + cost_wide <= limit).then_some(Usage { last, admitted, used: 0 })
            }
            Algorithm::FixedWindow => {
                let is_same = self.last.is_some_and(|last| {
                    last.div_euclid(rule.window) == now.div_euclid(rule.window)
                });
                let used = if is_same { self.used } else { 0 } + cost_wide;
                (used <= limit).then_some(Usage { last, admitted: Box::default(), used })
            }
            Algorithm::TokenBucket => {
                let passed = self.last.map_or(0, |last| i128::from(now) - i128::from(last));
                let used = (self.used - passed * limit).max(0) + cost_wide * window;
                (used <= limit * window).then_some(Usage { last, admitted: Box::default(), used })
            }
        }
    }
}

struct Request<'a> {
    key: &'a Value,
    now: i64,
    cost: i64,
    rule: Option<Rule>,
}

const REQUEST: &str = "{:now t :limit n :window t} or [now limit window], with positive limits";

impl RateLimiter {
    /// A model with default limits.
    ///
    /// # Panics
    /// If `window` is not positive or `limit` is negative.
    pub fn new(algorithm: Algorithm, limit: i64, window: i64) -> Self {
        assert!(window > 0 && limit >= 0, "a limit of {limit} per {window} is not valid");
        RateLimiter { default: Some(Rule { algorithm, limit, window }), ..RateLimiter::default() }
    }

    fn request<'a>(&self, op: &'a Op) -> Option<Request<'a>> {
        let key = &op.key;
        match &op.input {
            Value::Int(now) => Some(Request { key, now: *now, cost: 1, rule: self.default }),
            Value::List(parts) => match &**parts {
                [Value::Int(now), Value::Int(limit), Value::Int(window)] => {
                    let rule = Rule {
                        algorithm: Algorithm::SlidingWindow,
                        limit: *limit,
                        window: *window,
                    };
                    Some(Request { key, now: *now, cost: 1, rule: Some(rule) })
                }
                [within, Value::Int(now)] if key.is_nil() => {
                    Some(Request { key: within, now: *now, cost: 1, rule: self.default })
                }
                _ => None,
            },
            Value::Map(_) => self.named(op),
            _ => None,
        }
    }

    /// A request in the form of a map.
    fn named<'a>(&self, op: &'a Op) -> Option<Request<'a>> {
        let number = |word| op.input.get(word).map(Value::as_int);
        let algorithm = match op.input.get("algorithm").map(Value::as_word) {
            None | Some(Some("sliding-window")) => Algorithm::SlidingWindow,
            Some(Some("fixed-window")) => Algorithm::FixedWindow,
            Some(Some("token-bucket")) => Algorithm::TokenBucket,
            Some(_) => return None,
        };
        let rule = match (number("limit"), number("window")) {
            (None, None) => self.default,
            (limit, window) => Some(Rule { algorithm, limit: limit??, window: window?? }),
        };
        let key =
            if op.key.is_nil() { op.input.get("key").unwrap_or(&Value::Nil) } else { &op.key };
        Some(Request { key, now: number("now")??, cost: number("cost").unwrap_or(Some(1))?, rule })
    }
}

impl Model for RateLimiter {
    type State = Usage;
    type Call = LimiterCall;

    const NAME: &'static str = "rate-limiter";

    fn parse(&mut self, op: &Op) -> Result<LimiterCall, UnsupportedOp> {
        if !matches!(&*op.f, "allow" | "acquire" | "try-acquire" | "request" | "take") {
            return Err(UnsupportedOp::function::<Self>(op, "allow"));
        }
        let wrong = || UnsupportedOp::value::<Self>(op, REQUEST, &op.input);
        let Request { key, now, cost, rule } = self.request(op).ok_or_else(wrong)?;
        let rule = rule
            .filter(|rule| rule.window > 0 && rule.limit >= 0 && cost >= 0)
            .ok_or_else(wrong)?;
        let admitted = match op.output {
            Value::Bool(admitted) => admitted,
            _ if op.outcome != Outcome::Ok => true,
            _ => {
                return Err(UnsupportedOp::value::<Self>(
                    op,
                    "true or false as its result",
                    &op.output,
                ));
            }
        };
        let object = self.objects.id(key);
        if object as usize == self.rules.len() {
            self.rules.push(rule);
        }
        if self.rules[object as usize] != rule {
            return Err(UnsupportedOp::value::<Self>(
                op,
                "the same limits as other requests of its key",
                &op.input,
            ));
        }
        Ok(LimiterCall { object, now, cost, admitted })
    }

    fn object(&self, call: &LimiterCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Usage {
        Usage::default()
    }

    fn step(&self, state: &Usage, call: &LimiterCall, seen: bool) -> Option<Usage> {
        let after = state.admit(self.rules[call.object as usize], call.now, call.cost);
        (!seen || after.is_some() == call.admitted).then(|| after.unwrap_or_else(|| state.clone()))
    }

    fn reads_only(&self, call: &LimiterCall, seen: bool) -> bool {
        seen && !call.admitted
    }

    fn state_bytes(&self, state: &Usage) -> usize {
        size_of::<Usage>() + size_of_val(&*state.admitted)
    }

    fn show_state(&self, state: &Usage) -> String {
        match state.last {
            None => "nothing admitted".to_owned(),
            Some(last) if state.admitted.is_empty() => format!("used {} at {last}", state.used),
            Some(_) => {
                let entries = state.admitted.iter().map(|(at, cost)| format!("{cost} at {at}"));
                format!("admitted {}", entries.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

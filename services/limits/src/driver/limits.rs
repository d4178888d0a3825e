//! How one process decides about a request.

use crate::{Count, Decision, Demand, Entry, Limit, Loans, Rules};
use quorate_types::{Lock, Time, bug};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The rules of a domain are in the key with this prefix and the name of the domain. Counters have
/// the same prefix.
pub const KEYS: &str = "limits/";
/// The longest counter key.
const COUNTER_LEN_MAX_BYTES: usize = 1 << 10;
/// How long a request waits for the counter, if its rule has a fallback.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Counts exactly.
pub trait Counter {
    /// Takes all the requested tokens from the limit, or none.
    fn count(
        &mut self,
        key: &str,
        limit: &Limit,
        tokens: u32,
    ) -> impl Future<Output = Result<Count, Uncounted>> + Send;
}

/// Why a request was not counted, or nobody knows whether it was.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Uncounted {
    /// For the client.
    pub reason: String,
    /// Whether the counter does not respond. Otherwise, it has refused the request.
    pub is_unavailable: bool,
}

/// The result of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verdict {
    pub limit: Limit,
    pub is_admitted: bool,
    pub left: u32,
    /// When all of it is available again. Unknown if the process decided alone.
    pub reset: Option<Duration>,
    /// For a refused request, when it is admitted at the earliest.
    pub retry: Option<Duration>,
}

/// The tokens that this process has borrowed.
pub struct Limits {
    loans: Mutex<Loans>,
    started: Instant,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { loans: Mutex::default(), started: Instant::now() }
    }
}

impl Limits {
    fn with_loans<T>(&self, act: impl FnOnce(&mut Loans, Time) -> T) -> T {
        let now = Time::default() + self.started.elapsed();
        act(&mut self.loans.hold(), now)
    }

    /// Counts a request under several limits, or under none if one refuses it. Otherwise, a user
    /// above its own limit could use up the limit for all. Requests at the same moment can still
    /// count under the first limits only.
    ///
    /// # Errors
    /// [`Uncounted`].
    pub async fn check_all(
        &self,
        counter: &mut impl Counter,
        domain: &str,
        rules: &Rules,
        demands: &[Demand],
        nodes: u32,
    ) -> Result<Vec<Option<Verdict>>, Uncounted> {
        let mut verdicts = vec![None; demands.len()];
        let limited = |at: usize| Some((at, rules.limit(&demands[at])?));
        let mut order: VecDeque<(usize, Limit)> = (0..demands.len()).filter_map(limited).collect();
        // The first one needs no look ahead, because nothing is counted before it.
        for place in 1..order.len() {
            let (at, limit) = order[place];
            let demand = &demands[at];
            let key = key_of(domain, demand, &limit);
            let is_admitted =
                match self.with_loans(|loans, now| loans.preview(now, &key, demand.hits)) {
                    Some(is_admitted) => is_admitted,
                    None => {
                        let query = Demand { hits: 0, ..demand.clone() };
                        verdicts[at] = self.check(counter, domain, rules, &query, nodes).await?;
                        verdicts[at].is_none_or(|verdict| verdict.left >= demand.hits)
                    }
                };
            if !is_admitted && !limit.shadow_mode {
                order.swap(0, place);
                break;
            }
        }
        for (at, _) in order {
            verdicts[at] = self.check(counter, domain, rules, &demands[at], nodes).await?;
            if verdicts[at].is_some_and(|verdict| !verdict.is_admitted) {
                break;
            }
        }
        Ok(verdicts)
    }

    /// Counts a request, if a limit applies to it. While the counter does not respond,
    /// each of `nodes` decides alone, if the rule has a fallback.
    ///
    /// # Errors
    /// [`Uncounted`].
    pub async fn check(
        &self,
        counter: &mut impl Counter,
        domain: &str,
        rules: &Rules,
        demand: &Demand,
        nodes: u32,
    ) -> Result<Option<Verdict>, Uncounted> {
        let Some(limit) = &rules.limit(demand) else { return Ok(None) };
        if limit.requests_per_unit == 0 {
            return Ok(Some(Verdict { retry: None, ..alone(limit, false, 0) }));
        }
        let key = key_of(domain, demand, limit);
        let hits = demand.hits;
        if key.len() > COUNTER_LEN_MAX_BYTES {
            let reason = "the description of the request is too long".to_owned();
            return Err(Uncounted { reason, is_unavailable: false });
        }
        if limit.fallback.is_none() {
            return self.decide(counter, &key, limit, hits).await.map(Some);
        }
        if !self.with_loans(|loans, now| loans.is_leader_silent(now)) {
            match timeout(TIMEOUT, self.decide(counter, &key, limit, hits)).await {
                Ok(Err(uncounted)) if !uncounted.is_unavailable => return Err(uncounted),
                Ok(Ok(verdict)) => return Ok(Some(verdict)),
                Ok(Err(_)) | Err(_) => self.with_loans(|loans, now| loans.on_silence(now)),
            }
        }
        let is_admitted =
            self.with_loans(|loans, now| loans.decide_alone(now, &key, limit, hits, nodes));
        Ok(Some(alone(limit, is_admitted, 0)))
    }

    async fn decide(
        &self,
        counter: &mut impl Counter,
        key: &str,
        limit: &Limit,
        hits: u32,
    ) -> Result<Verdict, Uncounted> {
        let tokens = match self.with_loans(|loans, now| loans.decide(now, key, limit, hits)) {
            Decision::Admit { left } => return Ok(alone(limit, true, left)),
            Decision::Refuse => return Ok(alone(limit, false, 0)),
            Decision::RequestTokens { tokens } => tokens,
        };
        if let Some(verdict) = self.request_tokens(counter, key, limit, tokens, hits).await? {
            return Ok(verdict);
        }
        let verdict = self.request_tokens(counter, key, limit, hits, hits).await?;
        Ok(verdict.unwrap_or_else(|| alone(limit, false, 0)))
    }

    /// Requests tokens from the counter. Returns `None` if fewer than a block are left.
    async fn request_tokens(
        &self,
        counter: &mut impl Counter,
        key: &str,
        limit: &Limit,
        tokens: u32,
        hits: u32,
    ) -> Result<Option<Verdict>, Uncounted> {
        let count = counter.count(key, limit, tokens).await;
        let mut is_admitted = count.as_ref().ok().map(|count| count.is_admitted);
        bug!(SILENCE_LENDS, is_admitted = is_admitted.or(Some(true)));
        let request_again =
            self.with_loans(|loans, now| loans.on_reply(now, key, tokens, hits, is_admitted));
        let Count { is_admitted, left, reset, retry } = count?;
        let verdict = Verdict {
            limit: *limit,
            is_admitted: (is_admitted && (hits > 0 || left > 0)) || limit.shadow_mode,
            left: left.saturating_add(tokens - hits),
            reset: Some(reset),
            retry,
        };
        Ok((!request_again).then_some(verdict))
    }
}

fn key_of(domain: &str, demand: &Demand, limit: &Limit) -> String {
    let key = counter_key(domain, &demand.entries);
    // A request under a limit per second would reset a shared counter that has counted a day.
    if demand.rate.is_some() { format!("{key}/{}", limit.unit.name()) } else { key }
}

fn alone(limit: &Limit, is_admitted: bool, left: u32) -> Verdict {
    Verdict {
        limit: *limit,
        is_admitted: is_admitted || limit.shadow_mode,
        left,
        reset: None,
        retry: (!is_admitted).then_some(Duration::from_secs(1)),
    }
}

/// The key of a counter. No value can name the counter of another request.
#[must_use]
pub fn counter_key(domain: &str, entries: &[Entry]) -> String {
    let mut key = format!("{KEYS}{domain}");
    for Entry { key: name, value } in entries {
        let value = value.replace('%', "%25").replace('/', "%2F");
        key = format!("{key}/{name}={value}");
    }
    key
}

#[cfg(test)]
mod tests {
    use super::{Counter, Limits, Uncounted, counter_key};
    use crate::{Count, Demand, Entry, Limit, Rules};

    fn entry(key: &str, value: &str) -> Entry {
        Entry { key: key.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn values_cannot_name_other_counters() {
        let nested = counter_key("api", &[entry("user", "ann"), entry("path", "x")]);
        assert_eq!(nested, "limits/api/user=ann/path=x");
        assert_eq!(
            counter_key("api", &[entry("user", "ann/path=x")]),
            "limits/api/user=ann%2Fpath=x"
        );
    }

    /// An unavailable counter. It counts the requests that it gets.
    struct Away(u32);

    impl Counter for Away {
        async fn count(&mut self, _: &str, _: &Limit, _: u32) -> Result<Count, Uncounted> {
            self.0 += 1;
            Err(Uncounted { reason: "there is no leader".to_owned(), is_unavailable: true })
        }
    }

    #[tokio::test]
    async fn a_rule_says_what_happens_without_the_counter() {
        let check = async |fallback: &str, expect: Option<usize>| {
            let limit = format!(r#"{{"unit": "day", "requests_per_unit": 6{fallback}}}"#);
            let rules = format!(r#"{{"descriptors": [{{"key": "user", "rate_limit": {limit}}}]}}"#);
            let rules = Rules::parse(&rules).expect("valid");
            let limits = Limits::default();
            let mut away = Away(0);
            let demand = Demand { entries: vec![entry("user", "ann")], hits: 1, rate: None };
            let mut admitted = 0;
            let mut failed = 0;
            for _ in 0..10 {
                match limits.check(&mut away, "api", &rules, &demand, 3).await {
                    Ok(verdict) => {
                        admitted += usize::from(verdict.expect("there is a rule").is_admitted);
                    }
                    Err(_) => failed += 1,
                }
            }
            assert_eq!((failed == 0).then_some(admitted), expect, "{fallback}");
            assert!(away.0 < 10 || expect.is_none(), "the counter is not asked again and again");
        };
        check("", None).await;
        check(r#", "fallback": "allow""#, Some(10)).await;
        check(r#", "fallback": "refuse""#, Some(0)).await;
        check(r#", "fallback": "share""#, Some(2)).await;
    }
}

//! Tokens that a node has borrowed from the leader of a limit.

use crate::rules::{Fallback, Limit};
use quorate_types::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of keys for which a node holds tokens. Requests for further keys go to the
/// leader.
const LOANS_MAX: usize = 50_000;
/// Tokens that are not spent in this time are lost, so that a node with little traffic holds none
/// back.
const LIFETIME: Duration = Duration::from_secs(1);
/// How long a refusal is cached.
const REFUSAL: Duration = Duration::from_millis(50);
/// How long a leader that did not respond is skipped, if the rule has a fallback.
const SILENCE: Duration = Duration::from_secs(1);

/// What to do with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Admit it. Contains the number of tokens left on this node.
    Admit {
        left: u32,
    },
    Refuse,
    /// Request tokens from the leader, and report its reply with [`Loans::on_reply`].
    RequestTokens {
        tokens: u32,
    },
}

#[derive(Clone, Copy, Default, Debug)]
struct Loan {
    tokens: u32,
    until: Time,
    refused_until: Time,
    /// Until then, another request is borrowing tokens. It may never report a reply.
    borrowing_until: Time,
    /// The node's own counter, for times without a leader.
    due: Time,
}

impl Loan {
    /// Whether it makes no difference to forget it.
    fn is_over(&self, now: Time) -> bool {
        [self.until, self.refused_until, self.borrowing_until, self.due]
            .into_iter()
            .all(|until| until <= now)
    }
}

/// The tokens of one node.
#[derive(Default, Debug)]
pub struct Loans {
    loans: BTreeMap<String, Loan>,
    cleaned_at: Time,
    leader_silent_until: Time,
}

impl Loans {
    /// Decides about a request that costs `hits` tokens.
    pub fn decide(&mut self, now: Time, key: &str, limit: &Limit, hits: u32) -> Decision {
        let exactly = Decision::RequestTokens { tokens: hits };
        if !limit.fast || hits == 0 || hits > limit.block() {
            return exactly;
        }
        let Some(loan) = self.loan(now, key) else { return exactly };
        if loan.until <= now {
            loan.tokens = 0;
        }
        if loan.tokens >= hits {
            loan.tokens -= hits;
            return Decision::Admit { left: loan.tokens };
        }
        if loan.refused_until > now {
            return Decision::Refuse;
        }
        if loan.borrowing_until > now {
            return exactly;
        }
        loan.borrowing_until = now + LIFETIME;
        Decision::RequestTokens { tokens: limit.block() }
    }

    /// Whether [`Loans::decide`] would admit a request. `None` if it would need the leader.
    #[must_use]
    pub fn preview(&self, now: Time, key: &str, hits: u32) -> Option<bool> {
        let loan = self.loans.get(key)?;
        let has_tokens = loan.until > now && loan.tokens >= hits.max(1);
        (has_tokens || loan.refused_until > now).then_some(has_tokens)
    }

    /// The state for this key, unless there are too many.
    fn loan(&mut self, now: Time, key: &str) -> Option<&mut Loan> {
        if !self.loans.contains_key(key) {
            if self.loans.len() >= LOANS_MAX && now.since(self.cleaned_at) >= LIFETIME {
                self.cleaned_at = now;
                self.loans.retain(|_, loan| !loan.is_over(now));
            }
            if self.loans.len() >= LOANS_MAX {
                return None;
            }
        }
        Some(self.loans.entry(key.to_owned()).or_default())
    }

    /// The leader did not respond.
    pub fn on_silence(&mut self, now: Time) {
        self.leader_silent_until = now + SILENCE;
    }

    /// Whether the leader did not respond lately.
    #[must_use]
    pub fn is_leader_silent(&self, now: Time) -> bool {
        self.leader_silent_until > now
    }

    /// Decides without the leader, for one of `nodes` that all have the same share of the limit.
    pub fn decide_alone(
        &mut self,
        now: Time,
        key: &str,
        limit: &Limit,
        hits: u32,
        nodes: u32,
    ) -> bool {
        match limit.fallback {
            Some(Fallback::Allow) => true,
            Some(Fallback::Refuse) | None => false,
            Some(Fallback::Share) => {
                let Some(loan) = self.loan(now, key) else { return false };
                let (count, due) = limit.count_share(now, loan.due, hits, nodes);
                loan.due = due;
                count.is_admitted
            }
        }
    }

    /// Handles the leader's reply to [`Decision::RequestTokens`]; `is_admitted` is `None` if there
    /// was none. Returns whether to retry with exactly `hits`, because fewer tokens than a block
    /// are left.
    pub fn on_reply(
        &mut self,
        now: Time,
        key: &str,
        tokens: u32,
        hits: u32,
        is_admitted: Option<bool>,
    ) -> bool {
        let Some(loan) = self.loans.get_mut(key) else { return false };
        if tokens > hits {
            loan.borrowing_until = now;
        }
        match is_admitted {
            // What is left of the previous block is lost: a node never holds more than one.
            Some(true) if tokens > hits => {
                (loan.tokens, loan.until) = (tokens - hits, now + LIFETIME);
            }
            Some(false) if tokens > hits => return true,
            Some(false) => loan.refused_until = now + REFUSAL,
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::{Decision, Loans};
    use crate::rules::Limit;
    use quorate_testkit::seeds;
    use quorate_types::{Rng, Time};
    use std::time::Duration;

    const NODES: usize = 3;
    const SECOND_NS: u64 = 1_000_000_000;

    /// Simulates the leader.
    fn admit(due: &mut Time, now: Time, limit: &Limit, tokens: u32) -> bool {
        let (count, next) = limit.count(now, *due, tokens);
        *due = next;
        count.is_admitted
    }

    /// The times of all admitted requests, under more load than the limit allows.
    fn run(seed: u64, limit: &Limit) -> Vec<u64> {
        let mut rng = Rng::new(seed);
        let mut due = Time::default();
        let mut now = Time(SECOND_NS);
        let mut nodes: [Loans; NODES] = Default::default();
        let mut admitted = Vec::new();
        while now.0 < 6 * SECOND_NS {
            // Sometimes there is no request for a while.
            let pause = if rng.chance(1, 2000) { 900_000_000 } else { rng.below(1_000_000) };
            now = now + Duration::from_nanos(pause);
            let node = &mut nodes[rng.below(NODES as u64) as usize];
            let is_admitted = match node.decide(now, "k", limit, 1) {
                Decision::Admit { .. } => true,
                Decision::Refuse => false,
                Decision::RequestTokens { tokens } => {
                    let mut is_admitted = admit(&mut due, now, limit, tokens);
                    if node.on_reply(now, "k", tokens, 1, Some(is_admitted)) {
                        is_admitted = admit(&mut due, now, limit, 1);
                        node.on_reply(now, "k", 1, 1, Some(is_admitted));
                    }
                    is_admitted
                }
            };
            admitted.extend(is_admitted.then_some(now.0));
        }
        admitted
    }

    #[test]
    fn no_window_has_more_requests_than_stated() {
        for seed in seeds(20) {
            for (fast, burst) in [(false, 100), (true, 100), (true, 1000)] {
                let text = format!(
                    r#"{{"unit": "second", "requests_per_unit": 1000, "burst": {burst}, "fast": {fast}}}"#
                );
                let limit: Limit = serde_json::from_str(&text).expect("valid");
                let bound = (1000 + burst - 1) + NODES * limit.block() as usize;
                let admitted = run(seed, &limit);
                let mut first = 0;
                for (last, time) in admitted.iter().enumerate() {
                    while admitted[first] + SECOND_NS <= *time {
                        first += 1;
                    }
                    assert!(
                        last - first < bound,
                        "seed {seed}, {limit:?}: {} in a window",
                        last - first + 1
                    );
                }
                assert!(
                    admitted.len() > 1000,
                    "seed {seed}, {limit:?}: only {} in 5 s",
                    admitted.len()
                );
            }
        }
    }

    #[test]
    fn a_lost_reply_lends_nothing() {
        let limit = r#"{"unit": "second", "requests_per_unit": 100, "fast": true}"#;
        let limit: Limit = serde_json::from_str(limit).expect("valid");
        let mut loans = Loans::default();
        let now = Time(1);
        assert_eq!(loans.decide(now, "k", &limit, 1), Decision::RequestTokens { tokens: 2 });
        assert_eq!(
            loans.decide(now, "k", &limit, 1),
            Decision::RequestTokens { tokens: 1 },
            "another one is borrowing"
        );
        assert!(!loans.on_reply(now, "k", 2, 1, None));
        assert_eq!(loans.decide(now, "k", &limit, 1), Decision::RequestTokens { tokens: 2 });
        assert!(!loans.on_reply(now, "k", 2, 1, Some(true)));
        assert_eq!(loans.decide(now, "k", &limit, 1), Decision::Admit { left: 0 });
    }
    #[test]
    fn without_a_leader_the_rule_decides() {
        let check = |mode: &str, expect: usize| {
            let text =
                format!(r#"{{"unit": "minute", "requests_per_unit": 30, "fallback": "{mode}"}}"#);
            let limit: Limit = serde_json::from_str(&text).expect("valid");
            let mut loans = Loans::default();
            let now = Time(1);
            loans.on_silence(now);
            assert!(
                loans.is_leader_silent(now)
                    && !loans.is_leader_silent(now + Duration::from_secs(1))
            );
            let admitted = (0..100).filter(|_| loans.decide_alone(now, "k", &limit, 1, 3)).count();
            assert_eq!(admitted, expect, "{mode}");
        };
        check("allow", 100);
        check("refuse", 0);
        check("share", 10);
    }
}

//! The settings of all policies for one upstream, as a file or a program gives them.
//!
//! **Problem.** Policies that are good alone do harm in the wrong order: retries outside of a
//! budget cause a retry storm, and retries that a breaker cannot see continue against a dead
//! service. **Idea.** There is one order, and only the values are settings. From the outside:
//! deadline, retries and hedges with their budget, breaker, limit with priorities, timeout of the
//! attempt. **Invariant.** [`Policy::check`] rejects values that work against each other.

use serde::{Deserialize, Deserializer, Serialize};

/// How much a request matters. Under overload, the least important ones are refused first.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Priority {
    /// Work that nobody waits for, such as reports and prefetching.
    Background,
    #[default]
    Normal,
    /// Requests that earn the money.
    Critical,
}

impl Priority {
    /// The part of a limit that requests of this priority may use.
    pub(crate) fn share_percent(self) -> u32 {
        match self {
            Priority::Background => 50,
            Priority::Normal => 90,
            Priority::Critical => 100,
        }
    }
}

/// All policies for calls to one upstream. Times are in milliseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// The time for a request with all its attempts. If the caller has less time left, that counts.
    pub timeout_ms: u64,
    /// The time for one attempt.
    pub attempt_timeout_ms: u64,
    #[serde(deserialize_with = "switch")]
    pub retry: Option<RetryPolicy>,
    /// Off by default, because services must accept that a request arrives twice.
    #[serde(deserialize_with = "switch")]
    pub hedge: Option<HedgePolicy>,
    #[serde(deserialize_with = "switch")]
    pub breaker: Option<BreakerPolicy>,
    #[serde(deserialize_with = "switch")]
    pub limit: Option<LimitPolicy>,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            timeout_ms: 10_000,
            attempt_timeout_ms: 5_000,
            retry: Some(RetryPolicy::default()),
            hedge: None,
            breaker: Some(BreakerPolicy::default()),
            limit: Some(LimitPolicy::default()),
        }
    }
}

/// When to send a failed request again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetryPolicy {
    /// The attempts for a request, with the first one.
    pub attempts: u32,
    /// How many retries there may be per 100 requests. 0 means that there is no budget: every
    /// failed request is retried.
    pub budget_percent: u32,
    /// The longest pause before the first retry. It doubles with each further one.
    pub pause_ms: u64,
    pub pause_max_ms: u64,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy { attempts: 3, budget_percent: 10, pause_ms: 50, pause_max_ms: 1_000 }
    }
}

/// When to send a slow request to a second host, without giving up the first one. The first success
/// counts. Hedges take from the budget for retries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HedgePolicy {
    /// The latency percentile above which a request is slow.
    pub slower_than_percent: u32,
}

impl Default for HedgePolicy {
    fn default() -> HedgePolicy {
        HedgePolicy { slower_than_percent: 95 }
    }
}

/// When to stop calling an upstream that fails.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BreakerPolicy {
    /// The length of the sliding window in which calls are counted.
    pub window_ms: u64,
    /// Minimum number of calls in the window before the breaker can open.
    pub calls_min: u32,
    /// The breaker opens if this percentage of calls failed.
    pub failures_percent: u32,
    /// How long it refuses all calls, at most. It doubles each time that the first calls afterwards
    /// fail.
    pub open_ms: u64,
    pub open_max_ms: u64,
}

impl Default for BreakerPolicy {
    fn default() -> BreakerPolicy {
        BreakerPolicy {
            window_ms: 10_000,
            calls_min: 20,
            failures_percent: 50,
            open_ms: 1_000,
            open_max_ms: 30_000,
        }
    }
}

/// How many calls may be in flight. The limit adapts to the upstream within these bounds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitPolicy {
    /// The first limit. Only timeouts and rejections push it below this.
    pub start: u32,
    pub min: u32,
    pub max: u32,
}

impl Default for LimitPolicy {
    fn default() -> LimitPolicy {
        LimitPolicy { start: 100, min: 2, max: 1_000 }
    }
}

/// Values that would do harm. The text names the settings.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidPolicy {
    #[error("`{0}` must be at least 1")]
    Zero(&'static str),
    #[error("`{0}` must be at most 100")]
    Percent(&'static str),
    #[error("`{smaller}` must not be above `{larger}`")]
    Order { smaller: &'static str, larger: &'static str },
    #[error(
        "`retry.attempts` is {0}, over {ATTEMPTS_MAX}: where callers retry too, the numbers multiply, and a short \
         failure becomes an overload"
    )]
    TooManyAttempts(u32),
    #[error(
        "`hedge` needs `retry.budget_percent`: without a budget, an upstream that becomes slow gets twice the load"
    )]
    HedgesWithoutBudget,
    #[error("`hedge.slower_than_percent` must be from 50 to 99")]
    HedgesTooEarly,
}

/// Maximum number of attempts for a request.
const ATTEMPTS_MAX: u32 = 5;

impl Policy {
    /// Checks the values.
    ///
    /// # Errors
    /// The first harmful one.
    pub fn check(&self) -> Result<(), InvalidPolicy> {
        let positive =
            |name, value: u64| if value == 0 { Err(InvalidPolicy::Zero(name)) } else { Ok(()) };
        let percent =
            |name, value| if value > 100 { Err(InvalidPolicy::Percent(name)) } else { Ok(()) };
        let ordered = |(smaller, low): (&'static str, u64), (larger, high): (&'static str, u64)| {
            if low > high { Err(InvalidPolicy::Order { smaller, larger }) } else { Ok(()) }
        };

        positive("attempt_timeout_ms", self.attempt_timeout_ms)?;
        ordered(("attempt_timeout_ms", self.attempt_timeout_ms), ("timeout_ms", self.timeout_ms))?;

        if let Some(retry) = &self.retry {
            positive("retry.attempts", retry.attempts.into())?;
            if retry.attempts > ATTEMPTS_MAX {
                return Err(InvalidPolicy::TooManyAttempts(retry.attempts));
            }
            percent("retry.budget_percent", retry.budget_percent)?;
            ordered(
                ("retry.pause_ms", retry.pause_ms),
                ("retry.pause_max_ms", retry.pause_max_ms),
            )?;
        }

        if let Some(hedge) = &self.hedge {
            if self.retry.as_ref().is_none_or(|retry| retry.budget_percent == 0) {
                return Err(InvalidPolicy::HedgesWithoutBudget);
            }
            if !(50..100).contains(&hedge.slower_than_percent) {
                return Err(InvalidPolicy::HedgesTooEarly);
            }
        }

        if let Some(breaker) = &self.breaker {
            positive("breaker.window_ms", breaker.window_ms)?;
            positive("breaker.calls_min", breaker.calls_min.into())?;
            positive("breaker.failures_percent", breaker.failures_percent.into())?;
            percent("breaker.failures_percent", breaker.failures_percent)?;
            positive("breaker.open_ms", breaker.open_ms)?;
            ordered(
                ("breaker.open_ms", breaker.open_ms),
                ("breaker.open_max_ms", breaker.open_max_ms),
            )?;
        }

        if let Some(limit) = &self.limit {
            positive("limit.min", limit.min.into())?;
            ordered(("limit.min", limit.min.into()), ("limit.start", limit.start.into()))?;
            ordered(("limit.start", limit.start.into()), ("limit.max", limit.max.into()))?;
        }

        Ok(())
    }
}

/// For fields of configuration files: `false` switches something off, `true` takes its defaults,
/// and a table sets its values.
///
/// # Errors
/// If it is something else.
pub fn switch<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<Option<T>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Switch<T> {
        Flag(bool),
        Values(T),
    }
    Ok(match Switch::deserialize(from)? {
        Switch::Flag(false) => None,
        Switch::Flag(true) => Some(T::default()),
        Switch::Values(values) => Some(values),
    })
}

#[cfg(test)]
mod tests {
    use super::{LimitPolicy, Policy, RetryPolicy};

    fn verdict(text: &str) -> String {
        let policy: Result<Policy, _> = toml::from_str(text);
        policy.map_or_else(
            |error| error.to_string(),
            |policy| policy.check().err().map(|error| error.to_string()).unwrap_or_default(),
        )
    }

    #[test]
    fn harmful_values_are_rejected_by_name() {
        let check = |text: &str, expect: &str| {
            let verdict = verdict(text);
            assert!(
                verdict.contains(expect) && verdict.is_empty() == expect.is_empty(),
                "{text}: {verdict}"
            );
        };
        check("", "");
        check("attempt_timeout_ms = 20000", "`attempt_timeout_ms` must not be above `timeout_ms`");
        check("attempt_timeout_ms = 0", "`attempt_timeout_ms` must be at least 1");
        check("retry.attempts = 6", "the numbers multiply");
        check("retry.budget_percent = 101", "at most 100");
        check("breaker.failures_percent = 0", "at least 1");
        check("limit = { min = 300 }", "`limit.min` must not be above `limit.start`");
        check("limits = true", "unknown field");
        check("hedge = true", "");
        check("hedge = true\nretry = false", "twice the load");
        check("hedge = true\nretry.budget_percent = 0", "twice the load");
        check("hedge.slower_than_percent = 10", "from 50 to 99");
    }

    #[test]
    fn each_policy_can_be_switched_off() {
        let policy: Policy =
            toml::from_str("retry = false\nbreaker = true\nlimit.max = 50").expect("valid");
        assert_eq!(policy.retry, None);
        assert_eq!(policy.breaker, Policy::default().breaker);
        assert_eq!(policy.limit, Some(LimitPolicy { max: 50, ..LimitPolicy::default() }));
        assert_eq!(RetryPolicy::default().attempts, 3);
    }
}

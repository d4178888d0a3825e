//! A budget for retries: a small share of the requests, however many of them fail.
//!
//! **Problem.** If every failed request is sent three times, a service that is too slow gets three
//! times the load, and stays too slow. **Idea.** Each request pays a fraction of a retry into an
//! account, and a retry costs a whole one.
//! **Invariant.** Over any period, there are at most `percent` retries per 100 requests, and
//! [`RESERVE`] more.

/// Retries that are possible at the start, so that a caller with few requests can retry too.
pub const RESERVE: u32 = 10;
/// What one retry costs. A request pays in the configured percentage.
const COST: u32 = 100;

/// The account of one caller for one callee.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    percent: u32,
    balance: u32,
}

impl RetryBudget {
    /// A budget of `percent` retries per 100 requests.
    #[must_use]
    pub fn new(percent: u32) -> RetryBudget {
        RetryBudget { percent, balance: RESERVE * COST }
    }

    /// Pays in for a new request. Its retries do not count.
    pub fn on_request(&mut self) {
        self.balance = self.balance.saturating_add(self.percent).min(RESERVE * COST);
    }

    /// Pays for one retry. Returns whether there was enough; otherwise nothing changes.
    pub fn spend(&mut self) -> bool {
        self.spend_down_to(0)
    }

    /// Pays for one retry, if this number of them is left for others.
    pub(crate) fn spend_down_to(&mut self, left: u32) -> bool {
        let rest = self.balance.checked_sub(COST).filter(|rest| *rest >= left * COST);
        self.balance = rest.unwrap_or(self.balance);
        rest.is_some()
    }

    /// The number of retries that are possible now.
    #[must_use]
    pub fn retries_left(&self) -> u32 {
        self.balance / COST
    }
}

#[cfg(test)]
mod tests {
    use super::{RESERVE, RetryBudget};

    #[test]
    fn retries_are_a_share_of_the_requests() {
        let check = |percent, requests: u32, expect| {
            let mut budget = RetryBudget::new(percent);
            let mut retries = 0;
            for _ in 0..requests {
                budget.on_request();
                // Every attempt fails.
                while budget.spend() {
                    retries += 1;
                }
            }
            assert_eq!(retries, expect, "{percent} % of {requests}");
        };
        check(0, 1000, RESERVE);
        check(10, 1000, RESERVE + 99);
        check(20, 1000, RESERVE + 199);
    }

    #[test]
    fn a_quiet_time_saves_up_no_storm() {
        let mut budget = RetryBudget::new(50);
        (0..100_000).for_each(|_| budget.on_request());
        assert_eq!(budget.retries_left(), RESERVE);
    }
}

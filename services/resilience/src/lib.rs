//! Policies for calls that can fail.
//!
//! **Problem.** One slow service takes down others: its callers wait, use up what everybody shares,
//! and send again what failed. That keeps it overloaded after the cause is gone. **Idea.** Each
//! caller limits what it sends: by a deadline, a budget for retries, a circuit breaker, and a limit
//! that adapts ([`Upstream`]). **Invariant.** A policy has no clock and does not wait: its caller
//! passes the time in, and waits.

#![forbid(unsafe_code)]

mod backoff;
mod breaker;
mod budget;
pub mod driver;
mod host;
mod limit;
mod operations;
mod outcome;
mod policy;
mod quantile;
mod refresh;
mod request;
mod targets;
mod unresponsive;
mod upstream;
mod window;

pub use backoff::Backoff;
pub use breaker::BreakerState;
pub use budget::{RESERVE, RetryBudget};
pub use operations::Operation;
pub use outcome::{Outcome, Refusal};
pub use policy::{
    BreakerPolicy, HedgePolicy, InvalidPolicy, LimitPolicy, Policy, Priority, RetryPolicy, switch,
};
pub use refresh::should_refresh;
pub use request::{Blame, Request};
pub use targets::Target;
pub use upstream::{Attempt, Counts, HostState, Upstream};

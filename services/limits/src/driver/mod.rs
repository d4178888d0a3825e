//! Counts requests under rate limits.
//!
//! **Problem.** A limit holds for all instances of a service together, so they need a common
//! counter. **Idea.** Anything that counts exactly can be behind a [`Counter`]: the leader of a
//! Redis keyspace, or any store with transactions ([`RecordStoreLimits`]). What a node decides
//! without it is in the rest of this crate.
//!
//! **Invariant.** A request is admitted only after the counter has saved its tokens, unless the
//! rule has a fallback.

pub mod api;
mod counts;
pub mod envoy;
mod limits;
mod record_store;
#[cfg(test)]
mod simulation;

pub use limits::{Counter, KEYS, Limits, Uncounted, Verdict, counter_key};
pub use record_store::RecordStoreLimits;

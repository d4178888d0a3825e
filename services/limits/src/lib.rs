//! Rate limits: which one applies to a request, and tokens that nodes spend locally.
//!
//! **Problem.** A limit of 100 requests a minute has to hold for all instances of a service
//! together. If each request asks one place, that is exact, but costs a round trip. **Idea.** The
//! leader of the limit counts with the generic cell rate algorithm (GCRA). For a limit that may be
//! slightly inexact, nodes borrow a few tokens at a time and spend them alone.
//!
//! **Invariant.** In any window, at most `requests + burst - 1` requests are admitted, and for
//! borrowed tokens at most [`Limit::block`] more for each node.

#![forbid(unsafe_code)]

pub mod bugs;
mod count;
pub mod driver;
mod loans;
mod rules;

pub use count::Count;
pub use loans::{Decision, Loans};
pub use rules::{Demand, Entry, Fallback, Limit, Rules, RulesError, Unit};

//! Calls to other services under the policies of this crate.
//!
//! **Problem.** A policy decides, but somebody has to read the clock, wait, and notice that a
//! caller has left.
//! **Idea.** [`Caller::call`] does this for any kind of call, and [`ResilienceLayer`] for a `tower`
//! service.
//! **Invariant.** If the future is dropped, the attempt ends as canceled, so nothing stays counted
//! as in flight.

mod caller;
mod coalescer;
mod config;
mod layer;
mod timers;
mod upload;

pub use caller::{Caller, NoResponse, Options, Repeat, Try};
pub use coalescer::Coalescer;
pub use config::ConfigError;
pub use layer::{Classify, ResilienceLayer, Resilient, ServiceError};
pub use timers::{Deadline, Timers};
pub use upload::Upload;

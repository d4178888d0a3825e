//! Finds the origin of an incident in traces and metrics.
//!
//! **Problem.** During a cascade, every dashboard is red. **Idea.** Compare the traces of the
//! incident with those before it, and follow the failures down to where they began ([`diagnose`]).
//! [`Metrics`] show which resource was saturated at that time. **Invariant.** If the data do not
//! show the cause, the answer says so.

#![forbid(unsafe_code)]

mod clocks;
mod diagnosis;
mod errors;
mod formats;
mod incident;
mod metrics;
mod origins;
mod places;
mod reader;
mod resources;
mod saturation;
mod span;

pub use diagnosis::{Affected, Amplification, Diagnosis, Unknown, diagnose};
pub use formats::ReadError;
pub use metrics::{Metrics, MetricsError, Scrape};
pub use origins::Origin;
pub use resources::{ResourceKind, metric_names};
pub use saturation::{Onset, Saturation};
pub use span::{Received, Spans};

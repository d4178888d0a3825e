//! What a front end counts and records for operators.

pub mod audit;
pub(crate) mod blame;
pub mod counters;
pub(crate) mod leadership;
pub mod monitor_state;
pub mod overviews;
pub(crate) mod request_trace;
pub(crate) mod slow_log;

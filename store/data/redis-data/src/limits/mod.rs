//! Limits for the memory of a dataset, and for the memory and work of one request.

pub(crate) mod cache_budget;
pub(crate) mod eviction;
pub(crate) mod eviction_policy;
pub(crate) mod request_budget;
pub(crate) mod write_limits;

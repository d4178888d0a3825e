//! Limits for the memory of a dataset, and for the memory and work of one request.
//!
//! - One request: `request_budget`.
//! - One dataset: `write_limits` for what commands may add, `eviction` and `eviction_policy` for
//!   a cache.
//! - All caches of a node: `cache_budget`.

pub(crate) mod cache_budget;
pub(crate) mod eviction;
pub(crate) mod eviction_policy;
pub(crate) mod node_memory;
pub(crate) mod request_budget;
pub(crate) mod write_limits;

//! What a front end keeps for operators, besides the counts of responses (see `outcome`).
//!
//! | module | what it keeps | who reads it |
//! |---|---|---|
//! | `audit` | which accepted changes get a line, and what it says | `quorate audit` |
//! | `counters` | gRPC calls by method and code | `/metrics` |
//! | `slow_log` | slow requests with their cause | the log and the status |
//! | `rotations` | the use of old and new passwords | the status |
//! | `request_trace` | the steps of a traced call | a trace collector |
//! | `leadership` | when the leader of a keyspace has changed | the error of a timeout |
//! | `monitor_state`, `overviews` | the newest status and health | `quorate-management` |

pub mod audit;
pub mod counters;
pub(crate) mod leadership;
pub mod monitor_state;
pub mod overviews;
pub(crate) mod request_trace;
pub(crate) mod rotations;
pub(crate) mod slow_log;

//! Assembles a running node from its settings: ports, TLS, authentication, limits, traces and
//! signals.
//!
//! Each struct of settings is both a group of flags and a part of the configuration file. [`node`]
//! starts one node. Local clusters start several nodes in a process, with the same modules.

#![forbid(unsafe_code)]

pub mod etcd;
mod exposure;
mod file_checks;
pub mod headings;
mod limits;
mod listening;
pub mod maintenance;
pub mod metrics_page;
pub mod node;
pub mod open_files;
mod otlp;
mod ready;
pub mod redis_port;
pub mod relay_metrics;
mod restart;
mod server_auth;
mod server_tls;
pub mod serving;
pub mod sidecar;
mod start_report;
pub mod traces;
pub mod variables;

//! A reverse proxy that keeps failures from spreading.
//!
//! **Problem.** A slow service holds up its callers, which hold up theirs. **Idea.** All requests
//! pass through a proxy that applies the policies of `quorate-resilience` to each service behind
//! it: HTTP/1.1, HTTP/2, gRPC and WebSocket.
//! **Invariants.** A request that might take effect twice is sent only once. A reload loses no
//! connection, and nothing that the policies have learned.

#![forbid(unsafe_code)]

mod access_log;
mod admin;
mod body;
mod client;
mod config;
mod guards;
mod header_rules;
mod headers;
mod health;
mod path;
mod proxy;
mod routes;
mod server;
mod slots;
mod store;
mod trace;
mod tunnel;
mod upstream;

pub use admin::initial_metrics;
pub use config::{
    AccessLogConfig, ClientTlsConfig, Config, ConfigError, DescriptorConfig, HeaderConfig,
    IdempotencyConfig, RateLimitConfig, RouteConfig, StoreConfig, TlsConfig, UpstreamConfig,
};
pub use server::{Control, Gateway, GatewayError};

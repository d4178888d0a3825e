//! A TCP proxy that injects faults, with the HTTP API of Toxiproxy.
//!
//! **Problem.** Faults of the network are rare, and cannot be repeated. So nobody knows whether a
//! program survives them. **Idea.** The program connects through a proxy, which delays, limits,
//! cuts or drops what passes.
//! **Invariants.** A seed decides everything that is random. Each toxic counts what it has done, so
//! that a test can tell whether its fault was injected at all.
//!
//! **Source.** The API and the names are those of Toxiproxy 2.12.
//!
//! The module [`experiment`] checks whether a system survives such faults.

#![forbid(unsafe_code)]

mod api;
mod client;
mod connection;
pub mod experiment;
mod link;
mod matcher;
mod packets;
mod proxy;
mod server;
mod toxic;

pub use api::initial_metrics;
pub use client::{ApiClient, ApiClientError};
pub use packets::{Direction, DroppedPackets, PacketError, PacketFault, Running};
pub use server::{Chaos, ConfigError};

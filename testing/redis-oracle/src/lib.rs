//! Differential testing: sends the same commands to Redis 8.8, to a dataset and to any Redis
//! endpoint. The replies must be equal, byte for byte.
//!
//! **Problem.** Clients rely on what Redis does, not on what its documentation says. **Idea.**
//! Command sequences are generated from a seed and sent to a dedicated Redis server. A [`Pair`]
//! also evaluates them on a dataset, which shows which replies are valid where Redis is not
//! deterministic (`compare.rs` lists these cases, with reasons). An endpoint gets the same commands
//! and is checked in the same way.
//!
//! This crate is for tests and for `cargo xtask compat redis-diff`. It panics if a comparison
//! cannot continue.

#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "what cannot go on has failed, and the place says why")]

mod clients;
mod compare;
mod draw;
mod pair;
mod script;
mod server;

pub use clients::compare_clients;
pub use compare::reason;
pub use draw::{Step, sequence};
pub use pair::Pair;
pub use script::{Script, compare};
pub use server::{Connection, Server};

//! Consensus protocols. Each one is a state machine without I/O.
//!
//! **Invariant:** no code in this crate uses a socket, a file, a thread, a clock or a random
//! device.

#![forbid(unsafe_code)]

pub mod bugs;
pub mod raft;

//! What the operating system knows about this machine: free ports.

#![forbid(unsafe_code)]

mod ports;

pub use ports::{free_port, listen_from};

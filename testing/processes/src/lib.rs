//! Starts servers on this machine: clusters of real nodes ([`Launcher`]), a PostgreSQL, and other
//! processes.
//!
//! It is only for tests: whatever goes wrong ends the test with a panic.

#![forbid(unsafe_code)]

mod clock;
mod cluster;
mod disk;
mod interrupt;
mod launcher;
mod links;
mod node;
mod ports;
mod postgres;
mod process;
mod read;
mod setup;
mod skip;
mod supervisor;

pub use clock::ClockOffsets;
pub use cluster::Cluster;
pub use disk::SmallDisk;
pub use interrupt::enable_ctrl_c_for_children;
pub use launcher::Launcher;
pub use node::Node;
pub use ports::{Addresses, free_address, free_port, free_ports};
pub use postgres::postgres_database;
pub use process::{Process, run_test_in_child};
pub use read::read_some;
pub use setup::ROOT_PASSWORD;
pub use skip::skip;
pub use supervisor::Supervisor;

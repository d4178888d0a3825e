//! All integration tests of this crate. One program is built faster than one for each file.

mod convergence;
mod injected_bugs;
mod memory;
mod one_order;
mod scenarios;
mod world;

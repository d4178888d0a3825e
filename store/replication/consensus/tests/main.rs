//! All integration tests of this crate. One program is built faster than one for each file.

mod claims_core;
mod claims_extensions;
mod claims_snapshots;
mod gaps;
mod resignation;
mod scenarios;
mod support;
mod wire;

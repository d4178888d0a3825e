//! All integration tests of this crate. One program is built faster than one for each file.

mod bad_leaders;
mod catalog;
mod clients;
mod determinism;
mod draw;
mod features;
mod found;
mod healing;
mod injected_bugs;
mod jobs;
mod links;
mod low_disks;
mod members;
mod oracle;
mod overload;
mod page;
mod protocols;
mod recovery;
mod repair;
mod search;
mod shrink;
mod stale_reads;
mod world;

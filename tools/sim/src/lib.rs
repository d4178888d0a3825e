//! Deterministic simulation of a whole cluster in one thread.
//!
//! **Problem:** protocol bugs need a rare order of rare events. Nobody can wait for it, and nobody
//! can reproduce it.
//!
//! **Idea:** run the production code of nodes, state machines and logs in simulated time, on
//! simulated disks, networks and clocks whose faults depend on a seed. A run takes milliseconds and
//! can be repeated, minimized and explained.
//!
//! **Invariant:** a [`scenario`] determines its run completely. Nothing here reads a clock, a
//! random device, or the order of a hash map.
//!
//! | module | contents |
//! |---|---|
//! | [`scenario`] | the input of one run: settings, faults, operations; its file format |
//! | [`draw`] | derives a scenario from a seed |
//! | [`trace`] | the events of a run, in order |
//! | [`violation`] | the invariants |
//! | [`oracle`] | checks the invariants during a run |
//! | [`client`] | simulated clients and the histories that they record |
//! | [`judge`](mod@judge) | checks the histories against the declared consistency levels |
//! | [`run`](mod@run) | runs a scenario |
//! | [`compare`](mod@compare) | compares the protocols |
//! | [`protocols`] | Multi-Paxos, Viewstamped Replication, ZAB and PBFT |
//! | `protocol_world` | runs a single consensus protocol, to compare it with others |
//! | [`lessons`] | three-phase commit and commit wait, each in a small world of its own |
//! | [`coverage`] | the rare situations that a campaign must reach |
//! | [`outcome`] | the result of a run |
//! | [`explain`] | shows a run as text or as an HTML page |
//! | [`shrink`] | minimizes a failing scenario |
//! | [`campaign`] | runs many seeds on many threads |

#![forbid(unsafe_code)]

pub mod bugs;
pub mod campaign;
pub mod client;
pub mod compare;
pub mod coverage;
pub mod draw;
pub mod explain;
pub mod judge;
pub mod lessons;
pub mod oracle;
pub mod outcome;
mod protocol_world;
pub mod protocols;
pub mod run;
pub mod scale;
pub mod scenario;
pub mod shrink;
pub mod trace;
pub mod violation;
mod world;

pub use coverage::{BEYOND, COVERAGE_POINTS, RARE, needed_feature};
pub use outcome::{Counts, Outcome};
pub use run::run;
pub use scenario::Scenario;
pub use violation::{Invariant, Violation};

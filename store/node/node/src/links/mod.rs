//! Routes messages around a broken link between two members.
//!
//! **Problem:** if two nodes cannot reach each other, a follower cannot forward writes to its
//! leader, and two leaders cannot commit a transaction. Yet every node runs, and every group has a
//! majority.
//!
//! **Idea:** members send each other small [`Report`]s. From these, the [`LinkMonitor`] of a node
//! finds out which links work, and chooses a *relay* for each broken one: a member that reaches
//! both ends. [`Detours`] puts messages into an [`Envelope`] for this relay, and repeats the
//! requests and responses that the link has lost. The protocols above see only delayed, reordered
//! and duplicated messages, which they must handle anyway. [`Padding`] makes a link that drops only
//! large packets a broken one.
//!
//! **Invariant:** a message passes at most one relay, so there are no loops.
//!
//! **Source:** Andersen et al., Resilient Overlay Networks, SOSP 2001; Alfatafta et al., Toward a
//! Generic Fault Tolerance Technique for Partial Network Partitioning, OSDI 2020.

mod detours;
mod monitor;
mod padding;

pub use crate::messages::envelope::{Envelope, Handling};
pub use crate::messages::link_report::Report;
pub use crate::proximity::Distances;
pub use detours::Detours;
pub use monitor::{Connection, LinkMonitor, LinkStatus, Route};
pub use padding::{PING_INTERVAL, Padding};

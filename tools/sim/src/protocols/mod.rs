//! Other consensus protocols, for comparison with Raft: Multi-Paxos, Viewstamped Replication, ZAB
//! and PBFT.
//!
//! **Problem:** papers describe these protocols with different terms and different assumptions, so
//! it is hard to see what they share and where they differ.
//!
//! **Idea:** each one is a state machine without I/O behind the same interface, [`Core`]. This is
//! the interface of the product's Raft core without snapshots, membership changes and reads that
//! bypass the log. So one simulator runs all of them under the same faults. Each module begins with
//! the terms of its paper, and says where it differs.
//!
//! **Invariant:** all members apply the same value at the same position. The simulator checks this
//! after each step.
//!
//! The product uses none of this. Its protocol is `quorate_consensus::raft`.

mod bug;
mod config;
pub mod paxos;
pub mod pbft;
mod summary;
pub mod vr;
mod words;
pub mod zab;

pub use bug::{Bug, Protocol};
pub use config::Config;
pub use summary::Summary;
pub use words::Words;

use quorate_consensus::raft::Role;
use quorate_types::{NodeId, Time};
use std::fmt;

/// A command of a client. The cores do not interpret it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Command(pub u64);

/// The content of one position: a command, or nothing. New leaders fill positions with nothing if
/// no command can have been chosen there.
pub type Value = Option<Command>;

/// A value in reports.
#[must_use]
pub fn name(value: Value) -> String {
    value.map_or_else(|| "a no-op".to_owned(), |Command(number)| format!("command {number}"))
}

/// A position in the log. The first one is 1. The cores calculate with positions all the time, so
/// this is a number.
pub type Position = u64;

/// Something that happened outside the core.
#[derive(Clone, Debug)]
pub enum Input<M> {
    /// A message arrived. It can come from the core itself.
    Message { from: NodeId, message: M },
    /// A client submits a command to this node. The client repeats its request until it gets a
    /// response.
    Request { command: Command },
    /// The connection with this node has ended, and messages in transit are lost. Only for
    /// protocols that use connections ([`Core::USES_CONNECTIONS`]).
    Disconnected { from: NodeId },
    /// Time has passed. Sent at [`Core::next_deadline`] or later.
    Tick,
}

/// Something that the driver must do, in order.
#[derive(Clone, Debug)]
pub enum Effect<M, R> {
    /// Append these records to the disk. Send the messages in `then` once the records are durable.
    Write { records: Vec<R>, then: Vec<(NodeId, M)> },
    /// Send now. A message of a core to itself arrives at once, and only if the node does not
    /// crash.
    Send { to: NodeId, message: M },
    /// The value of the next position is chosen: the first one after a start is that of position 1.
    Apply { value: Value },
    /// This member deviates from the protocol in the next effect. Only the trace learns of it.
    Lie(pbft::Lie),
}

/// The effects of a core's step.
pub type Effects<C> = Vec<Effect<<C as Core>::Message, <C as Core>::Record>>;

/// One member of a group that replicates a log.
pub trait Core: Sized {
    type Message: Clone + fmt::Debug;
    /// What the core writes to its disk. Recovery reads all records in order. A power failure can
    /// remove the last ones that were not durable yet.
    type Record: Clone;

    /// Whether the protocol relies on connections, which deliver everything in order until they
    /// end. If not, messages can be lost, repeated and reordered.
    const USES_CONNECTIONS: bool = false;

    /// Whether a leader can lead with the same number after a restart.
    const LEADS_AGAIN: bool = false;

    /// A member after a start, with the records on its disk. `seed` must be different for each
    /// start.
    fn start(config: Config, records: Vec<Self::Record>, now: Time, seed: u64) -> Self;

    /// Processes one input and appends the effects to `out`.
    fn step(&mut self, now: Time, input: Input<Self::Message>, out: &mut Effects<Self>);

    /// When to send the next [`Input::Tick`].
    fn next_deadline(&self) -> Time;

    /// The number of the leadership that this member takes part in: a ballot, view or epoch. For
    /// messages and charts.
    fn leadership(&self) -> u64;

    /// The closest of Raft's roles. [`Words::role`] has the protocol's name for it.
    fn role(&self) -> Role;

    /// Whether this member leads, and has taken over the log of earlier leaderships.
    fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    /// Whether this member, as a leader, has the value that is chosen at a position.
    fn keeps(&self, position: Position, chosen: Value) -> bool;

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant does not hold.
    fn check_invariants(&self);

    /// Adds the name and all fields of a message to an empty summary.
    fn describe(message: &Self::Message, summary: Summary) -> Summary;
}
